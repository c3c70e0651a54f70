use std::convert::identity;
use std::sync::LazyLock;

use super::*;
use crate::fixture::{TempDir, evidence};

/// The write outage in milliseconds after losing the etcd leader's node: twelve runs on two cores, with four Kubernetes
/// versions.
const RECORDED: [f64; 12] = [
    970.0, 1110.0, 1210.0, 1220.0, 1310.0, 1350.0, 1430.0, 1460.0, 1476.0, 1550.0, 1810.0, 1849.0,
];

/// A deterministic random generator, with Knuth's 64-bit multiplier.
struct Noise(u64);

impl Noise {
    /// Evenly spread between 0 and 1.
    fn even(&mut self) -> f64 {
        let next = self.0.wrapping_mul(6_364_136_223_846_793_005);
        self.0 = next.wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 11) as f64 / (1_u64 << 53) as f64
    }

    /// A recorded outage plus up to one sample interval, in whole milliseconds so that a file stores it exactly.
    fn outage(&mut self) -> f64 {
        let place = self.even() * RECORDED.len() as f64;
        RECORDED[place as usize] + (50.0 * self.even()).round()
    }
}

const FIGURES: [Budget; 4] = [
    Budget::NewConnectionOutage,
    Budget::ReadOutage,
    Budget::WriteOutage,
    Budget::NodeReady,
];

/// Simulates `count` runs whose write outage is `more` milliseconds longer.
fn runs(noise: &mut Noise, count: usize, more: f64) -> Baseline {
    let figures = FIGURES.map(|figure| {
        let more = if figure == Budget::WriteOutage {
            more
        } else {
            0.0
        };
        let measured = (0..count).map(|_| Some(noise.outage() + more));
        (figure, measured.collect())
    });
    Baseline {
        schema: Schema::V1,
        scenario: "power-cut etcd-leader".to_owned(),
        rate_hz: Some(20),
        dense: false,
        calibration_ms: None,
        checks: BTreeMap::new(),
        figures: figures.into(),
    }
}

/// All forty comparisons use one baseline, so a lucky baseline would affect each of them.
#[test]
fn a_cluster_that_has_not_changed_is_seldom_called_worse() {
    let mut noise = Noise(1);
    let before = runs(&mut noise, 30, 0.0);
    let mut alarm = || {
        !before
            .regressions(&runs(&mut noise, 10, 0.0), 1.0)
            .is_empty()
    };
    let alarms = (0..40).filter(|_| alarm()).count();
    assert!(alarms <= 2, "{alarms} of 40");
}

/// Selects from 140 consecutive real runs of an unchanged cluster (84 minutes on two cores, 2026-12-26).
fn real(runs: &[usize], writes: impl Fn(f64) -> f64) -> Baseline {
    static ALL: LazyLock<Baseline> =
        LazyLock::new(|| serde_json::from_str(include_str!("unchanged.json")).unwrap());
    let mut real = ALL.clone();
    for (figure, all) in &mut real.figures {
        let changed = |ms| {
            if *figure == Budget::WriteOutage {
                writes(ms)
            } else {
                ms
            }
        };
        *all = runs.iter().map(|run| all[*run].map(changed)).collect();
    }
    real
}

/// One calibration for every three runs after the first twenty. For ten minutes the host was a third slower.
const CALIBRATIONS: [f64; 40] = [
    12.4, 12.7, 13.0, 13.4, 13.2, 11.7, 12.0, 13.1, 13.7, 13.2, 13.6, 16.7, 14.6, 17.3, 15.5, 17.0,
    15.5, 11.5, 12.3, 11.6, 12.5, 11.8, 11.9, 12.6, 13.6, 12.6, 12.6, 12.9, 12.9, 12.7, 13.0, 12.9,
    12.2, 12.7, 14.0, 13.2, 12.6, 13.0, 13.2, 13.7,
];

