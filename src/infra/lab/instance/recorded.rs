//! What is recorded of a lab, and how that changes.

use std::collections::BTreeSet;
use std::fs::File;
use std::sync::{MutexGuard, PoisonError};

use super::Lab;
use super::enter::machines;
use crate::clients::kubernetes::LabelsAndTaints;
use crate::config::KubernetesVersion;
use crate::infra::lab::record::Record;
use crate::infra::lab::{ActiveFault, LabError, LabPaths, LockFile, remote};
use crate::name::NodeName;
use crate::plan::Plan;
use crate::store::image::NodeImage;

impl Lab {
    /// What is recorded of the lab, as this process knows it.
    pub fn record(&self) -> Record {
        self.recorded().clone()
    }

    /// Records what the nodes boot, before the first of them is made.
    ///
    /// # Errors
    /// When it cannot be written, or this process does not hold the lab.
    pub fn boots(&self, image: &NodeImage, lock_file: Option<&LockFile>) -> Result<(), LabError> {
        self.change(|record| {
            record.image = Some(image.clone());
            record.regent = env!("CARGO_PKG_VERSION").to_owned();
            record.lock_file = lock_file.cloned();
        })
    }

    /// Records that the cluster is of another version of Kubernetes from now on, whose nodes boot this image. Those that are there go on
    /// with what they boot until they are made anew.
    ///
    /// # Errors
    /// As for [`boots`](Self::boots).
    pub fn upgraded(
        &self,
        version: KubernetesVersion,
        image: &NodeImage,
        lock_file: &LockFile,
    ) -> Result<(), LabError> {
        self.change(|record| {
            record.earlier.extend(record.image.replace(image.clone()));
            record.regent = env!("CARGO_PKG_VERSION").to_owned();
            record.lock_file = Some(lock_file.clone());
            if let Some(plan) = &mut record.plan {
                plan.kubernetes = version;
            }
        })
    }

    /// Records that the cluster is what this plan says, on the way to another.
    ///
    /// # Errors
    /// As for [`boots`](Self::boots).
    pub fn came_to(&self, plan: &Plan) -> Result<(), LabError> {
        self.change(|record| record.plan = Some(plan.clone()))
    }

    /// Records that the way back from what is under way leads to this plan: the cluster has come to it first.
    ///
    /// # Errors
    /// As for [`boots`](Self::boots).
    pub fn begins_from(&self, plan: &Plan) -> Result<(), LabError> {
        self.change(|record| {
            if let Some(operation) = &mut record.operation {
                operation.before = Some(plan.clone());
            }
        })
    }

    /// Records that the cluster is what this plan says, and that nothing is under way any more.
    ///
    /// # Errors
    /// As for [`boots`](Self::boots).
    pub fn brought_to(&self, plan: &Plan) -> Result<(), LabError> {
        self.change(|record| {
            record.plan = Some(plan.clone());
            record.operation = None;
            // Whoever was leaving has left, and nobody can revert what was done to them.
            let faults = &mut record.faults;
            faults.retain(|fault| plan.node(&fault.node).is_some());
            let connection = &mut record.connection;
            (connection.machines, connection.adopted) = machines(None, plan);
        })
    }

    /// Records that what `wanted` has is to be reached, too, before a command begins that may bring the cluster there: whoever waits for it stays in
    /// the network that it found the lab with. Returns whether the lab has to be found [again](Self::again) for that.
    ///
    /// # Errors
    /// As for [`boots`](Self::boots).
    pub fn will_reach(&self, wanted: &Plan) -> Result<bool, LabError> {
        let known = self.record().connection.reachable;
        let mut all: BTreeSet<_> = known.iter().copied().collect();
        all.extend(remote::reachable([wanted]));
        // Without any on record nothing stands between this machine and the nodes.
        if known.is_empty() || all.len() == known.len() {
            return Ok(false);
        }
        self.change(|record| record.connection.reachable = all.into_iter().collect())?;
        Ok(true)
    }

