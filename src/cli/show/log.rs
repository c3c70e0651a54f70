//! Sends `tracing` output through the display thread, so that it stays in order with events and above progress bars.

use std::io::{self, Write};
use std::sync::mpsc::Sender;
use std::time::Instant;

use tracing_subscriber::EnvFilter;

use super::consumer::Message;

/// The variable that holds a `tracing` filter. It takes precedence over `--verbose`.
const FILTER_VARIABLE: &str = "REGENT_LOG";

/// Installs the global subscriber.
pub(super) fn install(messages: Sender<Message>, start: Instant, verbose: bool) {
    let filter = filter(std::env::var(FILTER_VARIABLE).ok(), verbose);
    // This fails only if a program that embeds the library has its own subscriber, which then stays.
    let _ = tracing_subscriber::fmt()
        .with_env_filter(EnvFilter::builder().parse_lossy(filter))
        .with_ansi(false)
        .without_time()
        .with_writer(move || LogWriter {
            messages: messages.clone(),
            start,
        })
        .try_init();
}

/// `--verbose` enables only regent's crates, whose names all start with `regent`: dependencies may log secrets, such as request bodies.
fn filter(variable: Option<String>, verbose: bool) -> String {
    match variable.filter(|filter| !filter.is_empty()) {
        Some(filter) => with_crate_names(&filter),
        None if verbose => "regent=debug".to_owned(),
        None => "off".to_owned(),
    }
}

/// Users name a layer as `regent::reconcile`. Its records have the name of its crate.
fn with_crate_names(filter: &str) -> String {
    filter.replace("regent::", "regent_")
}

/// The subscriber writes each record with a single call.
struct LogWriter {
    messages: Sender<Message>,
    start: Instant,
}

impl Write for LogWriter {
    fn write(&mut self, record: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(record).trim_end().to_owned();
        // The receiver lives as long as the process.
        let _ = self.messages.send(Message::Log(self.start.elapsed(), text));
        Ok(record.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_names_modules_below_regent() {
        let typed = "regent::reconcile=debug,regent::infra::node=trace,regent::ops=info";
        assert_eq!(
            filter(Some(typed.to_owned()), false),
            "regent_reconcile=debug,regent_infra::node=trace,regent_ops=info"
        );
    }
}
