//! Detects a blocked stream from etcd's leader to an unreachable member.
//!
//! Under load the stream's buffer fills within seconds, and a write then blocks for up to 5 s
//! (`DefaultConnWriteTimeout` in etcd's `rafthttp`). That is harmless unless the member is removed meanwhile: the
//! leader then waits for the write (`streamWriter.stop`) before it applies anything else. With etcd 3.7.0 that stopped
//! all reads and writes for 2.6 s.

use std::time::Duration;

use regent_clients::etcd::PEER_PORT;
use regent_infra::site::Site;
use regent_model::plan::NodePlan;

use crate::lookup::leaving_nodes;
use crate::observe::state::Etcd;

/// How long a stream can stay [jammed](is_jammed) before etcd closes it: the time to fill the buffer, plus the write
/// timeout.
pub(super) const JAM_TIMEOUT: Duration = Duration::from_secs(10);

/// A healthy node answers within milliseconds.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// Whether the leader's writes to a node's member block, or are about to. False if the leader's node cannot be checked.
pub(super) async fn is_jammed(site: &Site, etcd: &Etcd, to: &NodePlan) -> bool {
    if etcd.member(to).is_none_or(|member| etcd.answers(member)) {
        return false;
    }
    let leads = |node: &&NodePlan| etcd.is_led_by(node);
    let leaving = leaving_nodes(site);
    let leader = site.plan.etcd_nodes().chain(&leaving).find(leads);
    let Some(leader) = leader.and_then(|leader| site.node(&leader.name)) else {
        return false;
    };
    let sockets = format!(
        "ss -Htnm state established sport = :{PEER_PORT} dst {}",
        to.address
    );
    let sockets = leader.script(sockets).deadline(CHECK_TIMEOUT).run().await;
    sockets.is_ok_and(|sockets| sockets.lines().any(is_nearly_full))
}

/// Parses a line of `ss --memory`, in which `w` is the queued bytes and `tb` the buffer's size.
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
