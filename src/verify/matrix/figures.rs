//! The main measurements of a cell.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::sample::Probe;
use crate::summary::{length, milliseconds, seconds};
use crate::verdict::{Ruling, Verdict};

/// The outage and latency that clients outside the cluster saw, and the duration of the cell.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Figures {
    /// The longest outage of any kind of request. `None` if an outage did not end.
    pub outage_ms: Option<f64>,
    /// The median latency of the requests between the fault and its revert.
    pub p50_ms: f64,
    /// The 95th percentile of the same latencies.
    pub p95_ms: f64,
    /// How long the whole run took.
    pub took_s: f64,
}

impl Figures {
    /// The figures of a run that `took` so long. `None` for a void run.
    pub(super) fn of(verdict: &Verdict, took: Duration) -> Option<Self> {
        let answers = verdict.answers?;
        (verdict.verdict != Ruling::Void).then(|| Self {
            outage_ms: verdict.longest_outage_ms(|probe| *probe != Probe::Watch),
            p50_ms: answers.p50_ms,
            p95_ms: answers.p95_ms,
            took_s: took.as_secs_f64().round(),
        })
    }

    /// The outage, P50 and P95, formatted.
    pub(super) fn words(self) -> [String; 3] {
        let short = |ms: f64| match ms < 1000.0 {
            true => milliseconds(ms),
            false => seconds(ms),
        };
        let outage = match self.outage_ms {
            Some(0.0) => "none".to_owned(),
            ms => length(ms),
        };
        [outage, short(self.p50_ms), short(self.p95_ms)]
    }
}
