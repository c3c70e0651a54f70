//! A cell of a matrix: one fault on one target, with its expected and actual result.

use std::time::Duration;

use regent_model::config::{Limit, Overrides};
use regent_model::plan::{NodeRole, Plan};
use serde::{Deserialize, Serialize};

use super::secrets::Original;
use super::{CheckFigures, Figures, Grade};
use crate::budget::Budget;
use crate::clock::millis;
use crate::judge::{ReasonKind, ignoring_busy_host};
use crate::scenario::{Fault, RESTART, RESTART_STORED, Scenario, Target, checked_hold};
use crate::verdict::Verdict;
use crate::workload_impact::WorkloadImpact;

/// One fault on one target, with its expected and actual result.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Cell {
    /// The fault's name, with its argument if it has one.
    pub fault: String,
    /// The target.
    pub target: Target,
    /// The worst acceptable result.
    pub expect: Grade,
    /// What replaces it on a cluster with two load balancer nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub with_standby: Option<Grade>,
    /// How long the fault is held, if not for the default time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold: Option<Limit>,
    /// The command that is running when the fault is injected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub during: Option<String>,
    /// The text that the command must print before the fault is injected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
    /// The keys of `cluster.yaml` to override, if the cell runs on a twin.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub twin: Option<Overrides>,
    /// Where the cell's secrets are, if `during`, `after` or `twin` is redacted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) original: Option<Original>,
    /// Whether it belongs to the short part of the matrix.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub short: bool,
    /// Whether it fails if it cannot run. That holds for a user's own file, which was written for this cluster.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub required: bool,
    /// The result, once the cell has run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seen: Option<Seen>,
    /// The void runs before that result.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub repeated: Vec<Seen>,
    /// The measurements, once the cell has a run that is not void.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub figures: Option<Figures>,
    /// The results of the user's checks in that run.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub checks: Vec<CheckFigures>,
    /// The longest outage of the user's Services in that run, in words.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workloads: Option<String>,
}

/// The result of a cell.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Seen {
    /// The run was graded.
    Grade {
        /// The grade.
        grade: Grade,
        /// The run's name, which is also its directory.
        run: String,
        /// Why the run did not pass.
        reasons: Vec<String>,
    },
    /// The run was void.
    Void {
        /// The run's name.
        run: String,
        /// Why it was void.
        reasons: Vec<String>,
    },
    /// The cell is unsupported on this cluster, for this reason.
    Missing(String),
}

impl Seen {
    /// The result that a verdict amounts to.
    pub fn of(verdict: &Verdict) -> Self {
        let (run, reasons) = (verdict.run.clone(), verdict.reasons.clone());
        match Grade::of(verdict) {
            Some(grade) => Self::Grade {
                grade,
                run,
                reasons,
            },
            None => Self::Void { run, reasons },
        }
    }
}

impl Cell {
    /// The cell's scenario.
    ///
    /// # Errors
    /// If the fault is unknown, or its hold is too long.
    pub fn scenario(&self) -> Result<Scenario, String> {
        let mut scenario = match &*self.fault {
            RESTART | RESTART_STORED => Scenario::restart_load_balancer(),
            text => {
                let name = text.split(' ').next().unwrap_or(text);
                let fault = text
                    .parse()
                    .map_err(|why| match regent_infra::fault::Fault::named(name) {
                        Some(_) => why,
                        None => format!("{why} or {RESTART}"),
                    })?;
                let target = self.target.clone();
                Scenario::new(Fault::Node { fault, target })
            }
        };
        if let Some(hold) = self.hold {
            scenario.hold = checked_hold(hold.0).map_err(|why| format!("`hold: {hold}`: {why}"))?;
        }
        Ok(scenario)
    }

    /// Sets what is expected of this cluster.
    pub fn adapt_to(&mut self, plan: &Plan) {
        if plan.nodes_with(NodeRole::LoadBalancer).count() > 1 {
            self.expect = self.with_standby.unwrap_or(self.expect);
        }
    }

    /// Records the result of a run that `took` so long. A busy host can only make results worse, so a run that is as
    /// expected in spite of one counts.
    pub fn note(&mut self, verdict: &Verdict, took: Duration) {
        let is_expected = |run: &Verdict| Grade::of(run).is_some_and(|grade| grade <= self.expect);
        let in_spite = ignoring_busy_host(verdict).filter(is_expected);
        let verdict = in_spite.as_ref().unwrap_or(verdict);
        let mut seen = Seen::of(verdict);
        if let Seen::Grade {
            grade,
            run,
            reasons,
        } = seen.clone()
            && !self.is_decided_by(verdict, grade)
        {
            seen = Seen::Void { run, reasons };
        }
        if let Seen::Grade {
            grade: Grade::Returns,
            reasons,
            ..
        } = &mut seen
        {
            // A lost worker is held until its pods have moved, regardless of the row's hold.
            let moves = verdict
                .budgets
                .iter()
                .any(|one| one.budget == Budget::PodsElsewhere);
            reasons.extend(self.too_short().filter(|_| !moves));
        }
        let earlier = self.seen.replace(seen);
        self.repeated
            .extend(earlier.filter(|it| matches!(it, Seen::Void { .. })));
        self.figures = Figures::of(verdict, took).filter(|_| self.is_graded());
        self.checks = (self.figures).map_or_else(Vec::new, |_| CheckFigures::of(verdict));
        let impact = self.figures.and(verdict.workloads.as_ref());
        self.workloads = impact.and_then(WorkloadImpact::worst_outage);
    }

