//! Asks a new server and its peer which images they have, and which registries the server reaches. Changes nothing.

use std::collections::{BTreeMap, BTreeSet};

use regent_infra::node::script_file;
use regent_infra::provider::SERVER_PROXY;
use regent_infra::site::Site;
use regent_model::event::chain;
use regent_model::plan::{NodeRole, Plan};
use serde_json::Value;

use super::facts::{Facts, text};
use super::images::{Images, Purpose, Supply, is_listed};
use super::registries::Registries;
use super::static_pods::COMPONENTS;
use super::{Cluster, Gap, PeerCopy, Server, replica};
use crate::ReconcileError;
use crate::actions::shell;

impl PeerCopy {
    /// The images of the cluster's add-ons, and of the node's sandboxes and its static pods other than kubeadm's.
    pub(crate) fn images_beside_control_plane(&self, cluster: &Cluster) -> Images {
        let mut images = cluster.images.clone();
        images.add(Purpose::Join, self.replica.sandbox.as_deref());
        for extra in &self.replica.extra_pods {
            images.add_pod(Purpose::Join, &extra.pod);
        }
        images
    }

    /// Returns what keeps a server that is not installed yet from getting its images.
    pub(crate) async fn image_gaps(
        &self,
        site: &Site,
        plan: &Plan,
        cluster: &Cluster,
    ) -> Result<Vec<Gap>, ReconcileError> {
        let mut images = self.images_beside_control_plane(cluster);
        let mut gaps = Vec::new();
        if self.node.role == NodeRole::ControlPlane {
            let list = script_file!("../scripts/list-kubeadm-images.sh")
                .with_arguments([cluster.configuration.to_string()]);
            let kubeadms = Server::Node(&self.peer).run(site, list).await;
            let version = text(&cluster.configuration["kubernetesVersion"]);
            let pods = (&self.replica.control_plane, self.node.has_member());
            let listed = kubeadms.as_deref().unwrap_or_default();
            let is_as_peer = add_control_plane(&mut images, pods, version, listed);
            if !is_as_peer && let Err(error) = &kubeadms {
                gaps.push(Gap::warning(
                    format!("kubeadm cannot list the control plane's images, so the preflight has not checked them: {}", chain(error)),
                    format!("make sure that the server can pull those of Kubernetes {version}"),
                ));
            }
        }
        let in_archive = |name: String| plan.images.iter().any(|it| it.names.contains(&name));
        images.0.retain(|image, _| !in_archive(image.to_string()));
        let supply = self
            .supply(site, Server::New(&self.node), &mut images)
            .await?;
        gaps.extend(supply.gaps(&images, &self.peer.name));
        Ok(gaps)
    }

    /// Removes from `images` those that the server has, and returns where it can get the others.
    pub(crate) async fn supply(
        &self,
        site: &Site,
        server: Server<'_>,
        images: &mut Images,
    ) -> Result<Supply, ReconcileError> {
        let list = || script_file!("../scripts/list-complete-images.sh").plain();
        let (own, on_peer) = futures::try_join!(
            server.run(site, list()),
            Server::Node(&self.peer).run(site, list())
        )?;
        let own = Facts::parse(&own);
        images.0.retain(|image, _| !is_listed(&own, image));

        let settings = Registries::of(match self.replica.configures_containerd {
            true => &self.peers,
            false => &self.own,
        });
        let registries: BTreeSet<_> = images.0.keys().map(|it| &it.registry).collect();
        let known = registries
            .into_iter()
            .filter_map(|it| Some((it, settings.places(it)?)));
        let known: Vec<_> = known.collect();
        let places: BTreeSet<_> = known.iter().flat_map(|(_, places)| places).collect();
        let script = script_file!("../scripts/list-closed-ports.sh").with_arguments(places);
        let script = shell::with_prelude(&[SERVER_PROXY], &script);
        let closed = server.run(site, script).await?;
        let is_closed = |place: &String| closed.lines().any(|it| it == place);
        let unreachable = known
            .iter()
            .filter(|(_, places)| places.iter().all(is_closed));
        Ok(Supply {
            on_peer: Facts::parse(&on_peer),
            is_foreign: self.node.architecture != self.peer.architecture,
            unreachable: unreachable.map(|(it, _)| (*it).clone()).collect(),
        })
    }
}

/// Adds the images of a new node's control plane: the peer's, or those that kubeadm has `listed` if the peer lacks the pod or
/// does not run the cluster's `version`. Returns whether the peer's pods alone have decided them all.
fn add_control_plane(
    images: &mut Images,
    (pods, has_member): (&BTreeMap<&str, Value>, bool),
    version: &str,
    listed: &str,
) -> bool {
    let tag = pods.get("kube-apiserver").and_then(replica::tag);
    let is_current = tag == Some(&version.replace('+', "_"));
    let mut is_as_peer = is_current;
    for (name, _) in COMPONENTS {
        let kubeadms = listed.lines().find(|it| it.contains(&format!("/{name}:")));
        match pods.get(name).filter(|_| is_current || kubeadms.is_none()) {
            Some(pod) => images.add_pod(Purpose::Join, pod),
            None if name == "etcd" && !has_member => {}
            None => {
                is_as_peer = false;
                images.add(Purpose::Join, kubeadms);
            }
        }
    }
    is_as_peer
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn kubeadm_names_the_images_that_the_peers_pods_cannot() {
        let pod = |name| json!({ "spec": { "containers": [{ "image": format!("own.example/{name}:v1.33.4") }] } });
        let names = [
            "kube-apiserver",
            "kube-controller-manager",
            "kube-scheduler",
        ];
        let pods = BTreeMap::from(names.map(|name| (name, pod(name))));
        let listed = "k8s.example/kube-apiserver:v1.34.3\nk8s.example/etcd:3.6.5-0\n";
        let of = |version, has_member| {
            let mut images = Images::default();
            let is_as_peer = add_control_plane(&mut images, (&pods, has_member), version, listed);
            let names = images.0.keys().map(ToString::to_string);
            let kubeadms: Vec<_> = names.filter(|it| it.starts_with("k8s.example/")).collect();
            (is_as_peer, kubeadms.join(" "))
        };
        assert_eq!(of("v1.33.4", false), (true, String::new()));
        assert_eq!(
            of("v1.33.4", true),
            (false, "k8s.example/etcd:3.6.5-0".to_owned())
        );
        assert_eq!(
            of("v1.34.3", false),
            (false, "k8s.example/kube-apiserver:v1.34.3".to_owned())
        );
    }
}
