//! What a run's surroundings say: whether anybody else had a hand in it, what became of the nodes that were not hit,
//! and whether the evidence is of one run.

use std::collections::BTreeSet;

use super::reason::{Offset, Reason, Void};
use crate::verify::evidence::{Evidence, RunRecord};
use crate::verify::history::Covered;
use crate::verify::observation::{Observation, Occurrence};
use crate::verify::outage::Window;

/// Faults after which the domain of the node must not run until they are reverted.
const ENDS_DOMAIN: [&str; 4] = ["power-cut", "kill", "stop", "pause"];

/// Says what changed the cluster's nodes besides the fault: the node that was hit was started before its time, or
/// another one was stopped or started.
pub(super) fn meddling(evidence: &Evidence) -> Vec<Void> {
    let run = &evidence.run;
    let (Some(fault), Some(_)) = (run.phases.fault, run.fault.node.as_ref()) else {
        return Vec::new();
    };
    let is_hit = |node: &str| run.fault.hit().any(|hit| hit.as_str() == node);
    let hold = Window {
        from: run.phases.applied.unwrap_or(fault),
        to: run.phases.heal.unwrap_or(run.phases.end),
    };
    let stays_off = ENDS_DOMAIN.contains(&run.fault.kind.as_str());
    // One that was reset is back by itself, and one that loses packets is there now and then.
    let stays_away = stays_off || run.fault.kind == "link-down";
    let load = Window {
        from: run.phases.load,
        to: run.phases.end,
    };
    let mut reasons = Vec::new();
    // A node that lives without its link has to become Ready again only after the revert.
    let mut lost = BTreeSet::new();
    // A command starts and ends nodes as it likes, and brings back whom it finds dead.
    let left_alone = |event: &&Observation| run.phases.command.is_none_or(|begun| event.at < begun);
    for event in evidence.events.iter().filter(left_alone) {
        let (at, held) = (Offset(event.at.millis_from(fault)), hold.contains(event.at));
        match &event.what {
            Occurrence::Domain {
                node,
                change,
                running,
            } => {
                let own = is_hit(node);
                // The word `shutdown` comes before an end that is meant.
                let revived = *running && change != "shutdown";
                if own && revived && stays_off && held {
                    let (node, change) = (node.clone(), change.clone());
                    reasons.push(Void::RevertedEarly { node, change, at });
                }
                if !own && load.contains(event.at) {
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

/// Whether the run's command worked on a node when this was seen of it, and was not done with it before it was Ready again. A fault alone works on
/// nobody.
fn is_worked_on(evidence: &Evidence, seen: usize, node: &str) -> bool {
    let run = &evidence.run;
    let by_command = run.operation.is_some() || run.phases.command.is_some();
    let (before, after) = evidence.events.split_at(seen);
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

/// Says which nodes that were not hit did not stay Ready. Who has just joined need not be yet, nor who is upgraded where he is.
pub(super) fn bystanders(evidence: &Evidence) -> Vec<Reason> {
    let run = &evidence.run;
    let Some(fault) = run.phases.fault else {
        return Vec::new();
    };
    let hit = run.hit(&evidence.events);
    let (mut seen, mut told) = (BTreeSet::new(), BTreeSet::new());
    let mut reasons = Vec::new();
    for (place, event) in evidence.events.iter().enumerate() {
        let Occurrence::Node { node, ready } = &event.what else {
            continue;
        };
        // Its kubelet says itself that it is not ready yet.
        let joins = seen.insert(node) && event.at >= fault && ready == "False";
        let bystander = !hit.iter().any(|hit| hit.as_str() == node) && ready != "True" && !joins;
        let suffers = bystander && !is_worked_on(evidence, place, node);
        if suffers && event.at >= fault && told.insert(node) {
            reasons.push(Reason::BystanderNotReady {
                node: node.clone(),
                ready: ready.clone(),
                at: Offset(event.at.millis_from(fault)),
            });
        }
    }
    reasons
}

/// Says which API servers had no load: what became of their clients was not seen.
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

/// Says what was wrong with the command that was run; of one that was under way as the fault struck, what still was after the fault.
pub(super) fn failed(run: &RunRecord) -> Option<String> {
    run.operation.as_ref().or(run.during.last())?.failure()
}

/// Says whether the history is of another run: every write carries the name of the run that made it.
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

/// Says which preconditions did not hold again after the revert.
pub(super) fn not_as_before(run: &RunRecord) -> Vec<Reason> {
    match &run.after {
        Some(missing) => missing.iter().cloned().map(Reason::NotRecovered).collect(),
        None if run.phases.heal.is_some() || run.operation.is_some() => {
            vec![Reason::RecoveryNotChecked]
        }
        None => Vec::new(),
    }
}