/// The runs stay in order, so that drift shows.
#[test]
fn real_runs_of_an_unchanged_cluster_are_seldom_called_worse() {
    let all: Vec<usize> = (0..140).collect();
    let (first, later) = all.split_at(20);
    let before = real(first, identity);
    let alarms = |at_once: usize, calibrated: bool| {
        let alarms = |runs: &&[usize]| {
            let calibrations = runs.iter().map(|run| CALIBRATIONS[(run - 20) / 3]);
            let calibrations: Vec<_> = calibrations.filter(|_| calibrated).collect();
            let slower = before.slower(&calibrations).unwrap();
            !before.regressions(&real(runs, identity), slower).is_empty()
        };
        later.chunks(at_once).filter(alarms).count()
    };
    assert_eq!([alarms(3, true), alarms(10, true)], [0, 0]);
    assert_eq!(alarms(10, false), 2);
}

/// Counts in how many of 40 trials ten real runs, changed by `writes`, show a regression against thirty others.
fn found(writes: fn(f64) -> f64) -> usize {
    let mut noise = Noise(7);
    let mut gate = || {
        let mut all: Vec<usize> = (0..140).collect();
        all.sort_by_cached_key(|_| noise.even().to_bits());
        let (before, now) = (real(&all[..30], identity), real(&all[30..40], writes));
        let worse = before.regressions(&now, 1.0);
        worse.iter().any(|one| one.figure == Budget::WriteOutage)
    };
    (0..40).filter(|_| gate()).count()
}

#[test]
fn half_a_second_more_is_found_in_ten_runs() {
    let found = found(|ms| ms + 500.0);
    assert!(found >= 38, "{found} of 40");
}

/// Longer elections also widen the spread of outages. Equal weights detect only 70 of 100.
#[test]
fn slower_elections_are_found_in_ten_real_runs() {
    let found = found(|ms| ms * 4.0 / 3.0);
    assert!(found >= 33, "{found} of 40");
}

/// For every choice of three runs out of eight, a p-value occurs no more often than it claims.
#[test]
fn no_chance_is_understated() {
    let runs = [0.0, 0.0, 0.0, 300.0, 300.0, 700.0, 900.0, f64::INFINITY];
    let chosen = |choice: u32| {
        let (now, before): (Vec<_>, Vec<_>) =
            (0..runs.len()).partition(|place| (choice >> place) & 1 == 1);
        let figures = |places: Vec<usize>| -> Vec<f64> {
            places.into_iter().map(|place| runs[place]).collect()
        };
        chance(&figures(before), &figures(now))
    };
    let choices = (0..1_u32 << runs.len()).filter(|choice| choice.count_ones() == 3);
    let chances: Vec<f64> = choices.map(chosen).collect();
    assert_eq!(chances.len(), 56);
    for chance in &chances {
        let as_small = chances.iter().filter(|other| **other < chance + 1e-9);
        assert!(as_small.count() as f64 / 56.0 < chance + 1e-9, "{chance}");
    }
}

#[test]
fn figures_are_compared_by_their_ranks() {
    let near = |a: f64, b: f64| (a - b).abs() < 1e-9;
    // One of the six ways to choose two of four.
    assert!(near(chance(&[1.0, 2.0], &[3.0, 4.0]), 1.0 / 6.0));
    assert!(near(chance(&[3.0, 4.0], &[1.0, 2.0]), 1.0));
    assert!(near(chance(&[1.0, 1.0], &[1.0, 1.0]), 1.0));
    // An outage that did not end ranks as the longest.
    let [some, never] = [[Some(2.0), None], [None, None]].map(|measured| lengths(&measured));
    assert!(near(chance(&[1.0, 9.0], &some), 1.0 / 3.0));
    assert!(near(chance(&[1.0, 9.0], &never), 1.0 / 6.0));
    assert!(near(chance_of_all_worse(2, 2), 1.0 / 6.0));
    assert_eq!(median([8.0, 1.0, 4.0, 2.0]), Some(3.0));
    assert_eq!((median(never), median([])), (None, None));
}

/// The write outage is 1.95 s instead of 1.40 s.
#[test]
fn what_a_slower_machine_explains_is_not_the_clusters() {
    let mut noise = Noise(5);
    let before = Baseline {
        calibration_ms: Some(20.0),
        ..runs(&mut noise, 30, 0.0)
    };
    let now = runs(&mut noise, 10, 500.0);
    let worse = |calibrations: &[f64]| {
        let slower = before.slower(calibrations).unwrap();
        (slower, before.regressions(&now, slower).len())
    };
    // A faster host excuses nothing, and neither does one without a calibration.
    assert_eq!(worse(&[15.0]), (1.0, 1));
    assert_eq!(worse(&[]), (1.0, 1));
    assert_eq!(now.slower(&[90.0]).unwrap(), 1.0);
    assert_eq!(worse(&[90.0, 22.0, 21.0]), (1.1, 1));
    assert_eq!(worse(&[26.0]), (1.3, 0));
    for other in [31.0, 13.0] {
        let refused = before.slower(&[other]).unwrap_err().to_string();
        let expected =
            format!("the CPU calibration takes {other:.1} ms on this host and took 20.0 ms");
        assert!(refused.starts_with(&expected), "{refused}");
    }
}

