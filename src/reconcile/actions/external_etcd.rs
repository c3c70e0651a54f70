//! An external etcd on dedicated nodes, as in kubeadm's guide "Set up a High Availability etcd Cluster with kubeadm": a
//! standalone kubelet runs the static pod that kubeadm writes. Also gives API servers their credentials for an external
//! etcd.

use std::net::SocketAddr;
use std::time::Duration;

use regent_clients::etcd::{self, Client, Consistency, EtcdError, Member};
use regent_infra::node::NodeFile;
use regent_infra::site::Site;
use regent_model::event::chain;
use regent_model::name::NodeName;
use regent_model::plan::NodePlan;
use regent_model::plan::render::kubeadm::etcd_member;
use regent_model::wait::{self, Late};

use crate::ReconcileError;
use crate::actions::kubeadm::{self, CONFIG, Invocation};
use crate::actions::{control_plane, etcd_data, etcd_patch, shell};
use crate::lookup::{left_unchanged_error, node_file, planned, session};
use crate::observe::{ObserveTimeouts, client, credentials, observe_etcd, read_etcd_prefix};

/// kubeadm's phases for a member's certificates, which reuse existing files, and for its static pod.
const CERTIFICATE_PHASES: [&str; 4] = [
    "certs etcd-server",
    "certs etcd-peer",
    "certs etcd-healthcheck-client",
    "certs apiserver-etcd-client",
];
const POD_PHASE: &str = "etcd local";

/// etcd accepts one learner at a time, and only after all members have been connected for 5 s. When six nodes join, the
/// last waits for five others.
pub(crate) const ADD_LEARNER_TIMEOUT: Duration = Duration::from_secs(180);

/// A member starts within seconds, and catches up within seconds more unless the data is gigabytes.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(120);

const PAUSE: Duration = Duration::from_millis(300);

