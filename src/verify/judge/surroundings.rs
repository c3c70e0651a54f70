//! Checks the conditions around a run: outside interference, the nodes that were not hit, and whether the evidence
//! belongs to one run.

use std::collections::BTreeSet;

use regent_infra::fault::Fault;

use super::reason::{Offset, Reason, Void};
use crate::evidence::{Evidence, RunRecord};
use crate::history::Covered;
use crate::observation::{Observation, Occurrence};
use crate::outage::Window;

/// Faults after which the node's domain must stay off until the revert.
const ENDS_DOMAIN: [&str; 4] = ["power-cut", "kill", "stop", "pause"];

/// The change of a domain that something on its host has ended.
const DESTROYED: &str = "destroyed";

/// A command may start and stop any node, and may restart one that it finds dead.
fn before_any_command(evidence: &Evidence) -> impl Iterator<Item = &Observation> {
    let run = &evidence.run;
    evidence.events.iter().filter(|event| {
        run.operation.is_none() && run.phases.command.is_none_or(|begun| event.at < begun)
    })
}

/// Returns the nodes that stopped after the fault, although neither the fault nor anybody on the host ended them.
pub(super) fn stopped_nodes(evidence: &Evidence) -> Vec<Reason> {
    let run = &evidence.run;
    let Some(fault) = run.phases.fault else {
        return Vec::new();
    };
    let spares_node = matches!(Fault::named(&run.fault.kind), Some(Fault::Within(_)));
    let may_stop = |node: &str| !spares_node && run.fault.hit().any(|hit| hit.as_str() == node);
    // libvirt may report the end of a container before it reports that it was asked for that.
    let is_destroyed = |node: &str| {
        evidence.events.iter().any(|event| {
            matches!(&event.what, Occurrence::Domain { node: of, change, .. } if of == node && change == DESTROYED)
        })
    };
    let stop = |event: &Observation| match &event.what {
        Occurrence::Domain { node, change, .. }
            if event.at >= fault
                && is_own_stop(change)
                && !may_stop(node)
                && !is_destroyed(node) =>
        {
            Some(Reason::NodeStopped {
                node: node.clone(),
                change: change.clone(),
                at: Offset(event.at.millis_from(fault)),
            })
        }
        _ => None,
    };
    before_any_command(evidence).filter_map(stop).collect()
}

/// Whether a domain's change is a stop that came from within it.
fn is_own_stop(change: &str) -> bool {
    matches!(change, "stopped" | "crashed")
}

/// Returns changes that the fault cannot have caused: the target started before the revert, another node changed before
/// the fault, or it was started, suspended or destroyed after it.
pub(super) fn interference(evidence: &Evidence) -> Vec<Void> {
    let run = &evidence.run;
    let Some(fault) = run.phases.fault else {
        return Vec::new();
    };
    let is_hit = |node: &str| run.fault.hit().any(|hit| hit.as_str() == node);
    let hold = Window {
        from: run.phases.applied.unwrap_or(fault),
        to: run.phases.heal.unwrap_or(run.phases.end),
    };
    let stays_off = ENDS_DOMAIN.contains(&run.fault.kind.as_str());
    // A reset node returns by itself, and a node with packet loss is reachable at times.
    let stays_away = stays_off || run.fault.kind == "link-down";
    let load = Window::new(run.phases.load, run.phases.end);
    let mut reasons = Vec::new();
    // A running node without its link must not become Ready before the revert.
    let mut lost = BTreeSet::new();
    // What follows a node's own stop, such as its next start, belongs to that failure.
    let mut stopped = BTreeSet::new();
    // libvirt may report the end of a container twice.
    let mut reported = BTreeSet::new();
    for event in before_any_command(evidence) {
        let (at, held) = (Offset(event.at.millis_from(fault)), hold.contains(event.at));
        match &event.what {
            Occurrence::Domain {
                node,
                change,
                running,
            } => {
                let own = is_hit(node);
                // libvirt reports `shutdown`, with the domain still running, before an intended stop.
                let revived = *running && change != "shutdown";
                if own && revived && stays_off && held {
                    let (node, change) = (node.clone(), change.clone());
                    reasons.push(Void::RevertedEarly { node, change, at });
                }
                if event.at >= fault && is_own_stop(change) {
                    stopped.insert(node);
                }
                // The event after a `shutdown` says who caused it.
                let is_foreign =
                    change == DESTROYED || !(stopped.contains(node) || change == "shutdown");
                if !own && is_foreign && load.contains(event.at) && reported.insert((node, change))
                {
                    let (node, change) = (node.clone(), change.clone());
                    reasons.push(Void::OtherNodeChanged { node, change, at });
                }
            }
            Occurrence::Node { node, ready } if is_hit(node) && stays_away => {
                let was_lost = lost.remove(node);
                if ready == "True" && was_lost && held {
                    let (node, change) = (node.clone(), "was Ready again".to_owned());
                    reasons.push(Void::RevertedEarly { node, change, at });
                }
                if ready != "True" && held {
                    lost.insert(node);
                }
            }
            _ => {}
        }
    }
    reasons
}

