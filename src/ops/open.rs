//! Opens a running lab, with or without its lock.

use std::sync::Arc;

use camino::Utf8PathBuf;
use regent_infra::lab::{Lab, LabPaths, Record};
use regent_model::name::NodeName;
use regent_model::plan::{NodePlan, Plan, difference};
use regent_reconcile as reconcile;

use super::OpsError;

/// Whether a command locks the lab.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LockMode {
    /// Read only, without the lock. Other processes may change the lab meanwhile.
    Look,
    /// With the exclusive lock, to change the lab.
    Change,
}

/// A running lab and its record.
#[derive(Debug, Clone)]
pub struct Opened {
    /// The lab.
    pub lab: Arc<Lab>,
    /// The record, as read when the lab was opened.
    pub record: Record,
    /// The plan of the running cluster.
    pub plan: Plan,
}

/// Opens the running lab at `paths`.
///
/// # Errors
/// When no lab runs there, one of its files is damaged, or another process holds its lock.
pub fn open(paths: &LabPaths, hold: LockMode) -> Result<Opened, OpsError> {
    tracing::debug!(directory = %paths.root(), locked = hold == LockMode::Change, "opening the lab");
    let found = match hold {
        _ if Lab::is_marked_stopped(paths) => None,
        LockMode::Look => Lab::find(paths)?,
        LockMode::Change => Lab::hold(paths)?,
    };
    let opened = found.and_then(|lab| {
        let record = lab.record();
        let plan = record.running()?.clone();
        Some(Opened {
            lab: Arc::new(lab),
            record,
            plan,
        })
    });
    opened.ok_or_else(|| match Record::read(paths) {
        Ok(Some(record)) if record.settled().is_some() => OpsError::Stopped(record.cluster),
        _ => OpsError::NotRunning(paths.cluster().clone()),
    })
}

impl Opened {
    /// Makes the nodes of `wanted` reachable too, because a child command may add them while this process waits.
    ///
    /// # Errors
    /// When this process does not hold the lab, or can no longer find it.
    pub fn reach(&mut self, wanted: &Plan) -> Result<(), OpsError> {
        if self.lab.record_reachable(wanted)?
            && let Some(lab) = self.lab.reload()?
        {
            self.lab = Arc::new(lab);
        }
        Ok(())
    }

    /// The store paths of the node image, for the evidence.
    pub fn parts(&self) -> Vec<(String, Utf8PathBuf)> {
        let image = self.record.image.as_ref();
        image.map(|image| image.parts.clone()).unwrap_or_default()
    }

    /// The part of `wanted` that can be observed: the nodes whose host keys the lab has.
    pub fn observable_part(&self, wanted: &Plan) -> Plan {
        let hosts = &self.lab.secrets().hosts;
        let mut known = wanted.clone();
        known.nodes.retain(|node| hosts.contains_key(&node.name));
        known
    }

    /// The node of that name, including one that an unfinished `up` was adding.
    pub fn node(&self, name: &NodeName) -> Option<&NodePlan> {
        self.record.node(name)
    }

    /// Describes in one line how `wanted` differs from the running cluster, if it does.
    ///
    /// Manifests, patches and image archives are not compared.
    pub fn differs(&self, wanted: &Plan) -> Option<String> {
        differs(&self.record, &self.plan, wanted)
    }
}

fn differs(record: &Record, running: &Plan, wanted: &Plan) -> Option<String> {
    let wanted = Plan {
        manifests: running.manifests.clone(),
        patches: running.patches.clone(),
        images: running.images.clone(),
        ..wanted.clone()
    };
    let changes = difference(running, &wanted);
    if changes.is_empty() {
        if let Some([old, _]) = record.changed_ssh_settings(&wanted).next() {
            return Some(format!(
                "cluster.yaml has new SSH settings for {old}; run `regent up` to apply them"
            ));
        }
        return record.plan.is_none().then(|| {
            "the cluster does not match cluster.yaml yet; run `regent up` to resume".to_owned()
        });
    }
    let advice = match reconcile::unreachable(record, &wanted).is_empty() {
        true => "run `regent up --dry-run` to see the steps",
        false => "this cannot be changed in a running cluster",
    };
    let changes: Vec<_> = changes.iter().map(ToString::to_string).collect();
    let changes = changes.join(", ");
    Some(format!(
        "cluster.yaml differs from the running cluster: {changes}; {advice}"
    ))
}

#[cfg(test)]
mod tests {
    use regent_infra::lab::fixture::recorded;
    use regent_model::config::BalancerNodes;
    use regent_model::fixture::planned as plan;

    use super::*;

    #[test]
    fn a_difference_is_described_in_one_line() {
        let running = plan(|_| {});
        let record = recorded(Some(&running), None);
        let message = |wanted: &Plan| differs(&record, &running, wanted);
        assert_eq!(message(&running), None);
        let three = plan(|spec| spec.workers.count = 3);
        assert_eq!(
            message(&three).unwrap(),
            "cluster.yaml differs from the running cluster: workers.count: 2 → 3; run `regent up --dry-run` to see the steps"
        );
        // Manifests are not compared.
        let mut manifests = running.clone();
        manifests.manifests = vec![("a.yaml".to_owned(), String::new())];
        assert_eq!(message(&manifests), None);
    }

    #[test]
    fn an_impossible_change_is_named_as_such() {
        let running = plan(|_| {});
        let record = recorded(Some(&running), None);
        let other = plan(|spec| spec.load_balancer.on = BalancerNodes::ControlPlane);
        let message = differs(&record, &running, &other).unwrap();
        assert!(message.contains("loadBalancer.on: ownNodes → controlPlane"));
        assert!(message.ends_with("this cannot be changed in a running cluster"));
    }

    #[test]
    fn an_unfinished_first_up_is_reported() {
        let target = plan(|_| {});
        let record = recorded(None, Some(&target));
        let message = differs(&record, record.running().unwrap(), &target).unwrap();
        assert!(message.contains("run `regent up` to resume"), "{message}");
    }
}
