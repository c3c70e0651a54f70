//! One fault to one victim: what is expected, and what came of it.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Figures, Grade};
use crate::config::{Limit, Overrides};
use crate::verify::budget::Budget;
use crate::verify::judge::without_excuse;
use crate::verify::scenario::{Fault, Scenario, Target, checked_hold};
use crate::verify::verdict::Verdict;

/// A fault, its victim, what is expected, and what came of it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Cell {
    /// The fault's name, with its amount where that is not the usual one.
    pub fault: String,
    /// The victim.
    pub target: Target,
    /// The least that the cluster is to do.
    pub expect: Grade,
    /// How long the fault lasts, where that is not its usual time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold: Option<Limit>,
    /// The command that is under way as the fault strikes, if one is to be.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub during: Option<String>,
    /// What that has to have said before the fault strikes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
    /// Where it is done to a twin of the cluster: what that has otherwise than the cluster's file says.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub twin: Option<Overrides>,
    /// Whether it belongs to the short part of the matrix.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub short: bool,
    /// What came of it; none before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seen: Option<Seen>,
    /// What clients went through; none before, and where the run shows nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub figures: Option<Figures>,
}

/// What came of a cell.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Seen {
    /// The cluster got over it like this.
    Grade {
        /// How.
        grade: Grade,
        /// The run's name, which its evidence has.
        run: String,
        /// Why it is not a pass.
        reasons: Vec<String>,
    },
    /// The run shows nothing.
    Void {
        /// The run's name.
        run: String,
        /// Why.
        reasons: Vec<String>,
    },
    /// It cannot be done to this cluster; why.
    Missing(String),
}

impl Seen {
    /// What a run's verdict says.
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
    /// What is to be done.
    ///
    /// # Errors
    /// When there is no such fault, or it would be held for too long.
    pub fn scenario(&self) -> Result<Scenario, String> {
        let mut scenario = match &*self.fault {
            "restart" => Scenario::restart_load_balancer(),
            text => {
                let fault = text.parse();
                let fault = fault.map_err(|why| format!("{why}, or `restart`"))?;
                let target = self.target.clone();
                Scenario::new(Fault::Node { fault, target })
            }
        };
        if let Some(hold) = self.hold {
            scenario.hold = checked_hold(hold.0).map_err(|why| format!("`hold: {hold}`: {why}"))?;
        }
        Ok(scenario)
    }

    /// Notes what a run's verdict says, which was there after so long. A busy host makes nothing better: a run that is as expected in spite of one
    /// has shown that.
    pub fn note(&mut self, verdict: &Verdict, took: Duration) {
        let is_expected = |run: &Verdict| Grade::of(run).is_some_and(|grade| grade <= self.expect);
        let in_spite = without_excuse(verdict).filter(is_expected);
        let verdict = in_spite.as_ref().unwrap_or(verdict);
        let mut seen = Seen::of(verdict);
        if let Seen::Grade {
            grade: Grade::Returns,
            reasons,
            ..
        } = &mut seen
        {
            // A lost worker is held until its pods have moved, whatever the row says.
            let moves = verdict
                .budgets
                .iter()
                .any(|one| one.budget == Budget::PodsElsewhere);
            reasons.extend(self.too_short().filter(|_| !moves));
        }
        self.seen = Some(seen);
        self.figures = Figures::of(verdict, took);
    }

    /// What to tell where the fault is over before the outage that is expected has to be. Such a row is not refused: a shorter outage meets it.
    pub(super) fn too_short(&self) -> Option<String> {
        let (hold, needed) = (self.scenario().ok()?.hold, self.expect.shown_after()?);
        (hold <= needed).then(|| {
            let (hold, needed, expect) = (Limit(hold), Limit(needed), self.expect);
            format!("a fault of {hold} cannot show that an outage ends by itself within {expect}: give the row a `hold` of more than {needed}")
        })
    }

    /// What happens, in which amount, for how long, during what and where: with the victim it tells one cell from another.
    pub(super) fn what(&self) -> String {
        self.named("")
    }

    /// It in words, such as `power-cut of m1 during regent etcd defrag`.
    pub fn words(&self) -> String {
        self.named(&format!(" of {}", self.target))
    }

    fn named(&self, whom: &str) -> String {
        let scenario = self.scenario();
        let what = scenario.map_or_else(|_| self.fault.clone(), |scenario| scenario.what());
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
        format!("{what}{whom}{more}")
    }

    /// Whether there is something to do: a run that shows nothing is done again.
    pub fn is_open(&self) -> bool {
        matches!(self.seen, None | Some(Seen::Void { .. }))
    }

    /// Whether the cluster did what is expected, or cannot be asked to.
    pub fn is_fine(&self) -> bool {
        match &self.seen {
            Some(Seen::Grade { grade, .. }) => *grade <= self.expect,
            Some(Seen::Missing(_)) => true,
            Some(Seen::Void { .. }) | None => false,
        }
    }

    /// Why it is not as expected, or cannot be done.
    pub fn reasons(&self) -> &[String] {
        match &self.seen {
            Some(Seen::Missing(why)) => std::slice::from_ref(why),
            Some(Seen::Grade { reasons, .. } | Seen::Void { reasons, .. }) if !self.is_fine() => {
                reasons
            }
            _ => &[],
        }
    }

    /// What came of it, in a word or two.
    pub fn word(&self) -> String {
        let expect = self.expect;
        let said = |grade: &Grade| match grade {
            Grade::Outage(Limit(time)) => format!("back after {:.1} s", time.as_secs_f64()),
            grade => grade.to_string(),
        };
        match &self.seen {
            None => "not done".to_owned(),
            Some(Seen::Missing(_)) => "cannot be done".to_owned(),
            Some(Seen::Void { .. }) => "shows nothing".to_owned(),
            Some(Seen::Grade { grade, .. }) if *grade > expect => {
                format!("{}, WORSE than {expect}", said(grade))
            }
            // An outage has another length each time.
            Some(Seen::Grade { grade, .. })
                if *grade < expect && !matches!(grade, Grade::Outage(_)) =>
            {
                format!("{grade}, better than {expect}")
            }
            Some(Seen::Grade { grade, .. }) => said(grade),
        }
    }
}

/// A value as a heading has it: of a long one, such as a key, the beginning.
fn brief(value: &str) -> String {
    match value.char_indices().nth(20) {
        Some((end, _)) => format!("{}…", &value[..end]),
        None => value.to_owned(),
    }
}
