//! Gives a host node the images of the next Kubernetes version.
//!
//! A cluster that has registries of its own keeps using them. regent's builds have upstream's names but not their
//! bytes, so such a cluster gets them only if it cannot pull.

use std::collections::BTreeSet;

use regent_clients::kubernetes::{Kubernetes, retry};
use regent_infra::lab::Record;
use regent_infra::node::quoted;
use regent_infra::site::Site;
use regent_model::config::Source;
use regent_model::fan_out::try_on_nodes;
use regent_model::plan::{ImageArchive, NodePlan, NodeRole, Plan};
use regent_store::image::{self, NodeImage};
use serde_json::Value;

use super::{copy_binary_to_node, needed_images};
use crate::ReconcileError;
use crate::actions::{addons, images};
use crate::lookup::{connect_api, run_script, script_succeeds};
use crate::operations::adopted;

const UPSTREAM: &str = "registry.k8s.io";

const LIST: &str = "ctr --namespace k8s.io images list --quiet";

/// Whether the cluster's host nodes pull Kubernetes' images, and do not get them from the store.
pub(crate) fn prefers_registry(site: &Site) -> bool {
    has_own_images(&site.plan, &site.lab.record())
}

fn has_own_images(plan: &Plan, record: &Record) -> bool {
    plan.may_be_adopted() || plan.layout.image_repository.is_some() || record.is_adopted()
}

/// Gives every host node the images of the site's version, before the upgrade changes anything.
pub(super) async fn fetch_images(site: &Site, image: &NodeImage) -> Result<(), ReconcileError> {
    // The store's images cannot turn out to be missing.
    if !prefers_registry(site) || site.plan.hosts().next().is_none() {
        return Ok(());
    }
    let kubernetes = connect_api(site).await?;
    let hosts = site.plan.hosts();
    try_on_nodes(hosts.map(|node| provide(site, &kubernetes, image, node))).await?;
    Ok(())
}

/// Gives a node those images of the site's version that it lacks.
pub(super) async fn provide(
    site: &Site,
    kubernetes: &Kubernetes,
    image: &NodeImage,
    node: &NodePlan,
) -> Result<(), ReconcileError> {
    let stored = retry(|| kubernetes.cluster_configuration()).await?;
    let founded = retry(|| kubernetes.init_objects()).await?;
    let mut missing = static_pod_images(&image::references(site.plan.kubernetes)?, &stored, node);
    missing.extend(addons::outdated(&site.plan, &founded.addons).into_values());
    let present = run_script(site, &node.name, LIST).await?;
    let is_present = |name: &str| present.lines().any(|line| line == name);
    missing.retain(|name| !is_present(name));
    if missing.is_empty() {
        return Ok(());
    }
    let mut in_store = needed_images(&site.plan, image, node)?;
    in_store.retain(|archive| !archive.names.iter().any(|name| is_present(name)));
    if !adopted::supports_preloaded_proxy(site).await? {
        in_store.retain(|archive| !has_name(archive, |name| name.contains("/kube-proxy:")));
    }
    let is_in_store = |name: &str| in_store.iter().any(|it| it.names.contains(name));
    let mut failure = None;
    let mut to_import = BTreeSet::new();
    for name in &missing {
        // After one failure, the other images of that registry would only take their time to fail too.
        if is_in_store(name) && (failure.is_some() || !prefers_registry(site)) {
            to_import.insert(name.as_str());
        } else if let Some(why) = pull(site, image, node, name).await? {
            if !is_in_store(name) {
                return Err(cannot_pull(node, name, &why));
            }
            failure = Some(format!("{name}: {why}"));
            to_import.insert(name.as_str());
        }
    }
    if let Some(failure) = failure {
        let whose = match image.source() {
            Source::Upstream => "upstream's images",
            _ => "regent's own builds, under upstream's names,",
        };
        site.events.warn(format!(
            "{} cannot pull {failure}. It gets {whose} from the store instead",
            node.name
        ));
    }
    // A plain `kubeadm upgrade` or `kubeadm join` asks for its version's pause image.
    let is_wanted = |name: &str| to_import.contains(name) || name.contains("/pause:");
    for archive in in_store.iter().filter(|it| has_name(it, is_wanted)) {
        if !to_import.is_empty() {
            images::import(site, &node.name, archive).await?;
        }
    }
    Ok(())
}

fn has_name(archive: &ImageArchive, test: impl Fn(&str) -> bool) -> bool {
    archive.names.iter().any(|name| test(name))
}

/// Pulls an image on a node, and returns why that failed.
async fn pull(
    site: &Site,
    image: &NodeImage,
    node: &NodePlan,
    name: &str,
) -> Result<Option<String>, ReconcileError> {
    let lent = images::own_crictl_path();
    let has_crictl = format!("command -v crictl || test -x {lent}");
    if image
        .program("crictl", node.architecture)
        .is_ok_and(|it| it.exists())
        && !script_succeeds(site, &node.name, has_crictl).await?
    {
        copy_binary_to_node(site, image, &node.name, "crictl", &lent).await?;
    }
    match images::pull(site, &node.name, name).await? {
        None => Ok(None),
        // A second attempt keeps a hiccup of the registry from counting as no registry.
        Some(_) => images::pull(site, &node.name, name).await,
    }
}

