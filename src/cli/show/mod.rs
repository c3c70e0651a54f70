//! Displays events: as progress bars on a terminal, as plain lines elsewhere, or as JSON lines with `--json`.
//! Also appends them to the lab's `events.jsonl`.

mod bars;
mod consumer;
mod line;
mod log;
mod phases;
mod record;

pub use consumer::{OutputFormat, Show};
pub use line::{duration, line};

/// Whether to colour standard error: it is a capable terminal, and `NO_COLOR` is not set (<https://no-color.org>).
pub(super) fn colours() -> bool {
    let refused = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
    !refused && bars::Bars::are_shown()
}
