//! Groups the steps of `up` into a short list of phases. Pure: it turns events into lines and spinner texts.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use regent_model::event::Event;

use super::line::{duration, line, prefix};

/// Without spinners, a long phase prints a progress line at most this often.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(20);

const BUILD: &str = "building the node image";

/// The phase of steps that [`PHASES`] does not list.
const OTHER: &str = "repairing nodes";

/// Each phase with the names of its steps.
const PHASES: [(&str, &[&str]); 13] = [
    ("starting nodes", &["start", "configure", "connectivity"]),
    ("loading images", &["images"]),
    (
        "waiting for the control plane",
        &["await kubeadm", "await etcd", "await API"],
    ),
    (
        "setting up the control plane",
        &[
            "certificate authority",
            "load balancer",
            "found etcd",
            "init",
            "kubeconfig",
        ],
    ),
    (
        "joining nodes",
        &["join etcd", "join control plane", "join worker"],
    ),
    (
        "removing nodes",
        &[
            "drain",
            "forget member",
            "delete node",
            "remove",
            "set aside",
        ],
    ),
    (
        "restoring etcd",
        &["revive etcd", "recover etcd", "restore"],
    ),
    (
        "moving to the control plane endpoint",
        &["save", "serving certificate", "endpoint", "repoint"],
    ),
    ("upgrading nodes", &["upgrade"]),
    ("updating certificates", &["renew certificates", "trust"]),
    (
        "applying settings",
        &[
            "configuration",
            "kubelet access",
            "reconfigure",
            "reconfigure etcd",
            "clear alarm",
            "add-ons",
            "labels",
            "manifests",
        ],
    ),
    ("installing add-ons", &["install add-ons"]),
    ("waiting until the cluster is healthy", &["settle"]),
];

fn phase_of(step: &str) -> &'static str {
    let listed = PHASES.iter().find(|(_, steps)| steps.contains(&step));
    listed.map_or(OTHER, |(phase, _)| phase)
}

/// A phase that has started and is not yet reported as done.
#[derive(Debug, Default)]
struct Phase {
    started: Duration,
    /// When its latest step finished.
    finished: Duration,
    /// When it last printed a line.
    reported: Duration,
    /// Its running steps, such as `m2: join control plane`.
    running: BTreeSet<String>,
    /// The nodes that it has worked on.
    nodes: BTreeSet<String>,
}

/// The open phases. A phase ends when it has no running step and a step of another phase starts.
#[derive(Debug)]
pub(super) struct Phases {
    open: BTreeMap<&'static str, Phase>,
    /// Whether spinners show the running steps. Otherwise lines report each start and occasional progress.
    has_spinners: bool,
}

impl Phases {
    pub(super) fn new(has_spinners: bool) -> Self {
        Self {
            open: BTreeMap::new(),
            has_spinners,
        }
    }

    /// Takes an event that happened `now` after the command's start, and returns the lines to print.
    pub(super) fn take(&mut self, event: &Event, now: Duration) -> Vec<String> {
        match event {
            Event::BuildStarted { derivation } => self.start(BUILD, derivation.clone(), None, now),
            Event::BuildFinished { derivation, .. } => self.finish(BUILD, derivation, now),
            Event::StepStarted { step, node } => {
                let name = node.as_ref().map(ToString::to_string);
                self.start(phase_of(step), format!("{}{step}", prefix(node)), name, now)
            }
            Event::StepFinished { step, node, .. } | Event::StepUnchanged { step, node } => {
                self.finish(phase_of(step), &format!("{}{step}", prefix(node)), now)
            }
            Event::Progress { .. } | Event::Domain { .. } => Vec::new(),
            _ => line(event).into_iter().collect(),
        }
    }

    /// Each open phase with the text of its spinner.
    pub(super) fn spinners(&self) -> impl Iterator<Item = (&'static str, String)> {
        self.open
            .iter()
            .map(|(name, phase)| match phase.running.is_empty() {
                true => (*name, (*name).to_owned()),
                false => (*name, format!("{name} ({})", list(&phase.running))),
            })
    }

    /// Ends all phases. A step that still runs has failed or was interrupted.
    pub(super) fn close(&mut self) -> Vec<String> {
        let mut lines = self.close_idle(None);
        for (name, phase) in std::mem::take(&mut self.open) {
            lines.push(format!("{name}: not finished ({})", list(&phase.running)));
        }
        lines
    }

