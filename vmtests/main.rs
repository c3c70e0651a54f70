//! Scenarios on a real cluster, each proving one thing: `just vmtest` runs the main one, `just e2e` those that CI has time for, `just soak`
//! the others.
//!
//! ```text
//! export REGENT_VMTEST=1                     without it they are all skipped
//! cargo test --test vmtests                  the main scenario: the etcd leader's power is cut
//! cargo test --test vmtests -- --all         as in CI
//! cargo test --test vmtests -- worker soft  those whose names contain a word
//! cargo test --test vmtests -- --list        their names
//! cargo test --test vmtests -- --soak        the long suite: the others, ten losses in a row, ten minutes of full load; or those of its
//!                                            scenarios whose names contain one of the words that follow. What CI has too is longer here.
//!                                            With `--since=COMMIT` only those that have not passed on it or a later one
//! cargo test --test vmtests -- --bench 3     no scenario, but the time of every step of `up`, three runs
//! ```
//!
//! They share one cluster, `vmtests/cluster.yaml`, made before the first and removed after the last.
//! `REGENT_KEEP=1` keeps it when a scenario fails, and says how to get in. Where the machine lacks something all are
//! skipped, loudly; with `CI=true` that is a failure.

#![expect(
    unreachable_pub,
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a program of its own, whose output is its result"
)]

mod backup_scenarios;
mod balancer_scenarios;
mod baseline_scenarios;
mod bench;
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
mod leader_lost;
mod life_scenarios;
mod long_suite;
mod machine_scenarios;
mod matrix_scenarios;
mod migration_scenarios;
mod operations;
mod other_host;
mod own_cluster;
mod place;
mod platform_scenarios;
mod process;
mod program;
mod quorum_scenarios;
mod rack;
mod recovery_scenarios;
mod remote_scenarios;
mod runner;
mod scenarios;
mod server_scenarios;
mod servers;
mod settings_scenarios;
mod snapshot_scenarios;
mod soak;
mod space_scenarios;
mod spinners;
mod verdicts;
mod version_scenarios;

fn main() -> std::process::ExitCode {
    regent::machine::set_umask();
    lab::Part::play().unwrap_or_else(|| runner::main(scenarios::ALL, soak::ALL))
}
