//! The faults that `regent node`, `regent verify` and matrices inject into nodes.
//!
//! The provider injects some faults from outside ([`provider::Fault`](crate::provider::Fault)). Commands on the
//! node cause the others ([`Impairment`]). The `catalogue` module defines both kinds.
//!
//! A fault is in the lab's record from before its injection until it is reverted, so it is still known if regent is
//! killed in between.

mod argument;
mod catalogue;
mod component;
mod definition;
mod impairment;
mod injection;
mod naming;
mod reach;
mod script;

pub use argument::{Arguments, Parameter};
pub use catalogue::{Fault, Impairment};
pub use component::Component;
pub use definition::{Effect, ServerImpact};
pub use impairment::set_clock;
pub use injection::strength_in_planned_lab;
pub use injection::{
    FaultError, inject, measure_effect, missing, revert, reverted, strength, strength_within,
};
pub use reach::Reach;
pub use script::MEMORY_LEFT;
