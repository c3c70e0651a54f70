use super::*;
use crate::plan::derive::tests::planned;

#[derive(Debug, thiserror::Error)]
#[error("m2: no answer on port 22")]
struct Outer(#[source] io::Error);

fn failure() -> Failure {
    Failure::operation(Outer(io::Error::other("connection refused")))
        .hint("see what the node says: regent logs m2")
}

#[test]
fn text_names_the_error_its_causes_and_the_way_out() {
    assert_eq!(
        failure().text(),
        "error: m2: no answer on port 22\ncaused by: connection refused\nhint: see what the node says: regent logs m2\n"
    );
}

/// Whose certificates had ended was told to look after `ssh`.
#[test]
fn a_cluster_that_does_not_answer_on_its_own_node_is_no_matter_of_ssh() {
    let refused = || crate::infra::server_checks::LookError::Refused {
        host: "root@192.0.2.11".to_owned(),
        said: "x509: certificate has expired".to_owned(),
    };
    let silent = Failure::from(crate::adopt::AdoptError::Silent(refused())).text();
    assert!(silent.contains("certs check-expiration"), "{silent}");
    assert!(!silent.contains("ssh"), "{silent}");
    let closed = Failure::from(crate::adopt::AdoptError::Look(refused())).text();
    assert!(closed.contains("ssh"), "{closed}");
}

/// Why a node could not be healed stands in a hint.
#[test]
fn hints_give_the_terminal_no_commands() {
    let told = failure().hint("m2 said \u{1b}[2Jno").text();
    assert!(told.ends_with("hint: m2 said no\n"), "{told:?}");
}

/// Root, who may do little in some containers, was told to take sudo.
#[test]
fn only_who_is_not_root_is_told_to_become_it() {
    let refused = crate::store::FileError {
        path: "/var/lib/regent/store".into(),
        source: ErrorKind::PermissionDenied.into(),
    };
    let told = Failure::from(crate::store::StoreError::File(refused)).text();
    let is_root = rustix::process::geteuid().is_root();
    assert_eq!(told.contains("sudo"), !is_root, "{told}");
}

/// Waiting for a member whose data is spoilt ends in the same place each time.
#[test]
fn damage_that_waiting_does_not_mend_has_a_way_out() {
    let unhealthy = |check: &str| {
        let error = crate::reconcile::ReconcileError::Unhealthy {
            after: std::time::Duration::from_secs(180),
            checks: vec![check.to_owned()],
        };
        Failure::from(error).text()
    };
    let member = unhealthy("etcd: no healthy voting member: m2");
    assert!(member.contains("etcd goes on without"), "{member}");
    let node = unhealthy("nodes: not ready: w1");
    assert!(!node.contains("etcd goes on"), "{node}");
    for told in [member, node] {
        for way in ["`regent logs NODE`", "`regent replace NODE`"] {
            assert!(told.contains(way), "{told}");
        }
    }
}

#[test]
fn a_late_drain_names_the_pods_and_the_ways_on() {
    let why = "default/app may not leave: Cannot evict pod as it would violate the pod's disruption budget";
    let error = crate::reconcile::ReconcileError::Drain {
        node: "w2".parse().unwrap(),
        after: std::time::Duration::from_secs(181),
        left: vec![why.to_owned(), "default/slow has not ended".to_owned()],
    };
    assert_eq!(
        Failure::from(error).text(),
        format!(
            "error: w2 is not drained after 181s: {why}; default/slow has not ended\n\
             hint: run the same command to resume, or `regent up` with the node in cluster.yaml to keep it; `drainTimeout` \
                 there sets the limit\n"
        )
    );
}

#[test]
fn a_version_that_would_be_skipped_comes_first() {
    let of = |version: &str| planned(|spec| spec.kubernetes = version.parse().unwrap());
    let changes = crate::plan::difference(&of("1.34"), &of("1.36"));
    let text = Failure::from(crate::reconcile::ReconcileError::Changed(changes)).text();
    assert!(text.contains("kubernetes: 1.34."), "{text}");
    assert!(text.contains("put the next one in the file"), "{text}");
}

/// Whoever had moved the store was told to take the cluster down.
#[test]
fn a_store_that_was_moved_costs_nobody_a_cluster() {
    let told = Failure::from(crate::ops::OpsError::OtherStore {
        recorded: "/var/lib/regent/store".into(),
        current: "/disk/store".into(),
    });
    let told = told.text();
    let way = "mount --bind /disk/store /var/lib/regent/store`";
    assert!(told.contains(way) && !told.contains("down"), "{told}");
}

/// `regent -f edge.yaml status` had the user take down the lab of `cluster.yaml`.
#[test]
fn a_command_that_is_told_is_about_the_same_lab() {
    let failure = || {
        let lost = Failure::operation("m2 is lost: `regent restore` goes on (regent up)");
        lost.hint("put it back, else `regent down`")
            .hint("regent up")
    };
    let told = failure().of_lab(" --twin").of_lab(" -f edge.yaml").text();
    assert_eq!(
        told,
        "error: m2 is lost: `regent -f edge.yaml --twin restore` goes on (regent up)\n\
         hint: put it back, else `regent -f edge.yaml --twin down`\n\
         hint: regent -f edge.yaml --twin up\n"
    );
    assert!(failure().text().ends_with("hint: regent up\n"));
    let others = "`regent -f /lab/edge.yaml up` goes on";
    assert_eq!(led(others, " -f edge.yaml"), others);
    let file = "apiVersion: regent/v1\nname: demo\ncontrolPlane: {endpoint: none}\n";
    let wrong = crate::config::load(file, "edge.yaml", &Default::default()).unwrap_err();
    let told = Failure::wrong_file(wrong).of_lab(" -f edge.yaml").json();
    assert!(told.contains("`regent -f edge.yaml up` then"), "{told}");
}

#[test]
fn json_is_one_object_on_one_line() {
    let json = failure().json();
    assert_eq!(json.lines().count(), 1);
    let value: serde_json::Value = serde_json::from_str(&json).unwrap();
    assert_eq!(value["exitCode"], 4);
    assert_eq!(value["kind"], "operation");
    assert_eq!(value["causes"][0], "connection refused");
}

#[test]
fn a_cause_already_told_is_not_repeated() {
    #[derive(Debug, thiserror::Error)]
    #[error("cannot read x: {0}")]
    struct Telling(#[source] io::Error);
    let failure = Failure::operation(Telling(io::Error::other("gone")));
    assert_eq!(failure.text(), "error: cannot read x: gone\n");
}

#[test]
fn of_several_failures_each_is_told_and_every_hint_once() {
    let other = Failure::operation("w1: kubeadm join failed").hint("regent logs w1");
    assert_eq!(
        Failure::several([failure(), other, failure()]).text(),
        "error: m2: no answer on port 22: connection refused\n\
             w1: kubeadm join failed\n\
             m2: no answer on port 22: connection refused\n\
             hint: see what the node says: regent logs m2\n\
             hint: regent logs w1\n"
    );
}

#[test]
fn broken_pipe_is_success() {
    let failure = Failure::from(io::Error::from(io::ErrorKind::BrokenPipe));
    assert_eq!(failure.kind().exit_code(), 0);
}
