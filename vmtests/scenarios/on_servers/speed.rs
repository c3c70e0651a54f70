//! Compares the times to create a cluster: on servers and in a lab, and of host nodes and container nodes.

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

/// The target for five servers, from `up` until the last node is Ready.
const READY: Duration = Duration::from_secs(60);

/// The factor by which two identical runs can differ on two cores.
const SPREAD: f64 = 1.15;

/// How often the servers and the lab are each timed.
const TURNS: usize = 3;

/// The same cluster in a lab.
const LAB: &str = "apiVersion: regent/v1\nname: omicron\nhypervisor: {driver: lxc}\nloadBalancer: {on: controlPlane}\n";

/// `KEEPS` saves a server's images so that they survive `down`, and `HAS` puts them back.
const KEEPS: &str = "cp -al /var/lib/regent-node/images /var/lib/images";
const HAS: &str = "mkdir -m 700 /var/lib/regent-node; cp -al /var/lib/images /var/lib/regent-node";

/// Three control-plane servers and two workers become a cluster, and `down` restores their original state. The target
/// time applies to the second `up`, because the first may have to pack the images.
///
/// The servers and a lab are then timed in turns. The fastest runs are compared, because other load on the host only
/// slows a run. In these runs the servers already have the images, as a lab's nodes do: five copies, unpacked on
/// two cores, would say nothing about real servers.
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

/// Times `up` of five container nodes and of five host nodes, in turn on the same bare servers. Reports the ratio, whose
/// goal is at most 1, and does not judge it. The first turn fills the store's caches and does not count.
pub fn five_host_nodes_are_timed_beside_containers(_: &NodeImage) -> Seen {
    let servers = Servers::of(&[&DEBIAN; 5])?;
    let seconds = |turn: &str, install: &str| -> Result<f64> {
        let timed = servers.stage(&format!("{turn}-{install}"), || {
            let up = servers.regent("xi", &["up"])?;
            servers.edit("\nname:", &format!("\ninstall: {install}\nname:"))?;
            let begun = Instant::now();
            says(up)?;
            let took = begun.elapsed();
            let nodes = servers.run("kubectl get nodes --no-headers")?;
            expect(nodes.matches(" Ready ").count() == 5, nodes)?;
            servers.run("down")?;
            Ok(took.as_secs_f64().to_string())
        })?;
        Ok(timed.parse()?)
    };
    let first = [seconds("first", "container")?, seconds("first", "host")?];
    let (containers, hosts) = (seconds("timed", "container")?, seconds("timed", "host")?);
    servers.end()?;
    Ok(format!(
        "host nodes in {hosts:.1} s, container nodes in {containers:.1} s, ratio {:.2}; the first turn took {:.1} s and {:.1} s",
        hosts / containers,
        first[1],
        first[0]
    ))
}

/// Creates and deletes the lab. Returns how long `up` took.
fn lab_up_and_down() -> Result<Duration> {
    let (lab, begun) = (Program::with(LAB)?, Instant::now());
    let up = lab.says(&["up"]);
    let took = begun.elapsed();
    lab.down_after(up).map(|_| took)
}

/// Creates and deletes a cluster, and checks that the servers are unchanged. Returns how long `up` took.
pub(super) fn comes_and_goes(servers: &Servers) -> Result<Duration> {
    let (took, _) = comes(servers)?;
    says(servers.command(&["down"])?)?;
    servers.are_as_before()?;
    Ok(took)
}

/// Creates a cluster on the servers. Returns the duration and output of `up`.
fn comes(servers: &Servers) -> Result<(Duration, String)> {
    let begun = Instant::now();
    let up = finish(servers.regent("xi", &["up"])?)?;
    let took = begun.elapsed();
    expect(up.status.success(), said(&up))?;
    is_unchanged(servers)?;
    Ok((took, said(&up)))
}