fn cannot_pull(node: &NodePlan, name: &str, why: &str) -> ReconcileError {
    let problem = format!("cannot pull {name}, which the upgrade needs: {why}");
    let fix = "the node still runs its old version; push that image to the registry or import it on the node, then run \
           `regent up` to resume";
    ReconcileError::refused_on(&node.name, problem, fix)
}

/// Lets kubelet's garbage collection have the previous version's images. If this fails, they only take space.
pub(super) async fn release_earlier(site: &Site, node: &NodePlan) {
    let before = site.lab.record().before().map(|plan| plan.kubernetes);
    let references = |version| image::references(version).unwrap_or_default();
    let (Some(before), true) = (before, node.kind().is_host()) else {
        return;
    };
    let (mut earlier, current) = (references(before), references(site.plan.kubernetes));
    // containerd keeps the pause image that it was configured with.
    earlier.retain(|name| !current.contains(name) && !name.contains("/pause:"));
    let script = format!(
        "for image in {}; do ctr --namespace k8s.io images label \"$image\" io.cri-containerd.pinned= || true; done",
        quoted(earlier)
    );
    let _ = script_succeeds(site, &node.name, script).await;
}

/// The images of a node's static pods: the stock `references`, as kubeadm names them with its `stored` configuration
/// (`GetControlPlaneImages` in its `images` package).
fn static_pod_images(references: &[String], stored: &Value, node: &NodePlan) -> Vec<String> {
    let of_node = references.iter().filter_map(|reference| {
        let (name, tag) = reference.rsplit('/').next()?.split_once(':')?;
        let own = match name {
            "etcd" if node.has_member() => &stored["etcd"]["local"],
            "kube-apiserver" | "kube-controller-manager" | "kube-scheduler" => &Value::Null,
            _ => return None,
        };
        let repository = text(&own["imageRepository"]).or(text(&stored["imageRepository"]));
        let tag = text(&own["imageTag"]).unwrap_or(tag);
        Some(format!("{}/{name}:{tag}", repository.unwrap_or(UPSTREAM)))
    });
    let of_node = of_node.filter(|_| node.role == NodeRole::ControlPlane);
    of_node.collect()
}

fn text(value: &Value) -> Option<&str> {
    value.as_str().filter(|it| !it.is_empty())
}

/// The tag at which kubeadm's `stored` configuration keeps etcd.
pub(in crate::actions) fn pinned_etcd(stored: &Value) -> Option<&str> {
    text(&stored["etcd"]["local"]["imageTag"])
}

/// Copies the settings that name the static pods' images from the `stored` configuration into a `rendered` one.
pub(super) fn copy_settings(stored: &Value, rendered: &mut Value, node: &NodePlan) {
    if let Some(repository) = text(&stored["imageRepository"]) {
        rendered["imageRepository"] = repository.into();
    }
    for key in ["imageRepository", "imageTag"] {
        if let Some(value) = text(&stored["etcd"]["local"][key]).filter(|_| node.has_member()) {
            rendered["etcd"]["local"][key] = value.into();
        }
    }
}

#[cfg(test)]
mod tests {
    use regent_infra::lab::fixture::{once_adopted, recorded};
    use regent_model::fixture::planned;
    use serde_json::json;

    use super::*;

    /// An adopted cluster keeps pulling, also after its last adopted node has left.
    #[test]
    fn a_cluster_with_its_own_images_keeps_pulling() {
        let mut plan = planned(|_| {});
        let record = recorded(Some(&plan), None);
        assert!(!has_own_images(&plan, &record));
        assert!(has_own_images(&plan, &once_adopted(&plan)));
        plan.layout.image_repository = Some("mirror:5000/k8s".to_owned());
        assert!(has_own_images(&plan, &record));
    }

    #[test]
    fn images_are_named_as_the_cluster_names_them() {
        let plan = planned(|_| {});
        let stock = ["pause:3.10", "etcd:3.7.0-0", "kube-scheduler:v1.37.2"];
        let stock = stock.map(|name| format!("{UPSTREAM}/{name}"));
        let of = |stored: Value, name: &str| {
            let node = plan.node(&name.parse().unwrap()).unwrap();
            static_pod_images(&stock, &stored, node)
        };
        assert_eq!(of(Value::Null, "m1"), stock[1..]);
        assert_eq!(of(Value::Null, "w1"), [""; 0]);
        let mirrored = json!({ "imageRepository": "mirror:5000/k8s" });
        assert_eq!(
            of(mirrored, "m1"),
            [
                "mirror:5000/k8s/etcd:3.7.0-0",
                "mirror:5000/k8s/kube-scheduler:v1.37.2"
            ]
        );
        let etcd = json!({ "imageRepository": "quay.io/coreos", "imageTag": "v3.6.5" });
        let pinned = json!({ "etcd": { "local": etcd } });
        assert_eq!(of(pinned, "m1")[0], "quay.io/coreos/etcd:v3.6.5");
    }
}
