//! Lets the labs' containers and this process go before the host's other work, for the time of a measurement.

use std::fs;

use camino::Utf8PathBuf;
use rustix::process::{Pid, getpriority_process, setpriority_process};

use super::{cgroup, cpu_weight};

/// The weight of all containers together, as a multiple of the default. A higher one would starve this process, which stays
/// in its caller's cgroup.
const WEIGHT: usize = 10;

/// This process's nice value: 28 times the weight of the other processes in that cgroup or session.
const NICE: i32 = -15;

/// The priority lasts until this is dropped. After SIGKILL the weight stays until the next measurement, or the last lab's end.
#[derive(Debug)]
pub struct Priority {
    groups: Vec<Utf8PathBuf>,
    previous_nice: i32,
}

impl Priority {
    /// Takes as much of it as the host allows. A measurement is valid without it.
    pub fn raise() -> Self {
        let groups: Vec<_> = cgroup::parents().into_iter().flatten().collect();
        let previous_nice = getpriority_process(None).unwrap_or(0);
        apply(&groups, WEIGHT, NICE.min(previous_nice));
        Self {
            groups,
            previous_nice,
        }
    }
}

impl Drop for Priority {
    fn drop(&mut self) {
        apply(&self.groups, 1, self.previous_nice);
    }
}

fn apply(groups: &[Utf8PathBuf], weight: usize, nice: i32) {
    for (file, value) in groups
        .iter()
        .filter_map(|group| cpu_weight::change(group, weight))
    {
        let _ = fs::write(file, value);
    }
    // Linux keeps a nice value for each thread.
    let tasks = fs::read_dir("/proc/self/task")
        .into_iter()
        .flatten()
        .flatten();
    for thread in tasks.filter_map(|task| Pid::from_raw(task.file_name().to_str()?.parse().ok()?)) {
        let _ = setpriority_process(Some(thread), nice);
    }
}
