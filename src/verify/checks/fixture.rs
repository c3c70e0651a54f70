//! Adds synthetic checks to the evidence of the good run.

use std::time::Duration;

use super::record::{Attempt, Definition, GOOD, Line};
use crate::clock::Moment;
use crate::evidence::Evidence;
use crate::fixture::FAULT;

/// The number of a ledger's first record.
pub(crate) const FIRST_RECORD: u64 = 1_800_000_000_000_000;

/// Adds a check with a budget of 2 s. It makes an attempt every 100 ms, which takes 10 ms. `outcome` gives that of an
/// attempt by its start in milliseconds from the fault, or None for a success. A ledger lists all acknowledged records.
pub(crate) fn add(
    evidence: &mut Evidence,
    name: &str,
    kind: &str,
    outcome: impl Fn(i64) -> Option<&'static str>,
) {
    let (end, is_ledger) = (evidence.run.phases.end, kind == "ledger");
    let attempt = |start: Moment, outcome: Option<&str>, number| Attempt {
        check: name.to_owned(),
        from: "w1".to_owned(),
        start,
        end: start.after(Duration::from_millis(10)),
        outcome: outcome.unwrap_or(GOOD).to_owned(),
        detail: outcome.map_or_else(String::new, |cause| format!("it said <{cause}>")),
        number,
    };
    let (lines, mut records) = (&mut evidence.optional.checks, Vec::new());
    lines.push(Line::Check(Definition {
        name: name.to_owned(),
        kind: kind.to_owned(),
        target: "shop.default".to_owned(),
        every_ms: 100,
        timeout_ms: 2000,
        budget_ms: Some(2000),
        failures: None,
    }));
    for turn in 0..=end.0 / 100_000 {
        let start = Moment(turn * 100_000);
        let outcome = outcome(start.millis_from(FAULT) as i64);
        let number = is_ledger.then_some(FIRST_RECORD + turn);
        records.extend(number.filter(|_| outcome.is_none()));
        lines.push(Line::Attempt(attempt(start, outcome, number)));
    }
    lines.push(Line::Ready {
        check: name.to_owned(),
        at_us: Moment(3_000_000),
    });
    lines.push(Line::End {
        check: name.to_owned(),
        at_us: end,
        until_us: end,
    });
    if is_ledger {
        let attempt = attempt(end, None, None);
        lines.push(Line::List { attempt, records });
    }
}

/// The definition of the first check.
pub(crate) fn definition(evidence: &mut Evidence) -> &mut Definition {
    match &mut evidence.optional.checks[0] {
        Line::Check(definition) => definition,
        other => panic!("{other:?}"),
    }
}

/// The outcomes of a check that fails with `cause` in these milliseconds from the fault.
pub(crate) fn failing(
    period: std::ops::Range<i64>,
    cause: &'static str,
) -> impl Fn(i64) -> Option<&'static str> {
    move |ms| period.contains(&ms).then_some(cause)
}
