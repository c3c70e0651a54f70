//! One sentence that says what the cluster's users would have noticed.

use crate::checks;
use crate::client_go;
use crate::sample::Probe;
use crate::summary::seconds;
use crate::verdict::{ProbeReport, Verdict};
use crate::workload_impact::WorkloadImpact;

/// Returns the effect on workloads, API clients, pods and data. None if no fault was injected and no command ran.
pub(super) fn impact(verdict: &Verdict) -> Option<String> {
    verdict.phases.fault?;
    let (api, pods, data) = (api_clients(verdict), pods(verdict), data(verdict));
    let workloads = verdict
        .workloads
        .as_ref()
        .and_then(WorkloadImpact::sentence);
    let workloads = workloads.map_or_else(String::new, |sentence| sentence + "; ");
    let checks = checks::text::overview(verdict);
    let checks = checks.map_or_else(String::new, |checks| format!(" Your checks: {checks}."));
    let controller = client_go::sentence(verdict);
    let controller = controller.map_or_else(String::new, |sentence| format!(" {sentence}"));
    Some(format!(
        "{workloads}{api}; {pods}; {data}.{controller}{checks}"
    ))
}

fn api_clients(verdict: &Verdict) -> String {
    // The watch's samples are deliveries of writes, not requests.
    let total = |count: fn(&ProbeReport) -> u64| -> u64 {
        let probes = verdict.probes.iter();
        let probes = probes.filter(|(probe, _)| **probe != Probe::Watch);
        probes.map(|(_, report)| count(report)).sum()
    };
    let bad = total(|report| report.failed + report.slow);
    let requests = match bad {
        0 => "no API request failed or was slow".to_owned(),
        _ => format!(
            "{bad} of {} API requests failed or took over 1 s",
            total(|report| report.samples)
        ),
    };
    match verdict.longest_outage_ms(|_| true) {
        None => format!("API clients had an outage that did not end ({requests})"),
        Some(0.0) => requests,
        Some(ms) => format!(
            "API clients had an outage of up to {} ({requests})",
            seconds(ms)
        ),
    }
}

fn pods(verdict: &Verdict) -> String {
    let reports = || verdict.inside.iter();
    if let Some((of, _)) = reports().find(|(_, report)| !report.recovered) {
        return format!("requests from pods ({of}) did not recover");
    }
    match reports().max_by(|(_, a), (_, b)| a.unanswered_share.total_cmp(&b.unanswered_share)) {
        None => "the effect on pods was not measured".to_owned(),
        Some((of, worst)) if worst.unanswered_share > 0.0 => format!(
            "up to {:.0} % of a pod's requests ({of}) failed or were slow in the worst 30 s",
            (worst.unanswered_share * 100.0).max(1.0),
        ),
        Some(_) if reports().any(|(_, report)| report.failed > 0) => {
            "some requests from pods failed or were slow".to_owned()
        }
        Some(_) => "pods on unaffected nodes had no outage".to_owned(),
    }
}

fn data(verdict: &Verdict) -> String {
    let ledger = &verdict.ledger;
    let api = checks::text::api_prefix(verdict);
    match ledger.lost {
        0 if verdict.violates_integrity() => "the cluster returned inconsistent data".to_owned(),
        0 if !ledger.read || !ledger.etcd_read => format!("the {api}writes could not be checked"),
        0 => format!("no acknowledged {api}write was lost"),
        1 => format!("1 acknowledged {api}write was lost"),
        lost => format!("{lost} acknowledged {api}writes were lost"),
    }
}
