//! The load against a server that misbehaves on purpose.

mod burst;
mod fake;
mod policy;
mod shutdown;

use std::time::Duration;

use regent_load::{
    Clock, Fate, History, Kept, Load, Order, Outcome, Probe, Probes, Recording, Server,
};
use regent_model::wait::Wait;
use rustix::process::{Resource, getrlimit};

use self::fake::{Fake, Mode};
use super::ledger::{ledger, watch};
use super::registers::registers;

/// Half the default rate, so that a debug build keeps up on a busy host.
const LOAD: Load = Load {
    rate_hz: 10,
    timeout_ms: 10_000,
};

/// A shorter timeout, for tests that wait for it.
const SHORT_TIMEOUT: Load = Load {
    timeout_ms: 3000,
    ..LOAD
};

/// The probes that send requests on a schedule.
const SCHEDULED: [Probe; 4] = [
    Probe::NewConnection,
    Probe::ReusedConnection,
    Probe::Read,
    Probe::Write,
];

async fn start(fake: &Fake) -> Probes {
    start_with(fake, LOAD).await
}

async fn start_with(fake: &Fake, load: Load) -> Probes {
    fake.put("anchor");
    let order = Order {
        endpoint: fake.endpoint(),
        servers: vec![Server {
            name: "m1".to_owned(),
            address: fake.address,
        }],
        namespace: "test".to_owned(),
        anchor: "anchor".to_owned(),
        from: 101,
        run: "run".to_owned(),
        load,
        clock: Clock::start(),
        longest: Duration::from_secs(120),
    };
    Probes::start(order, || Ok::<_, std::io::Error>(()))
        .await
        .unwrap()
}

/// Waits until another `wanted` samples were good (or bad) since now.
async fn wait(probes: &Probes, pick: impl Fn((u64, u64)) -> u64, wanted: u64) {
    let counted = || pick(counts(probes));
    let before = counted();
    let wait = Wait::new(Duration::from_secs(60), Duration::from_millis(5));
    while counted() < before + wanted {
        assert!(
            wait.pause_for_retry().await,
            "good and bad: {:?}",
            probes.counts()
        );
    }
}

/// The good and the bad samples of all probes.
fn counts(probes: &Probes) -> (u64, u64) {
    let counts = probes.counts();
    let sum = |(good, bad): (u64, u64), count: &(u64, u64)| (good + count.0, bad + count.1);
    counts.values().fold((0, 0), sum)
}

/// A healthy server under a running load.
async fn under_load() -> (Fake, Probes) {
    let fake = Fake::start().await;
    let probes = start(&fake).await;
    good(&probes, 20).await;
    (fake, probes)
}

async fn good(probes: &Probes, wanted: u64) {
    wait(probes, |(good, _)| good, wanted).await;
}

async fn bad(probes: &Probes, wanted: u64) {
    wait(probes, |(_, bad)| bad, wanted).await;
}

fn history(fake: &Fake, recording: &Recording) -> History {
    let stored = fake.stored();
    let keys = stored.iter();
    let agreed = Kept {
        member: None,
        revision: 0,
        keys: keys.map(|it| (it.name.clone(), it.version)).collect(),
    };
    History {
        stored: Some(stored),
        kept: vec![agreed],
        ..recording.history.clone()
    }
}

fn outcomes(recording: &Recording, probe: Probe) -> Vec<Outcome> {
    let samples = recording
        .samples
        .iter()
        .filter(|sample| sample.probe == probe);
    let mut found: Vec<_> = samples.map(|sample| sample.outcome).collect();
    found.dedup();
    found
}

#[tokio::test]
async fn a_healthy_server_gives_good_samples_of_every_kind() {
    let fake = Fake::start().await;
    let probes = start(&fake).await;
    good(&probes, 60).await;
    let recording = probes.stop().await.unwrap();
    for probe in SCHEDULED {
        assert_eq!(outcomes(&recording, probe), [Outcome::Good], "{probe:?}");
    }
    let history = history(&fake, &recording);
    assert!(ledger(&history, &recording.samples).is_sound());
    let report = watch(&history);
    assert!(report.is_sound(), "{report:?}");
    assert_eq!(report.delivered, recording.history.writes.len() as u64);
    assert!(recording.cpu_share > 0.0);
    let covered = &recording.history.covered[0];
    assert_eq!((covered.server.as_str(), covered.watched), ("m1", true));
    assert_eq!(covered.kept, 8);
    let registers = registers(&history);
    assert!(
        registers.calls >= 8 && registers.lists >= 1,
        "{registers:?}"
    );
    assert!(registers.is_sound(), "{registers:?}");
}

