//! Rotates a key that all control-plane nodes share, without an outage. First all nodes accept the new key, then they
//! use it, then the old key is removed. After an interruption, the same command resumes the rotation.

mod authorities;
mod restart;
mod secrets_key;
mod service_account_key;
mod signing;
mod token_lifetime;
mod trust;

pub use authorities::{Authorities, rotate_authorities};
pub(crate) use restart::await_api_server;
pub use secrets_key::{Rotated, rotate_secrets_key};
pub(crate) use secrets_key::{reencrypt, seal};
pub use service_account_key::{SigningKeyRotation, rotate_service_account_key};
pub(crate) use trust::trust;

use regent_clients::kubernetes::retry;
use regent_infra::provider::Capabilities;
use regent_infra::site::Site;
use regent_model::plan::{NodePlan, Plan};

use crate::ReconcileError;
use crate::failpoint::{self, Moment};
use crate::lookup::{connect_api, session};
use crate::operations::adopted;

/// Returns the next list of key numbers for all control-plane nodes, given each node's list. The first key writes.
///
/// # Errors
/// When the lists match no step of a rotation. `keys` and `path` name the keys and their file in the message.
fn next(orders: &[Vec<u32>], keys: &str, path: &str) -> Result<Vec<u32>, ReconcileError> {
    next_order(orders).ok_or_else(|| {
        ReconcileError::refused(
            format!(
                "the control-plane nodes have {keys} that match no step of a rotation by regent"
            ),
            format!("make {path} identical on all of them"),
        )
    })
}

/// The next step of the sequence `[old]`, `[old, new]`, `[new, old]`, `[new]`.
fn next_order(orders: &[Vec<u32>]) -> Option<Vec<u32>> {
    let all = || orders.iter().flatten().copied();
    let (old, new) = (all().min()?, all().max()?);
    if old == new {
        return Some(vec![old, new + 1]);
    }
    let steps = [vec![old], vec![old, new], vec![new, old], vec![new]];
    let at = |order| steps.iter().position(|step| step == order);
    let mut places: Vec<_> = orders.iter().map(at).collect::<Option<_>>()?;
    places.sort_unstable();
    let (first, last) = (*places.first()?, *places.last()?);
    match last - first {
        0 => steps.get(last + 1).cloned(),
        1 => Some(steps[last].clone()),
        // Nodes that are two steps apart could not read each other's data.
        _ => None,
    }
}

/// Refuses a rotation while the cluster may have control-plane nodes that are not in the record: they would be left
/// out.
///
/// # Errors
/// When an `up` that adds such nodes did not finish.
pub fn require_complete_record(site: &Site) -> Result<(), ReconcileError> {
    let record = site.lab.record();
    let target = record.target().into_iter().flat_map(Plan::control_plane);
    let new = target.filter(|node| site.plan.node(&node.name).is_none());
    let new: Vec<_> = new.map(|node| node.name.as_str()).collect();
    if new.is_empty() {
        return Ok(());
    }
    let new = new.join(", ");
    Err(ReconcileError::refused(
        format!("{new} may have joined during a `regent up` that did not finish"),
        "run `regent up` first: these nodes need the same keys",
    ))
}

/// Refuses a CA rotation that would lock out a node. On servers, users add and move nodes by hand: a Node may be
/// missing from `cluster.yaml`, or a host node may now belong to another cluster.
async fn check_nodes(site: &Site) -> Result<(), ReconcileError> {
    if !Capabilities::of(&site.plan).existing_servers {
        return Ok(());
    }
    for node in site.plan.hosts() {
        if adopted::is_elsewhere(site, node).await? {
            let problem = format!("{} now belongs to another cluster", node.name);
            return Err(ReconcileError::refused(
                problem,
                "remove it from cluster.yaml and run `regent up` first",
            ));
        }
    }
    let kubernetes = connect_api(site).await?;
    let there = retry(|| kubernetes.nodes()).await?;
    let mut unnamed: Vec<_> = there.into_iter().map(|node| node.name).collect();
    let plan = site.plan.indexed();
    unnamed.retain(|name| plan.named(name).is_none());
    match unnamed.is_empty() {
        true => Ok(()),
        false => Err(ReconcileError::refused(
            format!(
                "{} would be locked out: cluster.yaml does not list every Node",
                unnamed.join(", ")
            ),
            "add each to `adopted` and run `regent up` first; or delete the Node if its server is gone",
        )),
    }
}

/// Passes the failpoint after a node's step of a rotation.
fn pass_failpoint(step: &str, node: &NodePlan) {
    failpoint::kill_if_set(&format_args!("{step} {}", node.name), Moment::After);
}

/// The modification time of a node's file, in Unix seconds by the node's clock.
async fn written(site: &Site, node: &NodePlan, path: &str) -> Result<f64, ReconcileError> {
    let written = session(site, &node.name)?.command(["stat", "--format=%.6Y", path]);
    Ok(written.run().await?.trim().parse().unwrap_or(f64::MAX))
}

#[cfg(test)]
mod tests {
    use super::next_order;

    /// A rotation only moves forward, and no node ever lacks a key that another node writes with.
    #[test]
    fn rotation_resumes_from_any_step() {
        let (a, ab, ba, b) = (vec![1], vec![1, 2], vec![2, 1], vec![2]);
        for (orders, wanted) in [
            ([&a, &a], Some(&ab)),
            ([&a, &ab], Some(&ab)),
            ([&ab, &ab], Some(&ba)),
            ([&ab, &ba], Some(&ba)),
            ([&ba, &ba], Some(&b)),
            ([&b, &ba], Some(&b)),
            ([&b, &b], Some(&vec![2, 3])),
            ([&a, &ba], None),
            ([&a, &b], None),
            ([&b, &ab], None),
            ([&ab, &vec![3]], None),
        ] {
            let orders = orders.map(Clone::clone);
            assert_eq!(next_order(&orders).as_ref(), wanted, "{orders:?}");
        }
    }
}
