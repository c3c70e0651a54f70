use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;
use crate::config::*;
use crate::plan::render::files;
use crate::plan::*;

fn spec(control_plane: u8, workers: u8) -> ClusterSpec {
    let mut spec = ClusterSpec::new("demo".parse().unwrap());
    spec.control_plane.count = control_plane;
    spec.workers.count = workers;
    spec
}

/// Returns the default plan with one change.
pub(crate) fn planned(change: impl FnOnce(&mut ClusterSpec)) -> Plan {
    let mut spec = ClusterSpec::new("demo".parse().unwrap());
    change(&mut spec);
    plan(&spec)
}

fn plan(spec: &ClusterSpec) -> Plan {
    super::plan(spec, Driver::Lxc, ReferencedFiles::default())
}

fn steps(plan: &Plan) -> Vec<String> {
    crate::reconcile::steps(plan)
        .iter()
        .map(crate::reconcile::Action::describe)
        .collect()
}

/// Returns a plan's summary and files as one text. Identical files appear once under all their paths, so that a
/// reviewer reads `/etc/hosts` only once.
fn everything(plan: &Plan) -> String {
    let mut files = vec![("=== summary".to_owned(), summary(plan, &steps(plan)))];
    // The summary has the steps.
    let others = files_of(plan)
        .into_iter()
        .filter(|(path, _)| path != "steps.txt");
    for (path, text) in others {
        match files.iter_mut().find(|(_, known)| *known == text) {
            Some((paths, _)) => paths.push_str(&format!("\n=== {path}")),
            None => files.push((format!("=== {path}"), text)),
        }
    }
    files
        .into_iter()
        .map(|(paths, text)| format!("{paths}\n{text}\n"))
        .collect()
}

fn files_of(plan: &Plan) -> Vec<(camino::Utf8PathBuf, String)> {
    files(plan, &steps(plan)).unwrap()
}

pub(super) fn review(name: &str, plan: &Plan) {
    compare(name, &everything(plan));
}

fn compare(name: &str, text: &str) {
    insta::with_settings!({
        snapshot_path => concat!(env!("CARGO_MANIFEST_DIR"), "/snapshots/plan"),
        prepend_module_to_snapshot => false,
        omit_expression => true,
    }, {
        insta::assert_snapshot!(name, text);
    });
}

/// No file may name kubeadm's default port or directories.
#[test]
fn another_layout() {
    let text = "apiVersion: regent/v1
name: demo
controlPlane: {machines: [192.0.2.11, 192.0.2.12, 192.0.2.13]}
workers: {machines: [198.51.100.21]}
loadBalancer: {on: controlPlane, address: 192.0.2.10}
network: {cidr: 192.0.2.0/24, cni: none, podSubnet: 'fd00:10:244::/56,10.244.0.0/16', serviceSubnet: '10.96.0.0/12,fd00:10:96::/112'}
kubeadm: {bindPort: 8443, certificatesDir: /srv/pki, etcdDataDir: /data/etcd, imageRepository: registry.example.org/k8s}
encryption: {secrets: secretbox}
backup: {recipient: age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p}";
    let text = everything(&plan(&load(text, "", &Machine::default()).unwrap().spec));
    for default in ["6443", "/etc/kubernetes/pki", "/var/lib/etcd"] {
        assert!(!text.contains(default), "{default} in {text}");
    }
    compare("another-layout", &text);
}

#[test]
fn the_smallest_cluster() {
    review("small-1+1", &plan(&spec(1, 1)));
    // As plain `kubeadm init` has it.
    let mut plain = spec(1, 1);
    plain.control_plane.endpoint = Endpoint::None;
    review("without-endpoint-1+1", &plan(&plain));
}

#[test]
fn the_default_cluster() {
    review("default-3+2", &plan(&spec(3, 2)));
}

#[test]
fn the_fastest_tuning() {
    let mut fastest = spec(3, 0);
    fastest.load_balancer.tuning = crate::config::Tuning::Fastest;
    review("fastest-3+0", &plan(&fastest));
}

