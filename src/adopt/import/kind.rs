//! Converts a kind configuration (`kind.x-k8s.io/v1alpha4`) to a lab.

use camino::Utf8Path;
use regent_model::config::yaml;
use serde_json::{Value, json};

use super::draft::place;
use super::{Draft, drop_defaults, is_blank, kubeadm, scalar, take, take_list, take_map};

/// The values that kind and regent both have by default.
const DEFAULTS: [(&str, &str); 4] = [
    ("networking.apiServerAddress", "127.0.0.1"),
    ("networking.apiServerPort", "0"),
    ("networking.disableDefaultCNI", "false"),
    ("networking.ipFamily", "ipv4"),
];

/// Carries the configuration over. `directory` holds it.
pub fn convert(draft: &mut Draft, mut input: Value, directory: &Utf8Path) {
    take(&mut input, "apiVersion");
    take(&mut input, "kind");
    drop_defaults(&mut input, &DEFAULTS);
    draft.set("name", "name", "kind".into());
    draft.set("name", "name", take(&mut input, "name"));
    // kind always has a default StorageClass.
    draft.set("storage", "addons.storage", json!(true));
    networking(draft, &mut input);
    let mut nodes = named_nodes(draft, take_list(&mut input, "nodes"));
    for node in &mut nodes {
        node.convert(draft);
    }
    feature_gates(draft, &mut input);
    // Patches come last: their flags may name files that a node's mounts supply.
    patches(draft, "kubeadmConfigPatches", &mut input, directory, None);
    for node in &mut nodes {
        let setting = format!("{}.kubeadmConfigPatches", node.setting);
        patches(
            draft,
            &setting,
            &mut node.input,
            directory,
            Some((node.role, &node.name)),
        );
        draft.omit_rest(&node.setting, &node.input);
    }
    let registries = take(&mut input, "containerdConfigPatches");
    draft.omit_value(
        "containerdConfigPatches",
        &registries,
        "set mirrors, CAs and logins under `registries`",
    );
    for (key, rest) in input.as_object().into_iter().flatten() {
        draft.omit_rest(key, rest);
    }
}

fn networking(draft: &mut Draft, input: &mut Value) {
    let mut setting = |path: &'static str| (path, take(input, path));
    let (path, disabled) = setting("networking.disableDefaultCNI");
    if disabled == true {
        draft.set(path, "network.cni", "none".into());
        draft.omit(path, "`network.cni` is `none`, and `up` waits for a CNI plugin; put its manifests in `manifests`");
    }
    draft.set_ranges(
        setting("networking.podSubnet"),
        setting("networking.serviceSubnet"),
    );
    let (path, mode) = setting("networking.kubeProxyMode");
    draft.set_proxy_mode(path, mode);
    let (path, port) = setting("networking.apiServerPort");
    draft.set(path, "kubeconfig.port", port);
    let (path, family) = setting("networking.ipFamily");
    draft.omit_value(path, &family, "a lab has only IPv4");
    let (path, address) = setting("networking.apiServerAddress");
    draft.omit_value(path, &address, "a lab's API listens only on 127.0.0.1");
}

/// kind gives its feature gates to every component.
fn feature_gates(draft: &mut Draft, input: &mut Value) {
    let joined = |map: &serde_json::Map<String, Value>| {
        let pairs = map
            .iter()
            .map(|(key, it)| format!("{key}={}", scalar(it).unwrap_or_default()));
        Value::from(Vec::from_iter(pairs).join(","))
    };
    let gates = take_map(input, "featureGates");
    for component in ["apiServer", "controllerManager", "scheduler"] {
        let path = format!("kubeadm.extraArgs.{component}.feature-gates");
        draft.set("featureGates", &path, joined(&gates));
    }
    draft.set(
        "featureGates",
        "kubeadm.kubeletConfig.featureGates",
        gates.into(),
    );
    let apis = joined(&take_map(input, "runtimeConfig"));
    draft.set(
        "runtimeConfig",
        "kubeadm.extraArgs.apiServer.runtime-config",
        apis,
    );
}

/// Each of `kubeadmConfigPatches` is the text of a partial kubeadm document.
fn patches(
    draft: &mut Draft,
    setting: &str,
    input: &mut Value,
    directory: &Utf8Path,
    node: Option<(&str, &str)>,
) {
    for patch in take_list(input, "kubeadmConfigPatches") {
        match patch.as_str().map(yaml::documents) {
            Some(Ok(documents)) => {
                for document in documents {
                    kubeadm::convert_document(draft, document.value, directory, node);
                }
            }
            Some(Err(error)) => {
                draft.omit(setting, &format!("a patch is not YAML: {}", error.message));
            }
            None => draft.omit(setting, "a patch is not text; kind expects `- |` before it"),
        }
    }
}

