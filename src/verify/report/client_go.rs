//! The client-go probe's lanes and table in the report.

use minijinja::context;
use minijinja::value::{Serde, Value};

use super::lanes::{Colour, Lane, State};
use crate::client_go::{Measured, advice, length, measure, rows};
use crate::evidence::{Evidence, Phases};
use crate::summary::seconds;
use crate::verdict::Verdict;

/// The template of the report's section.
pub(super) const TEMPLATE: &str = include_str!("client_go.html");

/// Returns the lanes of the worst informer and election on the API servers that were hit, and on the others.
pub(super) fn lanes(evidence: &Evidence) -> Vec<Lane> {
    let Some(Ok(measured)) = measure(evidence) else {
        return Vec::new();
    };
    let kinds = [
        ("informer", ["current", "stale"], &measured.informers),
        ("leader", ["leader", "no leader"], &measured.elections),
    ];
    let mut lanes = Vec::new();
    for (kind, words, all) in kinds {
        for hit in [true, false] {
            let group = all.iter().filter(|one| one.figure.hit == hit);
            let worst = group.max_by(|a, b| a.figure.order(&b.figure));
            lanes.extend(worst.map(|worst| {
                let label = format!("client-go {kind} on {}", worst.figure.server);
                Lane::of_states(label, states(worst, words, evidence.run.phases))
            }));
        }
    }
    lanes
}

fn states(measured: &Measured, [good, bad]: [&str; 2], phases: Phases) -> Vec<State> {
    let healthy = |from, to| State {
        from,
        to,
        colour: Colour::Good,
        label: good.to_owned(),
        title: good.to_owned(),
    };
    let (mut states, mut from) = (Vec::new(), phases.load);
    for (start, end) in measured.periods.iter() {
        let [from_ms, to_ms] = [start, end].map(|it| phases.ms(it));
        // Overlapping periods are joined, so the worst one is a little longer than the figure in the table.
        let length = match (from_ms..to_ms).contains(&measured.figure.at_ms) {
            true => length(&measured.figure),
            false => seconds(to_ms - from_ms),
        };
        let (label, at) = (format!("{bad} for {length}"), from_ms / 1e3);
        states.push(healthy(from, start.min(phases.end)));
        states.push(State {
            from: start,
            to: end.min(phases.end),
            colour: Colour::Bad,
            title: format!("{at:+.2} s: {label}"),
            label,
        });
        from = end;
    }
    states.push(healthy(from, phases.end));
    states.retain(|state| state.from < state.to);
    states
}

/// Returns the values of [`TEMPLATE`]; None if nothing was measured.
pub(super) fn section(verdict: &Verdict) -> Option<Value> {
    let report = verdict.client_go.as_ref()?;
    Some(context! {
        node => report.node.as_ref()?.as_str(),
        rows => Value::from(Serde(rows(report))),
        advice => advice(verdict),
    })
}

#[cfg(test)]
mod tests {
    use super::super::lanes::Content;
    use super::super::tests::html;
    use super::*;
    use crate::client_go::Record;
    use crate::client_go::fixture::{ELECTED, RECONNECTED, with_client_go};

    #[test]
    fn the_timeline_and_the_table_show_the_lost_controller() {
        let evidence = with_client_go();
        let bad = |lane: &Lane| match &lane.content {
            Content::States(states) => states
                .iter()
                .find(|state| state.colour == Colour::Bad)
                .map(|state| state.to),
            Content::Samples(_) => None,
        };
        let ends: Vec<_> = lanes(&evidence).iter().map(bad).collect();
        assert_eq!(ends, [Some(RECONNECTED), None, Some(ELECTED), None]);
        let page = html(&evidence);
        for text in [
            "client-go informer on m2",
            "no leader for 16.00 s",
            "<td>m2 (hit)<td>31.76 s",
            "from +0.00 s, then on m3",
            "A controller connected to m2 had a stale cache for 31.76 s and no leader for 16.00 s.",
            "HTTP2_PING_TIMEOUT_SECONDS",
        ] {
            assert!(page.contains(text), "{text}");
        }
    }

    #[test]
    fn the_reason_for_a_missing_probe_stays_text() {
        let mut evidence = with_client_go();
        let why = "denied: <script>x".to_owned();
        evidence.optional.client_go = vec![Record::Unavailable { why }];
        let page = html(&evidence);
        assert!(page.contains("denied: &lt;script&gt;x") && !page.contains("What controllers saw"));
    }
}