#[test]
fn a_large_cluster_in_other_ranges() {
    let mut large = spec(5, 3);
    large.name = "field-lab".parse().unwrap();
    large.network.cidr = "10.20.4.0/22".parse().unwrap();
    large.network.pod_subnet = "172.20.0.0/14".parse().unwrap();
    large.network.service_subnet = "192.168.128.0/20".parse().unwrap();
    large.certificates = CertificateMode::Copy;
    large.control_plane.memory = Memory(1536 << 20);
    large.load_balancer.count = 2;
    let beside = ReferencedFiles {
        manifests: vec![(
            "10-namespace.yaml".to_owned(),
            "apiVersion: v1\nkind: Namespace\nmetadata: {name: team}\n".to_owned(),
        )],
        ..ReferencedFiles::default()
    };
    review("large-5+3", &super::plan(&large, Driver::Lxc, beside));
}

/// The warning must not advise `count` in a file that lists servers, where that is refused.
#[test]
fn a_second_load_balancer_comes_by_number_or_by_name() {
    let lab = planned(|_| {}).warning().unwrap();
    assert!(lab.contains("count: 2"), "{lab}");
    let servers = planned(|spec| {
        spec.load_balancer.machines = vec!["192.0.2.31".parse().unwrap()];
    });
    let servers = servers.warning().unwrap();
    assert!(servers.contains("to `loadBalancer.machines`"), "{servers}");
}

#[test]
fn load_balancers_on_the_control_plane() {
    let mut beside = spec(3, 1);
    beside.load_balancer.on = BalancerNodes::ControlPlane;
    review("balancers-beside-3+1", &plan(&beside));
    // No other node could take over the address.
    beside.control_plane.count = 1;
    let alone = plan(&beside);
    let keepalived = |file: &&PlannedFile| file.path.ends_with("keepalived.conf");
    let config = alone.nodes[0].files.iter().find(keepalived).unwrap();
    assert!(
        config.content.contains("state MASTER"),
        "{}",
        config.content
    );
}

#[test]
fn stock_timers() {
    let mut stock = spec(3, 2);
    stock.load_balancer.tuning = Tuning::KubeadmDocs;
    review("kubeadm-docs-3+2", &plan(&stock));
}

#[test]
fn extra_kubeadm_settings() {
    let wishes = include_str!("../../../tests/fixtures/good/wishes.yaml");
    let wishes = crate::config::load(wishes, "wishes.yaml", &Default::default()).unwrap();
    let beside = ReferencedFiles {
        patches: vec![(
            "kube-scheduler+merge.yaml".to_owned(),
            "metadata: {annotations: {owner: lab}}\n".to_owned(),
        )],
        ..ReferencedFiles::default()
    };
    review(
        "wishes-3+2",
        &super::plan(&wishes.spec, Driver::Lxc, beside),
    );
}

#[test]
fn virtual_machines_ignore_other_preflight_errors() {
    review(
        "qemu-1+0",
        &super::plan(&spec(1, 0), Driver::Qemu, ReferencedFiles::default()),
    );
}

/// The files are rendered for a host with KVM, which a slowed machine does not use.
#[test]
fn slowed_machines_are_emulated_and_keep_their_date() {
    let mut slowed = spec(1, 0);
    slowed.hypervisor.slowdown = 20;
    let plan = super::plan(&slowed, Driver::Qemu, ReferencedFiles::default());
    let files: String = files_of(&plan)
        .into_iter()
        .filter(|(path, _)| path.as_str().contains("m1"))
        .filter(|(path, _)| path.starts_with("libvirt") || path.ends_with("regent-clock.service"))
        .map(|(path, text)| format!("=== {path}\n{text}\n"))
        .collect();
    compare("slowed-1+0", &files);
    assert!(
        everything(&plan).contains("ttl: 600m0s"),
        "the token outlasts slow joins"
    );
}

#[test]
fn on_another_host_files_are_volumes() {
    let mut remote = spec(1, 0);
    remote.hypervisor.connect = "qemu+ssh://root@host/system".parse().unwrap();
    let plan = super::plan(&remote, Driver::Qemu, ReferencedFiles::default());
    let files: String = files_of(&plan)
        .into_iter()
        .filter(|(path, _)| path.starts_with("libvirt"))
        .map(|(path, text)| format!("=== {path}\n{text}\n"))
        .collect();
    compare("remote-1+0", &files);
}

