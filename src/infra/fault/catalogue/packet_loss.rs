//! `packet-loss` and `outbound-loss`: nftables drops a share of the packets.

use regent_model::plan::NodePlan;

use crate::fault::definition::{About, Effect, InNodeFault, Measurement, Revert, ServerImpact};
use crate::fault::script;
use crate::fault::{Parameter, Reach};
use crate::provider::Strength;

const INBOUND: &str = "regent-loss";
const OUTBOUND: &str = "regent-outbound-loss";

pub(super) struct PacketLoss(pub(super) u8);

impl InNodeFault for PacketLoss {
    fn about(&self) -> About {
        About {
            name: "packet-loss",
            alias: Some("lose-packets"),
            help: "Drop a percentage of incoming packets",
            parameter: Some(Parameter::Percent),
            effect: Effect::Degraded,
            on_server: ServerImpact::NodeOnly,
        }
    }

    fn describe(&self, node: &str) -> String {
        format!("{node} loses {} % of the packets that it receives", self.0)
    }

    fn strength(&self, _: &NodePlan, reach: Reach) -> Strength {
        script::packet_strength(reach)
    }

    fn inject(&self, reach: Reach) -> String {
        let exempt = script::exempt_inbound(reach);
        script::table(INBOUND, "input", &exempt, &drop_rule(self.0))
    }

    fn revert(&self) -> Revert {
        Revert {
            tables: &[INBOUND],
            ..Revert::default()
        }
    }

    fn measure(&self, _: Reach) -> String {
        script::count_dropped(INBOUND)
    }

    fn proof(&self, measured: &Measurement<'_>) -> (String, bool) {
        script::has_dropped(measured)
    }

    fn needs_traffic(&self) -> bool {
        true
    }
}

pub(super) struct OutboundLoss(pub(super) u8);

impl InNodeFault for OutboundLoss {
    fn about(&self) -> About {
        About {
            name: "outbound-loss",
            alias: None,
            help: "Drop a percentage of outgoing packets",
            parameter: Some(Parameter::Percent),
            effect: Effect::Degraded,
            on_server: ServerImpact::NodeOnly,
        }
    }

    fn describe(&self, node: &str) -> String {
        format!("{node} loses {} % of the packets that it sends", self.0)
    }

    fn strength(&self, _: &NodePlan, reach: Reach) -> Strength {
        script::packet_strength(reach)
    }

    fn inject(&self, reach: Reach) -> String {
        let exempt = script::exempt_outbound(reach);
        script::table(OUTBOUND, "output", &exempt, &drop_rule(self.0))
    }

    fn revert(&self) -> Revert {
        Revert {
            tables: &[OUTBOUND],
            ..Revert::default()
        }
    }

    fn measure(&self, _: Reach) -> String {
        script::count_dropped(OUTBOUND)
    }

    fn proof(&self, measured: &Measurement<'_>) -> (String, bool) {
        script::has_dropped(measured)
    }

    fn needs_traffic(&self) -> bool {
        true
    }
}

fn drop_rule(percent: u8) -> String {
    let below = percent.clamp(1, 100) - 1;
    format!("numgen random mod 100 <= {below} counter drop")
}
