//! A check's measurements, as `verdict.json` has them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The measurements of one of the user's checks, from the fault to the end of the run.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub struct CheckReport {
    /// The check's name.
    pub name: String,
    /// `http`, `tcp`, `exec` or `ledger`.
    pub kind: String,
    /// The URL without its credentials, the address, or the program without its arguments.
    pub target: String,
    /// The nodes on which the connections started, in the order of use, or `host`.
    pub from: Vec<String>,
    /// The interval between attempts.
    pub every_ms: u64,
    /// The number of attempts, without those whose node was lost.
    pub attempts: u64,
    /// The number of those that failed.
    pub failed: u64,
    /// The longest wait from the start of a failed or slow attempt until a success. None if it did not end.
    pub outage_ms: Option<f64>,
    /// The start of that wait, from the fault.
    pub outage_at_ms: f64,
    /// The longest time between two attempts around the outage, by which the real outage may differ.
    pub resolution_ms: f64,
    /// The limit on the outage.
    pub budget_ms: Option<u64>,
    /// The highest share of failed attempts in any 30 s.
    pub failed_share: f64,
    /// The limit on that share.
    pub failed_limit: Option<f64>,
    /// The time from the first failed attempt to the last one.
    pub degraded_ms: f64,
    /// The longest time in which the check could not run; 0 if it always could.
    pub unobserved_ms: f64,
    /// The number of failures by cause: `timeout`, `refused`, `dns`, `http503`, `exit1`…
    pub failures: BTreeMap<String, u64>,
    /// The message or output of the first failure.
    pub first_failure: Option<String>,
    /// The outcome of a ledger check's writes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ledger: Option<CheckLedger>,
    /// Whether the check was measured and met all its limits.
    pub held: bool,
    /// This check's share of the verdict's reasons.
    pub reasons: Vec<String>,
}

/// The outcome of a ledger check's writes, over the whole run.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub struct CheckLedger {
    /// The number of writes.
    pub writes: u64,
    /// The number of writes whose command exited with 0.
    pub acknowledged: u64,
    /// The number of writes that failed or timed out, and so may or may not be stored.
    pub indeterminate: u64,
    /// The number of those that the list has.
    pub indeterminate_stored: u64,
    /// Whether the records were listed at the end. If not, no loss is known.
    pub listed: bool,
    /// The number of acknowledged records that the list lacks.
    pub lost: u64,
    /// The first hundred of them.
    pub lost_records: Vec<u64>,
}

impl CheckReport {
    /// Whether the outage did not end, or exceeded the budget.
    pub(crate) fn is_over_budget(&self) -> bool {
        let exceeds = |ms: f64| self.budget_ms.is_some_and(|budget| ms > budget as f64);
        self.outage_ms.is_none_or(exceeds)
    }

    /// Whether more attempts failed than the check allows.
    pub(crate) fn fails_too_often(&self) -> bool {
        self.failed_limit
            .is_some_and(|limit| self.failed_share > limit)
    }

    /// The number of acknowledged records that were lost.
    pub(crate) fn lost(&self) -> u64 {
        self.ledger.as_ref().map_or(0, |ledger| ledger.lost)
    }
}
