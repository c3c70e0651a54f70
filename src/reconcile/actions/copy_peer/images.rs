//! Gives a joining node the cluster's own images: pulled as its peers pull them, or else copied from the peer.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::try_join_all;
use regent_clients::kubernetes::{Kubernetes, brings_network, patiently};
use regent_infra::node::{script_file, sending};
use regent_infra::site::Site;
use regent_model::event::chain;
use regent_model::plan::NodePlan;
use serde_json::Value;

use crate::actions::load_balancer::API_RETRY_TIMEOUT;
use crate::lookup::session;
use crate::{ReconcileError, Refusal};

/// The time for pulling all images at once: some 500 MB at 2 MB/s.
const PULL_TIMEOUT: Duration = Duration::from_secs(240);

/// The largest image that is copied. It passes through regent's memory. Cilium's has 250 MB.
const MAX_IMAGE: usize = 1 << 30;

/// Returns the images without which a node with these static pods does not become Ready.
pub(super) async fn needed(
    kubernetes: &Kubernetes,
    pods: &[&Value],
    sandbox: Option<&str>,
) -> Result<Wanted, ReconcileError> {
    let sets: Vec<Value> = patiently(API_RETRY_TIMEOUT, || kubernetes.daemon_set_objects()).await?;
    let sets = sets
        .iter()
        .filter(|it| it["metadata"]["name"] == "kube-proxy" || brings_network(it));
    let of_pods = pods.iter().flat_map(|pod| images(pod));
    Ok(Wanted {
        for_join: of_pods.chain(sandbox).map(str::to_owned).collect(),
        for_network: sets
            .flat_map(|it| images(&it["spec"]["template"]))
            .map(str::to_owned)
            .collect(),
    })
}

/// The images that a node gets before it joins.
pub(super) struct Wanted {
    /// Those of its static pods and sandboxes. The join fails without them.
    for_join: BTreeSet<String>,
    /// Those of kube-proxy and the CNI plugin. kubelet may be able to pull them with an `imagePullSecret`.
    for_network: BTreeSet<String>,
}

fn images(pod: &Value) -> Vec<&str> {
    let lists = ["containers", "initContainers"].map(|key| pod["spec"][key].as_array());
    let containers = lists.into_iter().flatten().flatten();
    let images = containers.filter_map(|it| it["image"].as_str());
    images.filter(|image| !image.starts_with('-')).collect()
}

/// Pulls the images on the node, and copies from the peer those that cannot be pulled.
pub(super) async fn provide(
    site: &Site,
    node: &NodePlan,
    peer: &NodePlan,
    wanted: &Wanted,
) -> Result<(), ReconcileError> {
    let session = session(site, &node.name)?;
    let list = session.command(["ctr", "--namespace", "k8s.io", "images", "list", "--quiet"]);
    let (present, seconds) = (list.run().await?, PULL_TIMEOUT.as_secs().to_string());
    let all = wanted.for_join.union(&wanted.for_network);
    let missing = all.filter(|image| present.lines().all(|it| it != image.as_str()));
    let pulls = missing.map(async |image| {
        let pull = script_file!("../../scripts/pull-cluster-image.sh").with([
            seconds.as_str(),
            "crictl",
            image.as_str(),
        ]);
        let output = session
            .script(pull)
            .deadline(PULL_TIMEOUT * 2)
            .output()
            .await?;
        let said = String::from_utf8_lossy(&output.stdout);
        let reason = said.lines().next_back().unwrap_or("the pull timed out");
        let reason: String = reason.chars().take(400).collect();
        Ok::<_, ReconcileError>((output.status != 0).then_some((image, reason)))
    });
    let (name, from) = (&node.name, &peer.name);
    for (image, reason) in try_join_all(pulls).await?.into_iter().flatten() {
        let problem = match copy(site, node, peer, image).await {
            Ok(()) => {
                site.events.warn(format!(
                    "{name} cannot pull {image}, and got the copy of {from}: {reason}"
                ));
                continue;
            }
            Err(why) => format!("cannot pull {image} ({reason}), nor copy it from {from} ({why})"),
        };
        if wanted.for_join.contains(image) {
            return Err(ReconcileError::Refused(vec![Refusal {
                node: Some(name.clone()),
                seen: problem,
                mend: "the node has not joined; let its server reach the registry, or list an archive of the image under \
                       `images` in cluster.yaml, and run `regent up`"
                    .to_owned(),
            }]));
        }
        site.events
            .warn(format!("{name}: {problem}; kubelet will try again"));
    }
    Ok(())
}

/// Copies an image from the peer's containerd, or says why it cannot.
async fn copy(site: &Site, node: &NodePlan, peer: &NodePlan, image: &str) -> Result<(), String> {
    if node.architecture != peer.architecture {
        return Err("it has another architecture".to_owned());
    }
    let copied = async {
        let deadline = sending(MAX_IMAGE as u64);
        let export = script_file!("../../scripts/export-image.sh").with([image]);
        let export = session(site, &peer.name)?.script(export).at_most(MAX_IMAGE);
        let archive = export.deadline(deadline).run_bytes().await?;
        let import = session(site, &node.name)?.command([
            "ctr",
            "--namespace",
            "k8s.io",
            "images",
            "import",
            "-",
        ]);
        import.stdin(archive).deadline(deadline).run().await?;
        Ok::<_, ReconcileError>(())
    };
    copied.await.map_err(|error| chain(&error))
}
