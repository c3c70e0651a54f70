//! The decisions for one new server, from a peer's facts to the gaps.

use regent_clients::kubernetes::{LabelsAndTaints, Workloads, volume_needs};
use regent_model::config::MachineSpec;
use regent_model::fixture::planned;
use serde_json::json;

use super::comparison::{self, Requirement};
use super::replica::Replica;
use super::static_pods::command_line;
use super::static_pods::tests::pod;
use super::*;
use crate::fixture::assert_contains;

/// The adopted control-plane node `server1` at 192.0.2.11, and a new one, `server2`, at 192.0.2.12.
fn plan() -> Plan {
    planned(|spec| {
        let mut new: MachineSpec = "192.0.2.12".parse().unwrap();
        new.name = Some("server2".parse().unwrap());
        let own = &mut spec.control_plane;
        own.adopted = [("server1".parse().unwrap(), "192.0.2.11".parse().unwrap())].into();
        (own.count, own.machines) = (2, vec![new]);
        spec.workers.count = 0;
    })
}

#[derive(Default)]
struct Case {
    peers: Facts,
    own: Facts,
    cluster: Cluster,
    others: Vec<Facts>,
}

impl Case {
    /// A peer with these facts, files and static pods. It has kubeadm's other pods too.
    fn new(values: &[&str], files: &[(&str, &str)], pods: &[Value]) -> Self {
        let plain = static_pods::COMPONENTS.map(|(name, _)| pod(name, ""));
        Self {
            peers: Facts::of(values, files).with_pods(MANIFESTS, &[&plain[..], pods].concat()),
            ..Self::default()
        }
    }