/// One slow calibration, which takes a quarter of a second, must not end a gate before its first run.
#[test]
fn a_host_has_time_to_settle() {
    let before = Baseline {
        calibration_ms: Some(20.0),
        ..runs(&mut Noise(5), 30, 0.0)
    };
    for (taken, counts, at_last) in [
        (&[26.0][..], Some(26.0), 26.0),
        (&[40.0], None, 40.0),
        (&[10.0], None, 10.0),
        (&[40.0, 20.0, 20.0], None, 20.0),
        (&[40.0, 41.0, 42.0, 43.0, 20.0, 21.0], None, 41.0),
        (
            &[40.0, 41.0, 42.0, 43.0, 20.0, 22.0, 21.0],
            Some(22.0),
            22.0,
        ),
    ] {
        assert_eq!(before.settled(taken, SETTLING / 2), counts, "{taken:?}");
        assert_eq!(before.settled(taken, SETTLING), Some(at_last), "{taken:?}");
    }
}

#[test]
fn what_cannot_be_compared_is_refused() {
    let directory = TempDir::new();
    let path = directory.join("baseline.json");
    let kept = runs(&mut Noise(3), 5, 0.0);
    kept.write(&path).unwrap();
    let read = |scenario, runs| Baseline::read(&path, scenario, runs);
    assert_eq!(read("power-cut etcd-leader", 7).unwrap(), kept);
    let other = read("pause m2", 5).unwrap_err().to_string();
    assert_eq!(
        other,
        "the baseline was recorded for `power-cut etcd-leader`, but this run is `pause m2`"
    );
    let few = read("power-cut etcd-leader", 2).unwrap_err().to_string();
    assert_eq!(
        few,
        "2 runs cannot show a regression against a baseline of 5: use `--times 7` or more"
    );
    let with = |runs: &[Option<f64>]| Baseline {
        figures: evidence()
            .run
            .budgets_ms
            .into_keys()
            .map(|figure| (figure, runs.to_vec()))
            .collect(),
        ..kept.clone()
    };
    with(&[Some(1500.0)]).write(&path).unwrap();
    let once = read("power-cut etcd-leader", 10).unwrap_err().to_string();
    assert_eq!(
        once,
        "10 runs cannot show a regression against a baseline of 1: use `--times 2199` or more"
    );
    with(&[]).write(&path).unwrap();
    assert!(read("power-cut etcd-leader", 10).is_err());
    let earlier = Baseline {
        scenario: "component-kill any-worker".to_owned(),
        ..kept
    };
    earlier.write(&path).unwrap();
    assert_eq!(
        read("component-kill kubelet any-worker", 7).unwrap(),
        earlier
    );
    assert!(read("component-kill etcd any-worker", 7).is_err());
    std::fs::write(&path, "{}").unwrap();
    assert!(
        read("pause m2", 5)
            .unwrap_err()
            .to_string()
            .contains("is not a baseline")
    );
}

#[test]
fn what_is_worse_is_told_with_its_figures() {
    let mut noise = Noise(4);
    let before = runs(&mut noise, 20, 0.0);
    let text = format_regressions(
        &before.regressions(&runs(&mut noise, 10, 1200.0), 1.0),
        &[],
        1.0,
    );
    let (head, line) = text.split_once('\n').unwrap();
    assert_eq!(head, "worse than the baseline:");
    assert!(line.starts_with("  outage of writes: 1."), "{line}");
    assert!(line.contains(" s → 2."), "{line}");
    assert_eq!(
        format_regressions(&[], &[], 1.0),
        "no worse than the baseline\n"
    );
    let text = format_regressions(&[], &[], 1.2);
    assert!(text.contains("\n  this host is 20 % slower"), "{text}");
}
