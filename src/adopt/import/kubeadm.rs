//! Converts kubeadm's configuration, v1beta3 or v1beta4, with the kubelet's and kube-proxy's documents.

use camino::Utf8Path;
use regent_model::plan::custom::path_on_node;
use regent_model::plan::{CONTROL_PLANE, is_output_flag};
use serde_json::{Value, json};

use super::{Draft, drop_defaults, is_blank, scalar, take, take_list, take_map};

const KINDS: [&str; 5] = [
    "ClusterConfiguration",
    "InitConfiguration",
    "JoinConfiguration",
    "KubeletConfiguration",
    "KubeProxyConfiguration",
];

/// The values of `kubeadm config print init-defaults` that regent has too.
const CLUSTER_DEFAULTS: [(&str, &str); 11] = [
    ("apiServer.timeoutForControlPlane", "4m0s"),
    ("caCertificateValidityPeriod", "87600h0m0s"),
    ("certificateValidityPeriod", "8760h0m0s"),
    ("certificatesDir", "/etc/kubernetes/pki"),
    ("clusterName", "kubernetes"),
    ("dns.disabled", "false"),
    ("encryptionAlgorithm", "ECDSA-P256"),
    ("etcd.local.dataDir", "/var/lib/etcd"),
    ("imageRepository", "registry.k8s.io"),
    ("networking.dnsDomain", "cluster.local"),
    ("proxy.disabled", "false"),
];
const NODE_DEFAULTS: [(&str, &str); 8] = [
    ("caCertPath", "/etc/kubernetes/pki/ca.crt"),
    ("controlPlane.localAPIEndpoint.bindPort", "6443"),
    ("localAPIEndpoint.bindPort", "6443"),
    (
        "nodeRegistration.criSocket",
        "unix:///var/run/containerd/containerd.sock",
    ),
    (
        "nodeRegistration.criSocket",
        "unix:///run/containerd/containerd.sock",
    ),
    (
        "nodeRegistration.criSocket",
        "/run/containerd/containerd.sock",
    ),
    ("nodeRegistration.imagePullPolicy", "IfNotPresent"),
    ("nodeRegistration.imagePullSerial", "true"),
];
const KUBELET_DEFAULTS: [(&str, &str); 6] = [
    ("cgroupDriver", "systemd"),
    ("clusterDomain", "cluster.local"),
    ("healthzBindAddress", "127.0.0.1"),
    ("healthzPort", "10248"),
    ("rotateCertificates", "true"),
    ("staticPodPath", "/etc/kubernetes/manifests"),
];

/// The settings of a node that regent decides itself, with the reason.
const DECIDED_BY_REGENT: [(&str, &str); 8] = [
    ("bootstrapTokens", "regent creates its own tokens"),
    ("certificateKey", "regent creates its own key"),
    (
        "controlPlane",
        "regent joins the control-plane nodes itself",
    ),
    ("discovery", "regent creates its own tokens"),
    (
        "localAPIEndpoint.advertiseAddress",
        "each node advertises its own address",
    ),
    (
        "nodeRegistration.ignorePreflightErrors",
        "regent chooses kubeadm's checks",
    ),
    ("nodeRegistration.name", "regent names the nodes"),
    ("timeouts", "regent sets kubeadm's timeouts"),
];

/// The beginnings of the paths that every control-plane node has.
const ON_EVERY_NODE: [&str; 9] = [
    "/etc/kubernetes/controller-manager.conf",
    "/etc/kubernetes/pki/apiserver",
    "/etc/kubernetes/pki/ca.",
    "/etc/kubernetes/pki/etcd/",
    "/etc/kubernetes/pki/front-proxy-",
    "/etc/kubernetes/pki/sa.",
    "/etc/kubernetes/scheduler.conf",
    "/etc/resolv.conf",
    "/etc/ssl/certs/",
];

/// Whether a document is one that [`convert`] reads.
pub(super) fn is_known(document: &Value) -> bool {
    KINDS.iter().any(|kind| document["kind"] == *kind)
}

/// Carries the documents over. `directory` holds them, and perhaps the files that their flags name.
pub fn convert(draft: &mut Draft, documents: Vec<Value>, directory: &Utf8Path) {
    for document in documents {
        convert_document(draft, document, directory, None);
    }
}

