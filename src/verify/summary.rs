//! Formats a verdict for a terminal.

use std::collections::BTreeMap;
use std::fmt::Write;

use super::budget::ENDLESS;
use super::checks;
use super::client_go;
use super::clock::millis;
use super::fsync;
use super::in_cluster_probes::every;
use super::judge::ReasonKind;
use super::ledger::{Ledger, WatchReport};
use super::operation::{OperationRecord, shorten_command};
use super::probe::Probed;
use super::registers::RegistersReport;
use super::sample::Probe;
use super::subject::{CLIENTS, is_emulated};
use super::table::{Table, indented};
use super::verdict::{InsideReport, ProbeReport, Ruling, Verdict, resolution_ms};
use super::workload_impact::WorkloadImpact;
use super::worst_client::ClientOutage;

/// Returns the verdict in one line, which starts with the first reason if there is one:
/// `PASS etcd leader m2 lost power: longest outage 1.80 s (writes), 0 of 259 acknowledged writes lost`.
pub fn headline(verdict: &Verdict) -> String {
    let word = word(verdict.verdict);
    let words = &verdict.fault.words;
    if verdict.verdict == Ruling::Void {
        let why = verdict.reasons.first().map_or("", String::as_str);
        return format!("{word} {words}: {why}");
    }
    let outages = match verdict.worst_client() {
        Some(ClientOutage {
            client,
            ms: Some(ms),
        }) => format!("longest outage {} ({client})", seconds(ms)),
        Some(ClientOutage { client, ms: None }) => format!("an outage with {ENDLESS} ({client})"),
        None => "no outage for any client".to_owned(),
    };
    let ledger = &verdict.ledger;
    let api = checks::text::api_prefix(verdict);
    let writes = format!("{} acknowledged {api}writes", ledger.acknowledged);
    let data = match ledger.read {
        true if !verdict.subject.etcd_without_fsync.is_empty() => {
            format!(
                "{} of {writes} lost (but etcd has unsafe-no-fsync)",
                ledger.lost
            )
        }
        true => format!("{} of {writes} lost", ledger.lost),
        false => format!("{writes} not checked"),
    };
    let emulated = match verdict.subject.versions.get(super::subject::SLOWDOWN) {
        Some(slowdown) => format!(
            " (emulated CPUs, time slowed {slowdown} times: all times are by the nodes' clocks)"
        ),
        None if is_emulated(&verdict.subject) => {
            " (emulated CPUs: times differ on real hardware)".to_owned()
        }
        None => String::new(),
    };
    let workloads = verdict.workloads.as_ref();
    let service = workloads.and_then(WorkloadImpact::worst_outage);
    let checks = checks::text::overview(verdict).map(|checks| format!("checks: {checks}"));
    let reason = verdict
        .reasons
        .first()
        .map(|first| match verdict.reasons.len() {
            1 => first.clone(),
            all => format!("{first} (first of {all} reasons)"),
        });
    let parts = [reason, Some(format!("{outages}, {data}")), checks, service];
    let parts = Vec::from_iter(parts.into_iter().flatten()).join("; ");
    format!("{word} {words}: {parts}{emulated}")
}

/// Above this CPU use, 3 of 20 runs of a healthy cluster exceeded a budget.
const SATURATED: f64 = 0.9;

/// From this share on, stolen time is worth naming on a saturated host. A calm one shows under 0.01.
const NOTABLE_STEAL: f64 = 0.1;

/// Whether the run was void before any load was sent, so that there are no measurements to show.
pub(super) fn never_started(verdict: &Verdict) -> bool {
    verdict.verdict == Ruling::Void && verdict.probes.values().all(|probe| probe.samples == 0)
}

