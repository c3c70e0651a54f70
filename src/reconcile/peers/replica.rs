//! Works out everything that a new node takes from its peer.

use std::collections::{BTreeMap, BTreeSet};

use camino::{Utf8Path, Utf8PathBuf};
use ipnet::IpNet;
use regent_infra::node::NodeFile;
use regent_model::certificate;
use regent_model::config::parse_flag;
use regent_model::plan::{NodeRole, Plan};
use serde_json::{Value, json};

use super::containerd::{self, CERTS, Containerd};
use super::extra_pods::{self, ExtraPod};
use super::facts::{Facts, document, items, text};
use super::files::Paths;
use super::kubelet::Kubelet;
use super::static_pods::{self, COMPONENTS, Versions, command_line, configured_flags};
use super::substitution::{Substitution, has_word, is_own};
use super::{Cluster, Gap, MANIFESTS, Pair, node_object, units};
use crate::lookup::node_file;

/// The modules of kube-proxy's IPVS mode (`pkg/proxy/ipvs/README.md`), without that of its scheduler.
const IPVS: [&str; 2] = ["ip_vs", "nf_conntrack"];

/// The setup that a new node copies from its peer. It has no `Debug`, because any part may contain secrets.
pub(crate) struct Replica {
    substitution: Substitution,
    /// The peer's control-plane pods by name, with the new node's address and name.
    pub(crate) control_plane: BTreeMap<&'static str, Value>,
    pub(crate) extra_pods: Vec<ExtraPod>,
    pub(crate) kubelet: Kubelet,
    /// The drop-ins for containerd and systemd, and registry settings in the new format.
    pub(crate) generated: Vec<NodeFile>,
    /// The peer's directories of registry settings to copy.
    pub(super) registry_directories: Vec<String>,
    /// Whether regent installs the node's containerd, and so configures it.
    pub(crate) configures_containerd: bool,
    /// The image of pod sandboxes on the new node.
    pub(crate) sandbox: Option<String>,
    pub(crate) paths: Paths,
    /// The names in the peer's API server certificate that kubeadm would not put into a new one.
    pub(crate) certificate_names: Vec<String>,
    /// The modules that kube-proxy needs.
    pub(crate) proxy_modules: Vec<String>,
    pub(crate) gaps: Vec<Gap>,
}

impl Replica {
    /// `others` are the facts of further nodes of the peer's role.
    pub(super) fn of(plan: &Plan, pair: &Pair<'_>, cluster: &Cluster, others: &[Facts]) -> Self {
        let mut gaps = Vec::new();
        let node = node_object(&cluster.nodes, pair.peer).unwrap_or(&Value::Null);
        let kubelet = Kubelet::of(pair, &cluster.kubelet, node, &mut gaps);
        let same_role = pair.peer.role == pair.node.role;
        let extra_pods = match same_role {
            true => extra_pods::adapted(pair, others, &mut gaps),
            false => Vec::new(),
        };
        let mut replica = Self {
            substitution: pair.substitution.clone(),
            control_plane: BTreeMap::new(),
            extra_pods,
            kubelet,
            generated: Vec::new(),
            registry_directories: Vec::new(),
            configures_containerd: pair.own.get("containerd").is_none()
                || pair.own.get("containerd-of").is_some(),
            sandbox: None,
            paths: Paths::new(&plan.layout),
            certificate_names: Vec::new(),
            proxy_modules: proxy_modules(&cluster.proxy),
            gaps,
        };
        if same_role && pair.node.role == NodeRole::ControlPlane {
            replica.add_control_plane(plan, pair, &cluster.configuration);
            replica.certificate_names = certificate_names(plan, pair, &cluster.configuration);
        }
        replica.add_containerd(pair);
        replica.add_unit(pair, "kubelet");
        let planned = &pair.node.files;
        replica
            .generated
            .retain(|file| planned.iter().all(|it| it.path != file.path));
        for path in &replica.kubelet.paths {
            replica.paths.add(path);
        }
        for extra in &replica.extra_pods {
            replica.paths.add_pod(&extra.pod);
        }
        if !replica.paths.left.is_empty() {
            let left = Vec::from_iter(replica.paths.left.iter().cloned()).join(", ");
            replica.gaps.push(Gap::warning(
                format!(
                    "static pods of {} may keep data in {left}, which is not copied",
                    pair.peer.name
                ),
                "if they only read there, mark the volume `readOnly` on that node",
            ));
        }
        replica
    }

    fn add_control_plane(&mut self, plan: &Plan, pair: &Pair<'_>, configuration: &Value) {
        let peer = &pair.peer.name;
        for (name, section) in COMPONENTS {
            if name == "etcd" && !pair.node.has_member() {
                continue;
            }
            let section = configuration.pointer(section).unwrap_or(&Value::Null);
            self.paths.add_pod(&configured_pod(plan, section));
            let Some(mut pod) = component(pair.peers, name) else {
                self.gaps.push(Gap::warning(
                    format!(
                        "{peer} has no readable manifest of {name}, so the node gets kubeadm's"
                    ),
                    format!("check {MANIFESTS}{name}.yaml on {peer}"),
                ));
                continue;
            };
            pair.substitution.adapt(&mut pod);
            self.gaps.extend(address_gaps(pair, name, &pod));
            self.paths.add_pod(&pod);
            self.control_plane.insert(name, pod);
        }
    }

