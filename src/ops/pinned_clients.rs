//! Warns of workloads that keep using one node's API server, whatever the control plane endpoint is.

use std::collections::BTreeSet;

use regent_clients::kubernetes::{Kubernetes, PinnedClient};
use regent_infra::site::Site;
use regent_model::config::Endpoint;
use regent_model::event::chain;
use regent_model::plan::Plan;

/// Names each such workload of the cluster `now`, with the command that points it at the endpoint of `wanted`.
pub(super) async fn warn(site: &Site, now: &Plan, wanted: &Plan) {
    let servers = now.control_plane();
    let servers = servers.flat_map(|node| [node.name.to_string(), node.address.to_string()]);
    let mut hosts: BTreeSet<_> = servers.collect();
    if now.endpoint == Endpoint::None && now.called_host() != wanted.called_host() {
        hosts.extend(now.called_host().map(str::to_owned));
    }
    let found = async {
        let kubernetes = Kubernetes::connect(&site.kubeconfig()).await?;
        kubernetes.pinned_clients(&hosts).await
    };
    match found.await {
        Ok(clients) => {
            for client in clients {
                site.events.warn(warning(&client, now, wanted));
            }
        }
        Err(error) => site.events.note(format!(
            "cannot look for pods that use only one node's API server: {}",
            chain(&error)
        )),
    }
}

fn warning(client: &PinnedClient, now: &Plan, wanted: &Plan) -> String {
    let (address, port) = (
        wanted.network.endpoint.to_string(),
        wanted.endpoint().port(),
    );
    let (when, host) = match (now.endpoint, wanted.endpoint) {
        (_, Endpoint::None) => (
            "Once the cluster has an endpoint (`regent up --dry-run` then fills in ENDPOINT), run",
            "ENDPOINT",
        ),
        (Endpoint::None, _) => (
            "When `regent up` has finished, run",
            wanted.called_host().unwrap_or(&address),
        ),
        _ => ("Run", wanted.called_host().unwrap_or(&address)),
    };
    let helm = client.release.as_ref().map(|release| {
        format!(". Set the same in the values of the Helm release {release} (Cilium: k8sServiceHost and k8sServicePort)")
    });
    format!(
        "{client} uses only the API server at {}, and fails with that node. {when} `{}`{}",
        client.host,
        client.command(host, port),
        helm.unwrap_or_default()
    )
}
