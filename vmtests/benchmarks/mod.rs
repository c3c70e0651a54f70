//! Benchmarks that need the harness. They print figures, measured in turn where there is something to compare with.

pub mod busy_host;
pub mod creation;
pub mod failover;
pub mod size;
pub mod unhealthy_master;

/// The median of the values, with their range.
pub struct Spread {
    pub median: f64,
    least: f64,
    most: f64,
}

impl Spread {
    pub fn of(values: impl IntoIterator<Item = f64>) -> Self {
        let mut values: Vec<_> = values.into_iter().collect();
        values.sort_by(f64::total_cmp);
        let at = |index: usize| values.get(index).copied().unwrap_or(f64::NAN);
        let last = values.len().saturating_sub(1);
        Self {
            median: f64::midpoint(at(last / 2), at(last.div_ceil(2))),
            least: at(0),
            most: at(last),
        }
    }
}

impl std::fmt::Display for Spread {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{:.2} ({:.2} to {:.2})",
            self.median, self.least, self.most
        )
    }
}

/// Prints a row of a Markdown table: two spreads, and the ratio of the second median to the first.
pub fn compare(name: &str, first: &Spread, second: &Spread) {
    println!(
        "| {name} | {first} | {second} | {:.2} |",
        second.median / first.median
    );
}

/// Does some work, and returns its seconds.
pub fn seconds<T>(
    work: impl FnOnce() -> crate::harness::check::Result<T>,
) -> crate::harness::check::Result<f64> {
    let begun = std::time::Instant::now();
    work().map(|_| begun.elapsed().as_secs_f64())
}
