//! Lets the labs' containers and this process go before the host's other work, for the time of a measurement.

use std::fs::{self, File};

use camino::{Utf8Path, Utf8PathBuf};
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
    groups: Vec<RaisedGroup>,
    previous_nice: i32,
}

impl Priority {
    /// Takes as much of it as the host allows. A measurement is valid without it.
    pub fn raise() -> Self {
        let groups = cgroup::parents().into_iter().flatten();
        let previous_nice = getpriority_process(None).unwrap_or(0);
        set_nice(NICE.min(previous_nice));
        Self {
            groups: groups.filter_map(RaisedGroup::new).collect(),
            previous_nice,
        }
    }

    /// Whether the containers have the higher weight.
    pub fn is_raised(&self) -> bool {
        self.groups.iter().any(|group| {
            let has_weight = cpu_weight::change(&group.path, 1).is_some();
            has_weight && cpu_weight::change(&group.path, WEIGHT).is_none()
        })
    }
}

impl Drop for Priority {
    fn drop(&mut self) {
        set_nice(self.previous_nice);
    }
}

/// All labs share the cgroup. Each measurement holds a shared lock on it, and the last one lowers the weight.
#[derive(Debug)]
struct RaisedGroup {
    path: Utf8PathBuf,
    lock: File,
}

impl RaisedGroup {
    fn new(path: Utf8PathBuf) -> Option<Self> {
        let lock = File::open(&path).ok()?;
        lock.try_lock_shared().ok()?;
        replace_weight(&path, 1, WEIGHT);
        Some(Self { path, lock })
    }
}

impl Drop for RaisedGroup {
    fn drop(&mut self) {
        if self.lock.unlock().is_ok() && self.lock.try_lock().is_ok() {
            replace_weight(&self.path, WEIGHT, 1);
        }
    }
}

/// Any weight other than `old` is an administrator's, and stays.
fn replace_weight(group: &Utf8Path, old: usize, new: usize) {
    if cpu_weight::change(group, old).is_none()
        && let Some((file, value)) = cpu_weight::change(group, new)
    {
        let _ = fs::write(file, value);
    }
}

fn set_nice(nice: i32) {
    // Linux keeps a nice value for each thread.
    let tasks = fs::read_dir("/proc/self/task")
        .into_iter()
        .flatten()
        .flatten();
    for thread in tasks.filter_map(|task| Pid::from_raw(task.file_name().to_str()?.parse().ok()?)) {
        let _ = setpriority_process(Some(thread), nice);
    }
}

#[cfg(test)]
mod tests {
    use regent_testing::TempDir;

    use super::*;

    /// The weights while two measurements run, after the first has ended, and after the second.
    fn weights_from(initial: &str) -> [String; 3] {
        let group: &Utf8Path = &TempDir::new();
        fs::write(group.join("cpu.weight"), initial).unwrap();
        let mut measurements = Vec::from([(); 2].map(|()| RaisedGroup::new(group.into())));
        [2, 1, 0].map(|running| {
            measurements.truncate(running);
            fs::read_to_string(group.join("cpu.weight")).unwrap()
        })
    }

    #[test]
    fn the_last_measurement_lowers_the_weight() {
        assert_eq!(weights_from("100"), ["1000", "1000", "100"]);
    }

    #[test]
    fn the_weight_that_a_killed_measurement_left_is_lowered() {
        assert_eq!(weights_from("1000"), ["1000", "1000", "100"]);
    }

    #[test]
    fn an_administrators_weight_stays() {
        assert_eq!(weights_from("50"), ["50", "50", "50"]);
    }
}
