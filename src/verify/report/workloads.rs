//! The report's lanes and table for the user's workloads.

use minijinja::context;
use minijinja::value::{Serde, Value};
use regent_model::text::printable;

use super::lanes::{Colour, Lane, State};
use super::page::fill_in;
use crate::clock::Moment;
use crate::evidence::{Evidence, Phases};
use crate::workload_impact::{self, Period, WorkloadImpact};

const TEMPLATE: &str = include_str!("workloads.html");

/// The most lanes of each kind. The table lists the rest.
const LANES: usize = 6;

/// The most rows in each of the two tables.
const ROWS: usize = 1000;

/// The number of characters that fit to the left of a lane.
const LABEL: usize = 27;

/// Renders the report's section.
pub(super) fn section(impact: &WorkloadImpact) -> Result<Value, minijinja::Error> {
    let rows = impact.rows();
    let parts = [false, true].map(|system| {
        let own: Vec<_> = rows.iter().filter(|row| row.system == system).collect();
        let listed: Vec<_> = own.iter().take(ROWS).collect();
        context! { system, count => own.len(), rows => Value::from(Serde(&listed)) }
    });
    let budgets = impact.budgets.iter().map(|check| {
        context! { title => check.title(), result => check.result(), limit => check.limit_text(), held => check.held }
    });
    let words = context! {
        parts => parts.to_vec(),
        counts => impact.counts(),
        complete => impact.unreadable.is_empty(),
        notes => impact.notes(),
        budgets => budgets.collect::<Vec<_>>(),
    };
    fill_in(TEMPLATE, words).map(Value::from_safe_string)
}

/// Returns a lane for each of the user's worst affected objects.
pub(super) fn lanes(evidence: &Evidence) -> Vec<Lane> {
    let Some(impact) = workload_impact::of_run(evidence) else {
        return Vec::new();
    };
    let axis = Axis(evidence.run.phases);
    let mut lanes = Vec::new();
    for it in impact.services.iter().filter(|it| !it.system).take(LANES) {
        let degraded = it.degraded.iter();
        let degraded = degraded.map(|period| (*period, Colour::Doubtful, "some endpoints lost"));
        let outages = it.outages.iter();
        let outages = outages.map(|period| (*period, Colour::Bad, "no reachable endpoint"));
        let reachable = std::iter::once((it.observed, Colour::Good, "reachable"));
        let marks = reachable.chain(degraded).chain(outages);
        lanes.push(axis.lane("Service", &it.name, marks.collect()));
    }
    for it in impact.leases.iter().filter(|it| !it.system).take(LANES) {
        let unheld = it.unheld.iter();
        let unheld = unheld.map(|period| (*period, Colour::Bad, "unheld"));
        let changes = it.changed_at_ms.iter();
        let changes = changes.map(|at| (instant(*at), Colour::Plain(0), "new holder"));
        lanes.push(axis.lane("Lease", &it.name, unheld.chain(changes).collect()));
    }
    for it in impact.volumes.iter().filter(|it| !it.system).take(LANES) {
        lanes.push(axis.lane("pod", &it.pod, vec![(it.period, Colour::Bad, "stuck")]));
    }
    for it in impact.moves.iter().filter(|it| !it.system).take(LANES) {
        let label = format!(
            "moving from {} to {}",
            it.from,
            it.to.as_deref().unwrap_or("no node")
        );
        let period = Period {
            from_ms: it.lost_at_ms,
            to_ms: it
                .replica_missing_ms
                .map_or(impact.end_ms, |ms| it.lost_at_ms + ms),
        };
        lanes.push(axis.lane("pod", &it.pod, vec![(period, Colour::Doubtful, &label)]));
    }
    for it in impact.restarts.iter().filter(|it| !it.system).take(LANES) {
        let label = format!("container {} restarted", it.container);
        let marks = vec![(instant(it.at_ms), Colour::Bad, label.as_str())];
        lanes.push(axis.lane("pod", &it.pod, marks));
    }
    if !lanes.is_empty() && !impact.unobserved.is_empty() {
        let gaps = impact.unobserved.iter();
        let gaps = gaps.map(|period| (*period, Colour::Doubtful, "broken"));
        lanes.push(axis.lane("watch", "of workloads", gaps.collect()));
    }
    lanes
}

