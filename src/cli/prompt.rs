//! Asks the user a question at the terminal.

use std::io::{self, IsTerminal as _, Write as _};
use std::sync::mpsc;
use std::time::Duration;

/// Some CI jobs have a terminal, at which nobody ever types.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(120);

/// Returns the line that the user types. `None` if there is no terminal, or no answer.
pub(super) fn ask(question: &str) -> io::Result<Option<String>> {
    if !io::stdin().is_terminal() || !io::stderr().is_terminal() {
        return Ok(None);
    }
    write!(io::stderr(), "{question}")?;
    let (sender, receiver) = mpsc::channel();
    std::thread::Builder::new().spawn(move || sender.send(io::stdin().lines().next()))?;
    match receiver.recv_timeout(ANSWER_TIMEOUT) {
        Ok(Some(Ok(line))) => Ok(Some(line.trim().to_owned())),
        _ => writeln!(io::stderr()).map(|()| None),
    }
}
