//! The load that a verification puts on a cluster: five kinds of open-loop clients, which run on their own thread
//! outside the cluster.
//!
//! This is a separate crate so that it is optimised in every build, because it shares the processors with the cluster
//! that it measures. [`Probes::start`] takes an [`Order`] and runs until [`Probes::stop`], which returns the
//! [`Recording`]: the [`Sample`]s, and the history's [`Write`]s and [`Delivery`]s. One [`Clock`] times everything.

mod burst;
mod client;
pub mod clock;
mod connection;
mod cover;
mod endpoint;
pub mod forwards;
pub mod history;
mod kinds;
mod pages;
mod pool;
mod priority;
mod rate;
mod register;
pub mod sample;
mod thread;
mod watcher;

pub use burst::{DENSE_PERIOD, SHORTEST_BURST};
pub use client::Client;
pub use clock::{Clock, Moment};
pub use connection::{Answer, certificate, get, send};
pub use cover::Server;
pub use endpoint::{Endpoint, EndpointError, Identity};
pub use history::{Covered, Delivery, Fate, History, How, Interruption, Kept, Stored, Write, fate};
pub use kinds::{Data, Metadata, Object};
pub use pages::{Page, first_page};
pub use rate::Load;
pub use sample::{Outcome, Probe, SLOW, Sample, UnknownOutcome};
pub use thread::{Order, Probes, ProbesError, Recording};