/// Why an attempt to start, add or promote a member failed.
#[derive(Debug, thiserror::Error)]
enum MemberError {
    #[error(transparent)]
    Etcd(#[from] EtcdError),
    #[error("it has no leader")]
    NoLeader,
    #[error("another learner has not been promoted yet")]
    OtherLearner,
    #[error("no other member answers with a quorum")]
    NoQuorum,
}

/// Creates etcd's CA and its first member, after checking again that no other node has data.
pub(crate) async fn bootstrap(site: &Site, node: &NodeName) -> Result<(), ReconcileError> {
    control_plane::refuse_second_cluster(site, node).await?;
    start_member(site, node, Origin::Bootstraps).await?;
    let client = client(site, ObserveTimeouts::of(&site.plan).etcd).await?;
    let at = etcd::client_address(planned(site, node)?.address);
    let leads = async || match client.status(at).await {
        Ok(status) if status.leader != 0 => Ok(()),
        Ok(_) => Err(MemberError::NoLeader),
        Err(error) => Err(MemberError::Etcd(error)),
    };
    until(node, CATCH_UP_TIMEOUT, leads).await
}

/// Adds a member with the others' CA. It joins as a learner, which does not count for the quorum until it is promoted.
pub(crate) async fn join(site: &Site, node: &NodeName) -> Result<(), ReconcileError> {
    let plan = planned(site, node)?;
    Box::pin(etcd_patch::before_join(site, node)).await?;
    copy_ca(site, node).await?;
    let client = client(site, ObserveTimeouts::of(&site.plan).api).await?;
    let peer = etcd::peer_url(plan.address);
    let members = until(node, ADD_LEARNER_TIMEOUT, async || {
        add_learner(site, &client, node, &peer).await
    })
    .await?;
    let own = members.iter().find(|member| member.peer == peer);
    let own = own.map_or(0, |member| member.id);
    let cluster: Vec<_> = members
        .iter()
        .map(
            |member| match (member.peer == peer, member.name.is_empty()) {
                (true, _) => format!("{node}={peer}"),
                // A member that has never started has no name yet.
                (_, true) => format!("{:x}={}", member.id, member.peer),
                _ => format!("{}={}", member.name, member.peer),
            },
        )
        .collect();
    start_member(site, node, Origin::Joins(&cluster.join(","))).await?;
    // etcd refuses this until the learner has caught up.
    let promote = async || {
        let promoted = client.promote(other_member(site, node).await?, own).await;
        promoted.map_err(MemberError::Etcd)
    };
    until(node, CATCH_UP_TIMEOUT, promote).await
}

/// Adds the node as a learner unless etcd lists it already. Returns all members.
async fn add_learner(
    site: &Site,
    client: &Client,
    node: &NodeName,
    peer: &str,
) -> Result<Vec<Member>, MemberError> {
    let other = other_member(site, node).await?;
    let mut list = client.members(other, Consistency::Linearizable).await?;
    if list.members.iter().all(|member| member.peer != peer) {
        // etcd may remember a member that it has refused (see `etcd_join_order`).
        if list.members.iter().any(|member| member.learner) {
            return Err(MemberError::OtherLearner);
        }
        list = client.add_learner(other, peer).await?;
    }
    Ok(list.members)
}

/// The client address of another member that accepts membership changes.
async fn other_member(site: &Site, node: &NodeName) -> Result<SocketAddr, MemberError> {
    let etcd = observe_etcd(site, &[node]).await;
    let mut others = site.plan.etcd_nodes().filter(|other| other.name != *node);
    let other = others.find(|other| etcd.takes_changes(&other.name));
    let other = other.filter(|_| etcd.quorum).ok_or(MemberError::NoQuorum)?;
    Ok(etcd::client_address(other.address))
}

/// Retries until `attempt` succeeds or `limit` has passed.
async fn until<T>(
    node: &NodeName,
    limit: Duration,
    attempt: impl AsyncFn() -> Result<T, MemberError>,
) -> Result<T, ReconcileError> {
    let done = wait::until(limit, PAUSE, attempt).await;
    done.map_err(|Late { after, last }| {
        let last = chain(&last);
        ReconcileError::not_caught_up(node, Late { after, last })
    })
}

/// Where a member's data comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin<'a> {
    /// The member bootstraps a new cluster.
    Bootstraps,
    /// The member joins this initial cluster: comma-separated `NAME=PEER-URL` entries.
    Joins(&'a str),
    /// The node has the data already.
    Kept {
        /// Whether the static pod exists too. It is then left unchanged.
        pod: bool,
    },
}

/// Lets kubeadm create a member's certificates and static pod, and starts kubelet.
pub(crate) async fn start_member(
    site: &Site,
    node: &NodeName,
    origin: Origin<'_>,
) -> Result<(), ReconcileError> {
    let (plan, planned) = (&site.plan, planned(site, node)?);
    let secrets = control_plane::random_secrets()?;
    let joined = match origin {
        Origin::Joins(cluster) => Some(cluster),
        Origin::Bootstraps | Origin::Kept { .. } => None,
    };
    let phase = |phase| format!("kubeadm init phase {phase} --config {CONFIG}");
    let mut then = Vec::from(CERTIFICATE_PHASES.map(phase));
    then.extend(
        (origin == Origin::Bootstraps).then(|| etcd_data::bootstrap(plan, planned, [planned])),
    );
    then.extend((origin != Origin::Kept { pod: true }).then(|| phase(POD_PHASE)));
    then.push("systemctl start containerd && systemctl restart kubelet".to_owned());
    let run = Invocation {
        what: "kubeadm init phase etcd",
        arguments: &format!("init phase certs etcd-ca --config {CONFIG}"),
        then: Some(&shell::all_of(then)),
        config: etcd_member(plan, planned, &secrets, joined)?,
        api: None,
    };
    kubeadm::run(site, node, run).await
}

/// Copies etcd's CA from another member, through regent's memory only.
async fn copy_ca(site: &Site, node: &NodeName) -> Result<(), ReconcileError> {
    let mut last = ReconcileError::Mismatch("no other node has etcd's CA".to_owned());
    let paths = ["etcd/ca.crt", "etcd/ca.key"].map(|file| site.plan.layout.pki(file));
    for other in site.plan.etcd_nodes().filter(|other| other.name != *node) {
        let source = session(site, &other.name)?;
        match futures::try_join!(source.read(&paths[0]), source.read(&paths[1])) {
            Ok((certificate, key)) => {
                let files = private_files(&paths, [certificate, key]);
                return Ok(session(site, node)?.push(&files).await?);
            }
            Err(error) => last = error.into(),
        }
    }
    Err(last)
}

/// Gives a control-plane node the client credentials for an external etcd. Does nothing if etcd is stacked.
pub(crate) async fn copy_client_credentials(
    site: &Site,
    node: &NodePlan,
) -> Result<(), ReconcileError> {
    if !node.external_etcd {
        return Ok(());
    }
    let timeout = ObserveTimeouts::of(&site.plan).node;
    let identity = credentials(site, timeout).await?;
    let contents = [identity.authority, identity.certificate, identity.key];
    let files = private_files(&site.plan.layout.etcd_client_files(), contents);
    Ok(session(site, &node.name)?.push(&files).await?)
}

/// Files that only root can read.
fn private_files<const N: usize>(paths: &[String; N], contents: [Vec<u8>; N]) -> Vec<NodeFile> {
    let file = |(path, content)| node_file(path, 0o600, content);
    paths.iter().zip(contents).map(file).collect()
}

/// Refuses to initialize a cluster in a pre-existing etcd that already has data under the cluster's prefix.
pub(crate) async fn check_prefix_is_empty(
    site: &Site,
    node: &NodeName,
) -> Result<(), ReconcileError> {
    if site.plan.existing_etcd.is_none() {
        return Ok(());
    }
    let prefix = site.plan.etcd_prefix();
    if read_etcd_prefix(site, prefix, 1).await?.is_empty() {
        return Ok(());
    }
    let why = format!(
        "the etcd in `etcd.external` already has a cluster's data below {prefix}/; if you do not need it, delete it \
         (`etcdctl del --prefix {prefix}/`), or else choose another prefix: `kubeadm: {{extraArgs: {{apiServer: \
         {{etcd-prefix: /{}}}}}}}`",
        site.plan.cluster
    );
    Err(left_unchanged_error(node, why))
}
