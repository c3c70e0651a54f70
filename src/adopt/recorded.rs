//! Clusters for tests, as the output of the inspection script.

use regent_clients::kubernetes::KubeadmSettings;
use regent_model::config::{ClusterSpec, Driver, KubernetesVersion, Machine, load};
use regent_model::plan::derive::{self, Servers};
use regent_model::plan::{CONTROL_PLANE, Plan};
use serde_json::{Map, Value, json};

use super::limits::Operation;
use super::static_pods::ADVERTISED;
use super::{Cluster, Description, Inventory};

pub(super) fn node(name: &str, address: &str, control_plane: bool) -> Value {
    let role = control_plane.then(|| (CONTROL_PLANE.to_owned(), json!("")));
    let version = KubernetesVersion::default().tag();
    json!({
        "metadata": { "name": name, "labels": Map::from_iter(role) },
        "status": {
            "addresses": [{ "type": "InternalIP", "address": address }],
            "nodeInfo": { "kubeletVersion": version, "containerRuntimeVersion": "containerd://2.1.4" },
        },
    })
}

/// The pod of an API server.
pub(super) fn api_server(node: &str, address: &str, version: &str) -> Value {
    let container = json!({ "name": "kube-apiserver", "image": format!("registry.k8s.io/kube-apiserver:{version}") });
    json!({
        "metadata": { "annotations": { ADVERTISED: format!("{address}:6443") }, "labels": { "component": "kube-apiserver" } },
        "spec": { "nodeName": node, "containers": [container] },
    })
}

/// A static pod with only a command.
pub(super) fn static_pod(program: &str, command: &[&str]) -> Value {
    json!({
        "metadata": { "labels": { "component": program } },
        "spec": { "containers": [{ "command": command }] },
    })
}

fn daemon_set(namespace: &str, name: &str, host_path: &str) -> Value {
    json!({
        "metadata": { "namespace": namespace, "name": name },
        "spec": { "template": { "spec": { "volumes": [{ "hostPath": { "path": host_path } }] } } },
    })
}

/// `rest` holds the sections with plain text that not every cluster has.
fn inspected(configuration: &str, [nodes, daemons, pods]: [Vec<Value>; 3], rest: &str) -> Cluster {
    let [nodes, daemons, pods] = [nodes, daemons, pods].map(|items| json!({ "items": items }));
    let output = format!(
        "--- nodes\n{nodes}\n--- configuration\n{configuration}\n--- daemons\n{daemons}\n\
         --- pods\n{pods}\n--- files\n\n{rest}--- kubelet\n\n--- addresses\n\
         2: eth0    inet 192.0.2.11/24 brd 192.0.2.255 scope global eth0\\       valid_lft forever\n\
         --- endpoint\n192.0.2.9\n--- certificate\n\n--- key\n",
    );
    Cluster::read(&output).unwrap()
}

/// The result of kubeadm's guide: one control-plane node, one worker, kube-proxy and Flannel.
pub(super) fn tutorial() -> Cluster {
    let version = KubernetesVersion::default().tag();
    let nodes = vec![
        node("server1", "192.0.2.11", true),
        node("ip-192-0-2-21.example.org", "192.0.2.21", false),
    ];
    let daemons = vec![
        daemon_set("kube-system", "kube-proxy", "/lib/modules"),
        daemon_set("kube-flannel", "kube-flannel-ds", "/etc/cni/net.d"),
    ];
    let pods = vec![api_server("server1", "192.0.2.11", &version)];
    let proxy = "--- proxy server\nhttps://192.0.2.11:6443\n";
    let configuration = include_str!("recorded/tutorial.yaml").replace("VERSION", &version);
    inspected(&configuration, [nodes, daemons, pods], proxy)
}

/// The [`tutorial`] cluster with a second control-plane node.
pub(super) fn with_a_second() -> Cluster {
    let mut cluster = tutorial();
    let version = KubernetesVersion::default().tag();
    cluster.nodes.push(node("server2", "192.0.2.12", true));
    cluster
        .pods
        .push(api_server("server2", "192.0.2.12", &version));
    cluster
}

/// Kubespray's defaults on three control-plane nodes and a worker: etcd as a service of the former, nginx as the
/// latter's local proxy, Calico, and a node-local DNS cache.
pub(super) fn kubespray() -> Cluster {
    let servers = [1, 2, 3].map(|number| (format!("node{number}"), format!("192.0.2.1{number}")));
    let nodes = servers
        .iter()
        .map(|(name, address)| node(name, address, true));
    let nodes = nodes.chain([node("node4", "192.0.2.21", false)]);
    let pods = servers
        .iter()
        .map(|(name, address)| api_server(name, address, "v1.33.4"));
    let daemons = vec![
        daemon_set("kube-system", "calico-node", "/etc/cni/net.d"),
        daemon_set("kube-system", "kube-proxy", "/lib/modules"),
        daemon_set("kube-system", "nodelocaldns", "/run/xtables.lock"),
    ];
    let rest = "--- owners\nNode node1 kube-apiserver-node1\nNode node4 nginx-proxy-node4\nDaemonSet node4 kube-proxy-x7k2p\n\
                --- proxy server\nhttps://127.0.0.1:6443\n--- etcd hosts\n192.0.2.11 192.0.2.11\n";
    let configuration = include_str!("recorded/kubespray.yaml");
    inspected(
        configuration,
        [nodes.collect(), daemons, pods.collect()],
        rest,
    )
}

/// Loads a generated file.
pub(super) fn read(text: &str) -> ClusterSpec {
    let loaded = load(text, "cluster.yaml", &Machine::default());
    loaded
        .unwrap_or_else(|error| panic!("{error}\n{text}"))
        .spec
}

/// The plan of a file, as commands derive it.
pub(super) fn planned(text: &str) -> Plan {
    let mut plan = derive::plan(&read(text), Driver::Lxc, Default::default());
    let new = plan.hosts().filter(|node| !node.adopted);
    let servers = Servers {
        unnamed: new.map(|node| node.address).collect(),
        ..Servers::default()
    };
    derive::assign(&mut plan, &servers).unwrap();
    plan
}

impl Cluster {
    pub(super) fn description(&self) -> Description {
        let through = "admin@192.0.2.11".parse().unwrap();
        let description = self.describe(&through, &Inventory::default(), None, "patches");
        description.unwrap()
    }

    /// The text of its file, which must be valid, refuse nothing, and ask for no change to kubeadm's configuration.
    pub(super) fn file(&self) -> String {
        let text = self.description().text;
        let spec = read(&text);
        assert!(
            spec.changes.is_allowed() && spec.joining.is_allowed(),
            "{text}"
        );
        let settings = KubeadmSettings::read(&self.configuration);
        assert!(settings.fits(&planned(&text)), "{settings:?}\n{text}");
        text
    }

    /// The operations that its limits rule out. Its file must be valid.
    pub(super) fn ruled_out(&self) -> Vec<Operation> {
        self.file();
        let all = self.limits().into_iter().flat_map(|limit| limit.operations);
        Vec::from_iter(std::collections::BTreeSet::from_iter(all))
    }

    /// Gives its first control-plane pod this command, as a manual edit would.
    pub(super) fn edit_pod(&mut self, program: &str, flags: &str) {
        let command: Vec<_> = [program].into_iter().chain(flags.split(' ')).collect();
        let pod = &mut self.pods[0];
        pod["metadata"]["labels"] = json!({ "component": program });
        pod["spec"]["containers"] = json!([{ "name": program, "command": command }]);
    }
}