/// Says that an overloaded host may be why the run did not pass, unless a reason does.
///
/// A failing cluster can saturate its host by itself, so a failed run gets a note only for stolen time.
fn overload_note(verdict: &Verdict) -> Option<String> {
    let tester = &verdict.tester;
    let is_saturated = tester.busy_share.is_some_and(|busy| busy > SATURATED);
    if !is_saturated || verdict.kinds().any(|kind| kind == ReasonKind::BusyHost) {
        return None;
    }
    let cause = match verdict.verdict {
        Ruling::Void | Ruling::Fail if tester.stolen_share >= NOTABLE_STEAL => format!(
            "the hypervisor withheld {:.0} % of this host's CPU time",
            tester.stolen_share * 100.0
        ),
        Ruling::Void => "this host's CPUs were saturated".to_owned(),
        Ruling::Pass | Ruling::Fail => return None,
    };
    Some(format!("note: {cause}, which lengthens all times"))
}

/// Returns the default output of a run: the headline, a short table, the reasons, and the headline again.
///
/// A run that never started has only its headline and reasons. [`summary`] is the `--verbose` form.
pub fn short_summary(verdict: &Verdict) -> String {
    if never_started(verdict) {
        return summary(verdict);
    }
    let headline = headline(verdict);
    let table = Table::of(&verdict.probes)
        .left("probe", 18, |(probe, _)| probe.title())
        .right_aligned("requests", 8, |(_, it)| it.samples)
        .right_aligned("failed", 7, |(_, it)| it.failed)
        .right_aligned("outage", 9, |(probe, _)| length(verdict.outage_ms(*probe)))
        .right_aligned("resolution", 11, |(probe, _)| {
            resolution(verdict.resolution_ms(*probe))
        });
    let mut text = format!("{headline}\n\n{}", table.text());
    text.push_str(&applications(verdict, false));
    text += &indented(limits(verdict));
    text += &indented(&verdict.reasons);
    text += &indented(overload_note(verdict));
    if !verdict.reasons.is_empty() {
        text.push('\n');
    }
    text + &headline + "\n"
}

/// Returns the verdict in full: the headline, its reasons, and every measurement.
pub fn summary(verdict: &Verdict) -> String {
    let mut text = headline(verdict);
    text.push('\n');
    // Without load there is nothing to tabulate, and the headline has the first reason.
    let never_started = never_started(verdict);
    text += &indented(verdict.reasons.iter().skip(never_started.into()));
    if never_started {
        return text;
    }
    text += &indented(overload_note(verdict));
    text += &probe_table(&verdict.probes, |probe, _| verdict.outage_ms(probe));
    if !verdict.inside.is_empty() {
        let interval_ms = millis(every(verdict.load));
        let table = Table::of(&verdict.inside)
            .left("from pods", 18, |(of, _)| of.title())
            .right_aligned("requests", 9, |(_, it)| it.questions)
            .right_aligned("failed", 7, |(_, it)| it.failed)
            .right_aligned("gap", 9, |(_, it)| seconds(it.silence_ms))
            .right_aligned("resolution", 11, |_| resolution(Some(interval_ms)))
            .right_aligned("in worst 30 s", 16, |(_, it)| unanswered(it))
            .right_aligned("worst node", 10, |(_, it)| &it.node);
        let _ = write!(text, "\n{}", table.text());
    }
    text + &applications(verdict, true) + &indented(facts(verdict))
}

/// The sections on controllers, and on the user's workloads and checks.
fn applications(verdict: &Verdict, verbose: bool) -> String {
    let mut text = client_go::table(verdict) + "\n";
    if let Some(workloads) = &verdict.workloads {
        text.push_str(&workloads.section(verbose, "the report"));
    }
    text + &checks::text::table(verdict)
}

/// Formats the share of bad requests, with its node if that differs from the node of the other columns.
pub(super) fn unanswered(report: &InsideReport) -> String {
    let share = format!("{:.0} %", report.unanswered_share * 100.0);
    match &report.unanswered_on {
        Some(node) if *node != report.node && report.unanswered_share > 0.0 => {
            format!("{share} on {node}")
        }
        _ => share,
    }
}

