//! Faults on servers. Each must revert itself, because regent may never return to revert it.

use std::time::Instant;

use super::SETTLED;
use crate::harness::lab::Result;
use crate::harness::process::{finish, said, says};
use crate::harness::servers::Servers;
use crate::scenarios::expect;

/// A paused node resumes by itself when the fault's time limit expires.
pub(super) fn a_fault_ends_by_itself(servers: &Servers) -> Result {
    let state = || -> Result<String> {
        let status = says(servers.command(&["status"])?)?;
        let node = status.lines().find(|line| line.starts_with("m2 "));
        Ok(node.ok_or("no m2")?.to_owned())
    };
    let mut pause = servers.command(&["node", "pause", "m2"])?;
    pause.env("REGENT_FAULT_LIMIT", "30");
    says(pause)?;
    let begun = Instant::now();
    let paused = state()?;
    expect(paused.contains("paused"), paused)?;
    while !state()?.contains("running") {
        let waited = begun.elapsed();
        expect(waited < SETTLED, format!("m2 runs after {waited:.1?}"))?;
    }
    // The fault stays in the record until a command clears it.
    says(servers.command(&["node", "start", "m2"])?).map(drop)
}

/// Faults inside a control-plane node keep SSH access open, and also revert themselves.
pub(super) fn faults_within_end_by_themselves(servers: &Servers, node: &str) -> Result {
    // Counts regent's nftables tables, stopped processes and kubelets.
    const SEEN: &str = "
        nft list tables | grep -c regent- || true
        cat /proc/[0-9]*/status 2>/dev/null | grep -c '^State:.T' || true
        pgrep --exact --count kubelet || true";
    let seen = || says(servers.command(&["ssh", node, SEEN])?);
    let kubelet = || says(servers.command(&["ssh", node, "pgrep --exact kubelet || true"])?);
    let before = kubelet()?;
    says(servers.command(&["node", "kill", node, "--component", "kubelet"])?)?;
    expect(kubelet()? != before, format!("kubelet {before} is gone"))?;
    let faults: [&[&str]; 5] = [
        &["lose-packets", node, "--percent", "100"],
        &["lose-packets", node, "--percent", "100", "--outbound"],
        &["partition", node],
        &["pause", node, "--component", "etcd"],
        &["stop", node, "--component", "kubelet"],
    ];
    for fault in faults {
        let mut fault = servers.command(&[&["node"], fault].concat())?;
        fault.env("REGENT_FAULT_LIMIT", "30");
        says(fault)?;
    }
    let begun = Instant::now();
    let now = seen()?;
    expect(now == "4\n1\n0\n", now)?;
    loop {
        let (now, waited) = (seen()?, begun.elapsed());
        if now == "0\n0\n1\n" {
            break;
        }
        expect(waited < SETTLED, format!("after {waited:.1?}: {now}"))?;
    }
    says(servers.command(&["node", "heal", node])?).map(drop)
}

/// `node reset` and `systemctl reboot` both reboot the node but not its server.
pub(super) fn a_reset_is_another_boot(servers: &Servers) -> Result {
    m2_boots_again(servers, &["ssh", "m2", "systemctl reboot"])?;
    m2_boots_again(servers, &["node", "reset", "m2"])?;
    says(servers.command(&["up"])?).map(drop)
}

/// Runs a regent command, and checks that m2 then has a new boot on the same running kernel.
fn m2_boots_again(servers: &Servers, args: &[&str]) -> Result {
    const BOOT: &str = "cat /proc/sys/kernel/random/boot_id; cut -d ' ' -f 22 /proc/1/stat";
    let boot = || says(servers.command(&["ssh", "m2", BOOT])?);
    let before = boot()?;
    // The SSH connection to a rebooting node may drop before the command returns.
    let told = said(&finish(servers.command(args)?)?);
    let begun = Instant::now();
    let now = loop {
        match boot() {
            Ok(now) if now != before => break now,
            seen => {
                let waited = begun.elapsed();
                // systemd alone gives the node's services 90 s to stop.
                expect(
                    waited < 2 * SETTLED,
                    format!("{args:?}: {told}; after {waited:.1?}: {seen:?}"),
                )?;
            }
        }
    };
    let same_kernel = now.lines().next() == before.lines().next();
    expect(same_kernel, format!("{before} before, then {now}"))
}
