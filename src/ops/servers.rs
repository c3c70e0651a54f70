//! Checks existing servers before regent installs anything on them or records them.

use std::net::Ipv4Addr;

use futures::future::join;
use regent_infra::host_checks::{Finding, State};
use regent_infra::lab::{Lab, LabPaths, Record};
use regent_infra::server_checks::{self, InspectedServers, InspectionError};
use regent_model::config::MachineAddress;
use regent_model::event::chain;
use regent_model::fan_out::on_nodes;
use regent_model::plan::{Layout, NodePlan, Plan};

use super::{CommandError, NOTHING_CHANGED, Session};

/// Checks the servers that are to get a new node, and reports all problems at once.
pub(super) fn check_new(
    session: &Session,
    paths: &LabPaths,
    plan: &Plan,
) -> Result<(), CommandError> {
    let record = Record::read(paths)?;
    let is_recorded = |node: &NodePlan| {
        let record = record.as_ref();
        record.is_some_and(|record| record.node(&node.name).is_some())
    };
    let is_new = |node: &&NodePlan| {
        node.kind().is_on_server() && node.kind().is_installed_by_regent() && !is_recorded(node)
    };
    let (new, members): (Vec<_>, Vec<_>) = plan.nodes.iter().partition(is_new);
    if new.is_empty() {
        return Ok(());
    }
    let first_balancer =
        plan.load_balancers().next().is_some() && !plan.load_balancers().any(is_recorded);
    let address = plan.network.endpoint;
    let new_address = first_balancer.then_some(address);
    let inspection = inspect(&plan.layout, &new, &members, new_address);
    let inspection = join(inspection, server_checks::host_obstacles(plan, &new));
    let (inspected, of_hosts) = session.wait(NOTHING_CHANGED, inspection)?;
    let (servers, address_in_use) = inspected?;
    note_interfaces(session, &servers);
    let (mut problems, mut remedies) = (Vec::new(), Vec::new());
    if address_in_use {
        problems.push(format!(
            "{address} is already in use in the servers' network"
        ));
        remedies.push(
            "set `loadBalancer.address` to a free address; a load balancer will take it".to_owned(),
        );
    }
    let findings = [server_checks::obstacles(&servers, plan), of_hosts].concat();
    require_ready(session, findings, (problems, remedies))?;
    match first_balancer {
        true => require_movable_address(session, plan),
        false => Ok(()),
    }
}

/// Refuses a virtual IP that the network does not deliver to every load balancer.
fn require_movable_address(session: &Session, plan: &Plan) -> Result<(), CommandError> {
    let unreached = session.wait(NOTHING_CHANGED, server_checks::unreached_holders(plan))??;
    if unreached.is_empty() {
        return Ok(());
    }
    let address = plan.network.endpoint;
    let (lost, reached): (Vec<_>, Vec<_>) = plan
        .load_balancers()
        .partition(|node| unreached.contains(&node.name));
    let lost = Vec::from_iter(lost.iter().map(|node| node.address.to_string())).join(" or ");
    let problem = format!(
        "the network does not deliver the virtual IP {address} to {lost}, as is usual in a cloud"
    );
    let single = match reached.first().filter(|node| !node.joins()) {
        Some(node) => format!("keep only {} in `loadBalancer.machines`", node.address),
        None => format!(
            "have the network assign {address} to one server, and make that the only one of `loadBalancer.machines`"
        ),
    };
    Err(CommandError::ServersNotReady {
        problems: vec![problem],
        remedies: vec![
            "use the network's own load balancer: `loadBalancer: {external: ADDRESS}`".to_owned(),
            format!("or {single}; only clients outside the cluster then depend on that server"),
        ],
    })
}

/// Checks the servers whose container nodes are to be replaced by these host nodes.
pub(super) fn check_converted(
    session: &Session,
    plan: &Plan,
    nodes: &[&NodePlan],
) -> Result<(), CommandError> {
    if nodes.is_empty() {
        return Ok(());
    }
    let look = server_checks::inspect_nodes(&plan.layout, nodes, &[]);
    let inspection = join(look, server_checks::host_obstacles(plan, nodes));
    let (servers, of_hosts) = session.wait(NOTHING_CHANGED, inspection)?;
    let mut servers = servers?;
    for machine in &mut servers.machines {
        // These are the container node's, which leaves first.
        (machine.ports, machine.containers) = Default::default();
    }
    let findings = [server_checks::obstacles(&servers, plan), of_hosts].concat();
    require_ready(session, findings, Default::default())
}

