//! Servers that are gone for good.

use std::collections::BTreeSet;

use clap::Args;

use super::context::Context;
use super::failure::Failure;
use crate::config::{Connect, MachineAddress};
use crate::infra::lab::{Lab, LabPaths};
use crate::infra::server_checks;
use crate::name::NodeName;
use crate::plan::{NodePlan, Plan};

/// Nodes whose machines are gone.
#[derive(Debug, Args)]
pub(super) struct Gone {
    /// Nodes whose servers are gone for good, with all that was on them: the file names other servers for them, or has them no more
    #[arg(
        long,
        value_name = "NODES",
        value_delimiter = ',',
        conflicts_with = "dry_run"
    )]
    lost: Vec<NodeName>,
}

impl Gone {
    /// Has the lab forget these machines; returns those of them that had a part of etcd's data. A machine that answers is not gone.
    pub(super) fn forget(
        self,
        context: &Context,
        paths: &LabPaths,
        wanted: &Plan,
    ) -> Result<BTreeSet<NodeName>, Failure> {
        let gone: BTreeSet<_> = self.lost.into_iter().collect();
        if gone.is_empty() {
            return Ok(gone);
        }
        if wanted.connect != Connect::Machines {
            return Err(Failure::usage("`--lost` is for servers that exist")
                .hint("a lab makes its own machines anew: `regent up --accept-data-loss NODE`"));
        }
        let lab = Lab::hold(paths)?
            .ok_or_else(|| Failure::usage("there is no cluster that could have lost a server"))?;
        let record = lab.record();
        let running = record.running();
        let recorded = |name: &NodeName| running.and_then(|plan| plan.node(name));
        let mut hosts = Vec::new();
        for name in &gone {
            match recorded(name).and_then(|node| node.machine.as_ref()) {
                Some(machine) => {
                    check(context, name, machine, wanted)?;
                    hosts.push(machine.to_string());
                }
                // It was forgotten by an `up` that did not come to its end.
                None if recorded(name).or(wanted.node(name)).is_some() => {}
                None => return Err(Failure::usage(format!("`{name}` is on no server"))),
            }
            // An `up` that did not come to its end may have made the node on another one.
            let of = |plan: &Plan| plan.node(name).and_then(|node| node.machine.clone());
            let begun = record.target().and_then(of);
            if let Some(begun) = begun.filter(|_| recorded(name).is_none())
                && of(wanted).is_none_or(|wanted| wanted.address != begun.address)
            {
                check(context, name, &begun, wanted)?;
                hosts.push(begun.to_string());
            }
        }
        // An `up` that did not come to its end may have had another one in mind.
        let at = |node: &NodePlan| node.machine.as_ref().map(|machine| machine.address);
        let moved = |name: &NodeName| {
            let mut known = record.nodes().filter(|node| node.name == *name);
            let wanted = wanted.node(name);
            wanted.is_some_and(|wanted| known.any(|known| at(known) != at(wanted)))
        };
        if !hosts.is_empty() || gone.iter().any(moved) {
            check_places(&gone, running, wanted)?;
            lab.machines_are_gone(&gone, wanted)?;
        }
        if !hosts.is_empty() {
            context.events().warn(format!(
                "nobody asks {} any more, which must not come back with a node of this cluster",
                hosts.join(", ")
            ));
        }
        let had_data = |name: &&NodeName| {
            let node = recorded(name).or(wanted.node(name));
            node.is_some_and(NodePlan::has_member)
        };
        Ok(gone.iter().filter(had_data).cloned().collect())
    }
}

/// Whether a machine is gone, and the file does without it.
fn check(
    context: &Context,
    node: &NodeName,
    machine: &MachineAddress,
    wanted: &Plan,
) -> Result<(), Failure> {
    let mut named = wanted.nodes.iter().filter_map(|node| node.machine.as_ref());
    if named.any(|named| named.address == machine.address) {
        return Err(
            Failure::usage(format!("the file still names {machine}")).hint(format!(
                "name another server in its place, or nobody for `{node}`"
            )),
        );
    }
    let answers = context.wait("nothing was done yet", async {
        Ok(server_checks::answers(machine).await)
    })?;
    match answers {
        true => Err(Failure::usage(format!("{machine} is not gone: it answers"))
            .hint("without `--lost` its node leaves as any other; or switch it off for good")),
        false => Ok(()),
    }
}

/// Nodes have their names by their places in the list: one that was taken out of its middle would give its name to the next.
fn check_places(
    gone: &BTreeSet<NodeName>,
    running: Option<&Plan>,
    wanted: &Plan,
) -> Result<(), Failure> {
    let others = running.into_iter().flat_map(|plan| &plan.nodes);
    let others: Vec<_> = others.filter(|node| !gone.contains(&node.name)).collect();
    let is_taken = |name: &&NodeName| {
        let place = wanted.node(name).and_then(|node| node.machine.as_ref());
        place.is_some_and(|place| {
            others
                .iter()
                .any(|node| node.machine.is_some() && node.address == place.address)
        })
    };
    match gone.iter().find(is_taken) {
        None => Ok(()),
        Some(node) => Err(Failure::usage(format!(
            "the file has `{node}` on a server that is another node's"
        ))
        .hint("nodes have their names by their places in the list: name a new server in the place of the lost one")),
    }
}
