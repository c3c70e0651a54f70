//! Measures the CPU time that a lab's nodes use on this host.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use camino::Utf8Path;
use regent_model::config::Driver;
use regent_model::name::ClusterName;
use regent_model::plan::Plan;

use super::{cgroup, process};

/// Finds a lab's nodes afresh for each reading, because they stop and start.
#[derive(Debug, Clone)]
pub struct NodeMeter {
    cluster: ClusterName,
    driver: Driver,
}

/// The CPU time of each cgroup or process of the nodes, since its start.
#[derive(Debug, Clone, Default)]
pub struct NodeTimes(BTreeMap<String, Duration>);

impl NodeMeter {
    /// A meter for the nodes of a lab on this host.
    pub fn of(plan: &Plan) -> Self {
        Self {
            cluster: plan.cluster.clone(),
            driver: plan.driver,
        }
    }

    /// Reads the counters. None if no node has one.
    pub fn read(&self) -> Option<NodeTimes> {
        let times = match self.driver {
            Driver::Lxc => of_cgroups(&cgroup::of_cluster(&self.cluster).ok()?),
            _ => self.of_emulators(),
        };
        (!times.is_empty()).then_some(NodeTimes(times))
    }

    /// A private libvirt puts virtual machines in no cgroups. It starts QEMU with `-name guest=DOMAIN,…`.
    fn of_emulators(&self) -> BTreeMap<String, Duration> {
        let is_own = |argument: &String| {
            let domain = argument.strip_prefix("guest=");
            let domain = domain.and_then(|rest| rest.split(',').next());
            domain.is_some_and(|domain| cgroup::belongs_to_cluster(domain.into(), &self.cluster))
        };
        let own = process::all().filter(|process| process.arguments().iter().any(is_own));
        own.filter_map(|process| Some((process.pid.to_string(), process.cpu_time()?)))
            .collect()
    }
}

impl NodeTimes {
    /// The CPU time used since an earlier reading. A node that has stopped meanwhile counts for nothing.
    pub fn since(&self, earlier: &Self) -> Duration {
        let used = self.0.iter().map(|(name, now)| {
            let before = earlier.0.get(name).copied().unwrap_or_default();
            now.checked_sub(before).unwrap_or(*now)
        });
        used.sum()
    }
}

/// A host with both cgroup versions counts each node twice, so version 2 is read only without version 1.
fn of_cgroups(groups: &[impl AsRef<Utf8Path>]) -> BTreeMap<String, Duration> {
    let read = |file: &str, parse: fn(&str) -> Option<Duration>| -> BTreeMap<_, _> {
        let time = |group: &Utf8Path| parse(&fs::read_to_string(group.join(file)).ok()?);
        let groups = groups.iter().map(AsRef::as_ref);
        groups
            .filter_map(|group| Some((group.to_string(), time(group)?)))
            .collect()
    };
    let version_1 = read("cpuacct.usage", |text| {
        text.trim().parse().ok().map(Duration::from_nanos)
    });
    if !version_1.is_empty() {
        return version_1;
    }
    read("cpu.stat", |text| {
        let mut lines = text.lines();
        let micros = lines.find_map(|line| line.strip_prefix("usage_usec "))?;
        micros.parse().ok().map(Duration::from_micros)
    })
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use regent_model::wait;
    use regent_testing::TempDir;

    use super::*;

    #[test]
    fn a_container_counts_once_in_either_cgroup_version() {
        let [version_1, version_2] = [TempDir::new(), TempDir::new()];
        fs::write(version_1.join("cpuacct.usage"), "3000000000\n").unwrap();
        let stat = "usage_usec 2000000\nuser_usec 1500000\n";
        fs::write(version_2.join("cpu.stat"), stat).unwrap();
        let seconds = |groups: &[&Utf8Path]| {
            let times = NodeTimes(of_cgroups(groups));
            times.since(&NodeTimes::default()).as_secs()
        };
        assert_eq!(seconds(&[&version_1, &version_2]), 3);
        assert_eq!(seconds(&[&version_2]), 2);
    }

    #[test]
    fn nodes_that_stop_or_start_add_only_what_they_used() {
        let times = |nodes: &[(&str, u64)]| {
            let time = |&(node, s): &(&str, u64)| (node.to_owned(), Duration::from_secs(s));
            NodeTimes(nodes.iter().map(time).collect())
        };
        let before = times(&[("m1", 100), ("m2", 100), ("m3", 100)]);
        let after = times(&[("m1", 104), ("m3", 2), ("w1", 1)]);
        assert_eq!(after.since(&before), Duration::from_secs(7));
    }

    #[test]
    fn a_virtual_machine_is_found_by_its_command_line() {
        let meter = |cluster: &str| NodeMeter {
            cluster: cluster.parse().unwrap(),
            driver: Driver::Qemu,
        };
        let name = "guest=metered-lab-m1,debug-threads=on";
        let mut emulator = Command::new("sh");
        emulator.args(["-c", "while :; do :; done", "-name", name]);
        let mut emulator = emulator.spawn().unwrap();
        let is_counted = || {
            let times = meter("metered-lab").read().unwrap_or_default();
            !times.since(&NodeTimes::default()).is_zero()
        };
        let pause = Duration::from_millis(20);
        wait::blocking(Duration::from_secs(20), pause, is_counted);
        let found = (is_counted(), meter("metered").read().is_some());
        emulator.kill().unwrap();
        emulator.wait().unwrap();
        assert_eq!(found, (true, false));
    }
}
