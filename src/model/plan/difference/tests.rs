use std::net::Ipv4Addr;

use super::*;
use crate::config::{
    BalancerNodes, CertificateMode, ClusterSpec, Driver, Endpoint, Memory, PodFailover, Tuning,
};
use crate::fixture::{planned, spec};
use crate::plan::derive::{self, ReferencedFiles};

fn said(now: &Plan, wanted: &Plan) -> Vec<(String, Reach)> {
    let found = difference(now, wanted).into_iter();
    found
        .map(|change| (change.to_string(), change.reach))
        .collect()
}

fn changes(change: impl FnOnce(&mut ClusterSpec)) -> Vec<(String, Reach)> {
    said(&planned(|_| {}), &planned(change))
}

/// Differences use the file's keys and units, never bytes or type names.
#[test]
fn differences_use_the_words_of_the_file() {
    type Edit = fn(&mut ClusterSpec);
    let table: [(Edit, &str, Reach); 14] = [
        (
            |spec| spec.control_plane.memory = Memory::gib(3),
            "controlPlane.memory: 2GiB → 3GiB",
            Reach::Up,
        ),
        // The implied load balancer is not reported separately.
        (
            |spec| spec.control_plane.endpoint = Endpoint::None,
            "controlPlane.endpoint: loadBalancer → none",
            Reach::Never,
        ),
        (
            |spec| spec.workers.cpus = 4,
            "workers.cpus: 2 → 4",
            Reach::Up,
        ),
        (
            |spec| spec.load_balancer.cpus = 2,
            "loadBalancer.cpus: 1 → 2",
            Reach::Never,
        ),
        (
            |spec| spec.workers.count = 3,
            "workers.count: 2 → 3",
            Reach::Up,
        ),
        (
            |spec| spec.workers.count = 1,
            "workers.count: 2 → 1",
            Reach::Up,
        ),
        (
            |spec| spec.control_plane.count = 5,
            "controlPlane.count: 3 → 5",
            Reach::Up,
        ),
        (
            |spec| spec.load_balancer.tuning = Tuning::Fastest,
            "loadBalancer.tuning: fast → fastest",
            Reach::Up,
        ),
        (
            |spec| spec.pod_failover = Some(PodFailover::Stock),
            "podFailover: fast → stock",
            Reach::Up,
        ),
        (
            |spec| spec.load_balancer.on = BalancerNodes::ControlPlane,
            "loadBalancer.on: ownNodes → controlPlane",
            Reach::Never,
        ),
        (
            |spec| spec.certificates = CertificateMode::Copy,
            "certificates: upload → copy",
            Reach::Up,
        ),
        (
            |spec| spec.network.cidr = "192.168.5.0/24".parse().unwrap(),
            "network.cidr: 198.18.0.0/24 → 192.168.5.0/24",
            Reach::Never,
        ),
        (
            |spec| spec.network.pod_subnet = "10.128.0.0/16".parse().unwrap(),
            "network.podSubnet: 10.244.0.0/16 → 10.128.0.0/16",
            Reach::Never,
        ),
        (
            |spec| spec.hypervisor.connect = "lxc:///system".parse().unwrap(),
            "hypervisor.connect: private → lxc:///system",
            Reach::Never,
        ),
    ];
    assert_eq!(changes(|_| {}), []);
    for (edit, text, reach) in table {
        assert_eq!(changes(edit), [(text.to_owned(), reach)]);
    }
}

/// `up` applies these changes, except flags that must be equal on all API servers.
#[test]
fn flags_labels_and_names_can_change() {
    type Edit = fn(&mut ClusterSpec);
    let pair = |key: &str| [(key.to_owned(), "x".to_owned())].into();
    let flag = |key| {
        let wanted = planned(|spec| spec.kubeadm.extra_args.api_server = pair(key));
        difference(&planned(|_| {}), &wanted)[0].reach
    };
    assert_eq!((flag("v"), flag("etcd-prefix")), (Reach::Up, Reach::Never));
    let edits: [Edit; 2] = [
        |spec| spec.workers.labels = [("disk".to_owned(), "ssd".to_owned())].into(),
        |spec| spec.network.extra_sans = vec!["api.example.com".to_owned()],
    ];
    for edit in edits {
        let found = changes(edit);
        assert_eq!((found.len(), found[0].1), (1, Reach::Up), "{found:?}");
    }
}

