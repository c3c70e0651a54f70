//! The scheduling priority and CPU time of the probes' thread.

use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// Gives the calling thread the lowest real-time priority, so that the measurement does not wait for the cluster on the
/// same few cores. The thread uses a few percent of one core. A nice value would have no effect where each session is
/// its own scheduling group (`CONFIG_SCHED_AUTOGROUP`). Without the privilege or without `chrt` (util-linux) the run is
/// still valid: samples may start later, and that delay is recorded.
pub(crate) fn take_real_time_priority() {
    let thread = rustix::thread::gettid().as_raw_nonzero().to_string();
    let _ = Command::new("chrt")
        .args(["--rr", "--pid", "1", &thread])
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status();
}

/// Returns the processor time of the calling thread.
pub(crate) fn cpu_time() -> Duration {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    Duration::new(
        u64::try_from(time.tv_sec).unwrap_or(0),
        u32::try_from(time.tv_nsec).unwrap_or(0),
    )
}
