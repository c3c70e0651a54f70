use camino::Utf8PathBuf;
use regent_model::fixture::planned;
use regent_model::plan::ImageArchive;
use regent_store::Sha256;
use regent_testing::authority::Authority;

use super::*;
use crate::fingerprint;
use crate::observe::state::Stage;

const CLOCK: Timestamp = Timestamp::constant(1_764_000_000, 0);

/// A node without files.
fn node(name: &str) -> NodePlan {
    NodePlan {
        files: Vec::new(),
        ..planned(|_| {})
            .node(&name.parse().unwrap())
            .unwrap()
            .clone()
    }
}

/// kubeadm's first member bootstraps a new cluster whenever it finds no data, until its cluster state is set to
/// `existing`.
#[test]
fn a_member_that_would_bootstrap_is_incomplete() {
    let files = crate::observe::state::kubeadm::files_of_joined_node(&node("m1"));
    let files: String = files.iter().map(|file| format!("file={file}\n")).collect();
    let stage = |pod: &str| {
        let text = format!("{files}{pod}data=yes\nunits=inactive active active\n");
        parse_observation(&text, &node("m1"), CLOCK)
            .kubeadm
            .stage(&node("m1"))
    };
    assert_eq!(stage(""), Stage::Partial);
    let line = format!("manifests/etcd.yaml:{EXISTING}\n");
    assert_eq!(stage(&line), Stage::Whole);
}

#[test]
fn backups_are_told_apart_from_none() {
    let read = |line: &str| parse_observation(line, &node("m1"), CLOCK).backups;
    assert_eq!(
        read("units=inactive active active inactive\nbackup=demo-e3b0c442-????????T??????Z.age"),
        Backups::default()
    );
    let kept =
        read("units=inactive active active failed\nbackup=demo-3f2a9c1b-20261127T120000Z.age");
    assert_eq!(
        kept.newest.as_deref(),
        Some("demo-3f2a9c1b-20261127T120000Z.age")
    );
    assert!(kept.failed);
}

#[test]
fn the_output_is_parsed_key_by_key() {
    assert_eq!(
        parse_observation("", &node("w1"), CLOCK),
        NodeObservation::default()
    );
    let (ca, other) = (Authority::new().pem(), Authority::new().pem());
    let guest = parse_observation(
        &format!(
            "configured=abc\nuptime=1000.50 1800.1\ninit=1 (a (b) c) S 0 1 1 0 -1 4194560 1 1 1 1 1 1 1 1 20 0 1 0 90000 1 1\n\
         now=1764153600.250000000\nfile=kubelet.conf\nfile=pki/ca.key\ndata=yes\ntask=0a1\ntask=2b3\n\
         archive=77ff\nimage=docker.io/library/app:1\nimage=sha256:11\n\
         admin.conf:    server: https://198.18.0.11:6443\nkubelet.conf:  server: https://198.18.0.21:6443\n\
         admin.conf:    server: https://198.18.0.12:6443\nadmin.conf:client-certificate-data:\n\
         manifests/etcd.yaml:    image: registry.k8s.io/etcd:1.0.0\n\
         manifests/kube-apiserver.yaml:    image: registry.k8s.io/kube-apiserver:v1.37.2\n\
         manifests/kube-scheduler.yaml:  - image: 'registry.k8s.io/kube-scheduler:v1.36.3' # later\n\
         units=inactive active active inactive\n--- certificates\nca.crt\n{ca}front-proxy-ca.crt\n{other}"
        ),
        &node("m1"),
        CLOCK,
    );
    assert_eq!(guest.configured.as_deref(), Some("abc"));
    assert_eq!(guest.ca, certificate::fingerprint(ca.as_bytes()));
    assert!(guest.ca.is_some());
    // Another CA is not mistaken for the cluster's.
    let without = parse_observation(
        &format!("--- certificates\nca.crt\nfront-proxy-ca.crt\n{other}"),
        &node("m1"),
        CLOCK,
    );
    assert_eq!(without.ca, None);
    // kubelet's kubeconfig points at the node's own API server.
    let named = [("admin.conf", "https://198.18.0.11:6443")];
    let named = named.map(|(file, server)| (file.to_owned(), server.to_owned()));
    assert_eq!(guest.kubeconfigs, named.into());
    assert_eq!(guest.sans, None);
    assert!(guest.kubeadm.data && guest.kubelet && !guest.kubeadm.busy);
    assert_eq!(guest.control_plane.unwrap().tag(), "v1.36.3");
    assert_eq!(guest.containers.len(), 2);
    let mut archive = ImageArchive {
        file: "app.tar".into(),
        source: Utf8PathBuf::new(),
        sha256: "77ff".to_owned(),
        names: ["docker.io/library/app:1".to_owned()].into(),
        versioned: false,
    };
    assert!(guest.loaded(&archive));
    // An image was deleted, or the archive has changed under the same name.
    archive.names.insert("docker.io/library/app:2".to_owned());
    assert!(!guest.loaded(&archive));
    archive.sha256 = "88ff".to_owned();
    archive.names.pop_last();
    assert!(!guest.loaded(&archive));
    assert_eq!(guest.kubeadm.stage(&node("w1")), Stage::Partial);
    assert_eq!(guest.kubeadm.stage(&node("m1")), Stage::Partial);
    // regent's clock is behind the node's.
    assert_eq!(guest.earlier_clock, Some(CLOCK));
    // PID 1 started 900 s after the kernel, which booted 1000.5 s ago.
    let age = guest.now.unwrap().duration_since(guest.booted.unwrap());
    assert_eq!(age.as_millis(), 100_500);
    assert!(
        parse_observation("units=activating inactive active \n", &node("w1"), CLOCK)
            .kubeadm
            .busy
    );
    assert!(!parse_observation("units=inactive active failed \n", &node("w1"), CLOCK).kubelet);
}

