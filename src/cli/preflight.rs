//! The look at servers before anything is put on them, or recorded of them.

use std::net::Ipv4Addr;

use futures::future::{join, join_all};

use super::context::Context;
use super::failure::Failure;
use crate::config::MachineAddress;
use crate::event::chain;
use crate::infra::host_checks::{Finding, State};
use crate::infra::lab::{Lab, LabPaths, Record};
use crate::infra::server_checks::{self, LookError, Seen};
use crate::plan::{NodePlan, Plan};

/// Looks at machines that exist before anything is put on them; all that is in the way is told at once.
pub(super) fn look_at_machines(
    context: &Context,
    paths: &LabPaths,
    plan: &Plan,
) -> Result<(), Failure> {
    let record = Record::read(paths)?;
    let known = |node: &NodePlan| {
        let record = record.as_ref();
        record.is_some_and(|record| record.node(&node.name).is_some())
    };
    let is_new = |node: &&NodePlan| node.machine.is_some() && !node.adopted && !known(node);
    let (new, members): (Vec<_>, Vec<_>) = plan.nodes.iter().partition(is_new);
    if new.is_empty() {
        return Ok(());
    }
    let begins = plan.load_balancers().next().is_some() && !plan.load_balancers().any(known);
    let address = plan.network.endpoint;
    let (seen, taken) = context.wait("nothing was done yet", async {
        Ok(look(&new, &members, begins.then_some(address)).await?)
    })?;
    tell_interfaces(context, &seen);
    let (mut what, mut mend) = (Vec::new(), Vec::new());
    if taken {
        what.push(format!(
            "{address}: somebody in the machines' network has this address"
        ));
        mend.push(
            "`loadBalancer.address` has to be a free one, which a load balancer takes".to_owned(),
        );
    }
    for Finding { subject, state } in server_checks::obstacles(&seen, plan) {
        match state {
            State::Missing {
                what: one,
                mend: by,
            } => {
                what.push(format!("{subject}: {one}"));
                mend.push(format!("{subject}: {by}"));
            }
            State::Doubtful { what, mend } => {
                context.events().warn(format!("{subject}: {what}; {mend}"));
            }
            State::Fine { .. } => {}
        }
    }
    if what.is_empty() {
        return Ok(());
    }
    let failure = Failure::machine(what.join("\n"));
    Err(mend.into_iter().fold(failure, Failure::hint))
}

/// Looks at machines, and meanwhile whether somebody in their network has an address: that nobody has it takes as long to find out.
async fn look(
    nodes: &[&NodePlan],
    members: &[&NodePlan],
    address: Option<Ipv4Addr>,
) -> Result<(Seen, bool), LookError> {
    let first = nodes.iter().find_map(|node| node.machine.as_ref());
    let (Some(address), Some(first)) = (address, first) else {
        return Ok((server_checks::look_at_nodes(nodes, members).await?, false));
    };
    let asked = server_checks::is_taken(&first.login, address);
    let (seen, taken) = join(server_checks::look_at_nodes(nodes, members), asked).await;
    let seen = seen?;
    let taken = match (taken, seen.machines.first()) {
        (Ok(taken), _) => taken,
        // That one cannot be logged in to, which the look tells.
        (Err(_), Some(other)) => server_checks::is_taken(&other.host, address).await?,
        (Err(_), None) => false,
    };
    Ok((seen, taken))
}

/// Records other ways that the file has to a cluster's machines, unless one is closed where the old one is open: its node would count as off for every
/// command. A machine that neither leads to may be dead, and keeps nobody from the others.
pub(super) fn take_ways(context: &Context, paths: &LabPaths, plan: &Plan) -> Result<(), Failure> {
    let record = Record::read(paths)?;
    let ways: Vec<_> = record
        .iter()
        .flat_map(|record| record.other_ways(plan))
        .collect();
    if ways.is_empty() {
        return Ok(());
    }
    let worse = ways.into_iter().map(async |[old, new]| {
        let why = server_checks::lets_in(new).await.err()?;
        server_checks::lets_in(old).await.ok().map(|()| chain(&why))
    });
    let worse = context.wait("nothing was done yet", async { Ok(join_all(worse).await) })?;
    match worse.into_iter().flatten().collect::<Vec<_>>() {
        none if none.is_empty() => Ok(Lab::take_ways(paths, plan)?),
        some => Err(Failure::machine(some.join("\n"))
            .hint("the way that the file had before still leads there; nothing was changed")),
    }
}

/// Why those of these machines do not let regent in that do not.
pub(super) fn closed<'a>(
    context: &Context,
    machines: impl Iterator<Item = &'a MachineAddress>,
) -> Result<Vec<String>, Failure> {
    context.wait("nothing was done yet", async {
        let tried = join_all(machines.map(server_checks::lets_in)).await;
        let failed = tried.into_iter().filter_map(Result::err);
        Ok(failed.map(|error| chain(&error)).collect())
    })
}

/// Says by which of its interfaces each machine was looked at.
pub(super) fn tell_interfaces(context: &Context, seen: &Seen) {
    for machine in seen.machines.iter().filter(|machine| machine.own) {
        let (host, place) = (&machine.host, machine.place());
        context
            .events()
            .note(format!("{host}: the cluster uses {place}"));
    }
}
