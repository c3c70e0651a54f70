//! The objects of an adopted cluster that work only on its original servers.

use k8s_openapi::api::apps::v1::{DaemonSet, Deployment};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, DeleteParams, Resource, ResourceExt as _};
use serde_json::{Value, json};

use super::{Kubernetes, KubernetesError, SYSTEM, configuration, failed, if_found};

/// True if a DaemonSet installs the CNI configuration on every node.
pub fn installs_cni(daemons: &Value) -> bool {
    let volumes = daemons.pointer("/spec/template/spec/volumes");
    let volumes = volumes.and_then(Value::as_array).into_iter().flatten();
    let mut paths = volumes.filter_map(|volume| volume["hostPath"]["path"].as_str());
    paths.any(|path| path.starts_with("/etc/cni"))
}

impl Kubernetes {
    /// Deletes the CNI plugin's DaemonSets, and the objects that `kubeadm init` made for the original nodes. `kubeadm
    /// init` creates the latter again.
    pub async fn delete_objects_of_original_nodes(&self) -> Result<(), KubernetesError> {
        let all: Api<DaemonSet> = Api::all(self.client());
        for daemons in self.list(all, "", "list DaemonSets").await? {
            if let (true, Some(namespace)) = (installs_cni(&json!(daemons)), daemons.namespace()) {
                self.delete::<DaemonSet>(&namespace, &daemons.name_any())
                    .await?;
            }
        }
        self.delete::<DaemonSet>(SYSTEM, "kube-proxy").await?;
        self.delete::<Deployment>(SYSTEM, "coredns").await?;
        for map in ["kube-proxy", "kubelet-config", configuration::MAP] {
            self.delete::<ConfigMap>(SYSTEM, map).await?;
        }
        Ok(())
    }

    /// Deletes an object if it exists.
    async fn delete<K>(&self, namespace: &str, name: &str) -> Result<(), KubernetesError>
    where
        K: Resource<Scope = k8s_openapi::NamespaceResourceScope, DynamicType = ()>,
        K: Clone + std::fmt::Debug + serde::de::DeserializeOwned,
    {
        let api: Api<K> = self.api(namespace);
        let deleted = if_found(api.delete(name, &DeleteParams::background()).await);
        let what = "delete an object that belongs to the original servers";
        deleted.map(drop).map_err(failed(what))
    }
}