/// The table of all measurements, after an empty line.
fn probe_table(
    probes: &BTreeMap<Probe, ProbeReport>,
    outage: impl Fn(Probe, &ProbeReport) -> Option<f64>,
) -> String {
    let table = Table::of(probes)
        .left("probe", 18, |(probe, _)| probe.title())
        .right_aligned("requests", 8, |(_, it)| it.samples)
        .right_aligned("failed", 7, |(_, it)| it.failed)
        .right_aligned("slow", 5, |(_, it)| it.slow)
        .right_aligned("outage", 9, |(probe, it)| length(outage(*probe, it)))
        .right_aligned("resolution", 11, |(probe, _)| {
            resolution(resolution_ms(probes, *probe))
        })
        .right_aligned("slowest", 9, |(_, it)| seconds(it.max_ms))
        .right_aligned("gap", 9, |(_, it)| seconds(it.longest_gap_ms))
        .right_aligned("p50", 9, |(_, it)| milliseconds(it.p50_ms))
        .right_aligned("p99", 9, |(_, it)| milliseconds(it.p99_ms))
        .right_aligned("late (p99)", 11, |(_, it)| {
            milliseconds(it.late_starts.p99_ms)
        });
    format!("\n{}", table.text())
}

/// Formats the results of `regent probe`.
pub fn probe_summary(probed: &Probed) -> String {
    let mut text = String::new();
    for reason in &probed.reasons {
        let _ = writeln!(text, "{reason}");
    }
    // Include partial failure, as the budget and the JSON do.
    text += &probe_table(&probed.probes, |probe, report| match probe {
        Probe::Watch => report.recovered.then_some(report.outage_ms),
        _ => probed.outages_ms.get(&probe).copied().flatten(),
    });
    text.push('\n');
    if let Some(workloads) = &probed.workloads {
        text.push_str(&workloads.section(false, "the JSON output"));
    }
    text += &indented(data_facts(&probed.ledger, &probed.watch, &probed.registers));
    text + &indented(resent(&probed.probes).map(|note| format!("note: {note}")))
}

/// The words that follow the number of indeterminate writes: how many of them are `stored`, and what is `lost`.
pub(super) fn losses(is_checked: bool, stored: u64, lost: u64) -> String {
    match is_checked {
        true => format!(" ({stored} of them stored), {lost} lost"),
        false => ", losses not checked".to_owned(),
    }
}

/// Returns one line for each data check.
fn data_facts(ledger: &Ledger, watch: &WatchReport, registers: &RegistersReport) -> Vec<String> {
    let afterwards = losses(ledger.read, ledger.indeterminate_stored, ledger.lost);
    let mut lines = vec![
        format!(
            "writes: {} acknowledged, {} rejected, {} indeterminate{afterwards}, {} stale reads",
            ledger.acknowledged, ledger.rejected, ledger.indeterminate, ledger.stale_reads,
        ),
        format!(
            "watch: {} delivered, {} missed, {} duplicated, {} reconnections",
            watch.delivered,
            watch.missed.len(),
            watch.duplicated.len(),
            watch.reconnections,
        ),
    ];
    if registers.calls > 0 {
        lines.push(format!(
            "registers: {} calls, {} indeterminate, {}",
            registers.calls,
            registers.indeterminate,
            match (registers.contradictions.len(), registers.undecided.len()) {
                (0, 0) => "linearizable",
                (0, _) => "linearizability undecided",
                _ => "not linearizable",
            },
        ));
    }
    if registers.lists > 0 {
        lines.push(format!(
            "register lists: {} checked, {} inconsistent, {} stale",
            registers.lists,
            registers.mixed.len(),
            registers.behind.len(),
        ));
    }
    lines
}