#[tokio::test]
async fn samples_begin_on_their_schedule_while_earlier_ones_hang() {
    let fake = Fake::start().await;
    let probes = start_with(&fake, SHORT_TIMEOUT).await;
    good(&probes, 20).await;
    fake.set(Mode::Silent);
    bad(&probes, 20).await;
    fake.set(Mode::Healthy);
    good(&probes, 20).await;
    let recording = probes.stop().await.unwrap();
    for probe in SCHEDULED {
        let turns: Vec<_> = recording
            .samples
            .iter()
            .filter(|sample| sample.probe == probe)
            .map(|sample| sample.scheduled)
            .collect();
        for pair in turns.windows(2) {
            assert_eq!(pair[1].since(pair[0]), LOAD.period(), "{probe:?}");
        }
        let found = outcomes(&recording, probe);
        assert!(found.contains(&Outcome::Timeout), "{probe:?}: {found:?}");
        assert_eq!(found.last(), Some(&Outcome::Good), "{probe:?}");
    }
    // A request's server is recorded even without a response.
    let mut hung = recording.samples.iter();
    assert!(hung.any(|one| one.outcome == Outcome::Timeout && one.server == Some(0)));
    // The writes that hung are indeterminate.
    let silent = recording
        .history
        .writes
        .iter()
        .filter(|write| !matches!(write.fate, Fate::Acknowledged(_)));
    for write in silent {
        assert_eq!(write.fate, Fate::Indeterminate("timeout".to_owned()));
    }
    let history = history(&fake, &recording);
    assert!(ledger(&history, &recording.samples).is_sound());
    assert!(watch(&history).is_sound(), "{:?}", watch(&history));
}

#[tokio::test]
async fn connections_that_end_are_made_again_and_the_watch_goes_on_where_it_was() {
    let (fake, probes) = under_load().await;
    fake.set(Mode::Closes);
    // Enough that some of the new connections end before their handshake, also on a busy machine.
    bad(&probes, 80).await;
    fake.set(Mode::Healthy);
    good(&probes, 60).await;
    let recording = probes.stop().await.unwrap();
    let new = outcomes(&recording, Probe::NewConnection);
    assert!(new.contains(&Outcome::Tls), "{new:?}");
    assert_eq!(new.last(), Some(&Outcome::Good));
    let history = history(&fake, &recording);
    let report = watch(&history);
    assert!(report.is_sound(), "{report:?}");
    assert_eq!(
        report.reconnections, 1,
        "{:?}",
        recording.history.interruptions
    );
    assert!(recording.history.interruptions[0].resumed.is_some());
    assert!(ledger(&history, &recording.samples).is_sound());
}

/// Dead connections must be found in one round. Alternating with new ones, six would take eleven samples: 2.2 s at five
/// per second, however fast the cluster recovers.
#[tokio::test]
async fn connections_that_ended_unnoticed_are_found_out_in_one_round() {
    let fake = Fake::start().await;
    fake.set(Mode::TakesOver);
    let probes = start(&fake).await;
    good(&probes, 40).await;
    let recording = probes.stop().await.unwrap();
    let found = outcomes(&recording, Probe::ReusedConnection);
    let since = found.iter().skip_while(|found| **found != Outcome::Good);
    assert!(found.len() > 1 && since.count() == 1, "{found:?}");
}

