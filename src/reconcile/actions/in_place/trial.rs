//! Tries the next version's binaries with the nodes' settings, before an upgrade restarts anything.
//!
//! A kubelet keeps running with flags that it could not start with, so even the restart for an etcd patch must wait.

use futures::{StreamExt as _, stream};
use regent_clients::kubernetes::{Kubernetes, retry};
use regent_infra::node::quoted;
use regent_infra::site::Site;
use regent_model::plan::{NodePlan, NodeRole, Plan};
use regent_store::image::NodeImage;

use super::sandbox::{self, Container};
use super::{cluster_images, load_new_images, programs, refusal_of_setting, static_pods};
use crate::actions::addons::{self, PROXY};
use crate::error::refuse;
use crate::lookup::{connect_api, node_file, script_succeeds, session};
use crate::operations::adopted::LENT;
use crate::operations::upgrade;
use crate::{ReconcileError, Refusal};

/// How many nodes are tried at a time. Each holds a binary in regent's memory.
const AT_A_TIME: usize = 8;

/// Refuses the upgrade from the image `before` to the site's version and `image`, if a node lacks an image or has a
/// setting that the new version rejects. The nodes keep only the new images.
pub(crate) async fn try_new_version(
    site: &Site,
    before: &NodeImage,
    image: &NodeImage,
) -> Result<(), ReconcileError> {
    let nodes = nodes_to_try(&site.plan);
    // The kubelets come first, because their trial needs no image.
    let kubelets = nodes
        .iter()
        .map(|node| cleaning_up(site, node, programs::try_new_kubelet(site, image, node)));
    all_pass(kubelets.collect()).await?;
    cluster_images::fetch_images(site, image).await?;
    let control_plane = nodes.iter().filter(|it| it.role == NodeRole::ControlPlane);
    let pods = control_plane.enumerate().map(|(position, node)| {
        let trial = try_pods(site, (before, image), node, position == 0);
        cleaning_up(site, node, trial)
    });
    all_pass(pods.collect()).await
}

/// Every host node, because its owner may have edited it. The nodes that boot regent's image share their settings, so
/// one stands for all. Without settings from the user, they need no trial.
fn nodes_to_try(plan: &Plan) -> Vec<&NodePlan> {
    let is_customised =
        upgrade::keeps_edits(plan) || !plan.extra_args.is_empty() || !plan.patches.is_empty();
    let sample = plan
        .control_plane()
        .find(|node| is_customised && node.kind().has_regent_image());
    let hosts = plan.hosts().filter(|node| node.joins());
    hosts.chain(sample).collect()
}

/// Tries a control-plane node's static pods and, `with_proxy`, the cluster's kube-proxy.
async fn try_pods(
    site: &Site,
    (before, image): (&NodeImage, &NodeImage),
    node: &NodePlan,
    with_proxy: bool,
) -> Result<(), ReconcileError> {
    let kubernetes = connect_api(site).await?;
    match node.kind().has_regent_image() {
        true => load_new_images(site, image, node).await?,
        false => cluster_images::provide(site, &kubernetes, image, node).await?,
    }
    let merged = static_pods::merge_and_try(site, &kubernetes, (before, image), node).await;
    let mut refusals = into_refusals(merged.map(drop))?;
    if with_proxy {
        refusals.extend(try_kube_proxy(site, &kubernetes, node).await?);
    }
    refuse(refusals)
}

/// Tries the next kube-proxy with the cluster's configuration, if the upgrade replaces it.
async fn try_kube_proxy(
    site: &Site,
    kubernetes: &Kubernetes,
    node: &NodePlan,
) -> Result<Option<Refusal>, ReconcileError> {
    let images = retry(|| kubernetes.init_objects()).await?.addons;
    let next_images = addons::outdated(&site.plan, &images);
    let config = retry(|| kubernetes.config_value("kube-system", PROXY, "config.conf")).await?;
    let (Some(running), Some(next), Some(config)) =
        (images.get(PROXY), next_images.get(PROXY), config)
    else {
        return Ok(None);
    };
    let path = format!("{LENT}/kube-proxy.conf");
    let file = node_file(&path, 0o600, config.into());
    session(site, &node.name)?.push(&[file]).await?;
    let [running, next] = [running, next].map(|image| Container {
        image,
        command: vec![PROXY, "--config=/config.conf"],
        mounts: vec![(&path, "/config.conf")],
    });
    let why = sandbox::rejection(site, node, &running, &next).await?;
    Ok(why.map(|why| refusal_of_setting(site, node, "the ConfigMap kube-proxy", &why)))
}

/// Runs a trial, and removes its files from the node. If that fails, they only take space.
async fn cleaning_up(
    site: &Site,
    node: &NodePlan,
    trial: impl Future<Output = Result<(), ReconcileError>>,
) -> Result<(), ReconcileError> {
    let result = Box::pin(trial).await;
    let _ = script_succeeds(site, &node.name, quoted(["rm", "-rf", LENT])).await;
    result
}

/// Runs all trials, and returns their refusals together.
async fn all_pass(
    trials: Vec<impl Future<Output = Result<(), ReconcileError>>>,
) -> Result<(), ReconcileError> {
    let results: Vec<_> = stream::iter(trials).buffered(AT_A_TIME).collect().await;
    let refusals: Result<Vec<_>, _> = results.into_iter().map(into_refusals).collect();
    refuse(refusals?.concat())
}

/// Separates a trial's refusals from its failure.
fn into_refusals(result: Result<(), ReconcileError>) -> Result<Vec<Refusal>, ReconcileError> {
    match result {
        Err(ReconcileError::Refused(refusals)) => Ok(refusals),
        other => other.map(|()| Vec::new()),
    }
}

#[cfg(test)]
mod tests {
    use regent_model::fixture::{adopted_server, planned};

    use super::*;

    #[test]
    fn a_lab_is_tried_on_one_node_and_only_with_the_users_settings() {
        let names = |plan: &Plan| -> Vec<String> {
            let nodes = nodes_to_try(plan).into_iter();
            nodes.map(|node| node.name.to_string()).collect()
        };
        assert_eq!(names(&planned(|_| {})), [""; 0]);
        let flags = [("v".to_owned(), "2".to_owned())].into();
        let with_flag = planned(|spec| spec.kubeadm.extra_args.api_server = flags);
        assert_eq!(names(&with_flag), ["m1"]);
        assert_eq!(names(&adopted_server(|_| {})), ["server1"]);
    }
}
