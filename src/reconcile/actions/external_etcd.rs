//! An external etcd on nodes of its own, as kubeadm's guide has it ("Set up a High Availability etcd Cluster with kubeadm"): there
//! kubelet alone runs the static pod that kubeadm writes. And what API servers show an etcd that is not on their node.

use std::net::SocketAddr;
use std::time::Duration;

use camino::Utf8PathBuf;

use crate::clients::etcd::{self, Client, Consistency, Identity, Member};
use crate::event::chain;
use crate::infra::node::NodeFile;
use crate::infra::site::Site;
use crate::name::NodeName;
use crate::plan::NodePlan;
use crate::plan::render::kubeadm::etcd_member;
use crate::reconcile::actions::kubeadm::{self, Invocation};
use crate::reconcile::actions::{control_plane, etcd_data, etcd_patch};
use crate::reconcile::lookup::{kept, planned, session};
use crate::reconcile::observe::{ObserveTimeouts, client, credentials, etcd_below, look_at_etcd};
use crate::reconcile::{ReconcileError, wait};

/// kubeadm's phases that make a member's files, of the CA that is there; each takes what it finds. Then its static pod.
const CERTIFICATES: [&str; 4] = [
    "certs etcd-server",
    "certs etcd-peer",
    "certs etcd-healthcheck-client",
    "certs apiserver-etcd-client",
];
const POD: &str = "etcd local";

/// etcd takes one learner at a time, and only after it has been connected to all members for 5 s; with six nodes to join, the last
/// waits for five others.
pub(in crate::reconcile) const LET_IN: Duration = Duration::from_secs(180);

/// A member starts within seconds, and has all data within seconds more unless that is gigabytes.
const CAUGHT_UP: Duration = Duration::from_secs(120);

const PAUSE: Duration = Duration::from_millis(300);

/// Makes etcd's CA and its first member. Looks again before: no other node may have data.
pub(in crate::reconcile) async fn found(
    site: &Site,
    node: &NodeName,
) -> Result<(), ReconcileError> {
    control_plane::alone(site, node).await?;
    make_member(site, node, Origin::Founds).await?;
    let client = client(site, ObserveTimeouts::to_act(site.plan.driver).etcd).await?;
    let at = etcd::client_address(planned(site, node)?.address);
    let leads = async || match client.status(at).await {
        Ok(status) if status.leader != 0 => Ok(()),
        Ok(_) => Err("it has no leader".to_owned()),
        Err(error) => Err(chain(&error)),
    };
    until(node, CAUGHT_UP, leads).await
}

/// Makes a further member, with the CA of the others: first as a learner, which costs them nothing while it catches up.
pub(in crate::reconcile) async fn join(site: &Site, node: &NodeName) -> Result<(), ReconcileError> {
    let plan = planned(site, node)?;
    Box::pin(etcd_patch::before_join(site, node)).await?;
    copy_authority(site, node).await?;
    let client = client(site, ObserveTimeouts::to_act(site.plan.driver).api).await?;
    let peer = etcd::peer_url(plan.address);
    let members = until(node, LET_IN, async || {
        let_in(site, &client, node, &peer).await
    })
    .await?;
    let own = members.iter().find(|member| member.peer == peer);
    let own = own.map_or(0, |member| member.id);
    let cluster: Vec<_> = members
        .iter()
        .map(
            |member| match (member.peer == peer, member.name.is_empty()) {
                (true, _) => format!("{node}={peer}"),
                // One that has never started has no name yet.
                (_, true) => format!("{:x}={}", member.id, member.peer),
                _ => format!("{}={}", member.name, member.peer),
            },
        )
        .collect();
    make_member(site, node, Origin::Joins(&cluster.join(","))).await?;
    until(node, CAUGHT_UP, async || {
        let other = another(site, node).await?;
        client
            .promote(other, own)
            .await
            .map_err(|error| chain(&error))
    })
    .await
}

/// Has etcd list a new member, unless it does already.
async fn let_in(
    site: &Site,
    client: &Client,
    node: &NodeName,
    peer: &str,
) -> Result<Vec<Member>, String> {
    let other = another(site, node).await?;
    let said = |error| chain(&error);
    let list = client.members(other, Consistency::Linearizable);
    let mut list = list.await.map_err(said)?;
    if list.members.iter().all(|member| member.peer != peer) {
        // What etcd refuses it may remember (see `in_turn`).
        if list.members.iter().any(|member| member.learner) {
            return Err("another one is being let in".to_owned());
        }
        list = client.add_learner(other, peer).await.map_err(said)?;
    }
    Ok(list.members)
}

/// Where another member answers that takes changes of members.
async fn another(site: &Site, node: &NodeName) -> Result<SocketAddr, String> {
    let seen = look_at_etcd(site, &[node]).await;
    let mut others = site.plan.etcd_nodes().filter(|other| other.name != *node);
    let other = others.find(|other| seen.takes_changes(&other.name));
    let other = other.filter(|_| seen.quorum);
    let other = other.ok_or_else(|| "no other member answers with a quorum".to_owned())?;
    Ok(etcd::client_address(other.address))
}

