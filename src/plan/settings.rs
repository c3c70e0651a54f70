//! What kubeadm's components on a node are told besides: they take it up as the node is made.

use serde_json::{Value, json};

use super::{NodePlan, NodeRole, Plan};
use crate::sha256::Sha256;

/// Enough digits that no two settings of one cluster are taken for each other.
const DIGITS: usize = 16;

impl Plan {
    /// Returns the fingerprint of the flags and patches (`kubeadm:`) of what runs on a node. One that has others is made anew.
    pub fn settings(&self, node: &NodePlan) -> String {
        let flags = &self.extra_args;
        // Each with what begins the names of its patches.
        let components = [
            (&flags.api_server, "kube-apiserver"),
            (&flags.controller_manager, "kube-controller-manager"),
            (&flags.scheduler, "kube-scheduler"),
            (&flags.etcd, "etcd"),
            (&flags.kubelet, "kubeletconfiguration"),
        ];
        let told = components.into_iter().filter_map(|(flags, name)| {
            let runs = match (node.role, name) {
                (_, "etcd") => node.has_member(),
                (NodeRole::ControlPlane, _) | (NodeRole::Worker, "kubeletconfiguration") => true,
                _ => false,
            };
            let patches = self.patches.iter();
            let patches: Vec<_> = patches.filter(|(file, _)| file.starts_with(name)).collect();
            runs.then(|| json!([name, flags, patches]))
        });
        let told = Value::from_iter(told).to_string();
        let mut digits = Sha256::of(told.as_bytes()).to_string();
        digits.truncate(DIGITS);
        digits
    }

    /// Returns the same of what a node was made with, also where that was recorded before plans said it.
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

    /// Who does not run it is left as it is.
    #[test]
    fn a_setting_is_of_the_nodes_that_run_what_it_is_for() {
        let plan = |change: fn(&mut ExtraArgs), patch: &str| {
            let mut spec = ClusterSpec::new("demo".parse().unwrap());
            change(&mut spec.kubeadm.extra_args);
            let patch = (!patch.is_empty()).then(|| (patch.to_owned(), "spec: {}".to_owned()));
            let beside = ReferencedFiles {
                patches: patch.into_iter().collect(),
                ..ReferencedFiles::default()
            };
            derive::plan(&spec, Driver::Lxc, beside)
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
