//! How a control-plane node joins: its etcd waits for its turn, and then not for itself.
//!
//! etcd takes one learner at a time, and kubeadm offers its own twice a second until it is taken. From 3.7 on, etcd that starts again connects
//! to every member that it ever refused, for good (`applyConfChange` in 3.7.0 to 3.7.4 skips the check of what it has applied before, and adds
//! the peer all the same): after one restart two members were seen to keep two thirds of a processor busy each. So nothing is offered that
//! would be refused: nodes do everything else at the same time, and wait for this one step under a lock that etcd itself keeps.

use std::net::Ipv4Addr;

use crate::clients::etcd;
use crate::clients::kubernetes::{Kubernetes, NodeStatus};
use crate::config::layout::API_PORT;
use crate::config::{Driver, KubernetesVersion};
use crate::infra::site::Site;
use crate::plan::{NodePlan, Plan};
use crate::reconcile::actions::external_etcd::LET_IN;
use crate::reconcile::actions::kubeadm::{is_ready, pause};

/// The phases of `kubeadm join` before and after that of etcd.
const FIRST: &str = "preflight,control-plane-prepare,check-etcd,kubelet-start";
const LAST: &str = "kubelet-wait-bootstrap,control-plane-join,wait-control-plane";

/// What comes before, as arguments of kubeadm.
pub(in crate::reconcile) fn before() -> String {
    format!("join --config CONFIG --skip-phases=etcd-join,{LAST}")
}

/// Keeps the other static pods from kubelet, which has just begun to start, until etcd is there for them. An API server that is refused by its
/// etcd asks again after growing pauses (4.7 s too late, measured), and meanwhile they all take the processors that a new member needs.
const HOLD: &str = "mv /etc/kubernetes/manifests/kube-*.yaml /run/regent";
const RELEASE: &str = "mv /run/regent/kube-*.yaml /etc/kubernetes/manifests";

/// Starts a new member once more that serves no clients, when it has become a voter and the others that answer are a majority without it. It ends
/// too where the member that is asked does not answer.
///
/// A learner begins with a snapshot, which often has its own request to publish its name already. Nobody answers that request then, and etcd
/// serves no clients until it has waited for 7 s and published again (`publishV3` in its `server/etcdserver/server.go`): started anew, at once.
const PUBLISH: &str = r#"
while etcdctl member list | grep -qw "PEER.*true"; do sleep PAUSE; done
healthy=$(etcdctl endpoint health --cluster --command-timeout=PATIENCEs | grep "is healthy")
case $healthy in
    "" | *//CLIENT*) ;;
    *) voters=$(etcdctl member list | grep -cw false) && [ $(echo "$healthy" | wc -l) -gt $((voters / 2)) ] && pkill -x $own etcd ;;
esac"#;

/// Whether a joining node's kubelet may ask the others' API servers until its own is there; not where the API does not say.
pub(in crate::reconcile) async fn may_go_ahead(site: &Site) -> bool {
    let Ok(kubernetes) = Kubernetes::connect(&site.kubeconfig()).await else {
        return false;
    };
    let nodes = kubernetes.nodes().await;
    nodes.is_ok_and(|nodes| is_harmless(site.plan.kubernetes, &nodes))
}

/// No API server may be older than a kubelet that asks it (Kubernetes' version skew policy), and each is of its node's version. Before 1.35 a kubelet
/// that starts again, as this one has to afterwards, has all of its pods not ready for a moment (the feature gate `ChangeContainerStatusOnKubeletRestart`).
fn is_harmless(version: KubernetesVersion, nodes: &[NodeStatus]) -> bool {
    version.minor >= 35 && nodes.iter().all(|node| node.kubelet == version.tag())
}

/// Has kubelet ask the API server at a place from now on, by one of its kubeconfigs.
fn point(kubeconfig: &str, server: &str) -> String {
    format!(
        r#"sed -i "s#server: .*#server: https://{server}#" /etc/kubernetes/{kubeconfig} && systemctl restart kubelet"#
    )
}

/// What has kubelet go ahead of its node's API server, and what has it ask that one at last, as kubeadm wants it. It registers its node and starts
/// kube-proxy and CoreDNS while etcd waits: afterwards that took 6 to 11 s, in which little else was done.
fn go_ahead(plan: &Plan, node: &NodePlan) -> (String, String) {
    let (own, pause) = (format!("{}:{API_PORT}", node.address), pause(plan.driver));
    let is_ready = is_ready(node.address);
    let repoint = point("kubelet.conf", &own);
    // Somebody may have moved that port; the health checks have the last word.
    let back = format!(
        r#"turns=400
until {is_ready}; do
    [ $((turns -= 1)) -gt 0 ] || {{ echo "its API server is not ready"; exit 1; }}
    sleep {pause}
done
{repoint} || exit
turns=30
until curl -sf -o /dev/null --max-time 1 http://127.0.0.1:10248/healthz || [ $((turns -= 1)) -eq 0 ]; do sleep {pause}; done"#
    );
    let ahead = point("bootstrap-kubelet.conf", &plan.called_endpoint());
    (ahead, back)
}

/// The turn, for which a member at this address is asked, and the rest. kubeadm goes on with a member that is listed already. kubelet may go `ahead`.
pub(in crate::reconcile) fn turn(
    plan: &Plan,
    node: &NodePlan,
    member: Ipv4Addr,
    ahead: bool,
) -> String {
    let driver = plan.driver;
    let (ahead, back) = match ahead {
        true => go_ahead(plan, node),
        false => Default::default(),
    };
    let (member, peer) = (etcd::client_address(member), etcd::peer_url(node.address));
    let (name, patience) = (&node.name, LET_IN.as_secs());
    // A machine may be emulated, and take over a second for an answer.
    let late = match driver {
        Driver::Lxc => "1",
        Driver::Qemu => "3",
    };
    let publish = PUBLISH
        .replace("PEER", &peer)
        .replace("CLIENT", &etcd::client_address(node.address).to_string())
        .replace("PAUSE", &pause(driver).to_string())
        .replace("PATIENCE", late);
    format!(
        r#"(
{HOLD}
{ahead}
cd /etc/kubernetes/pki/etcd
export ETCDCTL_ENDPOINTS=https://{member} ETCDCTL_CACERT=ca.crt ETCDCTL_CERT=healthcheck-client.crt ETCDCTL_KEY=healthcheck-client.key
etcdctl lock regent-join -- timeout {patience} sh -c "
    until members=\$(etcdctl member list) && case \$members in
        *{peer}*) ;;
        *,\ true | *,\ true[!-.a-z0-9]*) false ;;
        *) etcdctl member add {name} --learner --peer-urls={peer} ;;
    esac; do sleep 0.3; done" || {{ echo "another member has not got its vote:"; etcdctl member list; exit 1; }}
( ({publish}
) >/dev/null 2>&1; {RELEASE}) &
kubeadm join --config CONFIG --skip-phases={FIRST},{LAST} && wait &&
    kubeadm join --config CONFIG --skip-phases={FIRST},etcd-join || exit
{back}
)"#
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_kubelet_goes_ahead_amid_an_upgrade() {
        for (version, others, goes) in [
            ("1.36.3", ["v1.36.3", "v1.36.3"], true),
            ("1.36.3", ["v1.36.3", "v1.35.4"], false),
            ("1.34.4", ["v1.34.4", "v1.34.4"], false),
        ] {
            let nodes = others.map(|kubelet| NodeStatus {
                kubelet: kubelet.to_owned(),
                ..NodeStatus::default()
            });
            assert_eq!(is_harmless(version.parse().unwrap(), &nodes), goes);
        }
    }
}
