//! The times in which a node could not serve its pods, whatever the API said about them.

use std::collections::BTreeMap;
use std::time::Duration;

use regent_infra::fault::{Effect, Fault};

use super::timeline::Timeline;
use crate::clock::Moment;
use crate::evidence::RunRecord;
use crate::observation::{Observation, Occurrence};
use crate::spans::{NEVER, Span};

/// Pod statuses that arrive this soon after a loss were written before it. A kubelet also renews its Lease this often.
const IN_FLIGHT: Duration = Duration::from_secs(10);

/// A kubelet that has booted reports its status within this time of its first heartbeat.
const FIRST_STATUS: Duration = Duration::from_secs(30);

/// The loss of one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Loss {
    pub(super) node: String,
    pub(super) from: Moment,
    /// When the node was started, resumed or reconnected; [`NEVER`] if it was not.
    pub(super) to: Moment,
    /// Whether the node's containers died, so that they stay unreachable until they are restarted.
    pub(super) kills: bool,
}

impl Loss {
    pub(super) fn span(&self) -> Span {
        (self.from, self.to)
    }

    /// The last moment at which a pod's status may still describe the time before the loss.
    pub(super) fn stale_until(&self) -> Moment {
        self.to.min(self.from.after(IN_FLIGHT))
    }
}

/// The losses of each node.
pub(super) struct Losses<'a>(BTreeMap<&'a str, Vec<&'a Loss>>);

impl<'a> Losses<'a> {
    pub(super) fn of(&self, node: &str) -> impl Iterator<Item = &'a Loss> + use<'a, '_> {
        let losses = self.0.get(node).map_or(&[][..], Vec::as_slice);
        losses.iter().copied()
    }

    /// The start of the node's last loss up to `at`, if the node had not returned by then.
    pub(super) fn since(&self, node: &str, at: Moment) -> Option<Moment> {
        let open = self.of(node).filter(|it| it.from <= at && at <= it.to);
        open.map(|loss| loss.from).min()
    }
}

pub(super) fn by_node(losses: &[Loss]) -> Losses<'_> {
    let mut by_node: BTreeMap<&str, Vec<&Loss>> = BTreeMap::new();
    for loss in losses {
        by_node.entry(&loss.node).or_default().push(loss);
    }
    Losses(by_node)
}

/// Returns the losses that the fault caused, and those that the hypervisor reported.
pub(super) fn of_run(run: &RunRecord, events: &[Observation]) -> Vec<Loss> {
    let Some(fault) = run.phases.fault else {
        return Vec::new();
    };
    let changes = || {
        events.iter().filter_map(|event| match &event.what {
            Occurrence::Domain { node, change, .. } => Some((event.at, &**node, &**change)),
            _ => None,
        })
    };
    let back = |node: &str, after: Moment| {
        let mut own = changes().filter(|(at, of, _)| *of == node && *at >= after);
        let found = own.find(|(_, _, change)| matches!(*change, "started" | "resumed"));
        found.map_or(NEVER, |(at, ..)| at)
    };
    let mut losses = Vec::new();
    // A fault within a node hits one component or resource, and not the node's containers.
    let outside = Fault::named(&run.fault.kind).filter(|it| matches!(it, Fault::Outside(_)));
    let effect = outside.map(|fault| fault.about().effect);
    for node in run.fault.hit() {
        let (back, heal) = (back(node.as_str(), fault), run.phases.heal.unwrap_or(NEVER));
        let (to, kills) = match effect {
            Some(Effect::Off) => (back.min(heal), true),
            Some(Effect::Momentary) => (fault, true),
            Some(Effect::Paused) if back != NEVER => (back, false),
            Some(Effect::Paused | Effect::Unreachable) => (back.min(heal), false),
            // The pods keep running, and packet faults spare their traffic. The API shows any effect on them.
            Some(Effect::Degraded) | None => continue,
        };
        losses.push(Loss {
            node: node.to_string(),
            from: fault,
            to,
            kills,
        });
    }
    let start = run.phases.command.unwrap_or(fault);
    for (at, node, change) in changes().filter(|(at, ..)| *at >= start) {
        let kills = matches!(change, "stopped" | "destroyed" | "crashed");
        let is_known = |loss: &Loss| {
            loss.node == node && loss.kills == kills && loss.from <= at && at <= loss.to
        };
        if (kills || change == "suspended") && !losses.iter().any(is_known) {
            losses.push(Loss {
                node: node.to_owned(),
                from: at,
                to: back(node, at),
                kills,
            });
        }
    }
    losses
}

/// Adds the losses that only the API shows: a kubelet stopped reporting, or reported another boot. Such a loss counts
/// from the kubelet's last heartbeat.
pub(super) fn with_inferred(mut losses: Vec<Loss>, timeline: &Timeline<'_>) -> Vec<Loss> {
    let mut inferred = Vec::new();
    for (&node, versions) in &timeline.nodes {
        if losses.iter().any(|known| known.node == node) {
            continue;
        }
        for (before, now) in versions.iter().zip(versions.iter().skip(1)) {
            let boots = [&before.state.boot_id, &now.state.boot_id];
            let kills = boots[0] != boots[1] && boots.iter().all(|id| !id.is_empty());
            let fell_silent = now.state.silent && !before.state.silent;
            let heartbeat = last_heartbeat(timeline, node, now.from);
            // Without a silence to date it by, a boot cannot be ordered against the pods' statuses.
            let kills = kills && heartbeat.is_some();
            if now.from >= timeline.window.0 && (kills || fell_silent) {
                inferred.push(Loss {
                    node: node.to_owned(),
                    from: heartbeat.unwrap_or(now.from).max(timeline.window.0),
                    to: if kills { now.from } else { now.to },
                    kills,
                });
            }
        }
    }
    losses.append(&mut inferred);
    losses
}

/// The heartbeat that preceded the silence which the API reported `at`.
fn last_heartbeat(timeline: &Timeline<'_>, node: &str, at: Moment) -> Option<Moment> {
    let series = timeline.leases.get(&*format!("kube-node-lease/{node}"))?;
    series.iter().rev().find_map(|version| {
        let renewed = version.state.renewed?;
        let is_silence = at.since(renewed) > IN_FLIGHT && version.to > renewed.after(IN_FLIGHT);
        (is_silence && version.to.after(FIRST_STATUS) >= at).then_some(renewed)
    })
}
