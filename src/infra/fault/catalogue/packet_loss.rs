//! `packet-loss` and `outbound-loss`: nftables drops a share of the packets.

use regent_model::plan::NodePlan;

use crate::fault::definition::{About, Effect, InNodeFault, Measurement, Revert, ServerImpact};
use crate::fault::script;
use crate::fault::{Parameter, Reach};
use crate::provider::Strength;

const INBOUND: &str = "regent-loss";
const OUTBOUND: &str = "regent-outbound-loss";

pub(super) enum Loss {
    PacketLoss(u8),
    OutboundLoss(u8),
}

impl InNodeFault for Loss {
    fn about(&self) -> About {
        let inbound = About {
            name: "packet-loss",
            help: "Drop a percentage of incoming packets",
            parameter: Some(Parameter::Percent),
            effect: Effect::Degraded,
            on_server: ServerImpact::NodeOnly,
        };
        match self {
            Self::PacketLoss(_) => inbound,
            Self::OutboundLoss(_) => About {
                name: "outbound-loss",
                help: "Drop a percentage of outgoing packets",
                ..inbound
            },
        }
    }

    fn describe(&self, node: &str) -> String {
        let (percent, verb) = match self {
            Self::PacketLoss(percent) => (percent, "receives"),
            Self::OutboundLoss(percent) => (percent, "sends"),
        };
        format!("{node} loses {percent} % of the packets that it {verb}")
    }

    fn strength(&self, _: &NodePlan, reach: Reach) -> Strength {
        script::packet_strength(reach)
    }

    fn inject(&self, reach: Reach) -> String {
        match *self {
            Self::PacketLoss(percent) => {
                let exempt = script::exempt_inbound(reach);
                script::table(INBOUND, "input", &exempt, &drop_rule(percent))
            }
            Self::OutboundLoss(percent) => {
                let exempt = script::exempt_outbound(reach);
                script::table(OUTBOUND, "output", &exempt, &drop_rule(percent))
            }
        }
    }

    fn revert(&self) -> Revert {
        Revert {
            tables: match self {
                Self::PacketLoss(_) => &[INBOUND],
                Self::OutboundLoss(_) => &[OUTBOUND],
            },
            ..Revert::default()
        }
    }

    fn measure(&self, _: Reach) -> String {
        script::count_dropped(match self {
            Self::PacketLoss(_) => INBOUND,
            Self::OutboundLoss(_) => OUTBOUND,
        })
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
