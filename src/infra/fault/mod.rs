//! What can be done to a node to see what its cluster makes of it: one table for `regent node` and `regent verify`.
//!
//! [`Fault`] names each, how it is injected and reverted, and where it is weaker than its name. Some are the provider's
//! ([`provider::Fault`](crate::infra::provider::Fault)), from outside; others the node's own system does ([`Impairment`]). What is
//! in force stands in the lab's record from before it is injected until it is reverted, so that a regent that is killed
//! leaves nothing behind that nobody knows of.

mod component;
mod force;
mod impairment;
mod reach;
mod script;
mod table;

pub use component::Component;
pub use force::{FaultError, inject, missing, revert, reverted, seen, strength, strength_within};
pub use impairment::{Impairment, set_clock};
pub use reach::Reach;
pub use table::Fault;
