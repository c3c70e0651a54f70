//! The parts of the stand-in servers that a test fills: objects in paged lists, the answers to dry runs, and etcd's versions.

use std::fs;
use std::io::Write as _;

use regent_model::name::NodeName;
use serde_json::{Value, json};

use super::truth::Truth;

/// The resources that are listed from what a test has set. They are empty by default.
const LISTED: [&str; 7] = [
    "cronjobs",
    "csidrivers",
    "deployments",
    "persistentvolumes",
    "poddisruptionbudgets",
    "pods",
    "statefulsets",
];

impl Truth {
    /// Makes admission control answer dry runs on a resource with this message, or let them through again.
    pub(super) fn reject(&self, resource: &str, message: Option<&str>) {
        self.write_shared(&format!("reject-{resource}"), &json!(message));
    }

    /// The tag of the image in a member's static pod. Without one it is a release that needs no patch before an upgrade.
    pub(super) fn etcd_version(&self, node: &NodeName) -> String {
        let manifest = self.disk(node).join("etc/kubernetes/manifests/etcd.yaml");
        let manifest = fs::read_to_string(manifest).unwrap_or_default();
        let tag = manifest.lines().find_map(|line| line.split_once("/etcd:"));
        let tag = tag.map_or("3.6.11", |(_, tag)| tag);
        tag.trim_end_matches("-0").to_owned()
    }

    /// How many pages of a resource were served.
    pub(super) fn pages_served(&self, resource: &str) -> usize {
        self.read_shared(&format!("pages-of-{resource}")).len()
    }

    pub(super) fn write_shared(&self, name: &str, value: &Value) {
        let [new, path] = ["next", name].map(|it| self.root.join("cluster").join(it));
        fs::write(&new, value.to_string()).unwrap();
        fs::rename(new, path).unwrap();
    }

    fn read_json(&self, name: &str) -> Value {
        serde_json::from_str(&self.read_shared(name)).unwrap_or_default()
    }

    /// Answers a dry run or a request for a page. None for any other request.
    pub(super) fn answer_from_objects(&self, path: &str, query: &str) -> Option<(u16, Value)> {
        let resource = path.rsplit('/').next()?;
        let parameter = |name| query.split('&').find_map(|it| it.strip_prefix(name));
        if parameter("dryRun=").is_some() {
            return Some(match self.read_json(&format!("reject-{resource}")) {
                Value::Null => (200, json!({})),
                message => (
                    500,
                    json!({ "kind": "Status", "status": "Failure", "code": 500, "message": message }),
                ),
            });
        }
        parameter("limit=")?;
        let is_selected = parameter("labelSelector=").is_some();
        if !LISTED.contains(&resource) || is_selected || self.shared("forbidden") {
            return None;
        }
        let listed = self.listed.lock().unwrap();
        let mut objects = Vec::from_iter(listed.get(resource).into_iter().flatten());
        let spec = json!({ "nodeName": self.read_shared("alone"), "containers": [] });
        let lone = json!({ "metadata": { "name": "alone", "namespace": "default" }, "spec": spec });
        if resource == "pods" && self.shared("alone") {
            objects.push(&lone);
        }
        if let Some(node) = parameter("fieldSelector=spec.nodeName%3D") {
            objects.retain(|pod| pod["spec"]["nodeName"] == node);
            return Some((200, page(&objects, query)));
        }
        let served = self.root.join(format!("cluster/pages-of-{resource}"));
        let served = fs::File::options().append(true).create(true).open(served);
        served.unwrap().write_all(b".").unwrap();
        Some((200, page(&objects, query)))
    }
}

/// The page of a list that a query asks for.
pub(super) fn page(objects: &[impl serde::Serialize], query: &str) -> Value {
    let number = |name| {
        let value = query.split('&').find_map(|it| it.strip_prefix(name));
        value.map(|value: &str| value.parse::<usize>().unwrap())
    };
    let first = number("continue=").unwrap_or(0);
    let end = number("limit=").map_or(objects.len(), |limit| objects.len().min(first + limit));
    let next = (end < objects.len()).then(|| end.to_string());
    json!({ "metadata": { "continue": next }, "items": objects[first..end] })
}
