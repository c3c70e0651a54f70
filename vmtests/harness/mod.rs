//! The test harness: the scenario runner, labs, servers, and helpers for the binary under test.

pub mod bench;
pub mod cluster;
pub mod gate;
pub mod images;
pub mod lab;
pub mod lanes;
pub mod long_suite;
pub mod mirror;
pub mod other_host;
pub mod outside;
pub mod own_cluster;
pub mod place;
pub mod process;
pub mod program;
pub mod rack;
pub mod reports;
pub mod retry;
pub mod runner;
pub mod runner_tests;
pub mod servers;
pub mod spinners;
pub mod tally;
pub mod third_party;
pub mod turn;
pub mod verdicts;
pub mod web;
