//! The one consumer of events, with three faces: bars on a terminal, plain lines otherwise, JSON lines with
//! `--json`. Also appends every event to the lab's record.

mod bars;
mod consumer;
mod line;
mod record;

pub use consumer::{OutputFormat, Show};
pub use line::{duration, line};

/// Whether standard error may have colours: it is more than a plain terminal, and nobody has refused them (<https://no-color.org>).
pub(super) fn colours() -> bool {
    let refused = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
    !refused && bars::Bars::are_shown()
}

// A name of release 0.1.0.
pub use OutputFormat as Face;
