//! Percentiles of a few runs, with confidence intervals.

use serde::{Deserialize, Serialize};

/// The probability in each tail of a 95 % interval.
const BEYOND: f64 = 0.025;

/// A percentile of several runs, with its 95 % bootstrap confidence interval.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub struct Percentile {
    /// The measured value in milliseconds.
    pub ms: f64,
    /// The interval's lower bound; None if no run was shorter, so that the bound is unknown.
    pub low_ms: Option<f64>,
    /// The interval's upper bound; None if no run was longer.
    pub high_ms: Option<f64>,
}

/// Returns a percentile of sorted values. None if it would be the maximum, because the true value could be any higher
/// one.
pub(super) fn percentile(sorted: &[f64], percent: usize) -> Option<Percentile> {
    let count = sorted.len();
    let rank = (count * percent).div_ceil(100);
    if rank >= count {
        return None;
    }
    // A resample's percentile is at most the value at `place` if `rank` or more draws come from there or before. That
    // probability is binomial, so no random draws are needed and the result is deterministic.
    let share = |place: &usize| share_of_draws(count, *place as f64 / count as f64, rank);
    let end = |wanted: f64| (1..count).find(|place| share(place) >= wanted);
    let figure = |place: usize| sorted.get(place - 1).copied();
    Some(Percentile {
        ms: figure(rank)?,
        low_ms: end(BEYOND).filter(|place| *place > 1).and_then(figure),
        high_ms: end(1.0 - BEYOND).and_then(figure),
    })
}

/// The probability of at least `least` successes in `draws` trials. Uses logarithms, because there may be many trials.
fn share_of_draws(draws: usize, chance: f64, least: usize) -> f64 {
    let mut share = draws as f64 * (1.0 - chance).ln();
    let mut sum = 0.0;
    for succeeded in 0..=draws {
        if succeeded >= least {
            sum += share.exp();
        }
        let (more, rest) = ((succeeded + 1) as f64, (draws - succeeded) as f64);
        share += (rest / more * chance / (1.0 - chance)).ln();
    }
    sum
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(count: u32, percent: usize) -> Option<(f64, Option<f64>, Option<f64>)> {
        let sorted: Vec<f64> = (1..=count).map(f64::from).collect();
        let found = percentile(&sorted, percent)?;
        Some((found.ms, found.low_ms, found.high_ms))
    }

    #[test]
    fn few_runs_say_little_and_say_so() {
        assert_eq!(of(0, 50), None);
        assert_eq!(of(1, 50), None);
        assert_eq!(of(3, 50), Some((2.0, None, None)));
        assert_eq!(of(10, 50), Some((5.0, Some(2.0), Some(8.0))));
        // Twenty runs give a P95, but no upper bound for it.
        assert_eq!(of(19, 95), None);
        assert_eq!(of(20, 95), Some((19.0, Some(16.0), None)));
        assert_eq!(of(99, 99), None);
        assert_eq!(of(100, 99).unwrap().0, 99.0);
        assert_eq!(of(100, 95), Some((95.0, Some(89.0), Some(98.0))));
    }

    /// The interval equals the limit of repeated resampling.
    #[test]
    fn the_interval_is_the_bootstraps() {
        let near = |a: f64, b: f64| (a - b).abs() < 1e-9;
        // Of eight ways to throw a coin three times four have two heads or more.
        assert!(near(share_of_draws(3, 0.5, 2), 0.5));
        assert!(near(share_of_draws(3, 0.5, 0), 1.0));
        assert!(near(share_of_draws(2, 0.1, 2), 0.01));
    }
}
