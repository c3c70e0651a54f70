//! From the wish to the plan: names, addresses, identifiers, and every file's text. No I/O, no chance, no time.

mod identity;
mod plan;
mod twin;

#[cfg(test)]
pub(crate) mod tests;

pub use plan::{ReferencedFiles, plan};
pub use twin::{NoTwin, twin, twin_name};