/// Carries one document over. `node` is the role and name of the only node that it is for.
pub(super) fn convert_document(
    draft: &mut Draft,
    mut document: Value,
    directory: &Utf8Path,
    node: Option<(&str, &str)>,
) {
    take(&mut document, "apiVersion");
    take(&mut document, "metadata");
    let kind = scalar(&take(&mut document, "kind"));
    let mut converter = Converter {
        draft,
        kind: kind.as_deref().unwrap_or("a document without `kind`"),
        input: document,
        directory,
    };
    match converter.kind {
        "ClusterConfiguration" => converter.cluster(),
        "InitConfiguration" | "JoinConfiguration" => converter.node(node),
        "KubeletConfiguration" => converter.kubelet(),
        "KubeProxyConfiguration" => converter.proxy(),
        other => {
            return converter
                .draft
                .omit(other, "regent does not read this document");
        }
    }
    converter.draft.omit_rest(converter.kind, &converter.input);
}

/// The conversion of one document.
struct Converter<'a> {
    draft: &'a mut Draft,
    kind: &'a str,
    /// The part of the input that has not been converted yet.
    input: Value,
    directory: &'a Utf8Path,
}

impl Converter<'_> {
    fn setting(&self, path: &str) -> String {
        format!("{}.{path}", self.kind)
    }

    fn move_key(&mut self, from: &str, to: &str) {
        let (setting, value) = (self.setting(from), take(&mut self.input, from));
        self.draft.set(&setting, to, value);
    }

    fn omit_with_reason(&mut self, path: &str, reason: &str) {
        let (setting, value) = (self.setting(path), take(&mut self.input, path));
        self.draft.omit_value(&setting, &value, reason);
    }

    fn cluster(&mut self) {
        drop_defaults(&mut self.input, &CLUSTER_DEFAULTS);
        self.move_key("clusterName", "name");
        if let Some(version) = scalar(&take(&mut self.input, "kubernetesVersion")) {
            self.draft
                .set_version(&self.setting("kubernetesVersion"), &version);
        }
        if take(&mut self.input, "proxy.disabled") == true {
            self.draft
                .set_proxy_mode(&self.setting("proxy.disabled"), "none".into());
        }
        let [pods, services] = ["networking.podSubnet", "networking.serviceSubnet"]
            .map(|path| (self.setting(path), take(&mut self.input, path)));
        self.draft
            .set_ranges((&pods.0, pods.1), (&services.0, services.1));
        self.move_key("networking.dnsDomain", "network.dnsDomain");
        self.move_key("certificatesDir", "kubeadm.certificatesDir");
        self.move_key("etcd.local.dataDir", "kubeadm.etcdDataDir");
        self.move_key("imageRepository", "kubeadm.imageRepository");
        self.names();
        for component in ["apiServer", "controllerManager", "scheduler"] {
            let volumes = take_list(&mut self.input, &format!("{component}.extraVolumes"));
            self.flags(&format!("{component}.extraArgs"), component, &volumes);
            self.volumes(component, volumes);
        }
        self.flags("etcd.local.extraArgs", "etcd", &[]);
        self.omit_with_reason("etcd.external", "to use an existing etcd, set `etcd.external` with local copies of its client certificate");
        self.omit_with_reason("encryptionAlgorithm", "regent's clusters use ECDSA-P256");
    }

    /// Carries the certificate names over. The endpoint's name becomes one, so that it can point to the new cluster.
    fn names(&mut self) {
        let setting = self.setting("apiServer.certSANs");
        for name in take_list(&mut self.input, "apiServer.certSANs") {
            self.draft.push(&setting, "network.extraSans", name);
        }
        let setting = self.setting("controlPlaneEndpoint");
        let endpoint = scalar(&take(&mut self.input, "controlPlaneEndpoint")).unwrap_or_default();
        let host = endpoint.split(':').next().unwrap_or_default();
        let is_planned = *self.draft.get("loadBalancer.address") == host;
        if !host.is_empty()
            && !is_planned
            && self.draft.push(&setting, "network.extraSans", host.into())
        {
            let reason = "the endpoint is that of regent's load balancer; this host is in `network.extraSans`";
            self.draft.omit(&setting, reason);
        }
    }

    /// Removes the flags at a path: a map in v1beta3, a list of `name` and `value` in v1beta4.
    fn take_flags(&mut self, path: &str) -> Vec<(String, String)> {
        let listed = take_list(&mut self.input, path).into_iter();
        let listed =
            listed.map(|it| (scalar(&it["name"]).unwrap_or_default(), it["value"].clone()));
        let flags = listed.chain(take_map(&mut self.input, path));
        let text = |(name, value): (String, Value)| (name, scalar(&value).unwrap_or_default());
        flags.map(text).collect()
    }

    fn flags(&mut self, path: &str, component: &str, volumes: &[Value]) {
        for (name, value) in self.take_flags(path) {
            self.flag(path, component, (&name, &value), volumes);
        }
    }

    fn flag(
        &mut self,
        path: &str,
        component: &str,
        (name, value): (&str, &str),
        volumes: &[Value],
    ) {
        let setting = self.setting(&format!("{path}.{name}"));
        let flags = format!("kubeadm.extraArgs.{component}");
        let earlier = &self.draft.get(&flags)[name];
        if !earlier.is_null() && earlier != value {
            return self
                .draft
                .omit(&setting, "the flag has several values; the first was kept");
        }
        let is_input = value.starts_with('/')
            // A new cluster may not set this flag at all, and that refusal names the alternative.
            && name != "encryption-provider-config"
            && !is_output_flag(name)
            && !name.ends_with("prefix")
            && !ON_EVERY_NODE.iter().any(|it| value.starts_with(it));
        if is_input && !self.supply_file(&setting, component, value.into(), volumes) {
            let reason = format!(
                "the nodes would lack {value}; add the flag again with an entry in `kubeadm.files`"
            );
            return self.draft.omit(&setting, &reason);
        }
        self.draft.insert(&setting, &flags, name, value.into());
    }

    /// Whether the nodes will have a file that a flag names. A file of that name next to the input is copied there.
    fn supply_file(
        &mut self,
        setting: &str,
        component: &str,
        in_pod: &Utf8Path,
        volumes: &[Value],
    ) -> bool {
        let volumes = volumes.iter().filter_map(|volume| {
            let path = |key: &str| volume[key].as_str().map(Utf8Path::new);
            path("hostPath").zip(path("mountPath"))
        });
        let on_node = path_on_node(volumes, in_pod).unwrap_or_else(|| in_pod.to_owned());
        let local = self.directory.join(on_node.file_name().unwrap_or_default());
        let nodes = if component == "kubelet" {
            "all"
        } else {
            "controlPlane"
        };
        self.draft.supplies(&on_node)
            || (local.is_file() && self.draft.add_file(setting, &local, on_node.as_str(), nodes))
            // A server may have the file already. `up` checks that.
            || !self.draft.is_lab()
    }

    fn volumes(&mut self, component: &str, volumes: Vec<Value>) {
        for volume in volumes {
            let name = scalar(&volume["name"]).unwrap_or_default();
            let setting = self.setting(&format!("{component}.extraVolumes.{name}"));
            let path = volume["hostPath"].as_str().unwrap_or_default();
            let must_exist = ["File", "Directory", "Socket"]
                .iter()
                .any(|it| volume["pathType"] == *it);
            if must_exist && self.draft.is_lab() && !self.draft.supplies(path.into()) {
                self.draft
                    .omit(&setting, &format!("a lab's nodes lack {path}"));
            } else {
                self.draft.push(
                    &setting,
                    &format!("kubeadm.extraVolumes.{component}"),
                    volume,
                );
            }
        }
    }

    fn node(&mut self, node: Option<(&str, &str)>) {
        drop_defaults(&mut self.input, &NODE_DEFAULTS);
        let is_worker =
            self.kind == "JoinConfiguration" && self.input.get("controlPlane").is_none();
        let role = match node {
            Some((role, _)) => role,
            None if is_worker => "workers",
            None => "controlPlane",
        };
        self.move_key("localAPIEndpoint.bindPort", "kubeadm.bindPort");
        for (path, reason) in DECIDED_BY_REGENT {
            self.omit_with_reason(path, reason);
        }
        let path = "nodeRegistration.kubeletExtraArgs";
        for (name, value) in self.take_flags(path) {
            match name.as_str() {
                "node-labels" => self.labels(role, node.map(|(_, name)| name), &value),
                _ => self.flag(path, "kubelet", (&name, &value), &[]),
            }
        }
        self.taints(role);
        self.patches();
        let setting = self.setting("skipPhases");
        for phase in take_list(&mut self.input, "skipPhases") {
            match phase == "addon/kube-proxy" {
                true => self.draft.set_proxy_mode(&setting, "none".into()),
                false => self
                    .draft
                    .omit(&setting, &format!("regent does not skip {phase}")),
            }
        }
    }

    fn labels(&mut self, role: &str, node: Option<&str>, labels: &str) {
        let setting = self.setting("nodeRegistration.kubeletExtraArgs.node-labels");
        let path = match node {
            Some(name) => format!("{role}.nodeLabels.{name}"),
            None => format!("{role}.labels"),
        };
        for label in labels.split(',').map(str::trim).filter(|it| !it.is_empty()) {
            let (key, value) = label.split_once('=').unwrap_or((label, ""));
            self.draft.insert(&setting, &path, key, value.into());
        }
    }

    /// A list of taints replaces kubeadm's own, so one without that taint makes the control plane schedulable.
    fn taints(&mut self, role: &str) {
        let setting = self.setting("nodeRegistration.taints");
        if !self.input["nodeRegistration"]["taints"].is_array() {
            return;
        }
        let is_default = |taint: &Value| {
            [CONTROL_PLANE, "node-role.kubernetes.io/master"]
                .iter()
                .any(|key| taint["key"] == *key)
        };
        let taints = take_list(&mut self.input, "nodeRegistration.taints");
        if role == "controlPlane" && !taints.iter().any(is_default) {
            self.draft
                .set(&setting, "controlPlane.schedulable", json!(true));
        }
        for taint in taints.into_iter().filter(|it| !is_default(it)) {
            self.draft.push(&setting, &format!("{role}.taints"), taint);
        }
    }

    fn patches(&mut self) {
        let setting = self.setting("patches.directory");
        let Some(named) = scalar(&take(&mut self.input, "patches.directory")) else {
            return;
        };
        let next_to_input = self
            .directory
            .join(Utf8Path::new(&named).file_name().unwrap_or("patches"));
        match [self.directory.join(&named), next_to_input]
            .iter()
            .find(|it| it.is_dir())
        {
            Some(local) => {
                let local = self.draft.relative(local);
                self.draft.set(&setting, "kubeadm.patches", json!(local));
            }
            None => self.draft.omit(
                &setting,
                &format!("{named} is not on this machine; copy it here, and set `kubeadm.patches`"),
            ),
        }
    }

    fn kubelet(&mut self) {
        drop_defaults(&mut self.input, &KUBELET_DEFAULTS);
        self.omit_with_reason(
            "clusterDNS",
            "kubeadm derives it from `network.serviceSubnet`",
        );
        self.omit_with_reason("resolvConf", "each node uses its own resolver's file");
        let fields = self.input.as_object_mut().map(std::mem::take);
        for (name, mut value) in fields.into_iter().flatten() {
            drop_unset(&mut value, |it| *it == "0s");
            if !is_blank(&value) {
                self.draft
                    .insert(&self.setting(&name), "kubeadm.kubeletConfig", &name, value);
            }
        }
    }

    fn proxy(&mut self) {
        drop_unset(&mut self.input, |value| {
            *value == "0s" || *value == "0" || *value == 0 || *value == false
        });
        let mode = take(&mut self.input, "mode");
        // A skipped add-on phase takes precedence.
        if *self.draft.get("kubeadm.kubeProxy") != "none" {
            self.draft.set_proxy_mode(&self.setting("mode"), mode);
        }
    }
}

/// Removes the values that kubeadm prints for unset fields: Go's zero values.
fn drop_unset(value: &mut Value, is_unset: fn(&Value) -> bool) {
    if let Value::Object(entries) = value {
        entries.values_mut().for_each(|it| drop_unset(it, is_unset));
        entries.retain(|_, it| !it.is_null());
    } else if is_unset(value) {
        *value = Value::Null;
    }
}
