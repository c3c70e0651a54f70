//! Requests that cross an API server's shutdown.

use super::*;

/// Returns the recording of a load during which the open connections end in this way.
async fn record(mode: Mode) -> Recording {
    let (fake, probes) = under_load().await;
    fake.set(mode);
    good(&probes, 40).await;
    let recording = probes.stop().await.unwrap();
    assert!(ledger(&history(&fake, &recording), &recording.samples).is_sound());
    recording
}

#[tokio::test]
async fn a_deferred_request_is_sent_again_and_its_wait_counts() {
    let recording = record(Mode::Defers).await;
    assert_eq!(outcomes(&recording, Probe::Write), [Outcome::Good]);
    assert!(recording.samples.iter().any(|sample| sample.slow()));
}

#[tokio::test]
async fn a_request_that_crosses_an_orderly_close_is_sent_again() {
    let recording = record(Mode::HangsUp { stores: false }).await;
    for probe in [Probe::ReusedConnection, Probe::Read, Probe::Write] {
        assert_eq!(outcomes(&recording, probe), [Outcome::Good], "{probe:?}");
    }
}

#[tokio::test]
async fn a_sample_says_whether_its_request_was_sent_again() {
    for (mode, resends) in [
        (Mode::HangsUp { stores: false }, true),
        (Mode::TakesOver, false),
    ] {
        let stored = serde_json::to_string(&record(mode).await.samples).unwrap();
        assert_eq!(stored.contains(r#""resent":true"#), resends);
    }
}

#[tokio::test]
async fn a_write_that_took_effect_without_a_response_has_failed() {
    let recording = record(Mode::HangsUp { stores: true }).await;
    assert!(outcomes(&recording, Probe::Write).contains(&Outcome::Closed));
}

#[tokio::test]
async fn a_request_on_a_broken_connection_is_not_sent_again() {
    let recording = record(Mode::TakesOver).await;
    assert!(outcomes(&recording, Probe::Read).contains(&Outcome::Closed));
}

#[tokio::test]
async fn a_failed_readiness_check_counts_unless_the_server_is_shutting_down() {
    for (checks, counts) in [
        ("[+]etcd ok\n[-]shutdown failed: reason withheld", false),
        ("[-]etcd failed: reason withheld\n[-]shutdown failed", false),
        ("[-]etcd failed: reason withheld\n[+]shutdown ok", true),
    ] {
        let recording = record(Mode::NotReady(checks)).await;
        let outcomes = outcomes(&recording, Probe::ReusedConnection);
        assert_eq!(outcomes != [Outcome::Good], counts, "{checks}");
    }
}