/// An adopted cluster's kubelet configuration may forbid swap, and name a resolv.conf that only its own servers have.
#[test]
fn kubelet_flags_override_an_adopted_cluster_configuration() {
    let mut servers = spec(2, 0);
    servers.control_plane.machines =
        vec!["192.0.2.11".parse().unwrap(), "192.0.2.12".parse().unwrap()];
    let told = |spec: &ClusterSpec| {
        let mut files = files_of(&plan(spec)).into_iter();
        let joins = files.find(|(path, _)| path == "nodes/m2/kubeadm-join.yaml");
        let (_, text) = joins.unwrap();
        ["resolv-conf", "fail-swap-on", "fail-cgroupv1"].map(|flag| text.contains(flag))
    };
    assert_eq!(told(&servers), [false; 3]);
    servers.network.cni = PodNetwork::None;
    assert_eq!(told(&servers), [true; 3]);
}

/// Drivers share all steps and files. Only the domain documents differ, and two kubeadm settings, because a container
/// shares its host's kernel.
#[test]
fn driver_changes_only_its_own_files() {
    let [lxc, qemu] = [Driver::Lxc, Driver::Qemu]
        .map(|driver| super::plan(&spec(3, 2), driver, ReferencedFiles::default()));
    let drivers_own = |path: &str| {
        path.starts_with("libvirt/") && path != "libvirt/network.xml" || path.contains("/kubeadm-")
    };
    assert_eq!(steps(&lxc), steps(&qemu));
    assert_eq!(
        Plan {
            driver: Driver::Qemu,
            ..lxc.clone()
        },
        qemu
    );
    let (ours, theirs) = (files_of(&lxc), files_of(&qemu));
    let paths = |files: &[(camino::Utf8PathBuf, String)]| {
        files
            .iter()
            .map(|(path, _)| path.clone())
            .collect::<Vec<_>>()
    };
    assert_eq!(paths(&ours), paths(&theirs));
    for ((path, ours), (_, theirs)) in ours.iter().zip(&theirs) {
        assert_eq!(ours != theirs, drivers_own(path.as_str()), "{path}");
    }
}

