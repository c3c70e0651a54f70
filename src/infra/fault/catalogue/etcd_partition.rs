//! `etcd-partition`: nftables drops all traffic on etcd's peer port.

use regent_clients::etcd;
use regent_model::plan::{NodePlan, Plan};

use crate::fault::Reach;
use crate::fault::definition::{
    About, Effect, InNodeFault, Measurement, Revert, ServerImpact, Stage,
};
use crate::fault::script;
use crate::provider::Strength;

const INBOUND: &str = "regent-partition";
const OUTBOUND: &str = "regent-outbound-partition";

pub(super) struct EtcdPartition;

impl InNodeFault for EtcdPartition {
    fn about(&self) -> About {
        About {
            name: "etcd-partition",
            help: "Isolate the etcd member from its peers; clients still reach the API server",
            parameter: None,
            effect: Effect::Degraded,
            on_server: ServerImpact::NodeOnly,
        }
    }

    fn describe(&self, node: &str) -> String {
        format!("{node}'s member of etcd is cut off from the others")
    }

    fn strength(&self, node: &NodePlan, _: Reach) -> Strength {
        match node.has_member() {
            true => Strength::Full,
            false => Strength::Missing("the node runs no etcd member"),
        }
    }

    fn inject(&self, _: Reach) -> String {
        let exempt = script::exempt_all_but(&etcd::PEER_PORT.to_string());
        script::table(INBOUND, "input", &exempt, "counter drop")
            + &script::table(OUTBOUND, "output", &exempt, "counter drop")
    }

    fn revert(&self) -> Revert {
        Revert {
            stage: Stage::Partitions,
            tables: &[INBOUND, OUTBOUND],
            ..Revert::default()
        }
    }

    fn measure(&self, _: Reach) -> String {
        script::count_dropped(INBOUND)
    }

    fn proof(&self, measured: &Measurement<'_>) -> (String, bool) {
        script::has_dropped(measured)
    }

    fn unsupported_in(&self, plan: &Plan, node: &NodePlan) -> Option<&'static str> {
        (node.has_member() && plan.etcd_nodes().count() < 2).then_some("etcd has no other member")
    }
}