    fn add_containerd(&mut self, pair: &Pair<'_>) {
        let (peer, theirs) = (&pair.peer.name, Containerd::of(pair.peers));
        if !theirs.left.is_empty() && self.configures_containerd {
            self.gaps.push(Gap::warning(
                format!("these containerd settings of {peer} are not copied: {}", theirs.left.join(", ")),
                "if pods need them, install and configure containerd on the server first; regent then leaves it alone",
            ));
        }
        if !self.configures_containerd {
            let own = Containerd::of(pair.own);
            self.gaps.extend(containerd_gap(pair, &theirs, &own));
            self.sandbox = own.sandbox;
            return;
        }
        self.generate(containerd::DROP_IN.to_owned(), theirs.drop_in());
        for (registry, text) in theirs.hosts_files() {
            self.generate(format!("{CERTS}/{registry}/hosts.toml"), text);
        }
        self.add_unit(pair, "containerd");
        (self.sandbox, self.registry_directories) = (theirs.sandbox, theirs.directories);
    }

    fn add_unit(&mut self, pair: &Pair<'_>, unit: &str) {
        for (path, text) in units::files(pair, unit, &mut self.gaps) {
            self.generate(path, text);
        }
    }

    fn generate(&mut self, path: String, text: String) {
        self.generated.push(node_file(path, 0o600, text.into()));
    }

    /// Returns the pods of the new control-plane node. `rendered` has kubeadm's manifests from that node, and `changing`
    /// each component's flags that `cluster.yaml` is changing.
    pub(crate) fn merged_pods(
        &self,
        rendered: &Facts,
        configuration: &Value,
        changing: impl Fn(&str) -> BTreeSet<String>,
    ) -> Vec<MergedPod> {
        let kubeadms = |name: &str| document(rendered.file(&format!("{name}.yaml")));
        let peers = self.control_plane.get("kube-apiserver");
        let same_version = peers.is_some_and(|it| tag(it) == tag(&kubeadms("kube-apiserver")));
        let pods = COMPONENTS.into_iter().filter_map(|(name, section)| {
            let written = static_pods::as_joining(Some(kubeadms(name)).filter(Value::is_object)?);
            // The cluster's configuration may name another node's address too.
            let mut adapted = written.clone();
            self.substitution.adapt(&mut adapted);
            let versions = Versions {
                rendered: &adapted,
                peers: self.control_plane.get(name).unwrap_or(&adapted),
                configured: &configured_flags(
                    configuration.pointer(section).unwrap_or(&Value::Null),
                ),
                changing: &changing(name),
                same_version,
            };
            let pod = versions.merged();
            Some(MergedPod {
                name,
                patch: (pod != written).then(|| static_pods::patch(&written, &pod)),
                edits: static_pods::edits(&written, &pod),
                pod,
            })
        });
        pods.collect()
    }

    /// The host's file that a flag of a control-plane pod names.
    pub(crate) fn host_path_of(&self, component: &str, name: &str) -> Option<Utf8PathBuf> {
        let mut flags = command_line(self.control_plane.get(component)?)
            .into_iter()
            .filter_map(parse_flag);
        let (_, value) = flags.find(|(flag, _)| *flag == name)?;
        self.paths.on_host(Utf8Path::new(value))
    }

    /// Returns another node's address that occurs in a file.
    pub(super) fn address_in(&self, file: &NodeFile) -> Option<&str> {
        self.substitution
            .address_in(std::str::from_utf8(&file.content).ok()?)
    }

    /// The path of a copied file on the new node, whose containerd reads registry settings from one directory.
    pub(super) fn destination(&self, path: &Utf8Path) -> Utf8PathBuf {
        let mut directories = self.registry_directories.iter();
        let inside = directories.find_map(|it| path.strip_prefix(it).ok());
        inside.map_or_else(|| path.to_owned(), |it| Utf8Path::new(CERTS).join(it))
    }
}

/// One control-plane pod of the new node.
pub(crate) struct MergedPod {
    pub(crate) name: &'static str,
    pub(crate) pod: Value,
    /// The JSON patch for kubeadm, unless the pod is kubeadm's.
    pub(crate) patch: Option<Value>,
    /// The names of the settings in which it differs from kubeadm's.
    pub(crate) edits: Vec<String>,
}

pub(super) fn tag(pod: &Value) -> Option<&str> {
    let image = text(&pod["spec"]["containers"][0]["image"]);
    image.split('@').next()?.rsplit(':').next()
}

/// A component's pod on the peer, with the component as its first container.
fn component(peer: &Facts, name: &str) -> Option<Value> {
    let mut pod = document(peer.file(&format!("{MANIFESTS}{name}.yaml")));
    let containers = pod.pointer_mut("/spec/containers")?.as_array_mut()?;
    let at = containers.iter().position(|it| it["name"] == name)?;
    containers[..=at].rotate_right(1);
    Some(pod)
}