/// Tries until it succeeds, or its time is over.
async fn until<T>(
    node: &NodeName,
    limit: Duration,
    attempt: impl AsyncFn() -> Result<T, String>,
) -> Result<T, ReconcileError> {
    let done = wait::until(limit, PAUSE, attempt).await;
    done.map_err(|late| late.behind(node))
}

/// Where a member's data comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::reconcile) enum Origin<'a> {
    /// It founds a cluster.
    Founds,
    /// Others have it: etcd's initial cluster, `NAME=PEER-URL` by commas.
    Joins(&'a str),
    /// It is there.
    Kept {
        /// Whether its static pod is there too, which then stays as it is.
        pod: bool,
    },
}

/// Has kubeadm make what a member needs beside its data, and kubelet start it.
pub(in crate::reconcile) async fn make_member(
    site: &Site,
    node: &NodeName,
    origin: Origin<'_>,
) -> Result<(), ReconcileError> {
    let (plan, planned, secrets) = (&site.plan, planned(site, node)?, control_plane::draw()?);
    let joined = match origin {
        Origin::Joins(cluster) => Some(cluster),
        Origin::Founds | Origin::Kept { .. } => None,
    };
    let phase = |phase| format!("kubeadm init phase {phase} --config CONFIG");
    let mut then = Vec::from(CERTIFICATES.map(phase));
    then.extend((origin == Origin::Founds).then(|| etcd_data::found(plan, planned)));
    then.extend((origin != Origin::Kept { pod: true }).then(|| phase(POD)));
    then.push("systemctl start containerd && systemctl restart kubelet".to_owned());
    let run = Invocation {
        what: "kubeadm init phase etcd",
        arguments: "init phase certs etcd-ca --config CONFIG",
        then: Some(&then.join(" && ")),
        config: etcd_member(plan, planned, &secrets, joined)?,
        api: None,
    };
    kubeadm::run(site, node, run).await
}

/// Brings the CA of another node's member, through regent's memory only.
async fn copy_authority(site: &Site, node: &NodeName) -> Result<(), ReconcileError> {
    let mut last = ReconcileError::Mismatch("no other node has the CA of etcd".to_owned());
    for other in site.plan.etcd_nodes().filter(|other| other.name != *node) {
        let source = session(site, &other.name)?;
        match futures::try_join!(source.read(AUTHORITY[0]), source.read(AUTHORITY[1])) {
            Ok((certificate, key)) => {
                return bring(site, node, AUTHORITY, [certificate, key]).await;
            }
            Err(error) => last = error.into(),
        }
    }
    Err(last)
}

const AUTHORITY: [&str; 2] = [
    "/etc/kubernetes/pki/etcd/ca.crt",
    "/etc/kubernetes/pki/etcd/ca.key",
];

/// Writes files of which some are secret.
async fn bring<const N: usize>(
    site: &Site,
    node: &NodeName,
    paths: [&str; N],
    contents: [Vec<u8>; N],
) -> Result<(), ReconcileError> {
    let file = |(path, content): (&str, Vec<u8>)| NodeFile {
        path: Utf8PathBuf::from(path),
        mode: 0o600,
        content,
    };
    let files: Vec<_> = paths.into_iter().zip(contents).map(file).collect();
    Ok(session(site, node)?.push(&files).await?)
}

/// Brings a control-plane node what its API server shows an external etcd; nothing where it has a member itself.
pub(in crate::reconcile) async fn admit(
    site: &Site,
    node: &NodePlan,
) -> Result<(), ReconcileError> {
    if !node.external_etcd {
        return Ok(());
    }
    let patience = ObserveTimeouts::to_act(site.plan.driver).node;
    let Identity {
        authority,
        certificate,
        key,
    } = credentials(site, patience).await?;
    let contents = [authority, certificate, key];
    bring(site, &node.name, Identity::FILES, contents).await
}

/// Refuses to begin a cluster in an etcd that existed before and has one.
pub(in crate::reconcile) async fn is_vacant(
    site: &Site,
    node: &NodeName,
) -> Result<(), ReconcileError> {
    if site.plan.existing_etcd.is_none() {
        return Ok(());
    }
    let prefix = site.plan.etcd_prefix();
    if etcd_below(site, prefix, 1).await?.is_empty() {
        return Ok(());
    }
    let why = format!(
        "the etcd of `etcd.external` has a cluster's data below {prefix}/; if it is of no use, remove it \
             (`etcdctl del --prefix {prefix}/`), else have another place: `kubeadm: {{extraArgs: {{apiServer: \
             {{etcd-prefix: /{}}}}}}}`",
        site.plan.cluster
    );
    Err(kept(node, why))
}
