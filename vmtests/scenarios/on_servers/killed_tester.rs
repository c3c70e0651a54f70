//! Kills `regent verify` while it has a server disconnected.

use std::process::Stdio;
use std::time::{Duration, Instant};

use regent::store::image::NodeImage;

use super::{SETTLED, is_unchanged, survives};
use crate::harness::cluster::Seen;
use crate::harness::lab::Result;
use crate::harness::process::{refuses, says};
use crate::harness::program::{FAILED, note};
use crate::harness::servers::Servers;
use crate::scenarios::expect;

/// The seconds after which the fault reverts itself. This is longer than the hold.
const LIMIT: &str = "30";

/// The timeout for the fault to be injected. A load that overloads the machine restarts at most twice.
const INJECTED: Duration = Duration::from_secs(240);

/// A verification gets SIGKILL while the link of m2's server is down. The server comes back without regent's help. The
/// next verification is refused until `node heal` clears the fault, and then finds all data.
pub fn server_recovers_from_killed_verifier(_: &NodeImage) -> Seen {
    let servers = Servers::start()?;
    let regent = |args: &[&str]| says(servers.regent("mu", args)?);
    regent(&["up"])?;
    note("before", regent)?;
    let verify = "verify --i-know-this-is mu --fault link-down --target m2 --hold 25";
    let verify: Vec<_> = verify.split(' ').collect();
    let mut tester = servers.command(&verify)?;
    tester.env("REGENT_FAULT_LIMIT", LIMIT);
    let mut tester = tester.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
    let injected = until_heard(&servers, false, INJECTED);
    let lived = tester.try_wait()?.is_none();
    tester.kill()?;
    tester.wait()?;
    injected?;
    expect(lived, "the verification is killed in its hold")?;
    let back = until_heard(&servers, true, SETTLED)?;

    let refused = refuses(servers.command(&verify)?, FAILED)?;
    expect(refused.contains("a fault is already active"), refused)?;
    regent(&["node", "heal", "m2"])?;
    regent(&["up"])?;
    note("meanwhile", regent)?;
    survives(&servers, "mu", "link-down")?;
    is_unchanged(&servers)?;
    regent(&["down"])?;
    servers.are_as_before()?;
    servers.end()?;
    Ok(format!("heard again {back:.0?} after the kill"))
}

/// Waits until a ping from the first server to the second succeeds, or until it fails. Returns how long that took.
fn until_heard(servers: &Servers, heard: bool, patience: Duration) -> Result<Duration> {
    let ping = format!("ping -c 1 -w 2 {}", servers.addresses().0[1]);
    let begun = Instant::now();
    while servers.on(0, &ping).is_ok() != heard {
        let waited = begun.elapsed();
        expect(
            waited < patience,
            format!("heard is {heard} after {waited:.0?}"),
        )?;
        std::thread::sleep(Duration::from_millis(500));
    }
    Ok(begun.elapsed())
}
