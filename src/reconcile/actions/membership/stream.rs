//! The streams by which etcd's leader writes to a member that has fallen silent.
//!
//! Under load their buffers are full within seconds, and a write then waits for up to 5 s (`DefaultConnWriteTimeout` in etcd's `rafthttp`). That
//! costs nobody anything, unless the member is removed meanwhile: the leader waits for that write to end (`streamWriter.stop`) before it applies
//! anything else. Measured with etcd 3.7.0: no read and no write for 2.6 s.

use std::time::Duration;

use crate::clients::etcd::PEER_PORT;
use crate::infra::site::Site;
use crate::plan::NodePlan;
use crate::reconcile::lookup::leaving;
use crate::reconcile::observe::state::Etcd;

/// How long a stream may be [jammed](is_jammed) before etcd closes it: the rest of its buffer, and then the write.
pub(super) const JAMMED: Duration = Duration::from_secs(10);

/// A node that is well answers within milliseconds.
const LOOK: Duration = Duration::from_secs(2);

/// Whether the leader waits to write to a node's member, or is about to. Where it cannot be asked, it does not.
pub(super) async fn is_jammed(site: &Site, seen: &Etcd, to: &NodePlan) -> bool {
    if seen.member(to).is_none_or(|member| seen.answers(member)) {
        return false;
    }
    let leads = |node: &&NodePlan| seen.member(node).is_some_and(|member| seen.leads(member));
    let leaving = leaving(site);
    let leader = site.plan.etcd_nodes().chain(&leaving).find(leads);
    let Some(leader) = leader.and_then(|leader| site.node(&leader.name)) else {
        return false;
    };
    let sockets = format!(
        "ss -Htnm state established sport = :{PEER_PORT} dst {}",
        to.address
    );
    let sockets = leader.script(sockets).deadline(LOOK).run().await;
    sockets.is_ok_and(|sockets| sockets.lines().any(is_nearly_full))
}

/// By a line of `ss --memory`, where `w` is what is queued and `tb` the room for that, in bytes.
fn is_nearly_full(socket: &str) -> bool {
    let bytes = |name: &str| {
        let mut fields = socket.split(',');
        fields.find_map(|field| field.strip_prefix(name)?.parse::<u64>().ok())
    };
    matches!((bytes("w"), bytes("tb")), (Some(queued), Some(room)) if queued > room / 4 * 3)
}

#[cfg(test)]
mod tests {
    use super::is_nearly_full;

    #[test]
    fn a_stream_is_waited_for_from_three_quarters_of_its_buffer() {
        let socket =
            |queued| format!("\t skmem:(r0,rb131072,t0,tb69120,f3898,w{queued},o0,bl0,d0)");
        for (queued, full) in [(0, false), (31_762, false), (60_000, true), (70_144, true)] {
            assert_eq!(is_nearly_full(&socket(queued)), full, "{queued}");
        }
        assert!(!is_nearly_full(
            "0  8326  198.18.0.21:2380 198.18.0.22:40174"
        ));
    }
}
