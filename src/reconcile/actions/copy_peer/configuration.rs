//! Amends kubeadm's `JoinConfiguration` with a peer's settings, and lays out the patches that carry them.

use std::collections::BTreeSet;

use regent_infra::node::NodeFile;
use regent_model::config::yaml;
use regent_model::plan::Plan;
use serde_json::{Map, Value, json};

use crate::lookup::node_file;
use crate::peers::{MergedPod, document};

/// The patches of one join. kubeadm applies them in the order of their paths: those of `cluster.yaml`, then the peer's
/// settings, then again those that `cluster.yaml` is changing and the peer does not have yet.
pub(super) const PATCHES: &str = "/run/regent/patches";

/// A join's configuration, and the patch for its kubelet.
pub(super) struct Amendment<'a> {
    plan: &'a Plan,
    recorded: &'a Plan,
    join: Value,
    kubelet: Map<String, Value>,
}

impl<'a> Amendment<'a> {
    /// `recorded` is the plan that the peer follows, and `join` the `JoinConfiguration` or `InitConfiguration` from `plan`.
    pub(super) fn new(plan: &'a Plan, recorded: Option<&'a Plan>, join: &str) -> Self {
        let mut join = document(join);
        join["patches"] = json!({ "directory": PATCHES });
        // regent provides the images. kubeadm would also insist on its own tags of CoreDNS and pause, which the cluster
        // may not use.
        join["nodeRegistration"]["imagePullPolicy"] = json!("Never");
        Self {
            plan,
            recorded: recorded.unwrap_or(plan),
            join,
            kubelet: Map::new(),
        }
    }

    /// The flags of a program in which the plan differs from the recorded one.
    pub(super) fn changing(&self, program: &str) -> BTreeSet<String> {
        let flags = |plan: &'a Plan| {
            let all = plan.extra_args.components().into_iter();
            let own = all.filter(|(_, name, _)| *name == program);
            own.flat_map(|(.., flags)| flags).collect::<BTreeSet<_>>()
        };
        let changed = &flags(self.plan) ^ &flags(self.recorded);
        changed.into_iter().map(|(name, _)| name.clone()).collect()
    }

    /// Adds a peer's kubelet flags and configuration. Its flags replace regent's defaults, but not those of `cluster.yaml`.
    pub(super) fn add_kubelet(&mut self, flags: &[(String, String)], patch: &Map<String, Value>) {
        let changing = self.changing("kubelet");
        let planned = &self.plan.extra_args.kubelet;
        let mut flags = flags.to_vec();
        flags.retain(|(name, _)| !changing.contains(name) && !planned.contains_key(name));
        let all = &mut self.join["nodeRegistration"]["kubeletExtraArgs"];
        let mut merged = all.as_array().cloned().unwrap_or_default();
        merged.retain(|arg| flags.iter().all(|(name, _)| arg["name"] != *name));
        merged.extend(
            flags
                .iter()
                .map(|(name, value)| json!({ "name": name, "value": value })),
        );
        *all = merged.into();
        self.kubelet.clone_from(patch);
    }

    /// The patches of `cluster.yaml`, with which kubeadm's own pods are rendered. kubeadm needs the directory to exist,
    /// so there is always a file.
    pub(super) fn cluster_patches(&self) -> Vec<NodeFile> {
        let patches = self.plan.patches.iter();
        let files = patches.map(|(name, text)| patch_file("1-cluster", name, text.clone()));
        let kubelet = Value::from(self.kubelet.clone()).to_string();
        files
            .chain([patch_file(
                "2-peer",
                "kubeletconfiguration+merge.json",
                kubelet,
            )])
            .collect()
    }

    /// All patches of the join.
    pub(super) fn patches(&self, pods: &[MergedPod]) -> Vec<NodeFile> {
        let mut files = self.cluster_patches();
        files.extend(pods.iter().filter_map(|pod| {
            let name = format!("{}+json.json", pod.name);
            Some(patch_file("2-peer", &name, pod.patch.as_ref()?.to_string()))
        }));
        let changed = self
            .plan
            .patches
            .iter()
            .filter(|it| !self.recorded.patches.contains(it));
        files.extend(changed.map(|(name, text)| patch_file("3-changed", name, text.clone())));
        files
    }

    /// The amended configuration.
    pub(super) fn text(&self) -> Result<String, yaml::Error> {
        yaml::to_string(&self.join)
    }

    /// The configuration with which `kubeadm init phase` writes what `kubeadm join` would, and a certificate with more
    /// `names`.
    pub(super) fn init_configuration(
        &self,
        cluster: &Value,
        names: &[String],
    ) -> Result<String, yaml::Error> {
        let join = &self.join;
        let init = json!({
            "apiVersion": join["apiVersion"],
            "kind": "InitConfiguration",
            "nodeRegistration": join["nodeRegistration"],
            "localAPIEndpoint": join.get("controlPlane").unwrap_or(join)["localAPIEndpoint"],
            "patches": join["patches"],
            "timeouts": join["timeouts"],
        });
        let mut cluster = cluster.clone();
        if let Some(fields) = cluster.as_object_mut().filter(|_| !names.is_empty()) {
            let api_server = fields.entry("apiServer").or_insert(Value::Null);
            let mut all = api_server["certSANs"]
                .as_array()
                .cloned()
                .unwrap_or_default();
            all.extend(names.iter().map(|name| json!(name)));
            let mut section = api_server.as_object().cloned().unwrap_or_default();
            section.insert("certSANs".to_owned(), all.into());
            *api_server = section.into();
        }
        Ok(yaml::join([
            yaml::to_string(&init)?,
            yaml::to_string(&cluster)?,
        ]))
    }
}

fn patch_file(stage: &str, name: &str, text: String) -> NodeFile {
    node_file(format!("{PATCHES}/{stage}/{name}"), 0o600, text.into())
}

#[cfg(test)]
mod tests {
    use regent_model::fixture::planned;

    use super::*;

    #[test]
    fn cluster_yaml_wins_over_the_peer_and_the_peer_over_regents_defaults() {
        let with_flags = |flags: &[(&str, &str)]| {
            let flags = flags
                .iter()
                .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
            planned(|spec| spec.kubeadm.extra_args.kubelet = flags.collect())
        };
        let (recorded, mut plan) = (with_flags(&[("removed", "1")]), with_flags(&[("v", "4")]));
        plan.patches = vec![("etcd.yaml".to_owned(), "spec: {}".to_owned())];
        let join = "nodeRegistration: {kubeletExtraArgs: [{name: node-ip, value: a}, {name: v, value: '4'}]}";
        let mut amendment = Amendment::new(&plan, Some(&recorded), join);
        let peers = [
            ("node-ip", "a,b"),
            ("v", "2"),
            ("removed", "1"),
            ("max-pods", "9"),
        ];
        amendment.add_kubelet(
            &peers.map(|(name, value)| (name.into(), value.into())),
            &Map::new(),
        );
        let expected = [("v", "4"), ("node-ip", "a,b"), ("max-pods", "9")];
        let expected = expected.map(|(name, value)| json!({ "name": name, "value": value }));
        assert_eq!(
            amendment.join["nodeRegistration"]["kubeletExtraArgs"],
            json!(expected)
        );
        let files = amendment.patches(&[]).into_iter();
        let paths: Vec<_> = files
            .map(|it| it.path.as_str().replace(PATCHES, ""))
            .collect();
        let expected = [
            "/1-cluster/etcd.yaml",
            "/2-peer/kubeletconfiguration+merge.json",
            "/3-changed/etcd.yaml",
        ];
        assert_eq!(paths, expected);
    }
}
