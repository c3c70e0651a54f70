//! Signal handling: the first signal asks the command to clean up, and the second exits at once.

use std::convert::Infallible;
use std::ffi::c_int;
use std::io::{self, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::process::Child;
use std::sync::{OnceLock, mpsc};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{self, Pid};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio_util::sync::CancellationToken;

/// The exit code after an interrupt.
const INTERRUPTED: u8 = 130;

/// How long to wait for a message to be written. It takes no time unless the reader has stalled.
const WRITE_TIMEOUT: Duration = Duration::from_millis(300);

/// The child to which signals are forwarded, if this process only wraps another program.
static PROGRAM: OnceLock<Pid> = OnceLock::new();

/// Ctrl-C, Ctrl-\, SIGTERM, a closed terminal, and a closed output pipe.
#[derive(Debug)]
struct Signals {
    interrupt: Signal,
    quit: Signal,
    terminate: Signal,
    /// `None` if the parent process ignores SIGHUP, as `nohup` does.
    hang_up: Option<Signal>,
    pipe: Signal,
}

/// The kind of request to stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum StopRequest {
    /// SIGINT or SIGQUIT, from the terminal to its whole foreground group, or sent to this process alone.
    Keyboard,
    /// SIGTERM, sent to this process alone.
    Terminate,
    /// The terminal has closed. SIGHUP arrives more than once: from the shell, and then from the kernel.
    HungUp,
    /// SIGPIPE, possibly from our output. It repeats with every write, and no message could be read.
    BrokenPipe,
}

impl StopRequest {
    /// The signal to forward to the child. In the foreground, the child already gets keyboard signals from the terminal.
    fn to_forward(self, in_foreground: bool) -> Option<process::Signal> {
        match self {
            Self::Keyboard if !in_foreground => Some(process::Signal::INT),
            Self::Terminate => Some(process::Signal::TERM),
            Self::HungUp => Some(process::Signal::HUP),
            Self::Keyboard | Self::BrokenPipe => None,
        }
    }
}

impl Signals {
    fn new() -> io::Result<Self> {
        let hang_up = match is_ignored(SignalKind::hangup()) {
            true => None,
            false => Some(signal(SignalKind::hangup())?),
        };
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            quit: signal(SignalKind::quit())?,
            terminate: signal(SignalKind::terminate())?,
            hang_up,
            pipe: signal(SignalKind::pipe())?,
        })
    }

    async fn next(&mut self) -> StopRequest {
        let hang_up = async {
            match &mut self.hang_up {
                Some(hang_up) => hang_up.recv().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            _ = self.interrupt.recv() => StopRequest::Keyboard,
            _ = self.quit.recv() => StopRequest::Keyboard,
            _ = self.terminate.recv() => StopRequest::Terminate,
            _ = hang_up => StopRequest::HungUp,
            _ = self.pipe.recv() => StopRequest::BrokenPipe,
        }
    }
}

/// Whether `output` is a pipe or socket whose other end is closed.
fn has_no_reader(output: BorrowedFd<'_>) -> bool {
    let mut fds = [PollFd::from_borrowed_fd(output, PollFlags::empty())];
    let at_once = Timespec::default();
    // If polling fails, assume that it is open.
    let answered = poll(&mut fds, Some(&at_once)).unwrap_or(0);
    answered > 0 && fds[0].revents().intersects(PollFlags::ERR | PollFlags::HUP)
}

/// Whether this process is in its terminal's foreground group.
fn is_in_foreground() -> bool {
    let stat = procfs::process::Process::myself().and_then(|own| own.stat());
    stat.is_ok_and(|stat| stat.pgrp == stat.tpgid)
}

/// Whether this process ignores a signal.
fn is_ignored(kind: SignalKind) -> bool {
    let status = procfs::process::Process::myself().and_then(|own| own.status());
    status.is_ok_and(|status| status.sigign >> (kind.as_raw_value() - 1) & 1 == 1)
}

/// Installs the handlers, and returns the token that the first signal cancels. Prints a message then, unless `quiet`.
///
/// # Errors
/// When the listening thread or its signal handlers cannot be created.
pub fn listen(quiet: bool) -> io::Result<CancellationToken> {
    let token = CancellationToken::new();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_io()
        .build()?;
    // The handlers must be in place before the command begins.
    let signals = {
        let _runtime = runtime.enter();
        Signals::new()?
    };
    let cancel = token.clone();
    std::thread::Builder::new()
        .name("interrupt".into())
        .spawn(move || runtime.block_on(wait(signals, cancel, quiet)))?;
    Ok(token)
}