    fn start(
        &mut self,
        name: &'static str,
        step: String,
        node: Option<String>,
        now: Duration,
    ) -> Vec<String> {
        let mut lines = self.close_idle(Some(name));
        if !self.has_spinners && !self.open.contains_key(name) {
            lines.push(format!("{name} …"));
        }
        let phase = self.open.entry(name).or_insert_with(|| Phase {
            started: now,
            reported: now,
            ..Phase::default()
        });
        phase.running.insert(step);
        phase.nodes.extend(node);
        lines
    }

    fn finish(&mut self, name: &str, step: &str, now: Duration) -> Vec<String> {
        let Some(phase) = self.open.get_mut(name) else {
            return Vec::new();
        };
        phase.running.remove(step);
        phase.finished = now;
        if self.has_spinners || now.saturating_sub(phase.reported) < PROGRESS_INTERVAL {
            return Vec::new();
        }
        phase.reported = now;
        vec![format!("  {step} done")]
    }

    /// Ends the phases without a running step, other than `except`.
    fn close_idle(&mut self, except: Option<&str>) -> Vec<String> {
        let mut lines = Vec::new();
        self.open.retain(|name, phase| {
            let is_done = phase.running.is_empty() && except != Some(*name);
            if is_done {
                let took = duration(phase.finished.saturating_sub(phase.started));
                lines.push(match phase.nodes.is_empty() {
                    true => format!("{name}: done in {took}"),
                    false => format!("{name}: done in {took} ({})", list(&phase.nodes)),
                });
            }
            !is_done
        });
        lines
    }
}

fn list(items: &BTreeSet<String>) -> String {
    let items: Vec<_> = items.iter().map(String::as_str).collect();
    items.join(", ")
}

#[cfg(test)]
mod tests {
    use regent_model::fixture::planned;
    use regent_reconcile as reconcile;

    use super::*;

    fn started(step: &str, node: &str) -> Event {
        Event::StepStarted {
            step: step.to_owned(),
            node: node.parse().ok(),
        }
    }

    fn finished(step: &str, node: &str) -> Event {
        Event::StepFinished {
            step: step.to_owned(),
            node: node.parse().ok(),
            elapsed: Duration::ZERO,
        }
    }

    /// Feeds events, each with its time in seconds, and returns all lines.
    fn lines(phases: &mut Phases, events: impl IntoIterator<Item = (u64, Event)>) -> Vec<String> {
        let events = events.into_iter();
        events
            .flat_map(|(at, event)| phases.take(&event, Duration::from_secs(at)))
            .collect()
    }

    #[test]
    fn a_new_cluster_takes_four_phases() {
        let mut phases = Phases::new(true);
        let actions = reconcile::steps(&planned(|_| {}));
        let events = actions.iter().flat_map(|action| {
            let node = action.node().map_or("", |node| node.as_str());
            [
                (0, started(action.name(), node)),
                (0, finished(action.name(), node)),
            ]
        });
        let mut lines = lines(&mut phases, events);
        lines.extend(phases.close());
        let names: Vec<_> = lines
            .iter()
            .filter_map(|line| line.split(':').next())
            .collect();
        assert_eq!(
            names,
            [
                "starting nodes",
                "setting up the control plane",
                "joining nodes",
                "waiting until the cluster is healthy"
            ]
        );
    }

    #[test]
    fn plain_output_shows_starts_slow_progress_warnings_and_the_failed_step() {
        let mut phases = Phases::new(false);
        let events = [
            (0, started("start", "m1")),
            (0, started("start", "m2")),
            (2, finished("start", "m1")),
            (25, finished("start", "m2")),
            (
                26,
                Event::Warning {
                    text: "slow".into(),
                },
            ),
            (27, started("init", "m1")),
        ];
        assert_eq!(
            lines(&mut phases, events),
            [
                "starting nodes …",
                "  m2: start done",
                "warning: slow",
                "starting nodes: done in 25.0 s (m1, m2)",
                "setting up the control plane …",
            ]
        );
        let spinners: Vec<_> = phases.spinners().map(|(_, text)| text).collect();
        assert_eq!(spinners, ["setting up the control plane (m1: init)"]);
        assert_eq!(
            phases.close(),
            ["setting up the control plane: not finished (m1: init)"]
        );
        assert_eq!(phases.close(), [""; 0]);
    }
}
