//! Finds workloads that name one node as their API server, as Cilium's `k8sServiceHost` does.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::Api;
use serde_json::{Value, json};

use super::{Kubernetes, KubernetesError, failed};

/// The variables from which Kubernetes' client libraries take the API server's address.
const HOST: &str = "KUBERNETES_SERVICE_HOST";
const PORT: &str = "KUBERNETES_SERVICE_PORT";

/// The data of ConfigMaps, by namespace and name.
type Maps = BTreeMap<(String, String), BTreeMap<String, String>>;

/// A DaemonSet or Deployment whose pods use only one node's API server.
#[derive(Debug, Clone, PartialEq, Eq, derive_more::Display)]
#[display("{kind} {namespace}/{name}")]
pub struct PinnedClient {
    kind: &'static str,
    namespace: String,
    name: String,
    /// The node's address or name.
    pub host: String,
    /// The ConfigMap key that holds the host, unless the pod template does.
    source: Option<Key>,
    /// The key in the same ConfigMap that holds the port.
    port_key: Option<String>,
    /// The Helm release that would undo a manual change.
    pub release: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Key {
    map: String,
    key: String,
}

impl PinnedClient {
    /// The command that points its pods at another server. The API admits no character in names and keys that a shell
    /// would interpret.
    pub fn command(&self, host: &str, port: u16) -> String {
        let kubectl = format!("kubectl --namespace {}", self.namespace);
        let workload = format!("{}/{}", self.kind.to_lowercase(), self.name);
        let Some(Key { map, key }) = &self.source else {
            return format!("{kubectl} set env {workload} {HOST}={host} {PORT}={port}");
        };
        let mut data = json!({ key: host });
        if let Some(key) = &self.port_key {
            data[key] = json!(port.to_string());
        }
        let patch = json!({ "data": data });
        format!(
            "{kubectl} patch configmap {map} --type merge --patch '{patch}' && {kubectl} rollout restart {workload}"
        )
    }
}

impl Kubernetes {
    /// Lists the DaemonSets and Deployments whose API server is one of these addresses or names.
    pub async fn pinned_clients(
        &self,
        nodes: &BTreeSet<String>,
    ) -> Result<Vec<PinnedClient>, KubernetesError> {
        let (daemons, deployments) = futures::try_join!(
            self.list_all::<Value>("/apis/apps/v1/daemonsets", "list DaemonSets"),
            self.list_all::<Value>("/apis/apps/v1/deployments", "list Deployments"),
        )?;
        let daemons = daemons.iter().map(|one| ("DaemonSet", one));
        let deployments = deployments.iter().map(|one| ("Deployment", one));
        let workloads: Vec<_> = daemons.chain(deployments).collect();
        let names = workloads.iter().flat_map(|(_, one)| config_maps(one));
        let names: BTreeSet<_> = names.collect();
        let read = names.into_iter().map(|name| self.config_data(name));
        let maps: Maps = stream::iter(read).buffer_unordered(8).try_collect().await?;
        let workloads = workloads.into_iter();
        Ok(workloads
            .filter_map(|(kind, one)| pinned(kind, one, &maps, nodes))
            .collect())
    }