/// From now on forwards signals to `child` instead of handling them. This process exits when the child does.
pub(super) fn forward_signals_to(child: &Child) {
    // A process wraps at most one child.
    let _ = PROGRAM.set(Pid::from_child(child));
}

async fn wait(mut signals: Signals, cancel: CancellationToken, quiet: bool) {
    let mut is_stopping = false;
    loop {
        let request = signals.next().await;
        if let Some(program) = PROGRAM.get() {
            if let Some(signal) = request.to_forward(is_in_foreground()) {
                // This fails if the child has exited, and then this process exits too.
                let _ = process::kill_process(*program, signal);
            }
            continue;
        }
        if request == StopRequest::HungUp && is_stopping {
            continue;
        }
        if request == StopRequest::BrokenPipe {
            // Writing to any dead peer raises SIGPIPE, as libvirt's client does, so check our own output.
            if has_no_reader(io::stdout().as_fd()) || has_no_reader(io::stderr().as_fd()) {
                cancel.cancel();
            }
            continue;
        }
        if is_stopping {
            print_notice(
                "interrupted again: exiting now; nodes, an active fault or an unfinished step may remain, so check `regent status`",
            );
            end(INTERRUPTED);
        }
        is_stopping = true;
        if !quiet {
            print_notice("interrupted: cleaning up (interrupt again to exit at once)");
        }
        cancel.cancel();
    }
}

/// Flushes the output and exits, without waiting for destructors, exit handlers or other threads, which may hang.
pub fn exit_immediately(code: u8) -> ! {
    // A closed stream cannot be reported anywhere.
    let _ = io::stdout().flush();
    let _ = io::stderr().flush();
    end(code)
}

/// Exits without flushing, because a flush can wait forever for a stalled reader.
#[expect(
    unsafe_code,
    reason = "the standard library's `exit` runs the libraries' exit handlers, which may hang"
)]
fn end(code: u8) -> ! {
    unsafe extern "C" {
        fn _exit(code: c_int) -> !;
    }
    // SAFETY: _exit(2) has no preconditions.
    unsafe { _exit(code.into()) }
}

/// Prints a line from another thread, and waits only briefly. If the reader has stalled, as `less` does after a page,
/// the display thread holds the lock on standard error.
fn print_notice(line: &'static str) {
    let (writing, written) = mpsc::channel::<Infallible>();
    let _ = std::thread::Builder::new()
        .name("interrupted".into())
        .spawn(move || {
            let _writing = writing;
            // A closed standard error cannot be reported anywhere.
            let _ = writeln!(io::stderr(), "{line}");
        });
    let _ = written.recv_timeout(WRITE_TIMEOUT);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_ignored_signal_counts_as_ignored() {
        // Every Rust program ignores SIGPIPE, and none can ignore SIGKILL.
        assert!(is_ignored(SignalKind::pipe()));
        assert!(!is_ignored(SignalKind::from_raw(
            process::Signal::KILL.as_raw()
        )));
    }

    /// A forwarded keyboard signal would reach a child in the foreground twice.
    #[test]
    fn only_signals_that_the_child_misses_are_forwarded() {
        let forwarded = |in_foreground| {
            let requests = [
                StopRequest::Keyboard,
                StopRequest::Terminate,
                StopRequest::HungUp,
                StopRequest::BrokenPipe,
            ];
            requests.map(|request| request.to_forward(in_foreground))
        };
        let (terminate, hang_up) = (process::Signal::TERM, process::Signal::HUP);
        assert_eq!(
            forwarded(true),
            [None, Some(terminate), Some(hang_up), None]
        );
        assert_eq!(forwarded(false)[0], Some(process::Signal::INT));
    }

    #[test]
    fn a_closed_pipe_is_detected() {
        let (reader, writer) = io::pipe().unwrap();
        assert!(!has_no_reader(writer.as_fd()));
        drop(reader);
        assert!(has_no_reader(writer.as_fd()));
        let file = tempfile::tempfile().unwrap();
        assert!(!has_no_reader(file.as_fd()));
    }

    /// With `regent verify --times 100 2>&1 | less`, an interrupt must still be handled, so that the fault is reverted.
    #[test]
    fn a_stalled_reader_does_not_block_the_notice() {
        let _shown = io::stderr().lock();
        let (sender, receiver) = mpsc::channel();
        std::thread::spawn(move || {
            print_notice("said by a test, late");
            sender.send(())
        });
        assert_eq!(receiver.recv_timeout(Duration::from_secs(30)), Ok(()));
    }
}