/// An item of `nodes`.
struct Node {
    setting: String,
    /// Its section in `cluster.yaml`.
    role: &'static str,
    /// Its name in the lab.
    name: String,
    /// The part of the input that has not been converted yet.
    input: Value,
}

/// Names the nodes, and sets the number of each role. Without nodes, kind creates one.
fn named_nodes(draft: &mut Draft, inputs: Vec<Value>) -> Vec<Node> {
    let (mut nodes, mut control_plane, mut workers) = (Vec::new(), 0, 0);
    for (index, mut input) in inputs.into_iter().enumerate() {
        let setting = format!("nodes[{index}]");
        let (role, prefix, count) = match scalar(&take(&mut input, "role")).as_deref() {
            None | Some("control-plane") => ("controlPlane", 'm', &mut control_plane),
            Some("worker") => ("workers", 'w', &mut workers),
            Some(other) => {
                draft.omit(&setting, &format!("`{other}` is not a role"));
                continue;
            }
        };
        *count += 1;
        let name = format!("{prefix}{count}");
        nodes.push(Node {
            setting,
            role,
            name,
            input,
        });
    }
    draft.change("nodes", |document| {
        *place(document, "controlPlane.count") = json!(control_plane.max(1));
        *place(document, "workers.count") = json!(workers);
        if workers == 0 {
            *place(document, "controlPlane.schedulable") = json!(true);
        }
    });
    nodes
}

impl Node {
    fn convert(&mut self, draft: &mut Draft) {
        self.image(draft);
        let path = format!("{}.nodeLabels.{}", self.role, self.name);
        for (key, value) in take_map(&mut self.input, "labels") {
            let value = scalar(&value).unwrap_or_default();
            draft.insert(
                &format!("{}.labels.{key}", self.setting),
                &path,
                &key,
                value.into(),
            );
        }
        for (setting, mount) in self.take_items("extraMounts") {
            self.mount(draft, &setting, mount);
        }
        for (setting, mapping) in self.take_items("extraPortMappings") {
            port(draft, &setting, mapping);
        }
    }

    /// Removes the items of a list, and returns each with its place in the input.
    fn take_items(&mut self, key: &str) -> Vec<(String, Value)> {
        let settings = (0..).map(|index| format!("{}.{key}[{index}]", self.setting));
        settings.zip(take_list(&mut self.input, key)).collect()
    }

    /// The tag of `kindest/node` is the Kubernetes version. All of a lab's nodes have the first node's.
    fn image(&mut self, draft: &mut Draft) {
        let setting = format!("{}.image", self.setting);
        let Some(image) = scalar(&take(&mut self.input, "image")) else {
            return;
        };
        let reference = image.split('@').next().unwrap_or_default();
        match reference.rsplit_once(":v") {
            Some((name, version)) if name.ends_with("kindest/node") => match self.name.as_str() {
                "m1" => draft.set_version(&setting, version),
                _ if *draft.get("kubernetes") == version => {}
                _ => draft.omit(&setting, "all nodes run the version of `kubernetes`"),
            },
            _ => draft.omit(
                &setting,
                "a lab's nodes boot regent's image; set its version in `kubernetes`",
            ),
        }
    }

    /// A mounted file becomes a copy on all nodes of the role. kind resolves paths against the working directory.
    fn mount(&self, draft: &mut Draft, setting: &str, mut mount: Value) {
        let [local, path] = ["hostPath", "containerPath"]
            .map(|key| scalar(&take(&mut mount, key)).unwrap_or_default());
        let read_only = take(&mut mount, "readOnly") == true;
        drop_defaults(
            &mut mount,
            &[("propagation", "None"), ("selinuxRelabel", "false")],
        );
        let local = Utf8Path::new(&local);
        if local.is_file() {
            draft.add_file(setting, local, &path, self.role);
        } else if local.is_dir() {
            let mut entry =
                json!({"hostPath": draft.relative(local), "nodePath": path, "nodes": [self.name]});
            if read_only {
                entry["readOnly"] = json!(true);
            }
            draft.push(setting, "mounts", entry);
        } else {
            return draft.omit(
                setting,
                &format!(
                    "{local} is not a file or directory here; create it, and add it to `mounts`"
                ),
            );
        }
        draft.omit_rest(setting, &mount);
    }
}

fn port(draft: &mut Draft, setting: &str, mut mapping: Value) {
    let [host, node, address] =
        ["hostPort", "containerPort", "listenAddress"].map(|key| take(&mut mapping, key));
    let protocol = scalar(&take(&mut mapping, "protocol"));
    if protocol.is_some_and(|it| !it.eq_ignore_ascii_case("tcp")) {
        return draft.omit(setting, "`ports` forwards only TCP");
    }
    let mut entry = json!({"hostPort": host, "nodePort": node});
    if !is_blank(&address) {
        entry["address"] = address;
    }
    draft.push(setting, "ports", entry);
    draft.omit_rest(setting, &mapping);
}
