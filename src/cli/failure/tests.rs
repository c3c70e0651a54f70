use regent_model::fixture::planned;
use regent_testing::{assert_contains, assert_lacks};

use super::*;

#[derive(Debug, thiserror::Error)]
#[error("m2: no answer on port 22")]
struct Outer(#[source] io::Error);

fn failure() -> Failure {
    Failure::operation(Outer(io::Error::other("connection refused")))
        .hint("see what the node says: regent logs m2")
}

#[test]
fn text_has_the_error_its_causes_and_the_hints() {
    assert_eq!(
        failure().text(),
        "error: m2: no answer on port 22\ncaused by: connection refused\nhint: see what the node says: regent logs m2\n"
    );
}

/// Expired certificates must not be reported as an SSH problem.
#[test]
fn an_api_failure_on_the_node_gets_no_ssh_hint() {
    let refused = || regent_infra::server_checks::InspectionError::Refused {
        host: "root@192.0.2.11".to_owned(),
        said: "x509: certificate has expired".to_owned(),
    };
    let silent = Failure::from(regent_adopt::AdoptError::Silent(refused())).text();
    assert_contains(&silent, "certs check-expiration");
    assert_lacks(&silent, "ssh");
    let closed = Failure::from(regent_adopt::AdoptError::Inspection(refused())).text();
    assert_contains(&closed, "ssh");
}

/// Hints can contain a node's output, such as why it could not be healed.
#[test]
fn hints_contain_no_terminal_control_codes() {
    let output = failure().hint("m2 said \u{1b}[2Jno").text();
    assert!(output.ends_with("hint: m2 said no\n"), "{output:?}");
}

/// Root can be denied too, in some containers; sudo does not help then.
#[test]
fn sudo_is_suggested_only_to_other_users() {
    let refused = regent_store::FileError {
        path: "/var/lib/regent/store".into(),
        source: ErrorKind::PermissionDenied.into(),
    };
    let output = Failure::from(regent_store::StoreError::File(refused)).text();
    let is_root = rustix::process::geteuid().is_root();
    assert_eq!(output.contains("sudo"), !is_root, "{output}");
}

/// Retrying does not help a member with corrupt data, so the hints must offer more.
#[test]
fn an_unhealthy_cluster_suggests_logs_and_replace() {
    let unhealthy = |check: &str, members: &[&str]| {
        let error = regent_reconcile::ReconcileError::Unhealthy {
            after: std::time::Duration::from_secs(180),
            checks: vec![check.to_owned()],
            failed_members: members.iter().map(|name| name.parse().unwrap()).collect(),
        };
        Failure::from(error).text()
    };
    let member = unhealthy("etcd: member does not answer or vote: m2", &["m2"]);
    assert_contains(&member, "etcd keeps running without");
    let node = unhealthy("nodes: not ready: w1", &[]);
    assert_lacks(&node, "etcd keeps running");
    for (output, name) in [(member, "m2"), (node, "NODE")] {
        for command in ["logs", "replace"] {
            assert_contains(&output, &format!("`regent {command} {name}`"));
        }
    }
}

#[test]
fn a_drain_timeout_names_the_pods_and_the_next_steps() {
    let why = "default/app may not leave: Cannot evict pod as it would violate the pod's disruption budget";
    let error = regent_reconcile::ReconcileError::Drain {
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
fn skipping_a_minor_version_suggests_the_next_one() {
    let of = |version: &str| planned(|spec| spec.kubernetes = version.parse().unwrap());
    let changes = regent_model::plan::difference(&of("1.34"), &of("1.36"));
    let text = Failure::from(regent_reconcile::ReconcileError::Changed(changes)).text();
    assert_contains(&text, "kubernetes: 1.34.");
    assert_contains(&text, "set the next minor version");
}

/// A moved store can be mounted at its old path, so the hint must not suggest `regent down`.
#[test]
fn a_moved_store_suggests_a_bind_mount() {
    let output = Failure::from(regent_ops::OpsError::OtherStore {
        recorded: "/var/lib/regent/store".into(),
        current: "/disk/store".into(),
    });
    let output = output.text();
    let way = "mount --bind /disk/store /var/lib/regent/store`";
    assert!(output.contains(way) && !output.contains("down"), "{output}");
}

/// A hint from `regent -f edge.yaml status` must not make the user delete the lab of `cluster.yaml`.
#[test]
fn suggested_commands_act_on_the_same_lab() {
    let failure = || {
        let lost = Failure::operation("m2 is lost: `regent restore` resumes (regent up)");
        lost.hint("restore it, or run `regent down`")
            .hint("regent up")
    };
    let output = failure().of_lab(" --twin").of_lab(" -f edge.yaml").text();
    assert_eq!(
        output,
        "error: m2 is lost: `regent -f edge.yaml --twin restore` resumes (regent up)\n\
         hint: restore it, or run `regent -f edge.yaml --twin down`\n\
         hint: regent -f edge.yaml --twin up\n"
    );
    assert!(failure().text().ends_with("hint: regent up\n"));
    let others = "`regent -f /lab/edge.yaml up` resumes";
    assert_eq!(add_flags(others, " -f edge.yaml"), others);
    let file = "apiVersion: regent/v1\nname: demo\ncontrolPlane: {endpoint: none}\n";
    let wrong = regent_model::config::load(file, "edge.yaml", &Default::default()).unwrap_err();
    let output = Failure::wrong_file(wrong).of_lab(" -f edge.yaml").json();
    assert_contains(&output, "`regent -f edge.yaml up` adds");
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
fn a_cause_in_the_message_is_not_repeated() {
    #[derive(Debug, thiserror::Error)]
    #[error("cannot read x: {0}")]
    struct Telling(#[source] io::Error);
    let failure = Failure::operation(Telling(io::Error::other("gone")));
    assert_eq!(failure.text(), "error: cannot read x: gone\n");
}

#[test]
fn several_failures_have_each_message_and_hint_once() {
    let other = Failure::operation("w1: kubeadm join failed").hint("regent logs w1");
    assert_eq!(
        Failure::several([failure(), other, failure()]).text(),
        "error: m2: no answer on port 22: connection refused\n\
             w1: kubeadm join failed\n\
             hint: see what the node says: regent logs m2\n\
             hint: regent logs w1\n"
    );
}

#[test]
fn broken_pipe_is_success() {
    let failure = Failure::from(io::Error::from(io::ErrorKind::BrokenPipe));
    assert_eq!(failure.kind().exit_code(), 0);
}

#[test]
fn a_machine_that_does_not_boot_shows_its_console_and_offers_containers() {
    let error = regent_reconcile::ReconcileError::Boot {
        node: "m1".parse().unwrap(),
        console: "Kernel panic".to_owned(),
        source: Box::new(regent_infra::node::NodeError::ConnectDeadline {
            node: "m1".parse().unwrap(),
            address: "192.0.2.11:22".parse().unwrap(),
            limit: std::time::Duration::from_secs(1),
        }),
    };
    let text = Failure::from(regent_ops::up::UpError::NoBoot(error.into())).text();
    assert_contains(&text, "Kernel panic");
    assert_contains(&text, "`lxc`");
}
