use super::*;
use crate::client_go::fixture::{RECONNECTED, S, edit, stall, with_client_go};
use crate::fixture::{FAULT, evidence};

fn moved_to(figure: &ClientGoFigure) -> Option<&str> {
    figure.moved_to.as_ref().map(NodeName::as_str)
}

#[test]
fn the_controller_on_the_lost_server_is_told_apart() {
    let report = report(&with_client_go()).unwrap();
    let hit = |all: &[ClientGoFigure]| Vec::from_iter(all.iter().map(|it| it.hit));
    assert_eq!(hit(&report.informers), [false, true, false]);
    assert_eq!(hit(&report.elections), [false, true, false]);

    // No write is acknowledged in the first 1.24 s, so the cache misses nothing until then.
    let lost = &report.informers[1];
    assert_eq!((lost.length_ms, lost.at_ms), (31_755.7, 1_244.3));
    assert!(lost.ended && lost.outlasted_fault);
    assert_eq!(moved_to(lost), Some("m1"));
    assert_eq!(lost.resolution_ms, 50.0);
    let spared = &report.informers[0];
    assert!(spared.length_ms <= 2.0 && !spared.outlasted_fault);
    assert_eq!(moved_to(spared), None);

    // The last renewal was 2 s before the fault, when the leader still worked.
    let lost = &report.elections[1];
    assert_eq!((lost.length_ms, lost.resolution_ms), (16_000.0, 3.0));
    assert!(lost.ended && !lost.outlasted_fault);
    assert_eq!(moved_to(lost), Some("m3"));
    assert_eq!(report.elections[0].length_ms, 0.0);
}

#[test]
fn a_leader_that_renews_late_is_not_lost() {
    let mut evidence = with_client_go();
    edit(&mut evidence, "m1", |event| {
        !(matches!(event.what, What::Renew { .. }) && (10 * S..17 * S).contains(&event.at.0))
    });
    assert_eq!(report(&evidence).unwrap().elections[0].length_ms, 0.0);
}

#[test]
fn a_period_that_lasts_to_the_end_is_a_lower_bound() {
    let mut evidence = with_client_go();
    edit(&mut evidence, "m2", |event| event.at < FAULT);
    let report = report(&evidence).unwrap();
    let (informer, election) = (&report.informers[1], &report.elections[1]);
    assert_eq!((informer.length_ms, informer.ended), (54_755.7, false));
    assert_eq!((election.length_ms, election.ended), (56_000.0, false));
    assert_eq!((informer.measured_ms(), moved_to(informer)), (None, None));
}

#[test]
fn the_last_writes_may_still_be_on_their_way() {
    let mut evidence = with_client_go();
    if let Some(Record::Probe { until, .. }) = evidence.optional.client_go.first_mut() {
        *until = evidence.run.phases.end;
    }
    edit(&mut evidence, "m1", |event| event.at.0 < 64 * S + S / 2);
    assert!(report(&evidence).unwrap().informers[0].ended);
}

#[test]
fn every_stale_period_is_kept_and_the_longest_counts() {
    let mut evidence = with_client_go();
    stall(&mut evidence, "m3", 20 * S, 22 * S);
    stall(&mut evidence, "m3", 50 * S, 53 * S);
    let measured = measure(&evidence).unwrap().unwrap();
    let ends = |of: &Measured| Vec::from_iter(of.periods.iter().map(|(_, to)| to));
    assert_eq!(ends(&measured.informers[0]), []);
    assert_eq!(ends(&measured.informers[1]), [RECONNECTED]);
    assert_eq!(ends(&measured.informers[2]), [22 * S, 53 * S].map(Moment));
    let figure = &measured.informers[2].figure;
    let short_by = 3_000.0 - figure.length_ms;
    assert!(
        (-2.0..=figure.resolution_ms + 3.0).contains(&short_by),
        "{figure:?}"
    );
}

/// The figures follow the connection, and not the controller's name.
#[test]
fn a_client_that_moved_before_the_fault_counts_for_its_new_server() {
    let mut evidence = with_client_go();
    edit(&mut evidence, "m3", |event| {
        if let What::Connect { replica: 0, server } = &mut event.what {
            *server = "m2".parse().ok();
        }
        true
    });
    let report = report(&evidence).unwrap();
    assert!(report.informers[2].hit && report.elections[2].hit);
}

#[test]
fn a_probe_that_did_not_work_throughout_measures_nothing() {
    let why = |evidence: &Evidence| {
        let report = report(evidence).unwrap();
        assert!(report.informers.is_empty() && report.costs().next().is_none());
        report.unavailable.unwrap()
    };
    let mut stopped = with_client_go();
    stopped.run.phases.end.0 += 2 * S;
    assert_eq!(why(&stopped), "its pod on w1 stopped before the run ended");
    let mut late = with_client_go();
    edit(&mut late, "m3", |event| event.at > FAULT);
    assert!(why(&late).contains("on m3 was not working before the fault"));
    let mut denied = evidence();
    assert_eq!(report(&denied), None);
    denied.optional.client_go = vec![Record::Unavailable {
        why: "denied\n\u{1b}[2J".to_owned(),
    }];
    assert_eq!(why(&denied), "denied \\u{1b}[2J");
}
