//! Gives a joining node the cluster's own images: pulled as its peers pull them, or else copied from the peer.

use futures::future::try_join_all;
use regent_infra::node::{script_file, transfer_deadline};
use regent_infra::site::Site;
use regent_model::event::{abridged, chain};
use regent_model::plan::NodePlan;
use regent_store::oci::Reference;

use crate::ReconcileError;
use crate::actions::images::pull;
use crate::lookup::session;
use crate::peers::images::{Images, NAMED, Purpose};
use crate::peers::{PeerCopy, Server};

/// The largest archive that is copied. It passes through regent's memory. A control plane with Cilium has 500 MB.
const MAX_ARCHIVE: usize = 2 << 30;

/// Pulls the images that the node lacks, and copies from the peer, in one archive, those that cannot be pulled.
pub(super) async fn provide(
    site: &Site,
    node: &NodePlan,
    copy: &PeerCopy,
    mut wanted: Images,
) -> Result<(), ReconcileError> {
    let (name, peer) = (&node.name, &copy.peer.name);
    let supply = copy.supply(site, Server::Node(node), &mut wanted).await?;
    let pulls = wanted.0.iter().map(async |(image, purpose)| {
        let is_last_resort = *purpose == Purpose::Join && !supply.can_copy(image);
        let failure = match supply.may_pull(image) || is_last_resort {
            true => pull(site, name, &image.to_string()).await?,
            false => Some(format!("{} is unreachable", image.registry)),
        };
        Ok::<_, ReconcileError>(failure.map(|why| (image, why)))
    });
    let failed = try_join_all(pulls).await?.into_iter().flatten();
    let (on_peer, mut lacking): (Vec<_>, Vec<_>) =
        failed.partition(|(image, _)| supply.can_copy(image));
    let mut obstacle = "it has no usable copy".to_owned();
    if let Some((_, why)) = on_peer.first() {
        site.events.note(format!(
            "{name} copies these images from {peer}, because it cannot pull them ({why}): {}",
            abridged(&names(&on_peer), NAMED)
        ));
        if let Err(error) = transfer(site, node, &copy.peer, &names(&on_peer)).await {
            obstacle = chain(&error);
            lacking.extend(on_peer);
        }
    }
    let Some((_, why)) = lacking.first() else {
        return Ok(());
    };
    let images = abridged(&names(&lacking), NAMED);
    let problem = format!("cannot pull {images} ({why}), nor copy from {peer} ({obstacle})");
    if lacking
        .iter()
        .all(|(image, _)| wanted.0.get(image) != Some(&Purpose::Join))
    {
        site.events
            .warn(format!("{name}: {problem}; kubelet will try again"));
        return Ok(());
    }
    let fix = "the node has not joined; let its server reach the registry, or list an archive of the images under \
           `images` in cluster.yaml, and run `regent up`";
    Err(ReconcileError::refused_on(name, problem, fix))
}

fn names(failed: &[(&Reference, String)]) -> Vec<String> {
    failed.iter().map(|(image, _)| image.to_string()).collect()
}

/// Copies images from the peer's containerd to the node's.
async fn transfer(
    site: &Site,
    node: &NodePlan,
    peer: &NodePlan,
    images: &[String],
) -> Result<(), ReconcileError> {
    let deadline = transfer_deadline(MAX_ARCHIVE as u64);
    let export = ["ctr", "--namespace", "k8s.io", "images", "export", "-"];
    let export = export.into_iter().chain(images.iter().map(String::as_str));
    let export = session(site, &peer.name)?
        .command(export)
        .at_most(MAX_ARCHIVE);
    let archive = export.deadline(deadline).run_bytes().await?;
    // Standard input carries the archive, so the script is an argument.
    let script = script_file!("../../scripts/import-copied-images.sh").text;
    let (script, platform) = (
        format!(": import-copied-images.sh\n{script}"),
        format!("linux/{}", node.architecture),
    );
    let import = session(site, &node.name)?.command(["sh", "-c", &script, "import", &platform]);
    import.stdin(archive).deadline(deadline).run().await?;
    Ok(())
}