/// Returns the remaining findings, one line each.
pub(super) fn facts(verdict: &Verdict) -> Vec<String> {
    let recovery = &verdict.recovery;
    let operation = verdict.operation.as_ref();
    let ended = operation.and_then(|operation| operation.status);
    let took = verdict.phases.fault.zip(verdict.phases.applied);
    let mut lines = Vec::new();
    if let Some((status, (from, to))) = ended.zip(took) {
        let took = seconds(to.millis_from(from));
        lines.push(format!("command: exited with status {status} after {took}"));
    }
    lines.extend(concurrent_command(&verdict.during));
    lines.extend(data_facts(
        &verdict.ledger,
        &verdict.watch,
        &verdict.registers,
    ));
    lines.extend(verdict.two_members.map(|two| {
        format!(
            "etcd had two voting members for {}, and every write needed both: p50 {}, p99 {}, longest {}",
            seconds(two.length_ms),
            milliseconds(two.writes.p50_ms),
            milliseconds(two.writes.p99_ms),
            milliseconds(two.writes.max_ms),
        )
    }));
    lines.extend(verdict.balancing.map(|led| led.to_string()));
    let observed = recovery.observed();
    let observed: Vec<_> = observed
        .map(|(what, ms)| match verdict.recovery_resolution_ms(ms) {
            None => format!("{what} {}", seconds(ms)),
            known => format!("{what} {} (resolution {})", seconds(ms), resolution(known)),
        })
        .collect();
    if !observed.is_empty() {
        lines.push(format!("cluster: {}", observed.join(", ")));
    }
    let tester = &verdict.tester;
    let busy = tester.busy_share.map_or_else(String::new, |busy| {
        format!("; this host's CPUs were {:.0} % busy", busy * 100.0)
    });
    lines.push(format!(
        "probes used {:.1} % of one core{busy}",
        tester.cpu_share * 100.0
    ));
    lines.extend(client_go::missing(verdict));
    lines.extend(limits(verdict));
    if let Some(way) = verdict.subject.versions.get(CLIENTS) {
        lines.push(format!(
            "note: the probes connected {way}, which adds to all times"
        ));
    }
    lines
}

/// Says what the run does not show.
fn limits(verdict: &Verdict) -> impl Iterator<Item = String> {
    let notes = [
        verdict.unreached.as_ref().map(ToString::to_string),
        verdict.fault.weakness.clone(),
        fsync::risk(&verdict.subject.etcd_without_fsync),
        resent(&verdict.probes),
    ];
    let notes = notes.into_iter().flatten();
    notes.map(|note| format!("note: {note}"))
}

/// Counts the requests that were sent twice. None if there were none.
fn resent(probes: &BTreeMap<Probe, ProbeReport>) -> Option<String> {
    let affected = probes.iter().filter(|(_, report)| report.resent > 0);
    let counts = affected.map(|(probe, report)| format!("{} {}", probe.title(), report.resent));
    let counts = Vec::from_iter(counts).join(", ");
    (!counts.is_empty()).then(|| {
        format!("requests resent because an API server was shutting down: {counts}; a client that never resends would have seen them fail")
    })
}

/// Describes the result of the command that ran during the fault; None without one.
fn concurrent_command(during: &[OperationRecord]) -> Option<String> {
    let (first, again) = during.split_first()?;
    Some(match first.failure() {
        None => format!(
            "`{}` succeeded despite the fault",
            shorten_command(&first.command)
        ),
        Some(failure) if again.is_empty() => failure,
        Some(failure) => format!("{failure}; it was run again after the fault"),
    })
}

/// Returns the result as it is printed.
pub(super) fn word(ruling: Ruling) -> &'static str {
    match ruling {
        Ruling::Pass => "PASS",
        Ruling::Fail => "FAIL",
        Ruling::Void => "VOID",
    }
}

pub(super) fn seconds(ms: f64) -> String {
    format!("{:.2} s", ms / 1e3)
}

/// Formats a time that may not have ended.
pub(super) fn length(ms: Option<f64>) -> String {
    ms.map_or(ENDLESS.to_owned(), seconds)
}

/// Formats the resolution of a measurement.
pub(super) fn resolution(ms: Option<f64>) -> String {
    ms.map_or("-".to_owned(), |ms| format!("{ms:.0} ms"))
}

pub(super) fn milliseconds(ms: f64) -> String {
    format!("{ms:.1} ms")
}
