//! Asks a new server and its peer which images they have, and which registries the server reaches. Changes nothing.

use std::collections::BTreeSet;

use regent_infra::node::script_file;
use regent_infra::provider::SERVER_PROXY;
use regent_infra::site::Site;
use regent_model::plan::{NodeRole, Plan};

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
        if self.node.role == NodeRole::ControlPlane {
            self.add_control_plane_images(site, cluster, &mut images)
                .await?;
        }
        let in_archive = |name: String| plan.images.iter().any(|it| it.names.contains(&name));
        images.0.retain(|image, _| !in_archive(image.to_string()));
        let supply = self
            .supply(site, Server::New(&self.node), &mut images)
            .await?;
        Ok(supply.gaps(&images, &self.peer.name))
    }

    /// A component gets the peer's images, or kubeadm's if the peer lacks its pod or runs another version.
    async fn add_control_plane_images(
        &self,
        site: &Site,
        cluster: &Cluster,
        images: &mut Images,
    ) -> Result<(), ReconcileError> {
        let list = script_file!("../scripts/list-kubeadm-images.sh")
            .with([cluster.configuration.to_string()]);
        let kubeadms = Server::Node(&self.peer).run(site, list).await?;
        let pods = &self.replica.control_plane;
        let version = text(&cluster.configuration["kubernetesVersion"]).replace('+', "_");
        let is_current = pods.get("kube-apiserver").and_then(replica::tag) == Some(&version);
        for (name, _) in COMPONENTS {
            let kubeadms = kubeadms
                .lines()
                .find(|it| it.contains(&format!("/{name}:")));
            match pods.get(name).filter(|_| is_current || kubeadms.is_none()) {
                Some(pod) => images.add_pod(Purpose::Join, pod),
                None if name == "etcd" && !self.node.has_member() => {}
                None => images.add(Purpose::Join, kubeadms),
            }
        }
        Ok(())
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
        let script = script_file!("../scripts/list-closed-ports.sh").with(places);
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
