//! Kills `up` at its failpoints (`REGENT_FAILPOINT`) while it creates a cluster, and checks that the next `up` resumes.

use crate::harness::prelude::*;
use crate::harness::process::is_killed;
use crate::harness::seed;

/// A limit far above the number of failpoints. It ends a loop in which regent keeps dying at the same one.
pub const MOST_KILLS: usize = 400;

/// Actions that every `up` of a new cluster must start, and so must be killed before.
const ACTIONS: [&str; 9] = [
    "start lb1",
    "start m1",
    "start m2",
    "start w1",
    "load balancer lb1",
    "init m1",
    "join control plane m2",
    "join worker w1",
    "settle",
];

/// The failpoints that kill regent once each: all of them, or about one in `one_in`. Those that it has passed are in the
/// file `passed`.
pub fn points(one_in: u8) -> String {
    format!("sample:{one_in}:{}:passed", seed::get())
}

/// Runs `up` until it is not killed. Objects stored between two kills must survive.
fn up_through_kills(lab: &Lab, one_in: u8) -> Result {
    let mut stored = "kube-root-ca.crt".to_owned();
    for kill in 0..MOST_KILLS {
        let up = lab.with_failpoint("up", &points(one_in))?;
        if up.status.success() {
            lab.is_healthy()?;
            return lab.has_stored(&stored);
        }
        expect(is_killed(&up), printed(&up))?;
        if lab.try_to_store(&format!("kept-{kill}"))? {
            stored += &format!(" kept-{kill}");
        }
    }
    Err("`up` makes no progress".into())
}

/// Two control-plane nodes, so that one joins as etcd's second member, and a worker.
pub fn two_masters_come_up_through_kills(workspace: &Workspace) -> Result<Lab> {
    let lab = Lab::new(workspace)?;
    workspace.once("up", || {
        lab.write(&(nodes(2, 1) + ONE_BALANCER))?;
        up_through_kills(&lab, 3)?;
        println!(
            "        killed at {}",
            lab.shell("paste -sd , passed")?.trim()
        );
        Ok(())
    })?;
    Ok(lab)
}

pub fn up_is_killed_at_every_step(lab: &Lab) -> Result {
    lab.write(&nodes(2, 1))?;
    up_through_kills(lab, 1)?;
    // The cluster keeps running while `up` is dead, and may become healthy on its own. This gives `settle` something to do.
    lab.run("kubectl --namespace=kube-system scale deployment/coredns --replicas=0")?;
    up_through_kills(lab, 1)?;
    let passed = lab.shell("cat passed")?;
    ACTIONS
        .into_iter()
        .try_for_each(|action| contains(&passed, &format!("{action}/before\n")))?;
    lab.down()
}

/// Each failpoint gets a new cluster, whose first `up` dies there. One failure does not hide the others.
pub fn up_resumes_from_each_failpoint_alone(lab: &Lab) -> Result {
    lab.write(&nodes(2, 1))?;
    let up = lab.with_failpoint("up", "list:reached")?;
    expect(up.status.success(), printed(&up))?;
    let mut failures = Vec::new();
    for point in lab.shell("cat reached")?.lines() {
        println!("        {point}");
        lab.down()?;
        failures.extend(
            resumes_from(lab, point)
                .err()
                .map(|error| format!("{point}: {error}")),
        );
    }
    expect(
        failures.is_empty(),
        format_args!(
            "a healthy cluster after each, not:\n{}",
            failures.join("\n")
        ),
    )
}

/// Three control-plane nodes start together, and so pass through other states than two.
pub fn masters_that_start_together_resume_after_a_kill(lab: &Lab) -> Result {
    lab.write(&(nodes(3, 0) + ONE_BALANCER))?;
    for point in [
        "certificate authority m1/during:100",
        "init m1/during:40",
        "init m2/during:1500",
        "init m1/after",
    ] {
        println!("        {point}");
        resumes_from(lab, point)?;
        lab.down()?;
    }
    Ok(())
}

fn resumes_from(lab: &Lab, point: &str) -> Result {
    // An action may end before its `during` point.
    let up = lab.with_failpoint("up", point)?;
    expect(is_killed(&up) || up.status.success(), printed(&up))?;
    let has_stored = lab.try_to_store("kept")?;
    lab.run("up")?;
    lab.is_healthy()?;
    if has_stored {
        lab.has_stored("kept")
    } else {
        Ok(())
    }
}
