//! The time to create a cluster.

use std::collections::BTreeMap;

use regent_model::config::Machine;

use super::{Spread, compare, seconds};
use crate::harness::prelude::*;
use crate::harness::rack::systems::DEBIAN;
use crate::harness::servers::{FIRST, FOURTH, SECOND, Servers, THIRD};
use crate::scenarios::on_servers::{describe, masters};

/// How often each thing is timed: `REGENT_RUNS`, or three times.
pub fn runs() -> usize {
    std::env::var("REGENT_RUNS")
        .ok()
        .and_then(|runs| runs.parse().ok())
        .unwrap_or(3)
}

/// Prints the seconds of each step of `up`, of a snapshot's restore and of `down`. `REGENT_RIVAL` may hold a shell command that
/// creates the same cluster in another way. Its runs alternate with regent's, because a machine's speed changes from hour to hour.
pub fn time_every_step_of_up(lab: &Lab) -> Result {
    let mut rows = BTreeMap::<String, Vec<f64>>::new();
    for _ in 0..runs() {
        let mut add = |name: &str, value: f64| rows.entry(name.to_owned()).or_default().push(value);
        let available = || {
            Machine::observe().available_memory.unwrap_or_default() as f64 / f64::from(1u32 << 30)
        };
        let before = available();
        for line in lab.run("up --json")?.lines() {
            let event: Value = line.parse()?;
            let took = event["seconds"].as_f64().unwrap_or_default();
            match (
                event["event"].as_str(),
                event["node"].as_str(),
                event["step"].as_str(),
            ) {
                (Some("stepFinished"), node, Some(step)) => {
                    add(&format!("{}: {step}", node.unwrap_or("cluster")), took);
                }
                (None, ..) => add("up", took),
                _ => {}
            }
        }
        add("used memory of the machine, GiB", before - available());
        lab.run("snapshot save timed")?;
        add(
            "snapshot restore",
            seconds(|| lab.run("snapshot restore timed"))?,
        );
        lab.run("snapshot rm timed")?;
        add("down", seconds(|| lab.run("down"))?);
        if let Ok(rival) = std::env::var("REGENT_RIVAL") {
            add(
                "rival",
                seconds(|| {
                    lab.shell(&format!(
                        "cd {}; {rival}",
                        quote(env!("CARGO_MANIFEST_DIR"))
                    ))
                })?,
            );
        }
    }
    for (name, values) in rows {
        println!("{name:<44}{}", Spread::of(values));
    }
    Ok(())
}

pub fn five_servers_are_bare(workspace: &Workspace) -> Result<Servers> {
    Servers::start(workspace, &[&DEBIAN; 5])
}

/// Creates and deletes a cluster on the five servers, and returns the seconds of `up`.
fn time_up(servers: &Servers) -> Result<f64> {
    describe(servers, &masters(&[FIRST, SECOND, THIRD]))?;
    servers.edit(
        "workers: {count: 0}",
        &format!("workers: {{machines: [{FOURTH}, 198.18.0.25]}}"),
    )?;
    let took = seconds(|| servers.run("up"))?;
    equal(
        servers
            .run("kubectl get nodes --no-headers")?
            .matches(" Ready ")
            .count(),
        5,
    )?;
    servers.run_confirmed("down").map(|_| took)
}

/// The first turn fills the store's caches, and does not count. Five installations share this machine's cores, which real
/// servers would not.
pub fn time_servers_beside_a_lab(servers: &Servers) -> Result {
    let lab = Lab::second(servers.workspace())?;
    lab.write("loadBalancer: {on: controlPlane}\n")?;
    time_up(servers)?;
    let (mut in_a_lab, mut on_servers) = (Vec::new(), Vec::new());
    for _ in 0..runs() {
        on_servers.push(time_up(servers)?);
        in_a_lab.push(seconds(|| lab.run("up"))?);
        lab.run("down")?;
    }
    println!("| seconds | a lab | servers | ratio |");
    compare("up", &Spread::of(in_a_lab), &Spread::of(on_servers));
    servers.are_as_before()
}