/// Whether the run's command was working on `node` at event number `index`, and continued until the node was Ready
/// again. Always false for a run without a command.
fn is_worked_on(evidence: &Evidence, index: usize, node: &str) -> bool {
    let run = &evidence.run;
    let by_command = run.operation.is_some() || run.phases.command.is_some();
    let (before, after) = evidence.events.split_at(index);
    let work = |event: &Observation| match &event.what {
        Occurrence::Work {
            node: of,
            under_way,
        } if of == node => Some(*under_way),
        _ => None,
    };
    let returns = |event: &Observation| match &event.what {
        Occurrence::Node { node: of, ready } if of == node && ready == "True" => Some(true),
        _ => work(event),
    };
    by_command
        && before.iter().rev().find_map(work) == Some(true)
        && after.iter().find_map(returns) == Some(true)
}

/// Returns the nodes that were not hit but did not stay Ready. Nodes that are joining or being upgraded in place are
/// exempt.
pub(super) fn bystanders(evidence: &Evidence) -> Vec<Reason> {
    let run = &evidence.run;
    let Some(fault) = run.phases.fault else {
        return Vec::new();
    };
    let hit = run.hit(&evidence.events);
    let (mut known, mut reported) = (BTreeSet::new(), BTreeSet::new());
    let mut reasons = Vec::new();
    for (place, event) in evidence.events.iter().enumerate() {
        let Occurrence::Node { node, ready } = &event.what else {
            continue;
        };
        // A joining node's kubelet itself reports that it is not Ready yet.
        let joins = known.insert(node) && event.at >= fault && ready == "False";
        let bystander = !hit.iter().any(|hit| hit.as_str() == node) && ready != "True" && !joins;
        let suffers = bystander && !is_worked_on(evidence, place, node);
        if suffers && event.at >= fault && reported.insert(node) {
            reasons.push(Reason::BystanderNotReady {
                node: node.clone(),
                ready: ready.clone(),
                at: Offset(event.at.millis_from(fault)),
            });
        }
    }
    reasons
}

/// Returns the API servers that had no load, so that the effect on their clients was not measured.
pub(super) fn uncovered(evidence: &Evidence) -> Vec<Void> {
    let covered = &evidence.history.covered;
    if covered.is_empty() {
        return vec![Void::CoverageUnknown];
    }
    let lacking = |what: &'static str, lacks: fn(&Covered) -> bool| {
        let servers = covered.iter().filter(|server| lacks(server));
        let servers: Vec<_> = servers.map(|server| server.server.as_str()).collect();
        let servers = servers.join(", ");
        (!servers.is_empty()).then_some(Void::Uncovered { what, servers })
    };
    let found = [
        lacking("reused connection", |server| server.kept == 0),
        lacking("watch", |server| !server.watched),
    ];
    found.into_iter().flatten().collect()
}

/// Returns the failure of the run's command. For a command that ran during the fault, only its last attempt counts.
pub(super) fn failed(run: &RunRecord) -> Option<String> {
    run.operation.as_ref().or(run.during.last())?.failure()
}

/// Detects a history from another run: every write contains the name of its run.
pub(super) fn foreign(evidence: &Evidence) -> Option<Void> {
    let own = &evidence.run.name;
    let of_run = |content: &str| {
        let rest = content.strip_prefix(own.as_str());
        rest.is_some_and(|rest| rest.starts_with(' '))
    };
    let writes = &evidence.history.writes;
    let others: Vec<_> = writes.iter().filter(|w| !of_run(&w.content)).collect();
    let first = others.first()?;
    Some(Void::OtherRun {
        run: own.clone(),
        others: others.len(),
        all: writes.len(),
        write: first.name.clone(),
        content: first.content.chars().take(80).collect(),
    })
}

/// Returns the health checks that failed after the revert.
pub(super) fn not_recovered(run: &RunRecord) -> Vec<Reason> {
    match &run.after {
        Some(missing) => missing.iter().cloned().map(Reason::NotRecovered).collect(),
        None if run.phases.heal.is_some() || run.operation.is_some() => {
            vec![Reason::RecoveryNotChecked]
        }
        None => Vec::new(),
    }
}