    fn with<T>(&self, work: impl FnOnce(&Pair<'_>, Replica) -> T) -> T {
        let plan = plan();
        let [peer, node] =
            ["server1", "server2"].map(|it| plan.node(&it.parse().unwrap()).unwrap());
        let pair = Pair::new(&plan, (node, &self.own), (peer, &self.peers));
        work(
            &pair,
            Replica::of(&plan, &pair, &self.cluster, &self.others),
        )
    }

    fn replica(&self) -> Replica {
        self.with(|_, replica| replica)
    }

    fn gaps(&self) -> String {
        described(&self.replica().gaps)
    }

    /// The gaps of a server that meets no requirement, next to a peer that meets all or none.
    fn unmet(
        &self,
        peer_has: bool,
        of: impl Fn(&Pair<'_>, &Replica) -> Vec<Requirement>,
    ) -> String {
        let requirements = self.with(|pair, replica| of(pair, &replica));
        let questions = requirements.iter().map(|it| it.question.clone());
        let peer = questions.filter(|_| peer_has).collect();
        described(&comparison::unmet(requirements, &peer, &BTreeSet::new()))
    }

    /// The pods of the new node, on which kubeadm renders these.
    fn merged(&self, rendered: &[Value]) -> Vec<MergedPod> {
        let rendered = Facts::default().with_pods("", rendered);
        let configuration = &self.cluster.configuration;
        self.replica()
            .merged_pods(&rendered, configuration, |_| BTreeSet::new())
    }
}

fn described(gaps: &[Gap]) -> String {
    let kind = |gap: &Gap| if gap.refuses { "refused" } else { "warning" };
    gaps.iter()
        .map(|it| format!("{}: {}; {}\n", kind(it), it.problem, it.fix))
        .collect()
}

fn kubelet_flags(replica: &Replica) -> String {
    let flags = replica.kubelet.flags.iter();
    Vec::from_iter(flags.map(|(name, value)| format!("--{name}={value}"))).join(" ")
}

#[test]
fn restated_flags_reach_new_nodes() {
    let restated = pod("kube-controller-manager", "--allocate-node-cidrs=true");
    let mut edited = pod(
        "kube-apiserver",
        "--advertise-address=192.0.2.11 --token-auth-file=/auth/tokens --v=4",
    );
    let container = &mut edited["spec"]["containers"][0];
    container["env"] = json!([{ "name": "TOKEN", "value": "secret" }]);
    container["resources"] = json!({ "limits": { "memory": "5Gi" } });
    container["volumeMounts"] = json!([{ "name": "auth", "mountPath": "/auth" }]);
    edited["spec"]["volumes"] = json!([{ "name": "auth", "hostPath": { "path": "/srv/auth" } }]);
    let case = Case::new(&[], &[], &[restated.clone(), edited]);
    let pods = case.merged(&[
        pod("kube-apiserver", "--advertise-address=192.0.2.12 --v=2"),
        restated,
    ]);
    let expected = [
        "--token-auth-file",
        "--v",
        "resources",
        "variable TOKEN",
        "volume auth",
    ];
    assert_eq!(pods[0].edits, expected);
    assert_eq!(
        command_line(&pods[0].pod)[1],
        "--advertise-address=192.0.2.12"
    );
    assert_eq!(pods[1].patch, None);
    let replica = case.replica();
    assert!(replica.paths.copied.contains("/srv/auth"));
    assert_eq!(
        replica
            .host_path_of("kube-apiserver", "token-auth-file")
            .unwrap(),
        "/srv/auth/tokens"
    );
    assert_eq!(described(&replica.gaps), "");
}

#[test]
fn a_peers_address_in_a_flag_is_adapted() {
    let etcd = pod("etcd", "--listen-metrics-urls=http://192.0.2.11:2381");
    let api_server = pod(
        "kube-apiserver",
        "--bind-address=10.0.0.11 --oidc-issuer-url=https://192.0.2.11",
    );
    let case = Case::new(
        &["address 10.0.0.11"],
        &[],
        &[etcd.clone(), api_server.clone()],
    );
    let pods = case.merged(&[etcd, api_server]);
    assert_eq!(
        command_line(&pods[0].pod)[1],
        "--listen-metrics-urls=http://192.0.2.12:2381"
    );
    assert!(pods[0].patch.is_some());
    let gaps = case.gaps();
    assert_contains(
        &gaps,
        "refused: --bind-address of kube-apiserver listens on 10.0.0.11",
    );
    assert_contains(
        &gaps,
        "warning: --oidc-issuer-url of kube-apiserver names 192.0.2.11",
    );
}

#[test]
fn a_new_node_runs_the_images_of_its_peer() {
    let of = |name, image| {
        let mut pod = pod(name, "");
        pod["spec"]["containers"][0]["image"] = json!(image);
        pod
    };
    let own = [
        of("etcd", "corp.example/etcd:3.6.99"),
        of("kube-apiserver", "corp.example/api:v1.34.3"),
    ];
    let case = Case::new(
        &["containerd 1.7.24", "sandbox corp.example/pause:3.9"],
        &[],
        &own,
    );
    let pods = case.merged(&[
        of("etcd", "registry.k8s.io/etcd:3.6.5-0"),
        of("kube-apiserver", "registry.k8s.io/kube-apiserver:v1.34.3"),
    ]);
    assert_eq!(Vec::from_iter(pods.into_iter().map(|it| it.pod)), own);
    assert_eq!(case.replica().sandbox.unwrap(), "corp.example/pause:3.9");
}

#[test]
fn a_node_in_a_cloud_needs_its_own_provider_id() {
    let by_hand = "KUBELET_EXTRA_ARGS=\"--provider-id=aws:///a/i-2\"\n";
    for (flags, file, expected, is_refused) in [
        (
            "--cloud-provider=external",
            "",
            "--cloud-provider=external",
            false,
        ),
        (
            "--provider-id=metal://rack/server1",
            "",
            "--provider-id=metal://rack/server2",
            false,
        ),
        (
            "--cloud-provider\0external\0--provider-id=aws:///a/i-1",
            "",
            "--cloud-provider=external",
            true,
        ),
        ("", "", "", true),
        (
            "--provider-id=aws:///a/i-1",
            by_hand,
            "--provider-id=aws:///a/i-2",
            false,
        ),
    ] {
        let mut case = Case::new(
            &[],
            &[("kubelet-command", &format!("kubelet\0{flags}\0"))],
            &[],
        );
        case.own = Facts::of(&[], &[("/etc/default/kubelet", file)]);
        case.cluster.nodes = vec![
            json!({ "metadata": { "name": "server1" }, "spec": { "providerID": "aws:///a/i-1" } }),
        ];
        let replica = case.replica();
        assert_eq!(kubelet_flags(&replica), expected);
        let gaps = described(&replica.gaps);
        assert_eq!(
            gaps.starts_with("refused") && gaps.contains("--provider-id=ID"),
            is_refused,
            "{gaps}"
        );
    }
}

#[test]
fn an_nfs_volume_is_named_before_a_join() {
    let volume = json!({ "kind": "PersistentVolume", "metadata": { "name": "data" }, "spec": { "nfs": { "server": "nas", "path": "/" } } });
    let workloads = Workloads::of(
        vec![serde_json::from_value(volume.clone()).unwrap()],
        Vec::new(),
    );
    let gaps = |system: &str, taints: &[&str], peer_has| {
        let mut case = Case::new(&[], &[], &[]);
        case.own = Facts::of(&[system], &[]);
        let taints = taints.iter().map(|it| (*it).to_owned()).collect();
        let needs = workloads.needs(
            "server2",
            &LabelsAndTaints {
                taints,
                ..LabelsAndTaints::default()
            },
        );
        case.unmet(peer_has, |pair, replica| {
            comparison::of_workloads(pair, replica, &needs)
        })
    };
    assert_eq!(
        gaps("system debian 13", &[], true),
        "refused: the server lacks mount.nfs, which is needed by PersistentVolume data; run `apt-get install nfs-common` on the server\n"
    );
    assert!(gaps("system rocky 9.4", &[], true).contains("dnf install nfs-utils"));
    assert!(gaps("", &["dedicated=:NoSchedule"], true).starts_with("warning"));
    assert!(gaps("", &[], false).starts_with("warning"));
    assert_eq!(
        volume_needs(&[volume]),
        ["mount.nfs (Debian's package nfs-common), for PersistentVolume data"]
    );
}

#[test]
fn only_the_host_paths_that_nothing_creates_are_required() {
    let set = |name: &str, selector: Value, paths: &[(&str, &str)]| {
        let volumes = paths
            .iter()
            .map(|(path, kind)| json!({ "name": "v", "hostPath": { "path": path, "type": kind } }));
        let spec = json!({ "containers": [], "nodeSelector": selector, "volumes": Value::from_iter(volumes) });
        json!({ "kind": "DaemonSet", "metadata": { "namespace": "a", "name": name }, "spec": { "selector": {}, "template": { "spec": spec } } })
    };
    let paths = [
        ("/dev/fuse", "CharDevice"),
        ("/etc/cni/net.d", "Directory"),
        ("/lib/modules", ""),
        ("/mnt/cache", ""),
        ("/run/agent", "DirectoryOrCreate"),
        ("/run/agent/socket", "Socket"),
    ];
    let sets = [
        set("agent", json!({}), &paths),
        set(
            "gpu",
            json!({ "gpu": "yes" }),
            &[("/dev/nvidia0", "CharDevice")],
        ),
    ];
    let sets = sets.map(|set| serde_json::from_value(set).unwrap());
    let needs =
        Workloads::of(Vec::new(), sets.into()).needs("server2", &LabelsAndTaints::default());
    let case = Case::new(&[], &[], &[]);
    let gaps = case.unmet(true, |pair, replica| {
        comparison::of_workloads(pair, replica, &needs)
    });
    let gaps: Vec<_> = gaps.lines().filter_map(|it| it.split(',').next()).collect();
    assert_eq!(
        gaps,
        [
            "refused: the server lacks /dev/fuse",
            "warning: the server lacks /mnt/cache"
        ]
    );
}

#[test]
fn host_names_and_cas_are_compared() {
    let hosts = "127.0.0.1 localhost\n192.0.2.5 login.corp unused.corp # SSO\n192.0.2.11 server1\n";
    let pem = format!(
        "-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n",
        "A".repeat(80)
    );
    let files = [
        ("/etc/hosts", hosts),
        ("/usr/local/share/ca-certificates/corp.crt", &pem),
    ];
    let api_server = pod("kube-apiserver", "--oidc-issuer-url=https://login.corp/k8s");
    let case = Case::new(&[], &files, std::slice::from_ref(&api_server));
    let gaps = case.unmet(true, |pair, replica| {
        let mut all = comparison::of_host_names(pair, &api_server.to_string());
        all.extend(comparison::of_authorities(pair, replica));
        all
    });
    insta::assert_snapshot!(gaps, @r"
    refused: the server cannot resolve login.corp, which the cluster's settings use and server1 has in /etc/hosts; run `echo '192.0.2.5 login.corp' >>/etc/hosts` on the server
    refused: the server does not trust the CA in /usr/local/share/ca-certificates/corp.crt of server1, and --oidc-issuer-url is verified with the system's CAs; copy that file to /usr/local/share/ca-certificates/ on the server, and run `update-ca-certificates`
    ");
}

#[test]
fn kube_vip_gets_the_servers_interface() {
    let vip = |interface: &str, kubeconfig: &str| {
        let mut pod = pod("kube-vip", "");
        pod["spec"]["containers"][0]["env"] = json!([{ "name": "vip_interface", "value": interface }, { "name": "address", "value": "192.0.2.10" }]);
        pod["spec"]["volumes"] = json!([{ "name": "kubeconfig", "hostPath": { "path": format!("/etc/kubernetes/{kubeconfig}") } }]);
        pod
    };
    let case = |interface| Case {
        own: Facts::of(&["interface ens3", "link ens3"], &[]),
        ..Case::new(
            &["interface eth0", "link eth0", "link eth1"],
            &[],
            &[vip(interface, "super-admin.conf")],
        )
    };
    assert_eq!(
        case("eth0").replica().extra_pods[0].pod,
        vip("ens3", "admin.conf")
    );
    let gaps = case("eth1").gaps();
    assert!(gaps.starts_with("refused: the static pod kube-vip"));
    let others = vec![Facts::of(
        &["manifest /etc/kubernetes/manifests/etcd.yaml"],
        &[],
    )];
    let only_there = Case {
        others,
        ..case("eth0")
    }
    .replica();
    assert!(
        only_there.extra_pods.is_empty() && described(&only_there.gaps).contains("is not copied")
    );
}

#[test]
fn kubelet_gets_the_peers_edits_and_its_own_addresses() {
    let drop_in = "[Service]\nEnvironment=\"KUBELET_EXTRA_ARGS=--node-ip=192.0.2.11\" GOGC=50\nLimitNOFILE=9\nExecStartPre=/opt/own\n";
    let files = [
        (
            "kubelet-command",
            "kubelet\0--config=/c\0--node-ip=192.0.2.11\0--max-pods=77\0--config-dir=/etc/kubelet.d",
        ),
        (
            "kubelet-config",
            "{kind: K, address: 192.0.2.11, maxPods: 9, resolvConf: /run/systemd/resolve/resolv.conf}",
        ),
        (
            "kubelet-proxy",
            "HTTPS_PROXY=http://a:b%40@proxy\nNO_PROXY=192.0.2.11\n",
        ),
        ("/etc/systemd/system/kubelet.service.d/own.conf", drop_in),
    ];
    let mut case = Case::new(&[], &files, &[]);
    case.cluster.kubelet =
        json!({ "maxPods": 9, "resolvConf": "/run/systemd/resolve/resolv.conf" });
    let addresses =
        ["fd00::11", "192.0.2.11"].map(|it| json!({ "type": "InternalIP", "address": it }));
    case.cluster.nodes =
        vec![json!({ "metadata": { "name": "server1" }, "status": { "addresses": addresses } })];
    let gaps = case.gaps();
    assert_contains(&gaps, "refused: the Node server1 has an IPv6 address");
    case.own = Facts::of(&["address6 fd00::12"], &[]);
    let replica = case.replica();
    assert_eq!(
        kubelet_flags(&replica),
        "--max-pods=77 --config-dir=/etc/kubelet.d --node-ip=fd00::12,192.0.2.12"
    );
    assert_eq!(
        json!(replica.kubelet.patch),
        json!({ "address": "192.0.2.12", "resolvConf": "/etc/resolv.conf" })
    );
    assert_eq!(Vec::from_iter(&replica.paths.copied), ["/etc/kubelet.d"]);
    assert!(described(&replica.gaps).contains("are not copied: ExecStartPre"));
    let of_kubelet = replica.generated[1..].iter();
    let texts: String = of_kubelet
        .map(|it| String::from_utf8_lossy(&it.content))
        .collect();
    insta::assert_snapshot!(texts, @r#"
    HTTPS_PROXY="http://a:b%40@proxy"
    NO_PROXY="192.0.2.11,192.0.2.12"
    [Unit]

    [Service]
    Environment="GOGC=50"
    LimitNOFILE=9
    EnvironmentFile=/etc/systemd/system/kubelet.service.d/regent-peer.env
    "#);
}

#[test]
fn a_servers_own_containerd_is_left_alone_and_compared() {
    let mut case = Case::new(
        &[
            "containerd 2.0.0",
            "registry corp.example",
            "sandbox pause:2",
        ],
        &[],
        &[],
    );
    case.own = Facts::of(&["containerd 1.7.24", "sandbox pause:1"], &[]);
    case.cluster.proxy = json!({ "mode": "ipvs" });
    let replica = case.replica();
    assert!(replica.generated.is_empty() && replica.registry_directories.is_empty());
    assert!(
        described(&replica.gaps)
            .contains("the settings for corp.example, the sandbox image pause:2")
    );
    let modules = case.unmet(true, comparison::of_modules);
    assert_contains(
        &modules,
        "refused: the server lacks the kernel module ip_vs_rr",
    );
}