fn any_spec() -> impl Strategy<Value = ClusterSpec> {
    let name = "[a-z]([a-z0-9-]{0,18}[a-z0-9])?";
    let workers = prop_oneof![9 => 0..=6_u8, 1 => 0..=224_u8];
    (name, 1..=9_u8, workers, any::<(u32, bool)>()).prop_map(
        |(name, control_plane, workers, (base, large))| {
            let mut spec = spec(control_plane, workers);
            spec.name = name.parse().unwrap();
            let range =
                |base: u32, prefix| ipnet::Ipv4Net::new(base.into(), prefix).unwrap().trunc();
            spec.network.cidr = range(base, if large { 16 } else { 24 });
            // 16 + 224 subnets of 24 bits fit into 16.
            spec.network.pod_subnet = range(!base, 16);
            spec
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn nothing_is_shared_and_everything_is_in_its_range(spec in any_spec()) {
        let plan = plan(&spec);
        let nodes = &plan.nodes;
        let distinct = |values: Vec<String>| values.iter().collect::<BTreeSet<_>>().len() == values.len();
        let all = |f: &dyn Fn(&NodePlan) -> String| nodes.iter().map(f).collect::<Vec<_>>();
        let with = |mut values: Vec<String>, more: String| { values.push(more); values };
        prop_assert_eq!(nodes.len(), 1 + usize::from(spec.control_plane.count) + usize::from(spec.workers.count));
        prop_assert!(distinct(all(&|n| n.name.to_string())));
        prop_assert!(distinct(with(all(&|n| n.address.to_string()), plan.network.gateway.to_string())));
        prop_assert!(distinct(with(all(&|n| n.mac.to_string()), plan.network.mac.to_string())));
        prop_assert!(distinct(with(all(&|n| n.uuid.to_string()), plan.network.uuid.to_string())));
        prop_assert!(distinct(nodes.iter().filter_map(|n| n.pod_subnet).map(|net| net.to_string()).collect()));
        let edge = [plan.network.cidr.network(), plan.network.cidr.broadcast()];
        for node in nodes {
            prop_assert!(plan.network.cidr.contains(&node.address) && !edge.contains(&node.address));
            prop_assert!(node.pod_subnet.is_none_or(|net| plan.network.pod_subnet.contains(&net)));
            // Locally administered, unicast.
            prop_assert_eq!(node.mac.0[0] & 3, 2);
            prop_assert!(node.files.iter().all(|file| file.path.is_absolute()));
        }
        prop_assert!(plan.network.bridge.len() <= 15);
    }

    #[test]
    fn adding_a_worker_changes_only_files_that_name_it(spec in any_spec()) {
        let before = plan(&spec);
        let mut grown = spec;
        grown.workers.count = (grown.workers.count + 1).min(224);
        let after = plan(&grown);
        for old in &before.nodes {
            let new = after.node(&old.name).unwrap();
            for (old, new) in old.files.iter().zip(&new.files) {
                let names_others = old.path.ends_with("hosts") || old.path.ends_with("10-lab.network");
                prop_assert!(names_others || old == new, "{}", old.path);
            }
            let bare = |node: &NodePlan| NodePlan { files: Vec::new(), ..node.clone() };
            prop_assert_eq!(bare(old), bare(new));
            prop_assert_eq!(old.files.len(), new.files.len());
        }
        prop_assert_eq!(before.network, after.network);
    }

    #[test]
    fn two_clusters_share_no_identifier(a in any_spec(), b in any_spec()) {
        prop_assume!(a.name != b.name);
        let [a, b] = [plan(&a), plan(&b)];
        prop_assert_ne!(a.network.bridge, b.network.bridge);
        prop_assert_ne!(a.network.uuid, b.network.uuid);
        let uuids: BTreeSet<Uuid> = a.nodes.iter().map(|n| n.uuid).collect();
        prop_assert!(b.nodes.iter().all(|n| !uuids.contains(&n.uuid)));
    }
}

/// Plans are deterministic because these modules use no file, environment, clock, socket, randomness or unordered map.
#[test]
fn planning_uses_no_impure_api() {
    const IMPURE: [&str; 12] = [
        "std::fs",
        "std::env",
        "std::time::Instant",
        "SystemTime",
        "TcpStream",
        "UdpSocket",
        "std::process",
        "std::io::stdin",
        "std::thread",
        "tokio",
        "HashMap",
        "HashSet",
    ];
    let mut pending = vec!["config", "plan"]
        .into_iter()
        .map(|module| {
            camino::Utf8PathBuf::from(concat!(env!("CARGO_MANIFEST_DIR"), "/src")).join(module)
        })
        .collect::<Vec<_>>();
    let mut read = 0;
    while let Some(path) = pending.pop() {
        if path.is_dir() {
            pending.extend(
                path.read_dir_utf8()
                    .unwrap()
                    .map(|entry| entry.unwrap().into_path()),
            );
            continue;
        }
        let text = std::fs::read_to_string(&path).unwrap();
        // Tests are exempt. So is `machine.rs`, which reads the host's memory for a warning.
        let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
        if matches!(path.file_name(), Some("tests.rs" | "machine.rs")) {
            continue;
        }
        read += 1;
        for word in IMPURE {
            assert!(!code.contains(word), "{path} uses {word}");
        }
    }
    assert!(read > 10);
}

/// A lab records its plan, which must round-trip byte for byte.
#[test]
fn plans_read_back_as_they_were_written() {
    let root = std::path::Path::new(env!("CARGO_MANIFEST_DIR"));
    let text = || vec![("a.yaml".to_owned(), "kind: \"X\"\n# ä\n".to_owned())];
    let beside = || ReferencedFiles {
        manifests: text(),
        patches: text(),
        node_files: Default::default(),
        images: vec![ImageArchive {
            file: "app.tar".into(),
            source: "/somewhere/app.tar".into(),
            sha256: "00ff".to_owned(),
            names: ["docker.io/library/app:1".to_owned()].into(),
            versioned: false,
        }],
        image_pins: Default::default(),
        etcd_client: Some(EtcdClient {
            certificate: "00ff".to_owned(),
            files: None,
        }),
    };
    let mut read = 0;
    for directory in ["examples", "vmtests"] {
        for entry in std::fs::read_dir(root.join(directory)).unwrap() {
            let path = entry.unwrap().path();
            if path.extension().is_none_or(|extension| extension != "yaml") {
                continue;
            }
            let text = std::fs::read_to_string(&path).unwrap();
            let loaded = load(&text, "cluster.yaml", &Machine::default()).unwrap();
            for driver in [Driver::Lxc, Driver::Qemu] {
                let plan = super::plan(&loaded.spec, driver, beside());
                let text = serde_json::to_string(&plan).unwrap();
                let again: Plan = serde_json::from_str(&text).unwrap();
                assert_eq!(again, plan, "{}", path.display());
                assert_eq!(difference(&again, &plan), []);
                serde_json::from_str::<Plan>(&text.replace("\"manifests\"", "\"others\""))
                    .unwrap_err();
                read += 1;
            }
        }
    }
    assert!(read >= 8, "{read}");
}
