//! The second step of other authorities: everybody trusts them, each when its turn comes.

use super::authorities::{ALONE, NEXT, RESTART_KUBELET, keepers, last};
use super::passed;
use super::restart::{member_starts_again, start_again};
use crate::clients::etcd::Identity;
use crate::clients::kubernetes::Kubernetes;
use crate::infra::site::Site;
use crate::name::NodeName;
use crate::plan::{NodePlan, NodeRole};
use crate::reconcile::ReconcileError;
use crate::reconcile::actions::control_plane::{CA, fetch_kubeconfig, key_or_certificate};
use crate::reconcile::actions::endpoint::FOLLOW;
use crate::reconcile::actions::load_balancer;
use crate::reconcile::lookup::{holds, session, silent};
use crate::reconcile::observe::look_at_etcd;
use crate::reconcile::operations::backup::BACK_UP_SOON;

/// Gives a node the next authorities that it has as its own: the keys first, since a certificate says that both are there.
const TRUST_NEXT: &str = "
cd /etc/kubernetes/pki
for ca in etcd/ca front-proxy-ca ca; do
    if [ ! -s next/$ca.crt ] || cmp -s next/$ca.crt $ca.crt; then continue; fi
    [ $ca != ca ] || [ ! -s next/ca.cross ] || cp next/ca.cross ca.cross
    for kind in key crt; do
        [ -s next/$ca.$kind ] || continue
        cp next/$ca.$kind $ca.next
        [ $kind = key ] || chmod 644 $ca.next
        mv -f $ca.next $ca.$kind
    done
done
";

/// etcd and what uses it read their authorities as they start. An API server that ends in peace keeps its port for up to a minute. Others of these
/// names are in somebody's containers on the same server, with a network of their own.
const RESTART: &str = "
pkill -KILL -x --ns $$ --nslist net kube-apiserver || true
pkill -TERM -x --ns $$ --nslist net 'etcd|kube-controller|kube-scheduler' || true
";

/// Has a node trust the CA that it has now, after [`TRUST_NEXT`] on a control-plane node.
const TRUST: &str = r#"
cd /etc/kubernetes
for conf in *.conf; do
    [ -s $conf ] || continue
    follow certificate-authority-data "$(sed -n 's/^ *certificate-authority-data: //p' $conf)" "$(base64 -w0 pki/ca.crt)"
    sed -i --follow-symlinks "s|^\( *certificate-authority-data: \).*|\1$(base64 -w0 pki/ca.crt)|" $conf
done
"#;

/// Has everybody who answers trust the next authorities, by which everybody has certificates. They are kept aside until nobody is
/// left. Returns who did not answer.
pub(in crate::reconcile) async fn trust(site: &Site) -> Result<Vec<NodeName>, ReconcileError> {
    let without = silent(site).await?;
    let answer = |node: &&NodePlan| !without.contains(&node.name);
    // API servers read etcd's as they start, too.
    for node in leader_last(site).await.into_iter().filter(answer) {
        if take_next(site, node).await? {
            member_starts_again(site, node, Identity::FILES[0]).await?;
            passed("trust authorities", node);
        }
    }
    let mut first = None;
    for node in site.plan.control_plane().filter(answer) {
        if take_next(site, node).await? {
            first.get_or_insert(&node.name);
            // A kubelet that starts needs its time to see what has ended.
            start_again(site, node, CA, RESTART).await?;
            let session = session(site, &node.name)?;
            session.script(RESTART_KUBELET).run().await?;
            passed("trust authorities", node);
        }
    }
    if let Some(first) = first {
        tell_others(site, first, &without).await?;
    }
    if without.is_empty() {
        // By what control-plane nodes have this is gone on with.
        for node in keepers(site) {
            let forget = ["rm", "-rf", NEXT];
            session(site, &node.name)?.command(forget).run().await?;
        }
    }
    Ok(without)
}

/// The nodes of an external etcd that regent has made, its leader's last.
async fn leader_last(site: &Site) -> Vec<&NodePlan> {
    let mut nodes: Vec<_> = site.plan.nodes_with(NodeRole::Etcd).collect();
    if !nodes.is_empty() {
        let seen = look_at_etcd(site, &[]).await;
        let leads = |node: &&NodePlan| seen.member(node).is_some_and(|member| seen.leads(member));
        nodes.sort_by_key(leads);
    }
    nodes
}

/// Has a node take the next authorities for its own; whether it has any. One that has none has yet to join, or there was nobody
/// left when a regent died that had begun to clear up.
async fn take_next(site: &Site, node: &NodePlan) -> Result<bool, ReconcileError> {
    let ca = last(node);
    let has = holds(site, &node.name, format!("test -s {NEXT}/{ca}.crt")).await?;
    if has {
        let script = format!("{ALONE}{FOLLOW}{TRUST_NEXT}{TRUST}");
        session(site, &node.name)?.script(script).run().await?;
        passed("take authorities", node);
    }
    Ok(has)
}

/// Has everybody else who answers trust the CA that a control-plane node has now.
async fn tell_others(
    site: &Site,
    first: &NodeName,
    without: &[NodeName],
) -> Result<(), ReconcileError> {
    let answer = |node: &&NodePlan| !without.contains(&node.name);
    let ca = session(site, first)?.read(CA).await?;
    let workers = site.plan.nodes_with(NodeRole::Worker);
    for node in workers.filter(answer) {
        let session = session(site, &node.name)?;
        session
            .push(&[key_or_certificate(CA.into(), ca.clone())])
            .await?;
        let script = format!("{FOLLOW}{TRUST}{RESTART_KUBELET}");
        session.script(script).run().await?;
        passed("trust authorities", node);
    }
    for node in site.plan.load_balancers().filter(answer) {
        load_balancer::balance(site, &node.name).await?;
    }
    fetch_kubeconfig(site, first).await?;
    let api = Kubernetes::connect(&site.kubeconfig()).await?;
    api.vouch_for(&ca).await?;
    for node in site.plan.control_plane().filter(answer) {
        session(site, &node.name)?
            .script(BACK_UP_SOON)
            .run()
            .await?;
    }
    Ok(())
}
