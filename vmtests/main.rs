//! Scenarios on real clusters. `docs/contributing/testing.md` describes the suites, and `journeys/` lists their scenarios.
//!
//! Without `--suite`, only the runner's own tests run. `cargo test --test vmtests -- --suite long --help` shows the options.

#![expect(unreachable_pub, reason = "a program of its own")]

// These replace the standard macros in every module below. Those panic on a closed pipe, which would leave labs running.
macro_rules! println {
    () => { println!("") };
    ($($argument:tt)*) => { $crate::print_line(std::io::stdout(), format_args!($($argument)*)) };
}
macro_rules! eprintln {
    ($($argument:tt)*) => { $crate::print_line(std::io::stderr(), format_args!($($argument)*)) };
}

mod benchmarks;
mod harness;
mod journeys;
mod runner;
mod scenarios;

fn main() -> std::process::ExitCode {
    keep_away_from_upstream();
    regent_infra::host_checks::set_umask();
    harness::bare_lab::Part::play().unwrap_or_else(|| runner::main(&journeys::all()))
}

/// Makes every regent that a scenario starts build from source. A scenario with a mirror overrides the variable.
#[expect(unsafe_code, reason = "the scenarios start regent in many ways")]
fn keep_away_from_upstream() {
    // SAFETY: `main` has started no thread yet.
    unsafe { std::env::set_var("REGENT_SOURCE", "build") };
}

fn print_line(mut output: impl std::io::Write, line: std::fmt::Arguments<'_>) {
    // The signal handler notices a closed pipe, and ends the run after cleaning up.
    let _ = output.write_all(format!("{line}\n").as_bytes());
}
