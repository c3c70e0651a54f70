//! The snapshots of whole plans: their summary, their steps and every generated file.

use regent_model::config::*;
use regent_model::fixture::spec;
use regent_model::plan::derive::{self, ReferencedFiles};
use regent_model::plan::render::files;
use regent_model::plan::*;

use crate::fixture::assert_contains;

fn plan(spec: &ClusterSpec) -> Plan {
    derive::plan(spec, Driver::Lxc, ReferencedFiles::default())
}

fn on_qemu(spec: &ClusterSpec) -> Plan {
    derive::plan(spec, Driver::Qemu, ReferencedFiles::default())
}

fn steps(plan: &Plan) -> Vec<String> {
    crate::steps(plan)
        .iter()
        .map(crate::Action::describe)
        .collect()
}

/// The scripts that every plan copies without a change.
const VERBATIM: [&str; 3] = ["leave-unhealthy-servers.lua", "step-aside", "redirect"];

/// Returns a plan's summary and files as one text. Identical files appear once under all their paths, so that a
/// reviewer reads `/etc/hosts` only once.
fn everything(plan: &Plan) -> String {
    let mut files = vec![("=== summary".to_owned(), summary(plan, &steps(plan)))];
    // The summary has the steps.
    let others = files_of(plan)
        .into_iter()
        .filter(|(path, _)| path != "steps.txt");
    for (path, mut text) in others {
        if VERBATIM.iter().any(|name| path.ends_with(name)) {
            text = "(as in the source)\n".to_owned();
        }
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
        snapshot_path => concat!(env!("CARGO_MANIFEST_DIR"), "/../../snapshots/plan"),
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
    fastest.load_balancer.tuning = regent_model::config::Tuning::Fastest;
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
    review("large-5+3", &derive::plan(&large, Driver::Lxc, beside));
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
    assert_contains(&config.content, "state MASTER");
}

#[test]
fn stock_timers() {
    let mut stock = spec(3, 2);
    stock.load_balancer.tuning = Tuning::KubeadmDocs;
    stock.pod_failover = Some(regent_model::config::PodFailover::Stock);
    review("kubeadm-docs-3+2", &plan(&stock));
}

#[test]
fn extra_kubeadm_settings() {
    let wishes = include_str!("../../../tests/fixtures/good/wishes.yaml");
    let wishes = regent_model::config::load(wishes, "wishes.yaml", &Default::default()).unwrap();
    let beside = ReferencedFiles {
        patches: vec![(
            "kube-scheduler+merge.yaml".to_owned(),
            "metadata: {annotations: {owner: lab}}\n".to_owned(),
        )],
        ..ReferencedFiles::default()
    };
    review(
        "wishes-3+2",
        &derive::plan(&wishes.spec, Driver::Lxc, beside),
    );
}

#[test]
fn virtual_machines_ignore_other_preflight_errors() {
    review("qemu-1+0", &on_qemu(&spec(1, 0)));
}

#[test]
fn a_virtual_machine_gets_its_mounts_through_one_share() {
    let text = "apiVersion: regent/v1\nname: demo\nhypervisor: {driver: qemu}\nmounts: [/src:/src, '/data:/my data:ro']";
    let loaded = regent_model::config::load(text, "cluster.yaml", &Default::default()).unwrap();
    let plan = on_qemu(&loaded.spec);
    let mut files = files_of(&plan).into_iter();
    let (_, domain) = files
        .find(|(path, _)| path.starts_with("libvirt") && path.as_str().contains("w1"))
        .unwrap();
    let fstab = regent_model::plan::render::libvirt::share::fstab(plan.workers().next().unwrap());
    compare("qemu-mounts", &format!("{domain}\n{fstab}"));
}

/// The files are rendered for a host with KVM, which a slowed machine does not use.
#[test]
fn slowed_machines_are_emulated_and_keep_their_date() {
    let mut slowed = spec(1, 0);
    slowed.hypervisor.slowdown = 20;
    let plan = on_qemu(&slowed);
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
    for in_ticks in [
        "srvtcpka-idle 40s\n    srvtcpka-intvl 40s\n",
        " tcp-ut 40s",
        ".lua /run/haproxy 20\n",
    ] {
        assert!(everything(&plan).contains(in_ticks), "{in_ticks}");
    }
}

#[test]
fn on_another_host_files_are_volumes() {
    let mut remote = spec(1, 0);
    remote.hypervisor.connect = "qemu+ssh://root@host/system".parse().unwrap();
    let plan = on_qemu(&remote);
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
    let rendered = |spec: &ClusterSpec| {
        let mut files = files_of(&plan(spec)).into_iter();
        let joins = files.find(|(path, _)| path == "nodes/m2/kubeadm-join.yaml");
        let (_, text) = joins.unwrap();
        ["resolv-conf", "fail-swap-on", "fail-cgroupv1"].map(|flag| text.contains(flag))
    };
    assert_eq!(rendered(&servers), [false; 3]);
    servers.network.cni = PodNetwork::None;
    // A host node uses its server's resolver.
    assert_eq!(rendered(&servers), [false, true, true]);
    servers.install = Some(regent_model::config::Install::Container);
    assert_eq!(rendered(&servers), [true; 3]);
}

/// With two control-plane nodes, drivers share all steps and files. Only the domain documents differ, and two kubeadm settings, because a container
/// shares its host's kernel.
#[test]
fn driver_changes_only_its_own_files() {
    let (lxc, qemu) = (plan(&spec(2, 2)), on_qemu(&spec(2, 2)));
    assert_eq!(steps(&lxc), steps(&qemu));
    let drivers_own = |path: &str| {
        path.starts_with("libvirt/") && path != "libvirt/network.xml" || path.contains("/kubeadm-")
    };
    assert_eq!(
        Plan {
            driver: Driver::Qemu,
            ..lxc.clone()
        },
        qemu
    );
    let (ours, theirs) = (files_of(&lxc), files_of(&qemu));
    assert_eq!(ours.len(), theirs.len());
    for ((path, ours), (their_path, theirs)) in ours.iter().zip(&theirs) {
        assert_eq!(path, their_path);
        assert_eq!(ours != theirs, drivers_own(path.as_str()), "{path}");
    }
}
