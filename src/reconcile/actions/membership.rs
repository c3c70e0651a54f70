//! Out of the cluster and into it again: etcd's members and the API's Nodes. Each action looks again before it removes
//! anything: what was decided from may have changed since.

mod stream;

use std::time::{Duration, Instant};

use crate::clients::etcd;
use crate::clients::kubernetes::{self, Kubernetes, patiently};
use crate::config::Driver;
use crate::event::chain;
use crate::infra::site::Site;
use crate::name::NodeName;
use crate::plan::{CONTROL_PLANE, NodePlan, NodeRole};
use crate::reconcile::actions::kubeadm::{self, Spare};
use crate::reconcile::actions::load_balancer::NOTICED;
use crate::reconcile::actions::{control_plane, etcd_data, load_balancer};
use crate::reconcile::lookup::{kept, known, leaving, planned, session};
use crate::reconcile::observe::state::{Etcd, Stage};
use crate::reconcile::observe::{ObserveTimeouts, client, is_without_rights, look, look_at_etcd};
use crate::reconcile::operations::{adopted, backup};
use crate::reconcile::{ReconcileError, wait};

/// etcd refuses a change of members until it has been connected to all of them for 5 s.
const REFUSED: Duration = Duration::from_secs(20);

/// Takes the member with that peer URL out of etcd, if the others have a quorum without it and say so now. Does nothing
/// where there is none.
pub(in crate::reconcile) async fn forget(
    site: &Site,
    node: &NodeName,
    peer: &str,
) -> Result<(), ReconcileError> {
    let leaving = leaving(site);
    let mut going = leaving.iter().chain(&site.plan.nodes);
    let going = going.find(|node| etcd::peer_url(node.address) == *peer);
    if going.is_none() && !node.is_regents() && site.plan.adopted().next().is_some() {
        crate::reconcile::operations::adopted::check_gone(site, node, peer).await?;
    }
    let began = Instant::now();
    loop {
        let seen = look_at_etcd(site, &[]).await;
        let Some(members) = seen.members.as_ref().filter(|_| seen.quorum) else {
            return Err(kept(node, "etcd has no quorum now"));
        };
        let Some(member) = members.iter().find(|member| member.peer == peer) else {
            return Ok(());
        };
        seen.can_lose(member).map_err(|why| kept(node, why))?;
        if let Some(going) = going.filter(|_| began.elapsed() < stream::JAMMED)
            && stream::is_jammed(site, &seen, going).await
        {
            tokio::time::sleep(Duration::from_millis(200)).await;
            continue;
        }
        // Asked of another: one that is taken out ends.
        let mut others = site.plan.etcd_nodes();
        let other = others.find(|other| {
            etcd::peer_url(other.address) != *peer && seen.takes_changes(&other.name)
        });
        let other = other.ok_or_else(|| kept(node, "no other member answers"))?;
        let client = client(site, ObserveTimeouts::to_act(site.plan.driver).api).await?;
        if let (true, Some(going), Some(to)) = (seen.leads(member), going, seen.member(other)) {
            // Without it the others elect one when it is gone, a second later.
            let at = etcd::client_address(going.address);
            let _ = client.move_leader(at, to.id).await;
        }
        match client
            .remove(etcd::client_address(other.address), member.id)
            .await
        {
            Ok(()) => return Ok(()),
            Err(error) if began.elapsed() > REFUSED => return Err(kept(node, chain(&error))),
            Err(_) => tokio::time::sleep(Duration::from_secs(1)).await,
        }
    }
}

/// Whether kubeadm is at work on a node, or has brought it into the cluster, although it was seen outside: one may outlive an earlier run.
/// The next look sees it.
async fn comes_in(site: &Site, node: &NodePlan) -> Result<bool, ReconcileError> {
    let patience = ObserveTimeouts::to_act(site.plan.driver);
    let seen = look::at(session(site, &node.name)?, node, &site.plan, patience).await;
    Ok(seen.is_ok_and(|guest| match guest.kubeadm.stage(node) {
        Stage::Blank | Stage::Partial => false,
        Stage::Busy => true,
        Stage::Whole => {
            let ours = guest.ca == kubernetes::trusted(&site.kubeconfig());
            ours && guest.ended().next().is_none()
        }
    }))
}

/// Clears away what kubeadm left on a node. Where that may be etcd's data, a quorum of others must say now that they do not
/// count it; where etcd never ran, the cluster's CA is spared.
pub(in crate::reconcile) async fn reset(
    site: &Site,
    node: &NodeName,
) -> Result<(), ReconcileError> {
    let plan = planned(site, node)?;
    if !plan.has_member() {
        if comes_in(site, plan).await? {
            return Ok(());
        }
        // Without another control-plane node it may have the cluster's CA alone.
        let only =
            plan.role == NodeRole::ControlPlane && control_plane::member(site).await.is_err();
        let spare = if only {
            Spare::Authority
        } else {
            Spare::Nothing
        };
        return kubeadm::reset(site, node, spare).await;
    }
    // Its own word counts where it remembers more than the others, who may have begun anew. A member that is there has come since the node was
    // looked at, by a kubeadm that outlived an earlier run: the next look sees it.
    if look_at_etcd(site, &[]).await.member(plan).is_some() {
        return Ok(());
    }
    // Without it: its etcd may be a cluster of its own.
    let others = look_at_etcd(site, &[node]).await;
    match &others.members {
        Some(_) if others.quorum && others.member(plan).is_some() => Ok(()),
        Some(_) if others.quorum => {
            etcd_data::is_outdone(site, node, &others).await?;
            kubeadm::reset(site, node, Spare::Nothing).await
        }
        _ if kubeadm::has_data(site, node).await? => {
            Err(kept(node, "no quorum of other members answers"))
        }
        _ => kubeadm::reset(site, node, Spare::Authority).await,
    }
}