    async fn config_data(
        &self,
        (namespace, name): (String, String),
    ) -> Result<((String, String), BTreeMap<String, String>), KubernetesError> {
        let api: Api<ConfigMap> = self.api(&namespace);
        let map = api.get_opt(&name).await;
        let map = map.map_err(failed("return a ConfigMap"))?;
        let mut data = map.and_then(|map| map.data).unwrap_or_default();
        // No host name is longer, and other values may be large.
        data.retain(|_, value| value.len() <= 253);
        Ok(((namespace, name), data))
    }
}

fn items(list: &Value) -> impl DoubleEndedIterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

fn containers(workload: &Value) -> impl Iterator<Item = &Value> {
    let pod = &workload["spec"]["template"]["spec"];
    items(&pod["containers"]).chain(items(&pod["initContainers"]))
}

/// The ConfigMaps from which a workload's containers may get [`HOST`].
fn config_maps(workload: &Value) -> impl Iterator<Item = (String, String)> {
    let references = containers(workload).flat_map(|container| {
        let named = items(&container["env"]).filter(|variable| variable["name"] == HOST);
        let named = named.map(|variable| &variable["valueFrom"]["configMapKeyRef"]);
        named.chain(items(&container["envFrom"]).map(|source| &source["configMapRef"]))
    });
    let names = references.filter_map(|reference| reference["name"].as_str());
    names.map(|name| (text(&workload["metadata"]["namespace"]), name.to_owned()))
}

/// A variable's value in a container, and the key that it comes from. `env` overrides `envFrom`, and later entries
/// override earlier ones.
fn variable(
    container: &Value,
    name: &str,
    namespace: &str,
    maps: &Maps,
) -> Option<(String, Option<Key>)> {
    let from_map = |reference: &Value, key: &str| {
        let map = reference["name"].as_str()?.to_owned();
        let value = maps.get(&(namespace.to_owned(), map.clone()))?.get(key)?;
        let key = key.to_owned();
        Some((value.clone(), Some(Key { map, key })))
    };
    let Some(variable) = items(&container["env"]).rfind(|it| it["name"] == name) else {
        return items(&container["envFrom"]).rev().find_map(|source| {
            let key = name.strip_prefix(source["prefix"].as_str().unwrap_or_default())?;
            from_map(&source["configMapRef"], key)
        });
    };
    let reference = &variable["valueFrom"]["configMapKeyRef"];
    match variable["value"].as_str() {
        Some(value) => Some((value.to_owned(), None)),
        None => from_map(reference, reference["key"].as_str()?),
    }
}

fn pinned(
    kind: &'static str,
    workload: &Value,
    maps: &Maps,
    nodes: &BTreeSet<String>,
) -> Option<PinnedClient> {
    let metadata = &workload["metadata"];
    let namespace = text(&metadata["namespace"]);
    containers(workload).find_map(|container| {
        let (host, source) = variable(container, HOST, &namespace, maps)?;
        let port = variable(container, PORT, &namespace, maps).and_then(|(_, key)| key);
        let port = port.filter(|port| source.as_ref().is_some_and(|it| it.map == port.map));
        let release = metadata["annotations"]["meta.helm.sh/release-name"].as_str();
        nodes.contains(&host).then(|| PinnedClient {
            kind,
            namespace: namespace.clone(),
            name: text(&metadata["name"]),
            host,
            source,
            port_key: port.map(|port| port.key),
            release: release.map(str::to_owned),
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The command for a DaemonSet with this container, if it is pinned to the node 192.0.2.11.
    fn command(container: &Value) -> Option<String> {
        let workload = json!({
            "metadata": { "namespace": "net", "name": "agent" },
            "spec": { "template": { "spec": { "containers": [{}], "initContainers": [container] } } },
        });
        let data = [(HOST, "192.0.2.11"), (PORT, "6443"), ("api", "192.0.2.11")];
        let data = BTreeMap::from(data.map(|(key, value)| (key.to_owned(), value.to_owned())));
        let maps = config_maps(&workload).map(|name| (name, data.clone()));
        let nodes = ["192.0.2.11".to_owned()].into();
        let pinned = pinned("DaemonSet", &workload, &maps.collect(), &nodes)?;
        Some(pinned.command("192.0.2.10", 8443))
    }

    #[test]
    fn a_variable_in_the_template_is_set_there() {
        let cilium = json!({ "env": [{ "name": HOST, "value": "192.0.2.11" }] });
        assert_eq!(
            command(&cilium).unwrap(),
            "kubectl --namespace net set env daemonset/agent KUBERNETES_SERVICE_HOST=192.0.2.10 KUBERNETES_SERVICE_PORT=8443"
        );
    }

    #[test]
    fn a_variable_from_a_config_map_is_set_in_that_map() {
        let calico = json!({ "envFrom": [{ "configMapRef": { "name": "endpoint" } }] });
        assert_eq!(
            command(&calico).unwrap(),
            "kubectl --namespace net patch configmap endpoint --type merge --patch \
             '{\"data\":{\"KUBERNETES_SERVICE_HOST\":\"192.0.2.10\",\"KUBERNETES_SERVICE_PORT\":\"8443\"}}' \
             && kubectl --namespace net rollout restart daemonset/agent"
        );
        let reference = json!({ "configMapKeyRef": { "name": "endpoint", "key": "api" } });
        let by_key = command(&json!({ "env": [{ "name": HOST, "valueFrom": reference }] }));
        assert!(by_key.unwrap().contains(r#"{"data":{"api":"192.0.2.10"}}"#));
    }

    #[test]
    fn other_servers_are_not_reported() {
        let map = json!([{ "configMapRef": { "name": "endpoint" } }]);
        let own_node = json!({ "fieldRef": { "fieldPath": "status.hostIP" } });
        for container in [
            json!({ "env": [{ "name": HOST, "value": "192.0.2.10" }], "envFrom": map }),
            json!({ "env": [{ "name": HOST, "valueFrom": own_node }] }),
            json!({ "envFrom": [{ "configMapRef": { "name": "endpoint" }, "prefix": "OLD_" }] }),
            json!({}),
        ] {
            assert_eq!(command(&container), None, "{container}");
        }
    }
}
