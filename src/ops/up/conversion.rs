//! Replaces container nodes by host nodes on the same servers, one at a time.
//!
//! Each replacement applies two ordinary plans: one without the node, and one with the host node. The planner's rules
//! for leaving and joining nodes therefore protect etcd and user data, and `up` can resume or roll back either step.

use std::net::Ipv4Addr;

use regent_infra::lab::{Conversion, Lab, LabPaths, Record};
use regent_model::plan::derive::{ServerConflict, with_containers, without_server};
use regent_model::plan::{NodePlan, NodeRole, Plan};
use regent_reconcile::{Action, Outcome, Preview, ReconcileProgress, UpOptions};

use super::checks::preflight_before_build;
use super::{INTERRUPTED, Up, apply, steps_towards};
use crate::{CommandError, Session, on_own_thread, servers};

/// The conversions that `cluster.yaml` asks for.
#[derive(Debug)]
pub(super) struct Conversions {
    /// The file's plan, in which all are done.
    wanted: Plan,
    /// The servers to convert, in order.
    addresses: Vec<Ipv4Addr>,
    /// Whether an earlier `up` has begun to remove the first one's container node.
    is_resumed: bool,
}

impl Conversions {
    /// Orders the conversions, and refuses those that cannot work.
    pub(super) fn new(
        paths: &LabPaths,
        wanted: Plan,
        mut addresses: Vec<Ipv4Addr>,
    ) -> Result<Self, CommandError> {
        let record = match addresses.is_empty() {
            true => None,
            false => Record::read(paths)?,
        };
        let begun = record.as_ref().and_then(|it| it.converting.as_ref());
        let begun = begun.map(|it| it.address);
        addresses.sort_by_key(|address| Some(*address) != begun);
        let conversions = Self {
            is_resumed: begun.is_some() && addresses.first() == begun.as_ref(),
            wanted,
            addresses,
        };
        for node in conversions.nodes() {
            let name = node.role.node_name(node.number);
            if record.as_ref().is_none_or(|it| it.plan.is_none()) {
                return Err(ServerConflict::NotCreated(name).into());
            }
            let is_alone = conversions.wanted.nodes_with(node.role).count() == 1;
            match node.role {
                NodeRole::ControlPlane if is_alone => {
                    return Err(ServerConflict::OnlyControlPlane(name).into());
                }
                NodeRole::LoadBalancer if is_alone => {
                    return Err(ServerConflict::OnlyLoadBalancer(name).into());
                }
                _ => {}
            }
        }
        Ok(conversions)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.addresses.is_empty()
    }

    /// Returns the plan with the file's other changes, and no conversion.
    pub(super) fn before(&self) -> Plan {
        with_containers(&self.wanted, &self.addresses)
    }

    /// Returns the new host nodes, in order.
    fn nodes(&self) -> impl Iterator<Item = &NodePlan> {
        let on = |address: &Ipv4Addr| self.wanted.nodes.iter().find(|it| it.address == *address);
        self.addresses.iter().filter_map(on)
    }

    /// Checks that each server can become a host node.
    pub(super) fn check_servers(&self, session: &Session) -> Result<(), CommandError> {
        let nodes: Vec<_> = self.nodes().collect();
        servers::check_converted(session, &self.wanted, &nodes)
    }

    /// Runs the preflight of every removal before the first change. Also fills the store, so that no server waits for
    /// a download without its node.
    fn prepare(&self, up: &Up) -> Result<(), CommandError> {
        for &address in &self.addresses {
            preflight_before_build(up, &without_server(&up.plan, address))?;
        }
        up.session
            .image_for_up(&up.paths, &self.wanted, up.accepted.renewal, false)
            .map(drop)
    }

    /// Returns the steps and refusals of each conversion, as if it were the first.
    pub(super) fn preview(&self, up: &Up) -> Result<Vec<Preview>, CommandError> {
        let of = |node: &NodePlan| {
            let without = without_server(&up.plan, node.address);
            let progress = ReconcileProgress::default();
            let mut steps = on_own_thread(|| steps_towards(up, &without, progress))?;
            let (old, new) = (node.role.node_name(node.number), || node.name.clone());
            for round in &mut steps.rounds {
                round.retain(|action| action.node() == Some(&old));
            }
            steps.rounds.retain(|round| !round.is_empty());
            let mut joins = vec![Action::Start(new()), Action::Configure(new())];
            joins.extend(node.balances().then(|| Action::Balance(new())));
            joins.extend(match node.role {
                NodeRole::ControlPlane => Some(Action::JoinControlPlane(new())),
                NodeRole::Worker => Some(Action::JoinWorker(new())),
                NodeRole::LoadBalancer | NodeRole::Etcd => None,
            });
            joins.push(Action::Settle);
            steps.rounds.extend(joins.into_iter().map(|it| vec![it]));
            Ok::<_, CommandError>(steps)
        };
        self.nodes().map(of).collect()
    }

    /// Applies the file's other changes as [`apply`] does, and then converts the nodes.
    pub(super) fn run(&self, up: &Up) -> Result<Outcome, CommandError> {
        let (session, paths, accepted) = (up.session, &up.paths, &up.accepted);
        self.prepare(up)?;
        // This needs the container node, which may have begun to leave.
        if !self.is_resumed || up.backup.is_some() || accepted.renewal || !accepted.lost.is_empty()
        {
            on_own_thread(|| up.apply_plan())?;
        }
        let bring = |plan: Plan| {
            let options = (&UpOptions::default(), up.overrides.clone());
            on_own_thread(|| apply(session, paths, plan, options, None, INTERRUPTED))
        };
        for (done, node) in (1..).zip(self.nodes()) {
            let (from, address) = (node.role.node_name(node.number), node.address);
            session.events.note(format!(
                "replacing the container node {from} by the host node {}",
                node.name
            ));
            Lab::converts(paths, Some(Conversion { from, address }))?;
            let left = self.addresses.get(done..).unwrap_or_default();
            let after = with_containers(&self.wanted, left);
            bring(without_server(&after, address))?;
            bring(after)?;
        }
        Ok(Outcome::Changed)
    }
}
