//! Dense sampling against a real server.

use super::*;

/// The scheduled times of a probe's regular and extra samples, in order.
fn schedule(recording: &Recording, probe: Probe) -> Vec<regent_load::Moment> {
    let all = recording.samples.iter().chain(&recording.dense);
    let own = all.filter(|sample| sample.probe == probe);
    let mut times: Vec<_> = own.map(|sample| sample.scheduled).collect();
    times.sort_unstable();
    times
}

/// The length of a load's burst, while the server is in `mode`.
async fn burst(mode: Mode) -> Duration {
    let fake = Fake::start().await;
    let probes = start_with(&fake, SHORT_TIMEOUT).await;
    good(&probes, 20).await;
    probes.sample_densely(Duration::from_secs(5));
    fake.set(mode);
    tokio::time::sleep(Duration::from_millis(5500)).await;
    fake.set(Mode::Healthy);
    good(&probes, 20).await;
    let recording = probes.stop().await.unwrap();
    assert!(ledger(&history(&fake, &recording), &recording.samples).is_sound());
    let times = schedule(&recording, Probe::Write);
    assert_eq!(times.len(), recording.history.writes.len());
    let intervals = times.windows(2).map(|pair| pair[1].since(pair[0]));
    intervals
        .filter(|interval| *interval == regent_load::DENSE_PERIOD)
        .sum()
}

#[tokio::test]
async fn a_burst_lasts_while_requests_fail_but_not_beyond_its_limit() {
    let (healthy, failing) = tokio::join!(burst(Mode::Healthy), burst(Mode::Status(503)));
    let around = |length: Duration, ms: u128| length.as_millis().abs_diff(ms) <= 100;
    assert!(around(failing, 5000), "{failing:?}");
    // A busy host may prolong it.
    assert!(
        healthy.as_millis() >= 2900 && healthy <= failing,
        "{healthy:?}"
    );
}
