//! A node's kubeadm settings, and their fingerprint.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{CustomSettings, NodePlan, NodeRole, Plan, Timers};
use crate::config::{ExtraArgs, SecretsCipher};
use crate::sha256::Sha256;

/// Enough digits to distinguish the settings of one cluster.
const DIGITS: usize = 16;

/// The part of a plan from which a node's static pods and kubelet settings follow, and that can change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ComponentSettings {
    pub extra_args: ExtraArgs,
    pub patches: Vec<(String, String)>,
    pub(crate) custom: CustomSettings,
    pub secrets: SecretsCipher,
    /// `None` in records from before timers could change.
    #[serde(default)]
    pub timers: Option<Timers>,
}

impl Plan {
    /// Returns the settings that this plan gives a node.
    pub fn component_settings(&self, node: &NodePlan) -> ComponentSettings {
        ComponentSettings {
            extra_args: self.extra_args.clone(),
            patches: self.patches.clone(),
            custom: self.custom.clone(),
            secrets: node.secrets,
            timers: Some(self.timers()),
        }
    }

    /// Returns this plan with other settings, to render kubeadm's configuration from it.
    pub fn with_component_settings(&self, settings: &ComponentSettings) -> Self {
        let timers = settings.timers.unwrap_or(self.timers());
        let mut plan = Self {
            tuning: timers.tuning,
            pod_failover: timers.pod_failover,
            extra_args: settings.extra_args.clone(),
            patches: settings.patches.clone(),
            custom: settings.custom.clone(),
            ..self.clone()
        };
        for node in &mut plan.nodes {
            node.secrets = settings.secrets;
        }
        plan
    }

    /// Returns the fingerprint of the flags, volumes and patches (`kubeadm:`) of a node's components. A node is
    /// reconfigured if it changes.
    pub fn settings(&self, node: &NodePlan) -> String {
        let flags = &self.extra_args;
        // Each component with the prefix of its patch names.
        let components = [
            (&flags.api_server, "kube-apiserver"),
            (&flags.controller_manager, "kube-controller-manager"),
            (&flags.scheduler, "kube-scheduler"),
            (&flags.etcd, "etcd"),
            (&flags.kubelet, "kubeletconfiguration"),
        ];
        let inputs = components.into_iter().filter_map(|(flags, name)| {
            let runs = match (node.role, name) {
                (_, "etcd") => node.has_member(),
                (NodeRole::ControlPlane, _) | (NodeRole::Worker, "kubeletconfiguration") => true,
                _ => false,
            };
            let patches = self.patches.iter();
            let patches: Vec<_> = patches.filter(|(file, _)| file.starts_with(name)).collect();
            runs.then(|| json!([name, flags, patches]))
        });
        let volumes = &self.custom.volumes;
        let has_volumes = node.role == NodeRole::ControlPlane && !volumes.is_empty();
        let inputs = inputs.chain(has_volumes.then(|| json!(volumes)));
        // A file may replace one of a server's own, so a host node gets it in its turn, with a way back.
        // Recorded fingerprints depend on this condition, so it must not follow a node's other capabilities.
        let files: Vec<_> = self.custom.files_of(node).collect();
        let has_files = (node.in_place || node.kind().is_host()) && !files.is_empty();
        let inputs = inputs.chain(has_files.then(|| json!(files)));
        let inputs = Value::from_iter(inputs).to_string();
        let mut digits = Sha256::of(inputs.as_bytes()).to_string();
        digits.truncate(DIGITS);
        digits
    }

    /// Returns the fingerprint of the settings that a node has, computing it for old records that lack one.
    pub fn settings_on(&self, node: &NodePlan) -> String {
        match node.settings.is_empty() {
            true => self.settings(node),
            false => node.settings.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use crate::config::{ClusterSpec, Driver, ExtraArgs};
    use crate::plan::derive::{self, ReferencedFiles};

    /// Nodes that do not run the component are not reconfigured.
    #[test]
    fn settings_affect_only_nodes_that_run_the_component() {
        let plan = |change: fn(&mut ExtraArgs), patch: &str| {
            let mut spec = ClusterSpec::new("demo".parse().unwrap());
            change(&mut spec.kubeadm.extra_args);
            let patch = (!patch.is_empty()).then(|| (patch.to_owned(), "spec: {}".to_owned()));
            let files = ReferencedFiles {
                patches: patch.into_iter().collect(),
                ..ReferencedFiles::default()
            };
            derive::plan(&spec, Driver::Lxc, files)
        };
        let now = plan(|_| {}, "");
        for (wanted, changed) in [
            (plan(|_| {}, ""), ""),
            (plan(|args| flag(&mut args.api_server), ""), "m1 m2 m3"),
            (plan(|args| flag(&mut args.etcd), ""), "m1 m2 m3"),
            (plan(|args| flag(&mut args.kubelet), ""), "m1 m2 m3 w1 w2"),
            (plan(|_| {}, "kube-scheduler+json.yaml"), "m1 m2 m3"),
            (plan(|_| {}, "kubeletconfiguration.yaml"), "m1 m2 m3 w1 w2"),
            (plan(|_| {}, "corednsdeployment.yaml"), ""),
        ] {
            let nodes = now.nodes.iter().zip(&wanted.nodes);
            let others = nodes.filter(|(now, wanted)| now.settings != wanted.settings);
            let names: Vec<_> = others.map(|(node, _)| node.name.as_str()).collect();
            assert_eq!(names.join(" "), changed);
        }
    }

    fn flag(flags: &mut BTreeMap<String, String>) {
        flags.insert("v".to_owned(), "4".to_owned());
    }
}
