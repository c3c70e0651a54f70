//! `kubeadm.extraArgs`: the user's extra flags for Kubernetes components.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::json;

use super::ClusterSpec;
use super::diagnostic::{Mark, ValueError};
use super::lists::{
    entries, fields, pairs_schema, read_items, read_pairs, required, scalar_schema, text, twice,
};
use super::reader::{Positions, is_null};
use super::rule::{Rule, ValueErrors};
use crate::config::yaml::{Node, Value};

/// Flags by component: name without the leading `--`, and value.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct ExtraArgs {
    /// Flags of the API server.
    pub api_server: BTreeMap<String, String>,
    /// Flags of the controller manager.
    pub controller_manager: BTreeMap<String, String>,
    /// Flags of the scheduler.
    pub scheduler: BTreeMap<String, String>,
    /// Flags of etcd.
    pub etcd: BTreeMap<String, String>,
    /// Flags of every kubelet.
    pub kubelet: BTreeMap<String, String>,
}

/// The API server flag that names the encryption configuration.
pub const SECRETS_FLAG: &str = "encryption-provider-config";

/// The API server flag that reloads the encryption configuration when it changes.
pub const RELOAD_FLAG: &str = "encryption-provider-config-automatic-reload";

/// A spelling of the API server's `bind-address` that kubeadm does not recognise, for a value that is a variable.
///
/// From 1.37, kubeadm's preflight listens on the literal value of `bind-address`, and reports any failure as a port in
/// use. Kubernetes' components read `_` in a flag's name as `-`.
pub const BIND_ADDRESS_ALIAS: &str = "bind_address";

impl ExtraArgs {
    /// Returns the path of an encryption configuration that the user manages.
    pub fn own_key(&self) -> Option<&str> {
        self.api_server.get(SECRETS_FLAG).map(String::as_str)
    }

    /// Whether there is no flag.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns each component's key, binary name and flags.
    pub fn components(&self) -> [(&'static str, &'static str, &BTreeMap<String, String>); 5] {
        [
            ("apiServer", "kube-apiserver", &self.api_server),
            (
                "controllerManager",
                "kube-controller-manager",
                &self.controller_manager,
            ),
            ("scheduler", "kube-scheduler", &self.scheduler),
            ("etcd", "etcd", &self.etcd),
            ("kubelet", "kubelet", &self.kubelet),
        ]
    }
}

impl fmt::Display for ExtraArgs {
    /// All flags on one line, `apiServer --v=2`; `none` if there are none.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut words = Vec::new();
        for (component, _, flags) in self.components() {
            let flags = flags.iter();
            words.extend(flags.map(|(flag, value)| format!("{component} --{flag}={value}")));
        }
        match words.is_empty() {
            true => f.write_str("none"),
            false => f.write_str(&words.join(", ")),
        }
    }
}

/// A component that takes flags.
struct Component {
    /// Its key.
    name: &'static str,
    /// Its description in the schema.
    doc: &'static str,
    /// Selects its flags in [`ExtraArgs`].
    of: fn(&mut ExtraArgs) -> &mut BTreeMap<String, String>,
    /// Flags that regent sets itself, or that would keep the cluster from starting.
    reserved: &'static [&'static str],
    /// The reason why the user cannot set those flags.
    why: &'static str,
}

/// Whether a flag is reserved: regent sets it itself, or it would keep the cluster from starting.
pub fn is_settled(component: &str, flag: &str) -> bool {
    let mut components = COMPONENTS.iter();
    let component = components.find(|known| known.name == component);
    component.is_some_and(|component| component.reserved.contains(&flag))
}

/// Splits `--name=value` from a component's command line. A bare `--name` is `true`, and any other word is no flag.
pub fn parse_flag(word: &str) -> Option<(&str, &str)> {
    let flag = word.strip_prefix("--")?;
    let (name, value) = flag.split_once('=').unwrap_or((flag, "true"));
    Some((canonical_flag(name), value))
}

/// Returns a flag's documented name, which differs for [`BIND_ADDRESS_ALIAS`].
pub fn canonical_flag(name: &str) -> &str {
    match name {
        BIND_ADDRESS_ALIAS => "bind-address",
        _ => name,
    }
}