    /// Whether a run of this grade decides the cell. What was not measured may have been worse than expected. An outage
    /// that is longer than expected may have been short enough on a calm host.
    fn is_decided_by(&self, verdict: &Verdict, grade: Grade) -> bool {
        match (self.expect, verdict.outage_without_stalls_ms) {
            _ if grade <= self.expect => verdict.count(ReasonKind::Unmeasured) == 0,
            (Grade::Outage(Limit(longest)), Some(calm_ms)) => {
                let missed = verdict.budgets.iter().filter(|it| !it.held);
                let mut lengths = missed.filter_map(|it| it.measured_ms);
                calm_ms > millis(longest) || lengths.all(|ms| ms <= millis(longest))
            }
            _ => true,
        }
    }

    /// Advice for a row whose hold is shorter than its expected outage. The row is valid: a shorter outage passes.
    pub(super) fn too_short(&self) -> Option<String> {
        let (hold, needed) = (self.scenario().ok()?.hold, self.expect.shown_after()?);
        (hold <= needed).then(|| {
            let (hold, needed, expect) = (Limit(hold), Limit(needed), self.expect);
            format!("a fault of {hold} cannot show that an outage ends by itself within {expect}: give the row a `hold` of more than {needed}")
        })
    }

    /// The fault with its argument, hold, command and twin. Together with the target, it identifies a cell.
    pub(super) fn fault_description(&self) -> String {
        self.describe(Scenario::fault_label, "")
    }

    /// Describes the cell, such as `power-cut of m1 during regent etcd defrag`. JUnit test cases have this name.
    pub fn words(&self) -> String {
        self.describe(Scenario::fault_description, &format!(" of {}", self.target))
    }

    /// Like [`words`](Self::words), with the fault's name that users see.
    pub fn label(&self) -> String {
        self.describe(Scenario::fault_label, &format!(" of {}", self.target))
    }

    fn describe(&self, name: fn(&Scenario) -> String, target: &str) -> String {
        let what = self
            .scenario()
            .map_or_else(|_| self.fault.clone(), |scenario| name(&scenario));
        let during = self.during.as_ref().map(|command| {
            let words: Vec<_> = command.split_whitespace().collect();
            format!(" during {}", words.join(" "))
        });
        let after = self.after.as_ref().map(|cue| format!(" after \"{cue}\""));
        let twin = self.twin.as_ref().map(|twin| {
            let keys = twin
                .iter()
                .map(|(key, value)| format!("{key}: {}", brief(value)));
            format!(" in a twin {{{}}}", keys.collect::<Vec<_>>().join(", "))
        });
        let more: String = [during, after, twin].into_iter().flatten().collect();
        format!("{what}{target}{more}")
    }

    pub(super) fn is_graded(&self) -> bool {
        matches!(self.seen, Some(Seen::Grade { .. }))
    }

    /// Whether the cell is unsupported, and need not run.
    pub(crate) fn is_skipped(&self) -> bool {
        matches!(self.seen, Some(Seen::Missing(_))) && !self.required
    }

    /// Whether the cell must still run. A void run is repeated.
    pub fn is_open(&self) -> bool {
        matches!(self.seen, None | Some(Seen::Void { .. }))
    }

    /// Whether the result is as expected or better, or the cell is skipped.
    pub fn is_as_expected(&self) -> bool {
        match &self.seen {
            Some(Seen::Grade { grade, .. }) => *grade <= self.expect,
            Some(Seen::Missing(_)) => !self.required,
            Some(Seen::Void { .. }) | None => false,
        }
    }

    /// Why the result is not as expected, or why the cell is unsupported.
    pub fn reasons(&self) -> &[String] {
        match &self.seen {
            Some(Seen::Missing(why)) => std::slice::from_ref(why),
            Some(Seen::Grade { reasons, .. } | Seen::Void { reasons, .. })
                if !self.is_as_expected() =>
            {
                reasons
            }
            _ => &[],
        }
    }

    /// The result in a few words.
    pub fn word(&self) -> String {
        let expect = self.expect;
        let describe = |grade: &Grade| match grade {
            Grade::Outage(Limit(time)) => format!("back after {:.1} s", time.as_secs_f64()),
            grade => grade.to_string(),
        };
        match &self.seen {
            None => "not run".to_owned(),
            Some(Seen::Missing(_)) if self.required => "CANNOT RUN".to_owned(),
            Some(Seen::Missing(_)) => "unsupported".to_owned(),
            Some(Seen::Void { .. }) => "void".to_owned(),
            Some(Seen::Grade { grade, .. }) if *grade > expect => {
                format!("{}, WORSE than {expect}", describe(grade))
            }
            // An outage always differs from its limit, so "better" would say nothing.
            Some(Seen::Grade { grade, .. })
                if *grade < expect && !matches!(grade, Grade::Outage(_)) =>
            {
                format!("{grade}, better than {expect}")
            }
            Some(Seen::Grade { grade, .. }) => describe(grade),
        }
    }
}

/// Shortens a long value, such as a key, for a heading.
fn brief(value: &str) -> String {
    match value.char_indices().nth(20) {
        Some((end, _)) => format!("{}…", &value[..end]),
        None => value.to_owned(),
    }
}
