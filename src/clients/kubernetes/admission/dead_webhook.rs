//! Finds a webhook that fails closed and cannot be called, if it blocks the cluster's own writes.

use std::collections::BTreeMap;

use camino::Utf8Path;
use k8s_openapi::api::admissionregistration::v1::WebhookClientConfig;
use kube::api::ObjectMeta;
use serde::Deserialize;

use super::{DryRun, UNREACHABLE};
use crate::kubernetes::{Kubernetes, KubernetesError};

const LEASE: &str =
    "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/kube-controller-manager";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeadWebhook {
    pub name: String,
    /// `KIND/NAME` of the object that has it.
    pub configuration: String,
    /// Its place in that object's list.
    pub index: usize,
    /// Why the API server cannot call it.
    pub error: String,
    /// Whether it blocks the controllers' Leases, and not only new pods.
    pub blocks_leases: bool,
    /// Whether it is behind a Service that has no ready endpoint.
    pub lacks_endpoint: bool,
}

#[derive(Deserialize)]
struct Configuration {
    metadata: ObjectMeta,
    #[serde(default)]
    webhooks: Vec<Webhook>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Webhook {
    name: String,
    client_config: WebhookClientConfig,
}

/// The webhook's name and the last cause in `failed calling webhook "NAME": failed to call webhook: Post "URL": CAUSE`.
fn name_and_cause(message: &str) -> Option<(&str, &str)> {
    let (name, rest) = message
        .split_once(UNREACHABLE)?
        .1
        .strip_prefix(" \"")?
        .split_once("\": ")?;
    Some((
        name,
        rest.split_once("\": ").map_or(rest, |(_, cause)| cause),
    ))
}

impl Kubernetes {
    /// Tries to update a Lease and to create a pod, as dry runs.
    pub async fn dead_webhook(
        kubeconfig: &Utf8Path,
    ) -> Result<Option<DeadWebhook>, KubernetesError> {
        let writes = [
            DryRun::update("renew a Lease", LEASE),
            DryRun::create_pod("kube-system", &BTreeMap::new()),
        ];
        let rejections = Self::rejections(kubeconfig, &writes).await?;
        let Some((rejection, (name, error))) = rejections
            .iter()
            .find_map(|it| Some((it, name_and_cause(&it.message)?)))
        else {
            return Ok(None);
        };
        let client = Self::connect(kubeconfig).await?;
        for kind in [
            "mutatingwebhookconfigurations",
            "validatingwebhookconfigurations",
        ] {
            let path = format!("/apis/admissionregistration.k8s.io/v1/{kind}");
            for Configuration { metadata, webhooks } in
                client.list_all(&path, "list webhooks").await?
            {
                if let Some((index, webhook)) =
                    webhooks.iter().enumerate().find(|(_, it)| it.name == name)
                {
                    let lacks_endpoint = match &webhook.client_config.service {
                        Some(it) => !client.has_endpoint(&it.namespace, &it.name).await?,
                        None => false,
                    };
                    return Ok(Some(DeadWebhook {
                        name: name.to_owned(),
                        configuration: format!("{kind}/{}", metadata.name.unwrap_or_default()),
                        index,
                        error: error.to_owned(),
                        blocks_leases: rejection.purpose == writes[0].purpose,
                        lacks_endpoint,
                    }));
                }
            }
        }
        Ok(None)
    }
}