/// Shows the warnings among the findings, and fails with the others and the given problems.
fn require_ready(
    session: &Session,
    findings: Vec<Finding>,
    (mut problems, mut remedies): (Vec<String>, Vec<String>),
) -> Result<(), CommandError> {
    for Finding { subject, state } in findings {
        match state {
            State::Missing { what, remedy } => {
                problems.push(format!("{subject}: {what}"));
                remedies.push(format!("{subject}: {remedy}"));
            }
            State::Doubtful { what, remedy } => {
                session.events.warn(format!("{subject}: {what}; {remedy}"));
            }
            State::Fine { .. } => {}
        }
    }
    match problems.is_empty() {
        true => Ok(()),
        false => Err(CommandError::ServersNotReady { problems, remedies }),
    }
}

/// Inspects servers, and tests whether `address` is in use. Both run at once: a free address takes a timeout to detect.
async fn inspect(
    layout: &Layout,
    nodes: &[&NodePlan],
    members: &[&NodePlan],
    address: Option<Ipv4Addr>,
) -> Result<(InspectedServers, bool), InspectionError> {
    // Only a load balancer is sure to be in the address's subnet.
    let mut balancers = nodes.iter().filter(|node| node.balances());
    let first = balancers.find_map(|node| node.machine.as_ref());
    let look = server_checks::inspect_nodes(layout, nodes, members);
    let (Some(address), Some(first)) = (address, first) else {
        return Ok((look.await?, false));
    };
    let (servers, taken) = join(look, server_checks::is_taken(&first.login, address)).await;
    let servers = servers?;
    let taken = match (taken, servers.machines.first()) {
        (Ok(taken), _) => taken,
        // The login to the first server failed, which `servers` reports. Ask another server.
        (Err(_), Some(other)) => server_checks::is_taken(&other.host, address).await?,
        (Err(_), None) => false,
    };
    Ok((servers, taken))
}

/// Records the file's changed SSH settings for the cluster's servers.
///
/// Refuses if the new settings fail where the old ones work, because every command would then see that node as off.
/// A server that neither reaches may be dead, and does not block the change.
pub(super) fn record_ssh_settings(
    session: &Session,
    paths: &LabPaths,
    plan: &Plan,
) -> Result<(), CommandError> {
    let record = Record::read(paths)?;
    let changed: Vec<_> = record
        .iter()
        .flat_map(|record| record.changed_ssh_settings(plan))
        .collect();
    if changed.is_empty() {
        return Ok(());
    }
    let broken = changed.into_iter().map(async |[old, new]| {
        let why = server_checks::check_login(new).await.err()?;
        server_checks::check_login(old)
            .await
            .ok()
            .map(|()| chain(&why))
    });
    let broken = session.wait(NOTHING_CHANGED, on_nodes(broken))?;
    let broken: Vec<_> = broken.into_iter().flatten().collect();
    match broken.is_empty() {
        true => Ok(Lab::take_ways(paths, plan)?),
        false => Err(CommandError::SshSettings(broken)),
    }
}

/// Tries to log in to each server, and returns the errors.
pub(super) fn login_failures<'a>(
    session: &Session,
    servers: impl Iterator<Item = &'a MachineAddress>,
) -> Result<Vec<String>, CommandError> {
    let logins = session.wait(
        NOTHING_CHANGED,
        on_nodes(servers.map(server_checks::check_login)),
    )?;
    let failures = logins.into_iter().filter_map(Result::err);
    Ok(failures.map(|error| chain(&error)).collect())
}

/// Notes which network interface the cluster uses on each server.
pub(super) fn note_interfaces(session: &Session, servers: &InspectedServers) {
    for machine in servers.machines.iter().filter(|machine| machine.own) {
        let (host, place) = (&machine.host, machine.place());
        session
            .events
            .note(format!("{host}: the cluster uses {place}"));
    }
}
