//! Checks the figures of the client-go probe on a real cluster.

use regent::verify::{ClientGoFigure, Verdict};

use crate::harness::cluster::Seen;
use crate::scenarios::expect;

/// Checks the verdict of a control-plane node's power cut with the default hold.
pub fn only_the_lost_server_s_controller_suffers(verdict: &Verdict) -> Seen {
    let report = verdict.client_go.as_ref().ok_or("no client-go report")?;
    let check = |holds: bool, what: &str| expect(holds, format!("{what} in {report:#?}"));
    let split = |all: &[ClientGoFigure]| -> (Vec<_>, Vec<_>) {
        all.iter().cloned().partition(|figure| figure.hit)
    };
    let (lost_informers, informers) = split(&report.informers);
    let (lost_elections, elections) = split(&report.elections);
    let ([informer], [election], [_, _]) = (&lost_informers[..], &lost_elections[..], &*informers)
    else {
        return Err(format!("not one controller for each API server: {report:#?}").into());
    };
    let is_target = Some(&informer.server) == verdict.fault.node.as_ref();
    check(is_target, "an informer on the lost server")?;
    // client-go pings after 30 s of silence, and gives up 15 s later. The node's return may end that earlier.
    let is_stale = (20_000.0..60_000.0).contains(&informer.length_ms);
    check(is_stale && informer.ended, "a long but finite staleness")?;
    // The Lease lasts 15 s from the last renewal that the standby saw, and the standby tries every 2 to 4.4 s.
    let took_over = (10_000.0..30_000.0).contains(&election.length_ms);
    check(took_over && election.moved_to.is_some(), "a new leader")?;
    let are_current = informers.iter().all(|it| it.length_ms < 5000.0);
    check(are_current, "current informers on the other servers")?;
    let still_lead = elections.iter().all(|it| it.length_ms < 1.0);
    check(still_lead, "unchanged leaders on the other servers")?;
    let resolution_ms = informer.resolution_ms.max(election.resolution_ms);
    check(resolution_ms <= 50.0, "a resolution of 50 ms")?;
    Ok(format!(
        "client-go on {}: informer stale {:.1} s, no leader {:.1} s",
        informer.server,
        informer.length_ms / 1e3,
        election.length_ms / 1e3,
    ))
}
