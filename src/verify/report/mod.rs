//! Reports on a run: an HTML page with a timeline, and JUnit XML.

mod calls;
mod checks;
mod client_go;
mod compare;
mod host;
mod impact;
mod junit;
mod lanes;
mod page;
mod runs;
mod serve;
mod share;
mod spread;
mod svg;
mod workloads;

pub use compare::{Beside, Comparison, Difference, compare, compare_matrices};
pub use junit::mark_repeated;
pub(super) use junit::of_matrix;
pub(super) use page::{fill_in, write};
pub use serve::serve;

#[cfg(test)]
mod browser;
#[cfg(test)]
pub(super) mod tests;
