//! Reads a peer and a new server, and holds the result.

use std::collections::{BTreeMap, BTreeSet};

use regent_clients::kubernetes::Needed;
use regent_infra::node::{NodeFile, quoted};
use regent_infra::site::Site;
use regent_model::event::mebibytes;
use regent_model::plan::{NodePlan, Plan};
use serde_json::json;

use super::comparison::{self, Requirement};
use super::containerd::CERTS;
use super::facts::Facts;
use super::files::{MAX_BYTES, MAX_FILES, PeerFile};
use super::replica::Replica;
use super::{Cluster, Gap, Pair, Server};
use crate::ReconcileError;

/// The size up to which a copied file is searched for further paths and for host names.
const SEARCHED: usize = 256 << 10;

/// Everything that a new node takes from one peer.
pub(crate) struct PeerCopy {
    pub(crate) peer: NodePlan,
    pub(crate) replica: Replica,
    /// The peer's files, with their paths on the new node.
    pub(crate) files: Vec<PeerFile>,
    /// The kernel modules to load at boot.
    pub(crate) modules: BTreeSet<String>,
    /// The paths that exceed the limits.
    too_large: Vec<String>,
    pub(super) node: NodePlan,
    pub(super) own: Facts,
    pub(super) peers: Facts,
}

impl PeerCopy {
    /// Reads the first of the `found` peers, and the new server. Returns none if there is no peer.
    pub(crate) async fn read(
        site: &Site,
        plan: &Plan,
        cluster: &Cluster,
        server: Server<'_>,
        found: &[(NodePlan, Facts)],
    ) -> Result<Option<Self>, ReconcileError> {
        let Some(((peer, _), others)) = found.split_first() else {
            return Ok(None);
        };
        let (own, peers) = futures::try_join!(server.facts(site), Server::Node(peer).facts(site))?;
        let others = others.iter().filter(|(other, _)| other.role == peer.role);
        let others: Vec<_> = others.map(|(_, facts)| facts.clone()).collect();
        let node = server.plan();
        let pair = Pair::new(plan, (node, &own), (peer, &peers));
        let replica = Replica::of(plan, &pair, cluster, &others);
        let mut copy = Self {
            modules: comparison::modules(&pair, &replica),
            peer: peer.clone(),
            replica,
            files: Vec::new(),
            too_large: Vec::new(),
            node: node.clone(),
            own,
            peers,
        };
        copy.read_files(site).await?;
        Ok(Some(copy))
    }

    /// Reads the files that settings name, and then those that these files name.
    async fn read_files(&mut self, site: &Site) -> Result<(), ReconcileError> {
        let (peer, replica) = (Server::Node(&self.peer), &self.replica);
        let mut requested = replica.paths.copied.clone();
        requested.extend(replica.registry_directories.iter().cloned());
        let (mut files, large) = peer.files(site, &requested).await?;
        let mut named = BTreeSet::<String>::new();
        for file in files.iter().map(|it| &it.file).chain(&replica.generated) {
            let on_host = replica.destination(&file.path).starts_with(CERTS);
            if file.content.len() <= SEARCHED {
                named.extend(replica.paths.named_in(&file.content, on_host));
            }
        }
        // A file may mention a directory for any reason, so only files count.
        let (more, _) = peer.files(site, &(&named - &requested)).await?;
        files.extend(
            more.into_iter()
                .filter(|it| named.contains(it.file.path.as_str())),
        );
        let (mut by_path, mut gaps) = (BTreeMap::new(), Vec::new());
        for mut found in files {
            let path = replica.destination(&found.file.path);
            let is_written = replica.generated.iter().any(|it| it.path == path)
                || self.node.files.iter().any(|it| it.path == path);
            if is_written || !replica.paths.may_copy(&path) {
                continue;
            }
            found.file.path = path.clone();
            by_path.entry(path).or_insert(found);
        }
        let name = &self.peer.name;
        for found in by_path.into_values() {
            let path = &found.file.path;
            if quoted([path]) != path.as_str() {
                gaps.push(Gap::warning(
                    format!(
                        "{path} on {name} is not copied, because its name has unusual characters"
                    ),
                    "if the node needs it, copy it to the server",
                ));
                continue;
            }
            if let Some(address) = replica.address_in(&found.file) {
                gaps.push(Gap::warning(
                    format!("{path} names {address}, another node, and is copied unchanged"),
                    "if each node needs its own, put it on the server first; regent keeps it",
                ));
            }
            self.files.push(found);
        }
        self.replica.gaps.extend(gaps);
        self.too_large = large;
        Ok(())
    }

    fn pair(&self, plan: &Plan) -> Pair<'_> {
        Pair::new(plan, (&self.node, &self.own), (&self.peer, &self.peers))
    }

    /// Compares the new server with the peer, and with what the cluster's workloads need there.
    pub(crate) async fn compare(
        &self,
        site: &Site,
        plan: &Plan,
        needs: &[Needed],
    ) -> Result<Vec<Gap>, ReconcileError> {
        let (pair, replica) = (self.pair(plan), &self.replica);
        let mut requirements = comparison::of_workloads(&pair, replica, needs);
        requirements.extend(comparison::of_static_pods(&pair, replica));
        requirements.extend(comparison::of_modules(&pair, replica));
        requirements.extend(comparison::of_host_names(&pair, &self.settings(plan)));
        requirements.extend(comparison::of_authorities(&pair, replica));
        requirements.extend(self.too_large.iter().map(|path| {
            Requirement::new(
                format!("path:{path}"),
                true,
                format!(
                    "{path} on {} is too large to copy: the limits are {} and {MAX_FILES} files",
                    self.peer.name,
                    mebibytes(MAX_BYTES)
                ),
                "copy it to the server yourself".to_owned(),
            )
        }));
        let questions: Vec<_> = requirements.iter().map(|it| it.question.as_str()).collect();
        let (peer, own) = futures::try_join!(
            Server::Node(&self.peer).has(site, &questions),
            Server::New(&self.node).has(site, &questions),
        )?;
        let mut gaps = replica.gaps.clone();
        gaps.extend(comparison::unmet(requirements, &peer, &own));
        gaps.extend(comparison::of_systems(&pair));
        Ok(gaps)
    }

    /// The text of everything that may make the node look up a host name.
    fn settings(&self, plan: &Plan) -> String {
        let replica = &self.replica;
        let extra: Vec<_> = replica.extra_pods.iter().map(|it| &it.pod).collect();
        let endpoint = format!("https://{}", plan.called_endpoint());
        let mut text = json!([
            endpoint,
            replica.control_plane,
            extra,
            replica.kubelet.flags,
            replica.sandbox
        ])
        .to_string();
        let files = self
            .files
            .iter()
            .map(|it| &it.file)
            .chain(&replica.generated);
        for NodeFile { path, content, .. } in files.filter(|it| it.content.len() <= SEARCHED) {
            // A registry's directory has its name.
            let registry = path.as_str().replace(CERTS, "/");
            text += &format!("\n{registry}\n{}", String::from_utf8_lossy(content));
        }
        text
    }
}