/// A period that is just wide enough to see.
fn instant(at_ms: f64) -> Period {
    Period {
        from_ms: at_ms,
        to_ms: at_ms + 250.0,
    }
}

struct Axis(Phases);

impl Axis {
    fn moment(&self, ms: f64) -> Moment {
        Moment(self.0.origin().0.saturating_add_signed((ms * 1e3) as i64))
    }

    fn lane(&self, kind: &str, name: &str, marks: Vec<(Period, Colour, &str)>) -> Lane {
        let states = marks.into_iter().map(|(period, colour, label)| State {
            from: self.moment(period.from_ms),
            to: self.moment(period.to_ms),
            colour,
            label: label.to_owned(),
            title: format!(
                "{:+.2} to {:+.2} s: {kind} {name}: {label}",
                period.from_ms / 1e3,
                period.to_ms / 1e3
            ),
        });
        let label = printable(&format!("{kind} {name}"), LABEL);
        Lane::of_states(label, states.collect())
    }
}

#[cfg(test)]
mod tests {
    use crate::fixture::assert_contains;
    use crate::judge::judge;
    use crate::report::junit::junit;
    use crate::report::page::page;
    use crate::report::tests::snapshot;
    use crate::summary::{short_summary, summary};
    use crate::workload_impact::fixture::{affected, rename};

    #[test]
    fn workloads_appear_in_every_output() {
        let evidence = affected("services: {default/shop: 2s}, containerRestarts: 5");
        let verdict = judge(&evidence);
        let impact = verdict.workloads.as_ref().unwrap();
        snapshot("workloads.txt", &impact.section(false, "the report"));
        snapshot("workloads.json", &crate::evidence::pretty(impact));
        let outage = "Service default/shop had no reachable endpoint for 40.00 s";
        assert!(
            short_summary(&verdict)
                .lines()
                .next()
                .unwrap()
                .ends_with(outage)
        );
        let html = page(&evidence, &verdict).unwrap().replace("&#x2f;", "/");
        assert_contains(&html, outage);
        assert_contains(&html, ">Service default/shop</text>");
        assert_contains(&html, "OOMKilled, exit code 137");
        let xml = junit(&verdict).unwrap();
        for case in ["outage of Service default/shop", "container restarts"] {
            assert_contains(&xml, &format!("name=\"{case}\""));
        }
    }

    #[test]
    fn an_incomplete_recording_is_not_called_unaffected() {
        let mut impact = super::WorkloadImpact::default();
        for is_complete in [true, false] {
            let html = super::section(&impact).unwrap().to_string();
            assert_eq!(html.contains("found no effect"), is_complete, "{html}");
            impact.unreadable.push("cannot watch pods".to_owned());
        }
    }

    #[test]
    fn hostile_names_and_reasons_stay_text() {
        let mut evidence = affected("serviceOutage: 1s, leaseUnheld: 1s, containerRestarts: 0");
        for part in ["shop", "leader", "OOMKilled"] {
            rename(&mut evidence, part, "<img src=x>\u{1b}[2J\u{202e}\nPASS");
        }
        let verdict = judge(&evidence);
        assert_eq!(verdict.reasons.len(), 3, "{:?}", verdict.reasons);
        let markup = [page(&evidence, &verdict).unwrap(), junit(&verdict).unwrap()];
        for text in &markup {
            assert!(text.contains("&lt;img") && !text.contains("<img"));
        }
        for text in markup
            .into_iter()
            .chain([short_summary(&verdict), summary(&verdict)])
        {
            assert!(!text.contains(['\u{1b}', '\u{202e}']) && !text.contains("\nPASS"));
        }
    }
}