/// How long a look at etcd's data on a disk may take: it is copied, and gigabytes take a minute.
const DISK: Duration = Duration::from_secs(60);

/// What etcd says now, unless it or the plan still needs a node.
async fn etcd_without(
    site: &Site,
    kubernetes: Option<&Kubernetes>,
    node: &NodeName,
) -> Result<Etcd, ReconcileError> {
    if site.plan.node(node).is_some() {
        return Err(kept(node, "it is planned"));
    }
    let seen = look_at_etcd(site, &[]).await;
    match (&seen.members, kubernetes) {
        (Some(_), _) if !seen.quorum => return Err(kept(node, "etcd has no quorum now")),
        (Some(members), _) if members.iter().any(|member| member.name == node.as_str()) => {
            return Err(kept(node, "etcd still counts its member"));
        }
        (None, Some(_)) => return Err(kept(node, "etcd does not answer")),
        _ => {}
    }
    Ok(seen)
}

/// Removes a node that nobody asked for, with its disk, if neither etcd nor the API knows it.
pub(in crate::reconcile) async fn remove(
    site: &Site,
    kubernetes: Option<&Kubernetes>,
    node: &NodeName,
) -> Result<(), ReconcileError> {
    let seen = etcd_without(site, kubernetes, node).await?;
    let was = known(site, node).ok();
    if let Some(plan) = &was
        && adopted::is_elsewhere(site, plan).await?
    {
        site.events.note(format!(
            "{node} is of another cluster now, and stays as it is"
        ));
        site.provider.disown(node);
        site.lab.fault_reverted(node, None)?;
        return Ok(());
    }
    // Somebody else's node leaves the cluster, and keeps its disk.
    let own = was.as_ref().filter(|plan| !plan.adopted);
    if let Some(plan) = own.filter(|plan| plan.has_member()) {
        let patience = ObserveTimeouts::to_act(site.plan.driver);
        let look = etcd_data::is_outdone(site, node, &seen);
        match patience.heard(plan.address, DISK, look).await {
            Some(Err(kept @ ReconcileError::Kept { .. })) => return Err(kept),
            Some(Err(shut @ ReconcileError::Node(_))) if patience.lives(plan.address).await => {
                return Err(shut);
            }
            // What is on the disk of one that does not answer nobody can say.
            _ => {}
        }
    }
    if was
        .as_ref()
        .is_some_and(|plan| plan.role == NodeRole::ControlPlane)
    {
        backup::keep_one_elsewhere(site, node).await;
    }
    load_balancer::hand_over(site, node).await?;
    let record = site.lab.record();
    let next = record.target().or(record.plan.as_ref());
    let next = next.and_then(|plan| plan.node(node));
    let is_there = |next: &NodePlan| was.as_ref().is_some_and(|was| was.address == next.address);
    let comes_back = next.is_some_and(is_there);
    site.provider.remove_node(node, comes_back).await?;
    site.lab.fault_reverted(node, None)?;
    if let Some(plan) = was.filter(|plan| plan.adopted && plan.has_member()) {
        site.events.note(format!(
            "{node}: etcd's data, with every Secret, stays on {}; `rm -r /var/lib/etcd/member` there removes it",
            plan.address
        ));
    }
    Ok(())
}

/// Who has something to do before a Node goes does it within seconds.
const HELD: Duration = Duration::from_secs(30);

/// Deletes a Node, before it the leases that are held in its name, and then its daemons' pods. That of a planned node goes only while kubeadm has not begun there.
pub(in crate::reconcile) async fn delete_node(
    site: &Site,
    kubernetes: &Kubernetes,
    node: &NodeName,
) -> Result<(), ReconcileError> {
    if let Some(plan) = site.plan.node(node)
        && comes_in(site, plan).await?
    {
        return Ok(());
    }
    patiently(NOTICED, async || {
        kubernetes.release_leases(node.as_str()).await?;
        kubernetes.delete_node(node.as_str()).await
    })
    .await?;
    // Where this fails, the garbage collector does it.
    let _ = patiently(NOTICED, || kubernetes.forget_daemons(node.as_str())).await;
    let gone = wait::until(HELD, Duration::from_millis(500), async || {
        let held = patiently(NOTICED, || kubernetes.holds_node(node.as_str()));
        let held = held.await.map_err(|error| chain(&error))?;
        match held.is_empty() {
            true => Ok(()),
            false => Err(held.join(", ")),
        }
    });
    gone.await.map_err(|late| ReconcileError::Finalizers {
        node: node.clone(),
        finalizers: late.last,
    })
}