#[test]
fn regenerated_files_and_changed_manifests_are_reported() {
    let manifests = |text: &str| vec![("a.yaml".to_owned(), text.to_owned())];
    let beside = |text: &str| ReferencedFiles {
        manifests: manifests(text),
        patches: vec![("etcd.yaml".to_owned(), text.to_owned())],
        images: vec![ImageArchive {
            file: "app.tar".into(),
            source: "/somewhere/app.tar".into(),
            sha256: text.to_owned(),
            names: ["docker.io/library/app:1".to_owned()].into(),
            versioned: false,
        }],
        ..ReferencedFiles::default()
    };
    let now = derive::plan(&spec(3, 2), Driver::Lxc, beside("1"));
    let patched = derive::plan(&spec(3, 2), Driver::Lxc, beside("2"));
    assert_eq!(
        difference(&now, &patched)[0].to_string(),
        "kubeadm.patches, etcd.yaml: as applied → changed"
    );
    let mut loaded = now.clone();
    loaded.images[0].source = camino::Utf8PathBuf::new();
    assert_eq!(difference(&now, &loaded), []);
    loaded.images[0].sha256 = "2".to_owned();
    let [change] = difference(&now, &loaded).try_into().unwrap();
    let expected = "images, app.tar: as applied → changed";
    assert_eq!((&*change.to_string(), change.reach), (expected, Reach::Up));
    let mut wanted = now.clone();
    wanted.manifests = Vec::new();
    assert_eq!(
        difference(&now, &wanted)[0].to_string(),
        "manifest a.yaml: as applied → removed (its objects stay)"
    );
    wanted.manifests = manifests("2");
    wanted.manifests.push(("b.yaml".to_owned(), String::new()));
    wanted.nodes[1].files[0].content.push('\n');
    wanted.nodes[2].memory = Memory::gib(4);
    let texts = |wanted: &Plan| -> Vec<String> {
        let found = difference(&now, wanted);
        found.iter().map(ToString::to_string).collect()
    };
    assert_eq!(
        texts(&wanted),
        [
            "m2's memory: 2GiB → 4GiB",
            "manifest a.yaml: as applied → changed",
            "manifest b.yaml: absent → new"
        ]
    );
    wanted.nodes[2].memory = Memory::gib(2);
    let path = &wanted.nodes[1].files[0].path;
    let file = format!("{path} on m1: current → regenerated by this version of regent");
    assert_eq!(texts(&wanted)[0], file);
    wanted.nodes[1].address = "198.18.0.99".parse().unwrap();
    let address = "m1's address: 198.18.0.21 → 198.18.0.99";
    assert_eq!(texts(&wanted)[0], address);
}

/// The etcd topology and node count cannot change, but the client certificate can.
#[test]
fn etcd_topology_cannot_change() {
    let apart = |count| planned(|spec| spec.etcd.external.count = count);
    let existing = |endpoint: &str, certificate: &str| {
        let mut spec = spec(3, 2);
        spec.etcd.external.endpoints = vec![endpoint.parse().unwrap()];
        derive::plan(&spec, Driver::Lxc, crate::fixture::etcd_client(certificate))
    };
    let (here, there) = ("https://192.0.2.7:2379", "https://192.0.2.8:2379");
    for (now, wanted, change, reach) in [
        (
            apart(None),
            apart(Some(3)),
            "etcd: stacked → external, on dedicated nodes".to_owned(),
            Reach::Never,
        ),
        (
            apart(Some(3)),
            apart(Some(5)),
            "etcd.external.count: 3 → 5".to_owned(),
            Reach::Never,
        ),
        (
            existing(here, "1"),
            existing(there, "1"),
            format!("etcd: external, at {here} → external, at {there}"),
            Reach::Never,
        ),
        (
            existing(here, "1"),
            existing(here, "2"),
            "etcd.external.certFile: current → new certificate".to_owned(),
            Reach::Up,
        ),
    ] {
        assert_eq!(said(&now, &wanted), [(change, reach)]);
    }
}

/// A rollback leaves out the endpoint's own change, and must find no other that is impossible.
#[test]
fn a_migration_to_balancing_nodes_can_be_undone() {
    let begun = planned(|spec| {
        crate::fixture::adopted(spec);
        spec.control_plane.endpoint = Endpoint::LoadBalancer;
        spec.control_plane.count = 3;
        spec.load_balancer.on = BalancerNodes::ControlPlane;
        spec.load_balancer.address = Some(Ipv4Addr::new(192, 0, 2, 9));
    });
    let mut impossible = difference(&begun, &planned(crate::fixture::adopted));
    impossible.retain(|change| change.reach == Reach::Never);
    let keys: Vec<_> = impossible.iter().map(|change| &*change.key).collect();
    assert_eq!(keys, ["controlPlane.endpoint"]);
}

/// A new node may replace an adopted one, but the load balancer that clients use cannot change.
#[test]
fn adopted_nodes_can_be_replaced_one_by_one() {
    let plan = |adopted: &[&str], external: bool| {
        planned(|spec| {
            let own = &mut spec.control_plane;
            let machine = |name: &&str| (name.parse().unwrap(), "192.0.2.11".parse().unwrap());
            own.adopted = adopted.iter().map(machine).collect();
            own.count = 2;
            let address = Ipv4Addr::new(192, 0, 2, 9);
            spec.load_balancer.external = external.then_some(address);
            spec.load_balancer.address = Some(address);
        })
    };
    let now = plan(&["server1", "server2"], true);
    let other = said(&now, &plan(&["server1"], true));
    assert_eq!(
        other,
        [(
            "controlPlane: server1, server2 → m1, server1".to_owned(),
            Reach::Up
        )]
    );
    let own = said(&now, &plan(&["server1", "server2"], false));
    let whose = "loadBalancer.external: external → managed by regent".to_owned();
    assert!(own.contains(&(whose, Reach::Never)), "{own:#?}");
}