    /// Forgets the machines of these nodes, which are gone for good: nobody is asked there any more. Those that `wanted` has are made anew
    /// elsewhere, and the others are still to leave the cluster.
    ///
    /// # Errors
    /// As for [`boots`](Self::boots).
    pub fn machines_are_gone(
        &self,
        gone: &BTreeSet<NodeName>,
        wanted: &Plan,
    ) -> Result<(), LabError> {
        self.change(|record| {
            for plan in record.plans_mut() {
                let anew = |name: &NodeName| gone.contains(name) && wanted.node(name).is_some();
                plan.nodes.retain(|node| !anew(&node.name));
                let nodes = plan.nodes.iter_mut();
                for node in nodes.filter(|node| gone.contains(&node.name)) {
                    node.machine = None;
                }
            }
            let connection = &mut record.connection;
            connection.machines.retain(|node, _| !gone.contains(node));
            connection.adopted.retain(|node| !gone.contains(node));
        })
    }

    /// Records a fault that is about to be injected, so that it is known even if this process is killed in the middle.
    ///
    /// # Errors
    /// As for [`boots`](Self::boots).
    pub fn fault_injected(&self, fault: ActiveFault) -> Result<(), LabError> {
        self.change(|record| {
            let same = |known: &ActiveFault| known.node == fault.node && known.fault == fault.fault;
            record.faults.retain(|known| !same(known));
            record.faults.push(fault);
        })
    }

    /// Records that a fault of a node, or with `None` every one, was reverted; returns whether there was one.
    ///
    /// # Errors
    /// As for [`boots`](Self::boots).
    pub fn fault_reverted(&self, node: &NodeName, fault: Option<&str>) -> Result<bool, LabError> {
        let reverted = |known: &ActiveFault| {
            known.node == *node && fault.is_none_or(|fault| known.fault == fault)
        };
        if !self.recorded().faults.iter().any(reverted) {
            return Ok(false);
        }
        self.change(|record| record.faults.retain(|known| !reverted(known)))?;
        Ok(true)
    }

    /// Records what the next Node of a name is to bear, such as all of one that is about to be deleted. What is on record for it already counts.
    ///
    /// # Errors
    /// As for [`boots`](Self::boots).
    pub fn will_bear(&self, node: &NodeName, borne: LabelsAndTaints) -> Result<(), LabError> {
        self.change(|record| {
            record.to_bear.entry(node.clone()).or_insert(borne);
        })
    }

    /// Records the settings for the next Node of a name, replacing any earlier entry.
    pub(crate) fn replace_settings(
        &self,
        node: &NodeName,
        settings: LabelsAndTaints,
    ) -> Result<(), LabError> {
        self.change(|record| drop(record.to_bear.insert(node.clone(), settings)))
    }

    /// Records that the Node in its place has that again, or that none comes.
    ///
    /// # Errors
    /// As for [`boots`](Self::boots).
    pub fn given_back(&self, node: &NodeName) -> Result<(), LabError> {
        self.change(|record| drop(record.to_bear.remove(node)))
    }

    fn recorded(&self) -> MutexGuard<'_, Record> {
        self.record.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the record, here and on the disk. What stands there counts: while the lab is [lent](Self::lend), two processes write it, this one
    /// faults perhaps, and the other plans.
    pub(super) fn change(&self, change: impl FnOnce(&mut Record)) -> Result<(), LabError> {
        let paths = &self.place.paths;
        if self.lock.is_none() {
            let root = paths.root().to_owned();
            return Err(LabError::NotHeld { root });
        }
        let mut record = self.recorded();
        let _lock = lock_record(paths)?;
        let now = Record::read(paths)?.unwrap_or_else(|| record.clone());
        let mut changed = now.clone();
        change(&mut changed);
        if changed != now {
            changed.write(paths)?;
        }
        *record = changed;
        Ok(())
    }
}

/// Has processes write a lab's record one after the other, for as long as a small file takes.
pub(super) fn lock_record(paths: &LabPaths) -> Result<File, LabError> {
    let root = paths.root();
    let directory = File::open(root).map_err(LabError::io("opening", root))?;
    directory.lock().map_err(LabError::io("locking", root))?;
    Ok(directory)
}
