//! How often clients ask: as often as this machine carries beside the cluster. A cluster that clients keep from its work is no sick one.

use std::time::Duration;

use regent_load::Load;

/// So long the processors are watched each time. The calmest time counts: a cluster that was just made is busy now and then.
const LOOK: Duration = Duration::from_secs(1);

const LOOKS: usize = 3;

/// Samples a second of each probe, and how busy the processors may be without them. Measured on two processors that six idle nodes kept
/// busy for a third: 20 a second took half of them more, and the return of a lost node needs the rest.
const RATES: [(u32, f64); 2] = [(20, 0.2), (10, 0.25)];

/// The same beside a command, which needs processors as well. While five nodes were upgraded on two processors, 10 a second were served, and of 20
/// a second many were not, for 44 s.
const RATES_BESIDE_A_COMMAND: [(u32, f64); 2] = [(20, 0.1), (10, 0.25)];

/// On a machine that has less left than all of [`RATES`] want.
const SLOWEST: u32 = 5;

/// So busy the processors may be under the load: a node that returns, or a command, needs the rest. What an idle cluster takes says little of that. Two
/// processors that were calm enough for 20 a second never caught up with them after a node had returned.
const UNDER_LOAD: f64 = 0.5;

/// So many times as busy they are when a command has given a control plane of one node two more: 25 % under the load before that, 55 % afterwards.
const GROWN: f64 = 2.2;

/// What needs the processors beside the cluster and its clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReferencedFiles {
    Nothing,
    Command,
    /// A command that may make a control plane of one node highly available.
    Growth,
}

impl ReferencedFiles {
    /// What a share of the processors that is taken now may come to.
    fn expected(self, busy: f64) -> f64 {
        match self {
            Self::Growth => busy * GROWN,
            Self::Nothing | Self::Command => busy,
        }
    }
}

/// Returns the next lower rate where the processors were too busy at this one, if there is one.
pub(super) fn lower(rate_hz: u32, busy: f64, beside: ReferencedFiles) -> Option<u32> {
    let mut rates = RATES.iter().map(|(rate, _)| *rate).chain([SLOWEST]);
    rates.find(|lower| *lower < rate_hz && beside.expected(busy) > UNDER_LOAD)
}

/// Returns the load that fits, and the share of the processors that the cluster takes by itself.
pub(super) async fn fitting(beside: ReferencedFiles) -> (Load, f64) {
    let mut calmest = 1.0_f64;
    for _ in 0..LOOKS {
        let before = processors();
        tokio::time::sleep(LOOK).await;
        // Without a `/proc/stat` nothing speaks against the usual load.
        let taken = before.zip(processors());
        calmest = calmest.min(taken.map_or(0.0, |(before, after)| before.busy_until(after)));
    }
    (first(calmest, beside), calmest)
}

/// Returns how often clients ask for a baseline, and so in every run that is ever compared with it: with as much to spare as beside a command. At 20 a
/// second on two processors that were just calm enough for it, they were over 90 % busy, and 3 of 20 runs missed a budget; at 5 none of 20 did.
pub async fn lasting_rate_hz() -> u32 {
    fitting(ReferencedFiles::Command).await.0.rate_hz
}

fn first(busy: f64, beside: ReferencedFiles) -> Load {
    let rates = match beside {
        ReferencedFiles::Command | ReferencedFiles::Growth => RATES_BESIDE_A_COMMAND,
        ReferencedFiles::Nothing => RATES,
    };
    let rate = rates
        .into_iter()
        .find(|(_, most)| beside.expected(busy) < *most);
    Load {
        rate_hz: rate.map_or(SLOWEST, |(rate, _)| rate),
        ..Load::default()
    }
}

/// Times of all processors together since the machine's start, in ticks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Processors {
    all: u64,
    idle: u64,
    /// What the host of a virtual machine gave to others while there was work here.
    stolen: u64,
}

pub(super) fn processors() -> Option<Processors> {
    parse(&std::fs::read_to_string("/proc/stat").ok()?)
}

/// Reads the text of `/proc/stat` (proc_stat(5)): user, nice, system, idle, iowait, irq, softirq, steal.
fn parse(text: &str) -> Option<Processors> {
    let words = text.lines().next()?.strip_prefix("cpu ")?;
    let times: Vec<u64> = words
        .split_whitespace()
        .take(8)
        .map_while(|word| word.parse().ok())
        .collect();
    Some(Processors {
        all: times.iter().sum(),
        idle: times.get(3)? + times.get(4)?,
        // Kernels before 2.6.11 have none.
        stolen: times.get(7).copied().unwrap_or(0),
    })
}

impl Processors {
    /// The share of all processors' time in which they had something to do.
    pub(super) fn busy_until(self, after: Self) -> f64 {
        1.0 - self.share(after, |times| times.idle)
    }

    /// The share of all processors' time that was taken from this machine.
    pub(super) fn stolen_until(self, after: Self) -> f64 {
        self.share(after, |times| times.stolen)
    }

    fn share(self, after: Self, of: impl Fn(&Self) -> u64) -> f64 {
        let all = after.all.saturating_sub(self.all).max(1);
        let part = of(&after).saturating_sub(of(&self)).min(all);
        part as f64 / all as f64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_machine_is_asked_less() {
        let rates = |beside| [0.0, 0.19, 0.24, 0.3, 1.0].map(|busy| first(busy, beside).rate_hz);
        assert_eq!(rates(ReferencedFiles::Nothing), [20, 20, 10, 5, 5]);
        assert_eq!(rates(ReferencedFiles::Command), [20, 10, 10, 5, 5]);
    }

    #[test]
    fn a_load_that_leaves_too_little_is_lowered_step_by_step() {
        let at = |busy| [20, 10, 5].map(|rate_hz| lower(rate_hz, busy, ReferencedFiles::Command));
        assert_eq!(at(0.5), [None; 3]);
        assert_eq!(at(0.51), [Some(10), Some(5), None]);
    }

    /// One node carried 10 a second, and the three that it became were without service for 84 s.
    #[test]
    fn room_is_left_for_nodes_that_may_come() {
        assert_eq!(first(0.08, ReferencedFiles::Growth).rate_hz, 10);
        assert_eq!(lower(10, 0.2, ReferencedFiles::Growth), None);
        assert_eq!(lower(10, 0.3, ReferencedFiles::Growth), Some(5));
    }

    #[test]
    fn what_others_took_is_no_idle_time() {
        let at = |idle, steal| parse(&format!("cpu  10 0 10 {idle} 5 0 0 {steal} 0 0\ncpu0 1\n"));
        let (before, after) = (at(100, 0).unwrap(), at(160, 40).unwrap());
        assert_eq!(before.busy_until(after), 0.4);
        assert_eq!(before.stolen_until(after), 0.4);
        assert_eq!(before.busy_until(before), 1.0);
        assert_eq!(parse("intr 1"), None);
    }
}
