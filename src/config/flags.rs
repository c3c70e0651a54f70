//! Flags of Kubernetes' components, beyond what regent decides.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::json;

use super::diagnostic::{Mark, ValueError};
use super::lists::{
    entries, fields, pairs_schema, read_items, read_pairs, required, scalar_schema, text, twice,
};
use super::reader::{Positions, is_null};
use super::rule::{Rule, Wrong};
use super::{ClusterSpec, Tuning};
use crate::config::yaml::{Node, Value};

/// Flags by component: name without the leading `--`, and value.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct ExtraArgs {
    /// Of the API server.
    pub api_server: BTreeMap<String, String>,
    /// Of the controller manager.
    pub controller_manager: BTreeMap<String, String>,
    /// Of the scheduler.
    pub scheduler: BTreeMap<String, String>,
    /// Of etcd.
    pub etcd: BTreeMap<String, String>,
    /// Of every node's kubelet.
    pub kubelet: BTreeMap<String, String>,
}

/// The API server's flag that names the file with the keys for Secrets.
pub const SECRETS_FLAG: &str = "encryption-provider-config";

/// The one that has it read that file again.
pub const RELOAD_FLAG: &str = "encryption-provider-config-automatic-reload";

impl ExtraArgs {
    /// The file of the keys for Secrets, where that is the owner's and not regent's.
    pub fn own_key(&self) -> Option<&str> {
        self.api_server.get(SECRETS_FLAG).map(String::as_str)
    }

    /// Whether there is no flag.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Of each component the key, the program, and the flags.
    pub(crate) fn components(
        &self,
    ) -> [(&'static str, &'static str, &BTreeMap<String, String>); 5] {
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
    /// Whose flags they are, for the schema.
    doc: &'static str,
    /// Where they are kept.
    of: fn(&mut ExtraArgs) -> &mut BTreeMap<String, String>,
    /// Flags that regent sets itself, or that the cluster would not come up with.
    ours: &'static [&'static str],
    /// Where else those are set.
    why: &'static str,
}

/// Whether a component's flag is one that regent sets itself, or that the cluster would not come up with.
pub(crate) fn is_settled(component: &str, flag: &str) -> bool {
    let mut components = COMPONENTS.iter();
    let component = components.find(|known| known.name == component);
    component.is_some_and(|component| component.ours.contains(&flag))
}

const COMPONENTS: [Component; 5] = [
    Component {
        name: "apiServer",
        doc: "Of the API server.",
        of: |args| &mut args.api_server,
        ours: &[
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
        why: "regent's recipe and its load balancer depend on it",
    },
    Component {
        name: "controllerManager",
        doc: "Of the controller manager.",
        of: |args| &mut args.controller_manager,
        ours: &[
            "allocate-node-cidrs",
            "cluster-cidr",
            "kubeconfig",
            "service-cluster-ip-range",
        ],
        why: "`network` decides it, or kubeadm",
    },
    Component {
        name: "scheduler",
        doc: "Of the scheduler.",
        of: |args| &mut args.scheduler,
        ours: &["kubeconfig"],
        why: "kubeadm decides it",
    },
    Component {
        name: "etcd",
        doc: "Of etcd.",
        of: |args| &mut args.etcd,
        ours: &[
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
        why: "kubeadm decides it, or regent finds etcd and its data by it",
    },
    Component {
        name: "kubelet",
        doc: "Of every node's kubelet.",
        of: |args| &mut args.kubelet,
        ours: &[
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
        why: "regent decides it; labels and taints have keys of their own",
    },
];

impl Component {
    /// Reads its flags from a map, or from the list of `name` and `value` that kubeadm's v1beta4 configuration has.
    fn read(&self, node: &Node) -> Result<BTreeMap<String, String>, Wrong> {
        const EXAMPLE: &str = "[{name: v, value: 2}]";
        if !matches!(node.value, Value::Sequence(_)) {
            return read_pairs(node, |flag, value| self.check(flag, value));
        }
        let mut flags = BTreeMap::new();
        read_items(node, EXAMPLE, |item| {
            let Value::Mapping(entries) = &item.value else {
                let error = ValueError::new("every item has a `name` and a `value`");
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

    /// Whether a flag is one, and the user's to set, and arrives with this value.
    fn check(&self, flag: &str, value: &str) -> Result<(), ValueError> {
        let is_flag = flag.starts_with(|c: char| c.is_ascii_lowercase())
            && flag
                .bytes()
                .all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-');
        if !is_flag {
            let error = ValueError::new(format!("`{flag}` is no flag"));
            return Err(error.hint(
                "as the component takes it, without the leading `--`, such as `feature-gates`",
            ));
        }
        if self.ours.contains(&flag) {
            let why = self.why;
            return Err(ValueError::new(format!("`{flag}` cannot be set: {why}")));
        }
        // kubeadm writes all of kubelet's into one variable, which systemd takes apart.
        let splits = |c: char| c.is_whitespace() || matches!(c, '"' | '\'' | '\\');
        if self.name == "kubelet" && value.contains(splits) {
            let error = ValueError::new(format!(
                "`{flag}` cannot have a blank, a quote or a backslash: kubelet would not get it whole"
            ));
            return Err(error.hint("such as `cpu=100m,memory=200Mi`"));
        }
        Ok(())
    }
}

/// The flags that `tuning: fast` sets.
const TIMERS: [&str; 4] = [
    "default-not-ready-toleration-seconds",
    "default-unreachable-toleration-seconds",
    "node-monitor-grace-period",
    "node-monitor-period",
];

/// Refuses the flags that another key of this file sets, and a key for Secrets that nobody would bring to a node.
pub(super) fn check(spec: &ClusterSpec, at: &Positions) -> Vec<Mark> {
    let why_not = |flag: &str| {
        let is_of_key = [SECRETS_FLAG, RELOAD_FLAG].contains(&flag);
        if TIMERS.contains(&flag) && spec.load_balancer.tuning == Tuning::Fast {
            Some("`loadBalancer.tuning` decides it, unless that is `kubeadm-docs`")
        } else if is_of_key && !spec.encryption.secrets.is_none() {
            Some("`encryption.secrets` decides it")
        } else if is_of_key && (!spec.on_machines() || spec.network.cni.is_bridge()) {
            Some(
                "only a cluster that was adopted has a key of its own; others have `encryption.secrets`",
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

fn read_extra_args(node: &Node) -> Result<ExtraArgs, Wrong> {
    let (mut args, mut wrong) = (ExtraArgs::default(), Vec::new());
    let mut seen = BTreeSet::new();
    for (key, flags) in entries(node)? {
        let name = text(key).unwrap_or_default();
        let Some(component) = COMPONENTS.iter().find(|known| known.name == name) else {
            let error = ValueError::new(format!("`{name}` is no component of kubeadm's"));
            let known = COMPONENTS
                .map(|known| format!("`{}`", known.name))
                .join(", ");
            wrong.push((error.hint(format!("they are {known}")), key.span.clone()));
            continue;
        };
        if !seen.insert(name) {
            wrong.push((twice(name), key.span.clone()));
            continue;
        }
        // Whoever has commented all of them out.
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