/// Whether `cluster.yaml` accepts this flag of the component with this key.
pub fn can_set_flag(component: &str, flag: &str, value: &str) -> bool {
    let mut components = COMPONENTS.iter();
    components.any(|known| known.name == component && known.check(flag, value).is_ok())
}

const COMPONENTS: [Component; 5] = [
    Component {
        name: "apiServer",
        doc: "Flags of the API server.",
        of: |args| &mut args.api_server,
        reserved: &[
            "advertise-address",
            "anonymous-auth",
            "bind-address",
            "client-ca-file",
            "etcd-servers",
            "secure-port",
            "service-cluster-ip-range",
            "tls-cert-file",
            "tls-private-key-file",
        ],
        why: "regent and its load balancer depend on it",
    },
    Component {
        name: "controllerManager",
        doc: "Flags of the controller manager.",
        of: |args| &mut args.controller_manager,
        reserved: &[
            "allocate-node-cidrs",
            "cluster-cidr",
            "kubeconfig",
            "service-cluster-ip-range",
        ],
        why: "the `network` section or kubeadm sets it",
    },
    Component {
        name: "scheduler",
        doc: "Flags of the scheduler.",
        of: |args| &mut args.scheduler,
        reserved: &["kubeconfig"],
        why: "kubeadm sets it",
    },
    Component {
        name: "etcd",
        doc: "Flags of etcd.",
        of: |args| &mut args.etcd,
        reserved: &[
            "advertise-client-urls",
            "cert-file",
            "config-file",
            "data-dir",
            "enable-grpc-gateway",
            "force-new-cluster",
            "initial-advertise-peer-urls",
            "initial-cluster",
            "initial-cluster-state",
            "key-file",
            "listen-client-urls",
            "listen-peer-urls",
            "name",
            "wal-dir",
        ],
        why: "kubeadm sets it, or regent relies on it to find etcd and its data",
    },
    Component {
        name: "kubelet",
        doc: "Flags of every kubelet.",
        of: |args| &mut args.kubelet,
        reserved: &[
            "bootstrap-kubeconfig",
            "config",
            "container-runtime-endpoint",
            "hostname-override",
            "kubeconfig",
            "node-ip",
            "node-labels",
            "register-node",
            "register-with-taints",
        ],
        why: "regent sets it; for labels and taints, use the `labels` and `taints` keys",
    },
];

impl Component {
    /// Reads its flags from a map, or from the list of `name` and `value` that kubeadm's v1beta4 configuration has.
    fn read(&self, node: &Node) -> Result<BTreeMap<String, String>, ValueErrors> {
        const EXAMPLE: &str = "[{name: v, value: 2}]";
        if !matches!(node.value, Value::Sequence(_)) {
            return read_pairs(node, |flag, value| self.check(flag, value));
        }
        let mut flags = BTreeMap::new();
        read_items(node, EXAMPLE, |item| {
            let Value::Mapping(entries) = &item.value else {
                let error = ValueError::new("each item needs a `name` and a `value`");
                return Err(error.hint(format!("such as `{EXAMPLE}`")));
            };
            let [flag, value] = fields(entries, ["name", "value"])?;
            let (flag, value) = (required(flag, "name")?, required(value, "value")?);
            self.check(flag, value)?;
            let earlier = flags.insert(flag.to_owned(), value.to_owned());
            earlier.map_or(Ok(()), |_| Err(twice(flag)))
        })?;
        Ok(flags)
    }