#[tokio::test]
async fn a_server_error_leaves_a_write_open_and_a_refusal_settles_it() {
    let (fake, probes) = under_load().await;
    fake.set(Mode::StoresButFails);
    bad(&probes, 5).await;
    fake.set(Mode::Status(403));
    bad(&probes, 5).await;
    fake.set(Mode::Healthy);
    good(&probes, 20).await;
    let recording = probes.stop().await.unwrap();
    let found = ledger(&history(&fake, &recording), &recording.samples);
    assert!(found.is_sound(), "{found:?}");
    assert!(found.indeterminate > 0 && found.indeterminate == found.indeterminate_stored);
    assert!(found.rejected > 0);
}

#[tokio::test]
async fn a_server_that_forgets_is_caught() {
    let fake = Fake::start().await;
    // The probes wait one request timeout for events that never arrive.
    let probes = start_with(&fake, SHORT_TIMEOUT).await;
    good(&probes, 20).await;
    fake.set(Mode::Forgets);
    bad(&probes, 5).await; // linearizable reads that find nothing
    let recording = probes.stop().await.unwrap();
    let history = history(&fake, &recording);
    let found = ledger(&history, &recording.samples);
    assert!(found.lost > 0 && found.stale_reads > 0, "{found:?}");
    assert_eq!(watch(&history).missed, found.lost_names);
}

#[tokio::test]
async fn an_expired_watch_lists_again_and_reports_it() {
    let (fake, probes) = under_load().await;
    fake.set(Mode::Gone);
    good(&probes, 40).await;
    fake.set(Mode::Healthy);
    good(&probes, 20).await;
    let recording = probes.stop().await.unwrap();
    assert_eq!(recording.history.interruptions[0].why, "410 Gone");
    let report = watch(&history(&fake, &recording));
    assert!(report.relisted > 0, "{report:?}");
    assert!(
        report.missed.is_empty() && report.duplicated.is_empty(),
        "{report:?}"
    );
}

#[test]
fn the_load_goes_nowhere_but_to_the_planned_endpoint() {
    let text = "apiVersion: v1\nclusters:\n- name: c\n  cluster: {server: 'https://198.18.0.99:6443', certificate-authority-data: ''}\n\
                users:\n- name: u\n  user: {client-certificate-data: '', client-key-data: ''}\n";
    let planned = "198.18.0.11:6443".parse().unwrap();
    let error = regent_clients::kubernetes::load_endpoint(text, planned).unwrap_err();
    assert!(
        matches!(
            error,
            regent_clients::kubernetes::LoadEndpointError::Elsewhere { .. }
        ),
        "{error}"
    );
}

#[tokio::test]
async fn nothing_secret_is_shown() {
    let fake = Fake::start().await;
    let endpoint = fake.endpoint();
    assert_eq!(
        format!("{endpoint:?}"),
        format!("Endpoint({})", fake.address)
    );
}

/// 800 hanging requests, with three descriptors each behind `ssh`, must leave descriptors for reverting the fault.
#[tokio::test]
async fn clients_that_hang_leave_room_for_others() {
    let (_fake, probes) = under_load().await;
    let limit = getrlimit(Resource::Nofile);
    let room = limit.maximum.map_or(8192, |most| most.min(8192));
    assert!(limit.current.is_none_or(|now| now >= room), "{limit:?}");
    probes.stop().await.unwrap();
}

/// Repeats that test with a shell's default limit, in a separate process so that other tests are unaffected.
#[test]
fn a_shell_s_default_file_limit_is_raised() {
    let test = "load_tests::clients_that_hang_leave_room_for_others";
    crate::fixture::passes_in_shell("ulimit -S -n 1024", test);
}

/// An observer that stayed connected to an unhealthy API server would see nothing.
#[tokio::test]
async fn a_connection_is_reused_while_requests_succeed() {
    let fake = Fake::start().await;
    let each = fake.endpoint();
    let keeping = each.with_connection_reuse();
    // Counts the new connections for three requests.
    for (endpoint, status, wanted) in [(&each, 200, 3), (&keeping, 200, 1), (&keeping, 500, 2)] {
        fake.set(Mode::Status(status));
        let before = fake.connections();
        for _ in 0..3 {
            let answer = regent_load::get(endpoint, "/readyz").await.unwrap();
            assert_eq!(answer.status, status);
        }
        assert_eq!(fake.connections() - before, wanted, "{status}");
    }
}
