//! How a control-plane node joins: its etcd waits for its turn, and then not for itself.
//!
//! etcd takes one learner at a time, and kubeadm offers its own twice a second until it is taken. From 3.7 on, etcd that starts again connects
//! to every member that it ever refused, for good (`applyConfChange` in 3.7.0 to 3.7.4 skips the check of what it has applied before, and adds
//! the peer all the same): after one restart two members were seen to keep two thirds of a processor busy each. So nothing is offered that
//! would be refused: nodes do everything else at the same time, and wait for this one step under a lock that etcd itself keeps.

use std::net::Ipv4Addr;

use crate::etcd;
use crate::plan::NodePlan;
use crate::recipe::external_etcd::LET_IN;
use crate::recipe::kubeadm::pause;
use crate::spec::Driver;

/// What comes before, as arguments of kubeadm.
pub(super) const BEFORE: &str = "join --config CONFIG \
    --skip-phases=etcd-join,kubelet-wait-bootstrap,control-plane-join,wait-control-plane";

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

/// The turn, for which a member at this address is asked, and the rest. kubeadm goes on with a member that is listed already.
pub(super) fn turn(member: Ipv4Addr, node: &NodePlan, driver: Driver) -> String {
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
exec kubeadm join --config CONFIG --skip-phases=preflight,control-plane-prepare,check-etcd,kubelet-start)"#
    )
}