/// A pod with the flags and volumes of a section of kubeadm's configuration, which the peer's manifest may lack.
fn configured_pod(plan: &Plan, section: &Value) -> Value {
    let pki = &plan.layout.certificates_dir;
    let pki = json!({ "name": "k8s-certs", "hostPath": pki, "mountPath": pki });
    let mounts: Vec<_> = items(&section["extraVolumes"])
        .iter()
        .chain([&pki])
        .collect();
    let volumes = mounts.iter().map(|mount| {
        json!({ "name": mount["name"], "hostPath": { "path": mount["hostPath"], "type": mount["pathType"] } })
    });
    let flags = configured_flags(section).into_iter();
    let command: Vec<_> = flags
        .map(|(name, value)| format!("--{name}={value}"))
        .collect();
    json!({ "spec": {
        "containers": [{ "command": command, "volumeMounts": mounts }],
        "volumes": Value::from_iter(volumes),
    } })
}

/// Finds the flags of an adapted pod that still name an address of another node.
fn address_gaps(pair: &Pair<'_>, component: &str, pod: &Value) -> Vec<Gap> {
    let peer = &pair.peer.name;
    let mut foreign = pair.peers.all("address");
    foreign.retain(|it| !pair.own.all("address").contains(it));
    let flags = command_line(pod).into_iter().filter_map(parse_flag);
    let gaps = flags.filter_map(|(name, value)| {
        if !is_own(name) {
            let is_kubeadms = ["etcd-servers", "initial-cluster"].contains(&name);
            let address = pair.substitution.address_in(value).filter(|_| !is_kubeadms)?;
            return Some(Gap::warning(
                format!("--{name} of {component} names {address}, another node, and is copied unchanged"),
                "keep that node, or change the flag before it leaves",
            ));
        }
        let address = foreign.iter().find(|it| has_word(value, it))?;
        (name.contains("listen") || name.contains("bind")).then(|| {
            Gap::refusal(
                format!("--{name} of {component} listens on {address}, a second address of {peer} that has no counterpart here"),
                format!("on {peer}, use 0.0.0.0 or the node's own address in {MANIFESTS}{component}.yaml"),
            )
        })
    });
    gaps.collect()
}

/// Names what a containerd that the server already has does not share with the peer's.
fn containerd_gap(pair: &Pair<'_>, theirs: &Containerd, own: &Containerd) -> Option<Gap> {
    let registries = |settings: &Containerd, server: &Facts| {
        let directories = server.all("registry").into_iter().map(str::to_owned);
        let mut all = settings.registries();
        all.extend(directories.filter(|_| !settings.directories.is_empty()));
        all
    };
    let lacking = &registries(theirs, pair.peers) - &registries(own, pair.own);
    let mut left: Vec<_> = lacking
        .iter()
        .map(|it| format!("the settings for {it}"))
        .collect();
    if let Some(sandbox) = &theirs.sandbox
        && theirs.sandbox != own.sandbox
    {
        left.push(format!("the sandbox image {sandbox}"));
    }
    if pair.own.file("containerd-proxy").is_empty()
        && !pair.peers.file("containerd-proxy").is_empty()
    {
        left.push("a proxy".to_owned());
    }
    let only_theirs = theirs.left.iter().filter(|it| !own.left.contains(it));
    left.extend(only_theirs.cloned());
    let peer = &pair.peer.name;
    (!left.is_empty()).then(|| {
        Gap::warning(
            format!(
                "regent leaves the server's own containerd alone, and it lacks what that of {peer} has: {}",
                left.join(", ")
            ),
            format!("copy them from /etc/containerd on {peer}, or remove containerd so that regent installs it"),
        )
    })
}

fn certificate_names(plan: &Plan, pair: &Pair<'_>, configuration: &Value) -> Vec<String> {
    let ranges = text(&configuration["networking"]["serviceSubnet"]).split(',');
    let ranges: Vec<IpNet> = ranges.filter_map(|it| it.parse().ok()).collect();
    let service = format!("kubernetes.default.svc.{}.", plan.network.domain());
    let is_known = |name: &String| {
        let address = name.parse::<std::net::IpAddr>();
        service.starts_with(&format!("{name}."))
            || address.is_ok_and(|it| ranges.iter().any(|range| range.contains(&it)))
            || items(&configuration["apiServer"]["certSANs"]).contains(&json!(name))
            || has_word(text(&configuration["controlPlaneEndpoint"]), name)
            || pair.substitution.0.iter().any(|(other, _)| other == name)
    };
    let names = certificate::names(pair.peers.file("api-certificate").as_bytes());
    names.into_iter().filter(|name| !is_known(name)).collect()
}

fn proxy_modules(proxy: &Value) -> Vec<String> {
    if proxy["mode"] != "ipvs" {
        return Vec::new();
    }
    let scheduler = match text(&proxy["ipvs"]["scheduler"]) {
        "" => "rr",
        other => other,
    };
    let modules = IPVS.map(str::to_owned).into_iter();
    modules.chain([format!("ip_vs_{scheduler}")]).collect()
}
