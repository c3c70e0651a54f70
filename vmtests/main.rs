//! Scenarios on real clusters. `just vmtest` runs the main one, `just e2e` those of CI, `just soak` the long suite.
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

mod backup_scenarios;
mod balancer_scenarios;
mod baseline_scenarios;
mod bench;
mod certificate_scenarios;
mod cluster;
mod command_scenarios;
mod etcd_scenarios;
mod external_scenarios;
mod failpoints;
mod faults;
mod gate;
mod key_scenarios;
mod lab;
mod lab_scenarios;
mod lanes;
mod leader_lost;
mod life_scenarios;
mod login_scenarios;
mod long_suite;
mod machine_scenarios;
mod matrix_scenarios;
mod migration_scenarios;
mod operations;
mod other_host;
mod own_cluster;
mod peer_scenarios;
mod place;
mod platform_scenarios;
mod process;
mod program;
mod quorum_scenarios;
mod rack;
mod recovery_scenarios;
mod released_scenarios;
mod remote_scenarios;
mod reports;
mod retry;
mod runner;
mod runner_tests;
mod safety_scenarios;
mod scenarios;
mod server_scenarios;
mod servers;
mod settings_scenarios;
mod snapshot_scenarios;
mod soak;
mod space_scenarios;
mod spinners;
mod tally;
mod verdicts;
mod version_scenarios;

fn main() -> std::process::ExitCode {
    regent::infra::host_checks::set_umask();
    lab::Part::play().unwrap_or_else(|| runner::main(scenarios::ALL, soak::ALL))
}

fn print_line(mut output: impl std::io::Write, line: std::fmt::Arguments<'_>) {
    // The signal handler notices a closed pipe, and ends the run after cleaning up.
    let _ = output.write_all(format!("{line}\n").as_bytes());
}
