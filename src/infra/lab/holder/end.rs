//! Kills a lab's holder and waits until it is gone.

use std::time::{Duration, Instant};

use super::{is_holder, marked};
use crate::host::cgroup;
use crate::host::process::ProcessId;
use crate::lab::{LabError, LabPaths};

/// The kernel kills whatever runs in the lab and waits for it. Measured with six nodes: under 1 s.
const END: Duration = Duration::from_secs(15);

/// Kills every holder of this lab, and with it everything that runs in the lab.
///
/// A holder that was killed earlier has lost its mark, while its namespace may still have processes. It is found as
/// `recorded`, and waited for.
pub(in crate::lab) fn end(paths: &LabPaths, recorded: Option<ProcessId>) -> Result<(), LabError> {
    end_within(paths, recorded, END)
}

fn end_within(
    paths: &LabPaths,
    recorded: Option<ProcessId>,
    timeout: Duration,
) -> Result<(), LabError> {
    let root = paths.root();
    let failed = |error| LabError::io("stopping the processes of", root)(error);
    let deadline = Instant::now() + timeout;
    // Repeat until none is left: one may have been about to start another.
    loop {
        let mut holders = marked(root);
        holders.extend(recorded.filter(is_dying));
        if holders.is_empty() {
            return Ok(());
        }
        // Find the cgroups first: ancestry is visible only while the holders run.
        let mut nodes = cgroup::of_cluster(paths.cluster()).map_err(failed)?;
        nodes.retain(|node| cgroup::is_of(node, &holders));
        for holder in &holders {
            holder.kill().map_err(failed)?;
        }
        // Wait for each: a dying holder has lost its mark while its namespace still has processes.
        for holder in holders {
            let left = deadline.saturating_duration_since(Instant::now());
            let gone = holder.wait_released(left, || cgroup::thaw(&nodes));
            if !gone.map_err(failed)? {
                return Err(LabError::Unkillable {
                    root: root.to_owned(),
                    pid: holder.pid,
                });
            }
        }
    }
}

/// Whether a namespace's PID 1 has released its memory and only waits for the other processes. The record alone is no
/// reason to kill: a copied lab has the original's.
fn is_dying(process: &ProcessId) -> bool {
    is_holder(process) && process.arguments().concat().is_empty() && process.is_alive()
}

#[cfg(test)]
mod tests {

    use regent_testing::skipped;

    use super::*;
    use crate::testing::{Process, eventually};

    /// A second `down` must not report success while a killed holder is still stuck.
    #[test]
    fn a_holder_that_was_killed_before_is_waited_for() {
        if skipped::without_root() {
            return;
        }
        // PID 1 cannot exit until the second process is reaped, which their parent outside never does.
        let script = "sleep 60 & first=$!; sleep 60 & echo $first; exec sleep 60";
        let mut parent = Process::unshare(&["--pid", "sh", "-c", script]);
        let first = ProcessId::of(parent.first_line().parse().unwrap()).unwrap();
        for process in [first, parent.id()] {
            eventually("it sleeps", || process.arguments() == ["sleep", "60"]);
        }
        let paths = LabPaths::new("/nowhere".into(), &"dying".parse().unwrap());

        end(&paths, Some(first)).unwrap();
        assert_eq!(first.arguments(), ["sleep", "60"], "it holds another lab");

        first.kill().unwrap();
        eventually("it is dying", || first.namespace("mnt").is_none());
        let stuck = end_within(&paths, Some(first), Duration::ZERO);
        drop(parent);
        assert!(matches!(stuck, Err(LabError::Unkillable { pid, .. }) if pid == first.pid));

        end(&paths, Some(first)).unwrap();
        assert!(!first.is_alive());
    }
}
