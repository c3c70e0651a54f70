//! `packet-delay`: netem delays outgoing packets. Exempt packets pass through a band without netem.

use std::time::Duration;

use regent_model::plan::NodePlan;

use crate::fault::definition::{
    About, Effect, InNodeFault, Measurement, Revert, ServerImpact, Trial,
};
use crate::fault::script;
use crate::fault::{Parameter, Reach};
use crate::provider::Strength;

const TABLE: &str = "regent-delay";

/// The handle that identifies regent's queueing discipline.
const QUEUE: &str = "7e9e:";

pub(super) struct PacketDelay(pub(super) Duration);

impl InNodeFault for PacketDelay {
    fn about(&self) -> About {
        About {
            name: "packet-delay",
            help: "Delay outgoing packets (the kernel needs netem)",
            parameter: Some(Parameter::Delay),
            effect: Effect::Degraded,
            on_server: ServerImpact::NodeOnly,
        }
    }

    fn describe(&self, node: &str) -> String {
        format!("{node} sends every packet {} ms late", self.0.as_millis())
    }

    fn strength(&self, _: &NodePlan, reach: Reach) -> Strength {
        script::packet_strength(reach)
    }

    fn inject(&self, reach: Reach) -> String {
        let delay = self.0.as_millis().to_string();
        let link = match reach {
            Reach::Lab { spared, .. } => {
                format!("link=$(ip -o route get {spared} | sed 's/.* dev \\([^ ]*\\).*/\\1/')\n")
            }
            Reach::Server { address, .. } => find_link(address),
        };
        let rule = format!("meta priority set {QUEUE}4");
        let queued = script::table(TABLE, "postrouting", &script::exempt_outbound(reach), &rule);
        let file = include_str!("../scripts/delay-packets.sh");
        link + &script::expand(file, &[("QUEUE", QUEUE), ("DELAY", &delay)]) + &queued
    }

    fn revert(&self) -> Revert {
        Revert {
            tables: &[TABLE],
            commands: format!(
                "for link in $(ls /sys/class/net); do tc qdisc delete dev \"$link\" root handle {QUEUE} 2>/dev/null || true; done\n"
            ),
            ..Revert::default()
        }
    }

    fn measure(&self, reach: Reach) -> String {
        match reach {
            Reach::Lab { spared, .. } => {
                format!("ping -c 1 -W 10 {spared} | sed -n 's/.*time=\\([0-9]*\\).*/\\1/p'")
            }
            Reach::Server { address, .. } => format!(
                "{}tc -s qdisc show dev \"$link\" | sed -n '/ netem /{{n;s/.* \\([0-9]*\\) pkt.*/\\1/p}}'",
                find_link(address)
            ),
        }
    }

    fn proof(&self, measured: &Measurement<'_>) -> (String, bool) {
        let Measurement { node, value, .. } = *measured;
        match measured.reach {
            Reach::Server { .. } => (format!("{node} has delayed packets ({value})"), value > 0),
            Reach::Lab { .. } => (
                format!("a round trip from {node} takes {value} ms"),
                u128::try_from(value).is_ok_and(|value| value >= self.0.as_millis()),
            ),
        }
    }

    fn trial(&self, _: Reach) -> Option<Trial> {
        // The trial's network namespace ends with the command.
        let add = |kind| format!("unshare --net tc qdisc add dev lo root {kind} 2>&1 || true\n");
        Some(Trial {
            script: add("netem delay 1ms") + &add("prio"),
            fails_with: "kind is unknown",
            reason: "the node's kernel has no netem",
        })
    }

    fn needs_traffic(&self) -> bool {
        true
    }
}

/// Sets `link` to the interface that has this address.
fn find_link(address: std::net::Ipv4Addr) -> String {
    format!("link=$(ip -o -4 address show to {address}/32 | awk '{{ print $2; exit }}')\n")
}
