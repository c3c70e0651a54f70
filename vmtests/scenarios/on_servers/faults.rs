//! Faults on servers. Each must revert itself, because regent may never return to revert it.

use super::{SETTLED, survives, verify};
use crate::harness::prelude::*;
use crate::harness::servers::{SECOND, Servers};
use crate::scenarios::unhealthy_master::{left_only_the_target, no_client_notices};

/// The start of a shell command for a fault that reverts itself after 30 s.
const BRIEFLY: &str = "REGENT_FAULT_LIMIT=30 regent";

/// The hold outlasts the controllers' Leases.
pub fn every_client_leaves_an_unhealthy_leader(servers: &Servers) -> Result {
    for fault in [
        "power-cut",
        "component-pause --component kube-apiserver",
        "etcd-partition",
    ] {
        let line = format!("{} --fault {fault} --hold 20", verify(servers)?);
        left_only_the_target(&no_client_notices(servers, &line)?)?;
    }
    Ok(())
}

/// Faults inside a control-plane node keep SSH access open.
pub fn faults_inside_end_by_themselves(servers: &Servers, node: &str) -> Result {
    // Counts regent's nftables tables, stopped processes and kubelets.
    const COUNTS: &str = "
        nft list tables | grep -v -e regent-api-proxy -e regent-step-aside | grep -c regent- || true
        cat /proc/[0-9]*/status 2>/dev/null | grep -c '^State:.T' || true
        pgrep --exact --count kubelet || true";
    let kubelet = || servers.ssh(node, "pgrep --exact kubelet || true");
    let before = kubelet()?;
    servers.run_confirmed(&format!("node component-kill {node} --component kubelet"))?;
    expect(
        kubelet()? != before,
        format_args!("the end of kubelet {before}"),
    )?;
    for (verb, options) in [
        ("packet-loss", "--percent 100"),
        ("outbound-loss", "--percent 100"),
        ("etcd-partition", ""),
        ("component-pause", "--component etcd"),
        ("component-stop", "--component kubelet"),
    ] {
        let line = format!("{BRIEFLY} node {verb} {node} {options}");
        servers.shell(&servers.confirmed(&line)?)?;
    }
    equal(servers.ssh(node, COUNTS)?, "4\n1\n0\n")?;
    eventually_within(SETTLED, || equal(servers.ssh(node, COUNTS)?, "0\n0\n1\n"))?;
    servers.run(&format!("node heal {node}")).map(drop)
}

/// Starts a verification whose fault reverts itself, and kills it once `is_injected` succeeds on the given server.
pub fn kill_a_verification(
    servers: &Servers,
    fault: &str,
    server: usize,
    is_injected: &str,
) -> Result {
    let line = format!(
        "{BRIEFLY} {} --target m2 --hold 25 {fault}",
        verify(servers)?
    );
    let verification = Background::start(servers.command_of("env", &line)?)?;
    // A load that overloads the machine restarts at most twice.
    let injected = eventually_within(Duration::from_secs(240), || servers.on(server, is_injected));
    injected.map_err(|error| format!("{error}\n{}", verification.printed().unwrap_or_default()))?;
    verification.kill()
}

/// A verification gets SIGKILL while the link of m2's server is down. The server comes back without regent's help. The
/// next verification is refused until `node heal` clears the fault, and then finds all data.
pub fn a_server_outlives_a_killed_verification(servers: &Servers) -> Result {
    let ping = format!("ping -c 1 -w 2 {SECOND}");
    kill_a_verification(servers, "--fault link-down", 1, &format!("! {ping}"))?;
    eventually_within(SETTLED, || servers.on(1, &ping))?;
    servers.refuses(&verify(servers)?, FAILED, &["a fault is already active"])?;
    servers.run("node heal m2")?;
    servers.run("up")?;
    survives(servers, "--fault link-down")?;
    servers.has_stored("before meanwhile")?;
    servers.is_unchanged()
}
