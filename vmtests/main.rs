//! Scenarios on real clusters. `just vmtest WORD` runs some, `just e2e` those of CI, `just soak` the long suite.
//!
//! ```text
//! export REGENT_VMTEST=1                     without it, only the runner's own tests run
//! cargo test --test vmtests                  the main scenario: the etcd leader's power is cut
//! cargo test --test vmtests -- --all         the scenarios of CI; with `--parallel` two at a time, as in CI
//! cargo test --test vmtests -- worker soft   scenarios whose names contain a word
//! cargo test --test vmtests -- --list        their names
//! cargo test --test vmtests -- --soak        the long suite, or its scenarios whose names contain one of the words that follow;
//!                                            with `--since=COMMIT` only those that have not passed on it or a later commit
//! cargo test --test vmtests -- --bench 3     the time of every step of `up`, three runs
//! ```
//!
//! `Shared` scenarios use one cluster, `vmtests/cluster.yaml`. `REGENT_KEEP=1` keeps it when a scenario fails.
//! If the machine lacks a requirement, the scenarios are skipped with a message; with `CI=true` that is a failure.

#![expect(unreachable_pub, reason = "a program of its own")]

// These replace the standard macros in every module below. Those panic on a closed pipe, which would leave labs running.
macro_rules! println {
    () => { println!("") };
    ($($argument:tt)*) => { $crate::print_line(std::io::stdout(), format_args!($($argument)*)) };
}
macro_rules! eprintln {
    ($($argument:tt)*) => { $crate::print_line(std::io::stderr(), format_args!($($argument)*)) };
}

mod harness;
mod scenarios;

fn main() -> std::process::ExitCode {
    keep_away_from_upstream();
    regent::infra::host_checks::set_umask();
    harness::lab::Part::play()
        .unwrap_or_else(|| harness::runner::main(scenarios::ALL, scenarios::soak::ALL))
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