/// A kubelet that starts registers its Node within seconds; its API server may have to start first.
const REGISTERED: Duration = Duration::from_secs(60);

/// A kubeconfig that kubeadm has made anew has a certificate of its own, good for a year, and nobody renews it. kubelet renews the one that it
/// keeps itself, to which kubeadm's last phase leads at other times (`kubelet-finalize`).
const RENEWED: &str = r#"
pem=/var/lib/kubelet/pki/kubelet-client-current.pem
if openssl x509 -noout -checkend 0 -in $pem >/dev/null 2>&1 && [ -s /etc/kubernetes/kubelet.conf ]; then
    sed -i "s|^\( *client-\)certificate-data: .*|\1certificate: $pem|; s|^\( *client-\)key-data: .*|\1key: $pem|" /etc/kubernetes/kubelet.conf
fi
"#;

/// Starts the node's kubelet, and with it its static pods.
pub(in crate::reconcile) async fn start_kubelet(
    site: &Site,
    node: &NodeName,
) -> Result<(), ReconcileError> {
    let script = format!(
        "{RENEWED}systemctl enable --quiet containerd kubelet\nsystemctl start containerd\nsystemctl restart kubelet"
    );
    session(site, node)?.script(script).run().await?;
    Ok(())
}

/// Restarts the node's kubelet, which registers its Node only when it starts, and waits until the API knows it.
pub(in crate::reconcile) async fn register(
    site: &Site,
    kubernetes: &Kubernetes,
    node: &NodeName,
) -> Result<(), ReconcileError> {
    start_kubelet(site, node).await?;
    let known = wait::until(
        REGISTERED,
        Duration::from_millis(300),
        async || match kubernetes.nodes().await {
            Ok(nodes) if nodes.iter().any(|known| known.name == node.as_str()) => Ok(()),
            Ok(_) => Err("the API does not know it".to_owned()),
            Err(error) => Err(chain(&error)),
        },
    );
    known.await.map_err(|late| ReconcileError::Unregistered {
        node: node.clone(),
        after: late.after,
        last: late.last,
    })
}

/// Gives a Node what kubeadm gives those of control-plane nodes. Only called where the label is missing: who has taken the
/// taint away by hand keeps it so.
pub(in crate::reconcile) async fn mark(site: &Site, node: &NodeName) -> Result<(), ReconcileError> {
    let on = control_plane::member(site).await?;
    let script = format!(
        "export KUBECONFIG=/etc/kubernetes/admin.conf role={CONTROL_PLANE}\n\
         kubectl label --overwrite node {node} $role= node.kubernetes.io/exclude-from-external-load-balancers=\n\
         kubectl taint --overwrite node {node} $role=:NoSchedule\n"
    );
    session(site, &on)?.script(script).run().await?;
    Ok(())
}

/// Members start within seconds of their nodes; those of a whole cluster that was cut need an election, and on a busy
/// machine half a minute.
const ANSWERED: (Duration, Duration) = (Duration::from_secs(75), Duration::from_secs(300));

/// Waits until a quorum agrees and the members on these nodes answer, or their time is over: what is then missing is seen by
/// the next look.
pub(in crate::reconcile) async fn await_etcd(
    site: &Site,
    nodes: &[NodeName],
) -> Result<(), ReconcileError> {
    let limit = match site.plan.driver {
        Driver::Lxc => ANSWERED.0,
        Driver::Qemu => ANSWERED.1,
    };
    let began = Instant::now();
    while began.elapsed() < limit {
        let seen = look_at_etcd(site, &[]).await;
        let mut nodes = nodes.iter().filter_map(|name| site.plan.node(name));
        let answers = |node| seen.member(node).is_none_or(|member| seen.answers(member));
        // Of a lost quorum everybody has said by then what is left.
        let settled = seen.quorum || (seen.members.is_some() && !seen.can_agree());
        if settled && nodes.all(answers) {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(300)).await;
    }
    Ok(())
}

/// The API follows etcd within seconds; a load balancer that has just started must check it first.
pub(in crate::reconcile) fn served(driver: Driver) -> Duration {
    match driver {
        Driver::Lxc => Duration::from_secs(90),
        Driver::Qemu => Duration::from_secs(400),
    }
}

/// Waits until the API answers through the load balancer.
pub(in crate::reconcile) async fn await_api(
    site: &Site,
    kubernetes: &Kubernetes,
) -> Result<(), ReconcileError> {
    let limit = served(site.plan.driver);
    let began = Instant::now();
    loop {
        match kubernetes.nodes().await {
            Ok(_) => return Ok(()),
            Err(error) if error.is_forbidden() && is_without_rights(kubernetes).await => {
                return Ok(());
            }
            Err(error) if began.elapsed() > limit => return Err(error.into()),
            Err(_) => tokio::time::sleep(Duration::from_millis(300)).await,
        }
    }
}
