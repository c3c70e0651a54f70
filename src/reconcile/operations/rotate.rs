//! A new key in the place of one that all control-plane nodes have, while the cluster goes on: everybody can read by it, then writes by it,
//! then the old one is gone. Killed anywhere, the same command goes on with the rotation that was begun.

mod authorities;
mod restart;
mod secrets_key;
mod service_account_key;
mod signing;
mod token_lifetime;
mod trust;

pub use authorities::{Authorities, rotate_authorities};
pub(in crate::reconcile) use restart::await_api_server;
pub use secrets_key::{Rotated, rotate_secrets_key};
pub(in crate::reconcile) use secrets_key::{reencrypt, seal};
pub(crate) use service_account_key::rotate_service_account_key_with;
pub use service_account_key::{Signed, rotate_service_account_key};
pub(in crate::reconcile) use trust::trust;

use crate::clients::kubernetes::{Kubernetes, patiently};
use crate::infra::provider::Capabilities;
use crate::infra::site::Site;
use crate::plan::{NodePlan, Plan};
use crate::reconcile::actions::load_balancer::NOTICED;
use crate::reconcile::failpoint::{self, Moment};
use crate::reconcile::lookup::session;
use crate::reconcile::operations::adopted;
use crate::reconcile::{ReconcileError, Refusal};

/// What every control-plane node is to have next, by the numbers of the keys that each has, in their order: it writes by the first.
///
/// # Errors
/// When these `keys`, which are in a file at `path`, are of no rotation.
fn next(orders: &[Vec<u32>], keys: &str, path: &str) -> Result<Vec<u32>, ReconcileError> {
    next_order(orders).ok_or_else(|| {
        refused(
            &format!(
                "the control-plane nodes have {keys} that match no step of a rotation by regent"
            ),
            &format!("make {path} identical on all of them"),
        )
    })
}

/// First all can read by the new key, then they write by it, then the old one is of no use.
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
        // They could not read each other's.
        _ => None,
    }
}

/// Refuses to rotate anything while control-plane nodes may be in the cluster that are not on record yet: they would be left out.
///
/// # Errors
/// When an `up` that adds some has not come to its end.
pub fn check_whole(site: &Site) -> Result<(), ReconcileError> {
    let record = site.lab.record();
    let target = record.target().into_iter().flat_map(Plan::control_plane);
    let new = target.filter(|node| site.plan.node(&node.name).is_none());
    let new: Vec<_> = new.map(|node| node.name.as_str()).collect();
    match new.is_empty() {
        true => Ok(()),
        false => Err(refused(
            &format!(
                "{} may have joined during a `regent up` that did not finish",
                new.join(", ")
            ),
            "run `regent up` first: these nodes need the same keys",
        )),
    }
}

/// On servers people add and move nodes by hand. With other authorities one that the file does not name would be locked out, and one that is of
/// another cluster now would be locked out of that.
async fn check_nodes(site: &Site) -> Result<(), ReconcileError> {
    if !Capabilities::of(&site.plan).existing_servers {
        return Ok(());
    }
    for node in site.plan.adopted() {
        if adopted::is_elsewhere(site, node).await? {
            let seen = format!("{} now belongs to another cluster", node.name);
            return Err(refused(
                &seen,
                "remove it from `adopted` and run `regent up` first",
            ));
        }
    }
    let kubernetes = Kubernetes::connect(&site.kubeconfig()).await?;
    let there = patiently(NOTICED, || kubernetes.nodes()).await?;
    let mut unnamed: Vec<_> = there.into_iter().map(|node| node.name).collect();
    unnamed.retain(|name| {
        site.plan
            .nodes
            .iter()
            .all(|node| node.name.as_str() != name)
    });
    match unnamed.is_empty() {
        true => Ok(()),
        false => Err(refused(
            &format!(
                "{} would be locked out: cluster.yaml does not list every Node",
                unnamed.join(", ")
            ),
            "add each to `adopted` and run `regent up` first; or delete the Node if its server is gone",
        )),
    }
}

fn refused(seen: &str, mend: &str) -> ReconcileError {
    ReconcileError::Refused(vec![Refusal {
        node: None,
        seen: seen.to_owned(),
        mend: mend.to_owned(),
    }])
}

/// Says to tests that a node has a step of a rotation behind it.
fn pass_failpoint(step: &str, node: &NodePlan) {
    failpoint::pass(&format_args!("{step} {}", node.name), Moment::After);
}

/// When a file of a node was written: Unix time by the node's clock, in seconds.
async fn written(site: &Site, node: &NodePlan, path: &str) -> Result<f64, ReconcileError> {
    let written = session(site, &node.name)?.command(["stat", "--format=%.6Y", path]);
    Ok(written.run().await?.trim().parse().unwrap_or(f64::MAX))
}

#[cfg(test)]
mod tests {
    use super::next_order;

    /// Wherever it was left, it goes on forwards; nobody is ever without a key that another writes by.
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