    /// Checks that a flag is well-formed and not reserved, and that its value reaches the component intact.
    fn check(&self, flag: &str, value: &str) -> Result<(), ValueError> {
        let is_flag = flag.starts_with(|c: char| c.is_ascii_lowercase())
            && flag
                .bytes()
                .all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-');
        if !is_flag {
            let error = ValueError::new(format!("`{flag}` is not a valid flag name"));
            return Err(
                error.hint("write the name without the leading `--`, such as `feature-gates`")
            );
        }
        if self.reserved.contains(&flag) {
            let why = self.why;
            return Err(ValueError::new(format!("`{flag}` cannot be set: {why}")));
        }
        // kubeadm writes all kubelet flags into one variable, which systemd splits into words.
        let splits = |c: char| c.is_whitespace() || matches!(c, '"' | '\'' | '\\');
        if self.name == "kubelet" && value.contains(splits) {
            let error = ValueError::new(format!(
                "the value of `{flag}` cannot contain a space, a quote or a backslash: systemd would split or alter it"
            ));
            return Err(error.hint("such as `cpu=100m,memory=200Mi`"));
        }
        Ok(())
    }
}

/// The flags that `podFailover: fast` sets.
const TIMERS: [&str; 4] = [
    "default-not-ready-toleration-seconds",
    "default-unreachable-toleration-seconds",
    "node-monitor-grace-period",
    "node-monitor-period",
];

/// Refuses flags that another key controls, and an encryption configuration that nothing would put on the nodes.
pub(super) fn check(spec: &ClusterSpec, at: &Positions) -> Vec<Mark> {
    let has_fast_pods = spec.effective_pod_failover() == super::PodFailover::Fast;
    let why_not = |flag: &str| {
        let is_of_key = [SECRETS_FLAG, RELOAD_FLAG].contains(&flag);
        if TIMERS.contains(&flag) && has_fast_pods {
            Some("regent sets it, unless the file has `podFailover: stock`")
        } else if is_of_key && !spec.encryption.secrets.is_none() {
            Some("`encryption.secrets` sets it")
        } else if is_of_key && (!spec.on_machines() || !spec.network.cni.is_provided_by_owner()) {
            Some(
                "only an adopted cluster can use its own encryption configuration; use `encryption.secrets`",
            )
        } else {
            None
        }
    };
    let args = &spec.kubeadm.extra_args;
    let flags = args.api_server.keys().chain(args.controller_manager.keys());
    let marks = flags.filter_map(|flag| {
        let error = ValueError::new(format!("`{flag}` cannot be set: {}", why_not(flag)?));
        Some(error.at(at.of("kubeadm.extraArgs")?))
    });
    marks.collect()
}

/// Flags of each component.
pub(super) fn extra_args() -> Rule<ExtraArgs> {
    let properties: serde_json::Map<_, _> = COMPONENTS
        .iter()
        .map(|component| {
            let mut schema = pairs_schema();
            schema["type"] = json!(["object", "array", "null"]);
            schema["items"] = json!({
                "type": "object",
                "properties": {"name": {"type": "string"}, "value": scalar_schema()},
                "required": ["name", "value"],
                "additionalProperties": false,
            });
            schema["description"] = component.doc.into();
            schema["default"] = json!({});
            (component.name.to_owned(), schema)
        })
        .collect();
    let schema = json!({
        "type": "object",
        "additionalProperties": false,
        "properties": properties,
        "examples": ["{apiServer: {v: \"2\"}}"],
    });
    Rule::new(schema, read_extra_args)
}

fn read_extra_args(node: &Node) -> Result<ExtraArgs, ValueErrors> {
    let (mut args, mut wrong) = (ExtraArgs::default(), Vec::new());
    let mut components = BTreeSet::new();
    for (key, flags) in entries(node)? {
        let name = text(key).unwrap_or_default();
        let Some(component) = COMPONENTS.iter().find(|known| known.name == name) else {
            let error = ValueError::new(format!("`{name}` is not a kubeadm component"));
            let known = COMPONENTS
                .map(|known| format!("`{}`", known.name))
                .join(", ");
            wrong.push((
                error.hint(format!("the components are {known}")),
                key.span.clone(),
            ));
            continue;
        };
        if !components.insert(name) {
            wrong.push((twice(name), key.span.clone()));
            continue;
        }
        // The user may have commented out all flags.
        if is_null(&flags.value) {
            continue;
        }
        match component.read(flags) {
            Ok(found) => *(component.of)(&mut args) = found,
            Err(more) => wrong.extend(more),
        }
    }
    match wrong.is_empty() {
        true => Ok(args),
        false => Err(wrong),
    }
}