/// The fingerprint shows that the files were written. Their hashes show that they are unchanged.
#[test]
fn a_node_is_configured_while_its_files_are_as_planned() {
    let file = PlannedFile {
        path: "/etc/hosts".into(),
        mode: 0o644,
        content: "127.0.0.1 localhost\n".to_owned(),
    };
    let hash = Sha256::of(file.content.as_bytes());
    let before = NodePlan {
        files: vec![file],
        ..node("w1")
    };
    let mut wanted = before.clone();
    wanted.files[0].content.push_str("198.18.0.11 m1\n");
    let mark = fingerprint::of_node(&before);
    let whole = format!("configured={mark}\n{hash}  /etc/hosts\n");
    // The result does not depend on the plan that is wanted now.
    let guest = parse_observation(&whole, &wanted, CLOCK);
    assert!(guest.has_files_of(&before) && !guest.has_files_of(&wanted));
    let other = Sha256::of(b"by hand");
    for text in [
        format!("configured={mark}\n{other}  /etc/hosts\n"),
        format!("configured={mark}\n"),
        format!("{hash}  /etc/hosts\n"),
    ] {
        assert!(
            !parse_observation(&text, &before, CLOCK).has_files_of(&before),
            "{text}"
        );
    }
}

#[test]
fn a_balancer_reports_its_servers() {
    let ca = Authority::new().pem();
    let line = ca.replace('\n', ",");
    let guest = parse_observation(
        &format!(
            "endpoint=yes\nbalancing={line}\nservers=# pxname,svname,status,check_status\n\
             servers=masters,m1,UP,L7OK\n"
        ),
        &node("lb1"),
        CLOCK,
    );
    assert!(guest.endpoint);
    assert_eq!(guest.balancing, certificate::fingerprint(ca.as_bytes()));
    assert!(guest.balancing.is_some());
    assert_eq!(guest.servers.len(), 1);
}

#[test]
fn a_balancer_is_closed_while_its_frontend_is_paused() {
    let is_closed = |status| {
        let text =
            format!("servers=# pxname,svname,status\nservers=kubernetes,FRONTEND,{status}\n");
        parse_observation(&text, &node("lb1"), CLOCK).is_closed
    };
    assert_eq!(
        ["OPEN", "PAUSED", "STOP"].map(is_closed),
        [false, true, true]
    );
}

/// Otherwise its kubelet would be restarted again and again, to point that file at the new endpoint.
#[test]
fn a_workers_copy_of_admin_conf_is_ignored() {
    let output = "admin.conf:    server: https://198.18.0.21:6443\nkubelet.conf:  server: https://198.18.0.10:6443\n";
    let named = parse_observation(output, &node("w1"), CLOCK).kubeconfigs;
    assert_eq!(Vec::from_iter(named.keys()), ["kubelet.conf"]);
}
