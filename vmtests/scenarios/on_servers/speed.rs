//! How long servers take to be a cluster, beside a lab.

use std::time::{Duration, Instant};

use regent::store::image::NodeImage;

use super::is_unchanged;
use crate::harness::cluster::Seen;
use crate::harness::lab::Result;
use crate::harness::process::{finish, said, says};
use crate::harness::program::Program;
use crate::harness::rack::systems::DEBIAN;
use crate::harness::runner::in_full;
use crate::harness::servers::Servers;
use crate::scenarios::expect;

/// The aim for five servers, from `up` to the last node that is Ready.
const READY: Duration = Duration::from_secs(60);

/// By so much two runs of the same differ on two cores.
const SPREAD: f64 = 1.15;

/// So often servers and a lab are timed.
const TURNS: usize = 3;

/// The same cluster in a lab.
const LAB: &str = "apiVersion: regent/v1\nname: omicron\nhypervisor: {driver: lxc}\nloadBalancer: {on: controlPlane}\n";

/// Has a server keep what it was sent beyond `down`, and then have it again.
const KEEPS: &str = "cp -al /var/lib/regent-node/images /var/lib/images";
const HAS: &str = "mkdir -m 700 /var/lib/regent-node; cp -al /var/lib/images /var/lib/regent-node";

/// Three servers and two for workers are a cluster, and all are what they were when it is gone. The first `up` may have had to pack what it sends, so the
/// second is what the aim is for. Then they and a lab take turns, and the fastest runs are compared: whatever else the host does only makes one slower. For these
/// they have their images as a lab's nodes do, one copy for all. Five copies in one machine's memory and caches, and their unpacking on its two cores, say
/// nothing of servers that have their own.
pub fn five_servers_become_a_cluster(_: &NodeImage) -> Seen {
    let servers = Servers::of(&[&DEBIAN; 5])?.with_an_admin()?;
    let on_all = |script| (0..5).try_for_each(|server| servers.on(server, script).map(drop));
    let down = || says(servers.command(&["down"])?);
    let first = comes_and_goes(&servers)?;
    let (sent, _) = comes(&servers)?;
    servers.on(0, KEEPS)?;
    down()?;
    servers.share("images")?;
    let (mut there, mut in_a_lab) = (Vec::new(), Vec::new());
    for _ in 0..TURNS {
        on_all(HAS)?;
        let (took, told) = comes(&servers)?;
        expect(!told.contains("sending"), told)?;
        down()?;
        there.push(took);
        in_a_lab.push(lab_up_and_down()?);
    }
    on_all("rm -r /var/lib/images")?;
    servers.are_as_before()?;
    servers.end()?;

    let seen = format!(
        "up in {first:.1?}, then in {sent:.1?}; with their images there in {there:.1?}, a lab in {in_a_lab:.1?}"
    );
    let fast = sent < READY
        && there.into_iter().min() < in_a_lab.iter().map(|lab| lab.mul_f64(SPREAD)).min();
    expect(
        fast || !in_full(),
        format!("within {READY:?}, and as fast as a lab, not {seen}"),
    )?;
    Ok(seen)
}

/// How long its `up` takes.
fn lab_up_and_down() -> Result<Duration> {
    let (lab, begun) = (Program::with(LAB)?, Instant::now());
    let up = lab.says(&["up"]);
    let took = begun.elapsed();
    lab.down_after(up).map(|_| took)
}

/// The servers become a cluster, and are what they were when it is gone; how long the first took.
pub(super) fn comes_and_goes(servers: &Servers) -> Result<Duration> {
    let (took, _) = comes(servers)?;
    says(servers.command(&["down"])?)?;
    servers.are_as_before()?;
    Ok(took)
}

/// The servers become a cluster; how long that took, and what was said.
fn comes(servers: &Servers) -> Result<(Duration, String)> {
    let begun = Instant::now();
    let up = finish(servers.regent("xi", &["up"])?)?;
    let took = begun.elapsed();
    expect(up.status.success(), said(&up))?;
    is_unchanged(servers)?;
    Ok((took, said(&up)))
}
