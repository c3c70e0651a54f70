//! Faults under load: probes, the write ledger, the linearizability check, budgets and reports.
//!
//! [`run`] applies a [`Scenario`] to a [`regent_infra::site::Site`] and writes its [`Evidence`] to a directory.
//! [`judge`] is a pure function from evidence to a [`Verdict`], so [`evaluate`] reaches the same verdict from the files
//! later. `docs/failure-model.md` defines the measurements, and `docs/reference/evidence.md` the files.

mod api;
pub mod availability;
mod balancing;
mod baseline;
mod budget;
mod checks;
mod client_go;
mod data;
mod diagnostics;
mod error;
mod etcd;
mod evidence;
#[cfg(test)]
mod fixture;
mod fsync;
mod host;
mod in_cluster_probes;
mod inject;
mod judge;
mod ledger;
mod left;
#[cfg(test)]
mod load_tests;
mod matrix;
mod object_target;
mod observation;
mod observe;
mod operation;
mod outage;
mod percentile;
mod precondition;
mod probe;
mod recovery;
mod registers;
mod report;
mod run;
mod scenario;
mod series;
mod spans;
mod subject;
mod summary;
mod table;
mod timers;
mod two_members;
mod verdict;
mod workload;
mod workload_impact;
mod worst_client;

pub use api::ApiError;
pub use balancing::Balancing;
pub use baseline::{
    Baseline, BaselineError, CheckRegression, Regression, SETTLING, calibration_ms,
    format_regressions,
};
pub use budget::{Budget, BudgetCheck};
pub use checks::Checks;
pub use checks::{CheckLedger, CheckReport};
pub use client_go::{ClientGoFigure, ClientGoReport};
pub use diagnostics::node_diagnostics;
pub use error::VerifyError;
pub use etcd::EtcdError;
pub use evidence::{
    Evidence, EvidenceError, FaultRecord, Phases, Proof, RunRecord, Subject, Tester, Workload,
};
pub use fsync::risk as fsync_risk;
pub use in_cluster_probes::{Dependency, Question};
pub use judge::{ReasonKind, judge};
pub use ledger::{Ledger, WatchReport, ledger, watch, watch_samples};
pub use left::{LeftError, reopen};
pub use matrix::{
    Cell, CheckFigures, DEFAULT as DEFAULT_MATRIX, Figures, Grade, Matrix, MatrixError, Seen,
    Shard, TWINS as TWINS_MATRIX,
};
pub use object_target::ObjectTarget;
pub use object_target::{LocateError, START_TIMEOUT, locate};
pub use observation::{Observation, Occurrence, Phase, PodState, ServerState};
pub use operation::{Operation, OperationRecord};
pub use outage::{
    Answers, Degraded, Latency, Lateness, Outage, Window, answers, degraded, latency, lateness,
    longest_gap, longest_hang, longest_pause, outage,
};
pub use percentile::Percentile;
pub use precondition::await_preconditions;
pub use probe::{Probed, Watched, probe};
pub use recovery::{Recovery, recovery};
pub use regent_load::{
    Clock, Delivery, EndpointError, Fate, History, How, Interruption, Kept, Load, Moment, Outcome,
    Probe, ProbesError, SLOW, Sample, Stored, UnknownOutcome, Write, fate,
};
use regent_load::{clock, history, sample};
pub use registers::{RegistersReport, registers};
pub use report::{Beside, Comparison, Difference, compare, compare_matrices, mark_repeated, serve};
pub use run::{evaluate, lasting_rate_hz, run, run_during_command, run_name};
pub use scenario::RESTART;
pub use scenario::{Fault, Scenario, Target, checked_hold};
pub use series::{Figure, Series, series, series_continues, series_is_within_budget};
pub use summary::short_summary;
pub use summary::{headline, probe_summary, summary};
pub use timers::{NodeTimers, UnreachedTimers};
pub use two_members::TwoMembers;
pub use verdict::{HealingReport, ProbeReport, Ruling, Verdict};
pub use workload_impact::{
    ContainerRestarts, LeaseImpact, ObjectCounts, Period, PodMove, ServiceImpact, StuckCause,
    StuckVolume, WorkloadBudgetCheck, WorkloadBudgets, WorkloadImpact,
};
