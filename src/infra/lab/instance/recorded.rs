//! Reads and updates a lab's record. An update fails if it cannot be written, or this process does not hold the lab.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::sync::{MutexGuard, PoisonError};

use regent_clients::kubernetes::LabelsAndTaints;
use regent_model::config::KubernetesVersion;
use regent_model::file::ignore_missing;
use regent_model::name::NodeName;
use regent_model::plan::Plan;
use regent_store::image::NodeImage;

use super::Lab;
use super::enter::{hosts, machines};
use crate::lab::record::Record;
use crate::lab::{ActiveFault, AppliedFile, LabError, LabPaths, LockFile, Rebooting, remote};

impl Lab {
    /// The lab's record as this process last saw it.
    pub fn record(&self) -> Record {
        self.recorded().clone()
    }

    /// Reads from the record without copying it. It holds up to three plans, so work for one node should use this.
    /// `read` must not use the lab's record in another way.
    pub fn with_record<T>(&self, read: impl FnOnce(&Record) -> T) -> T {
        read(&self.recorded())
    }

    /// Records the node image, before the first node is created.
    pub fn record_initial_image(
        &self,
        image: &NodeImage,
        lock_file: Option<&LockFile>,
    ) -> Result<(), LabError> {
        self.change(|record| {
            record.image = Some(image.clone());
            record.regent = env!("CARGO_PKG_VERSION").to_owned();
            record.lock_file = lock_file.cloned();
        })
    }

    /// Records that the node image has gained parts.
    pub fn record_image(&self, image: NodeImage) -> Result<(), LabError> {
        self.change(|record| record.image = Some(image))
    }

    /// Records the cluster's new Kubernetes version and its image. Existing nodes keep their image until they are
    /// recreated.
    pub fn record_upgrade(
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

    /// Records that the cluster has reached an intermediate plan.
    pub fn record_applied_plan(&self, plan: &Plan) -> Result<(), LabError> {
        self.change(|record| record.plan = Some(plan.clone()))?;
        self.delete_saved_keys()
    }

    /// Deletes the keys and etcd snapshots that were [saved](LabPaths::saved) before the endpoint moved. Once a plan is
    /// recorded, the move has either finished or been rolled back.
    pub fn delete_saved_keys(&self) -> Result<(), LabError> {
        let path = self.paths().saved();
        ignore_missing(fs::remove_dir_all(&path)).map_err(LabError::io("removing", &path))
    }

    /// Records this plan, which the cluster has reached first, as the rollback target of the running operation.
    pub fn record_initial_plan(&self, plan: &Plan) -> Result<(), LabError> {
        self.change(|record| {
            if let Some(operation) = &mut record.operation {
                operation.before = Some(plan.clone());
            }
        })
    }

    /// Records that the cluster matches this plan, and that the operation has finished.
    pub fn record_final_plan(&self, plan: &Plan) -> Result<(), LabError> {
        self.change(|record| {
            record.plan = Some(plan.clone());
            record.operation = None;
            let reconfiguring = &mut record.reconfiguring;
            reconfiguring.retain(|node, _| plan.node(node).is_some());
            // Faults on removed nodes can no longer be reverted.
            let faults = &mut record.faults;
            faults.retain(|fault| plan.node(&fault.node).is_some());
            let connection = &mut record.connection;
            (connection.machines, connection.adopted) = machines(None, plan);
            connection.hosts = hosts(connection, plan);
        })?;
        self.delete_saved_keys()
    }

    /// Forgets an operation that was refused while the cluster had its recorded plan. One that resumes another stays.
    pub fn withdraw_operation(&self) -> Result<(), LabError> {
        let is_first = |record: &Record| record.operation.as_ref().is_some_and(|it| !it.resumes);
        match self.with_record(|record| record.plan.clone().filter(|_| is_first(record))) {
            Some(plan) => self.record_final_plan(&plan),
            None => Ok(()),
        }
    }

    /// Adds the addresses of `wanted` to the forwarded ones, before a child command may apply that plan: the waiting
    /// parent keeps the network that it opened the lab with. Returns whether the lab must be opened
    /// [again](Self::again).
    pub fn record_reachable(&self, wanted: &Plan) -> Result<bool, LabError> {
        let known = self.record().connection.reachable;
        let mut all: BTreeSet<_> = known.iter().copied().collect();
        all.extend(remote::reachable([wanted]));
        // An empty list means that this host reaches the nodes directly.
        if known.is_empty() || all.len() == known.len() {
            return Ok(false);
        }
        self.change(|record| record.connection.reachable = all.into_iter().collect())?;
        Ok(true)
    }

    /// Forgets the permanently lost servers of these nodes, so that regent no longer contacts them. Nodes in `wanted`
    /// are recreated elsewhere; the others still have to leave the cluster.
    pub fn forget_servers(&self, gone: &BTreeSet<NodeName>, wanted: &Plan) -> Result<(), LabError> {
        self.change(|record| {
            for plan in record.plans_mut() {
                let is_recreated =
                    |name: &NodeName| gone.contains(name) && wanted.node(name).is_some();
                plan.nodes.retain(|node| !is_recreated(&node.name));
                let nodes = plan.nodes.iter_mut();
                for node in nodes.filter(|node| gone.contains(&node.name)) {
                    node.machine = None;
                }
            }
            let connection = &mut record.connection;
            connection.machines.retain(|node, _| !gone.contains(node));
            connection.adopted.retain(|node| !gone.contains(node));
            connection.hosts.retain(|node| !gone.contains(node));
        })
    }

    /// Records a fault that is about to be injected, so that it is known even if this process is killed in the middle.
    pub fn record_fault(&self, fault: ActiveFault) -> Result<(), LabError> {
        self.change(|record| {
            let same = |known: &ActiveFault| known.node == fault.node && known.fault == fault.fault;
            record.faults.retain(|known| !same(known));
            record.faults.push(fault);
        })
    }

    /// Records that one fault of a node was reverted, or all of them for `None`. Returns whether any was recorded.
    pub fn forget_fault(&self, node: &NodeName, fault: Option<&str>) -> Result<bool, LabError> {
        let reverted = |known: &ActiveFault| {
            known.node == *node && fault.is_none_or(|fault| known.fault == fault)
        };
        if !self.recorded().faults.iter().any(reverted) {
            return Ok(false);
        }
        self.change(|record| record.faults.retain(|known| !reverted(known)))?;
        Ok(true)
    }

    /// Records the labels and taints for the next Node of this name, such as those of a Node about to be deleted. An
    /// existing entry wins.
    pub fn record_settings(
        &self,
        node: &NodeName,
        settings: LabelsAndTaints,
    ) -> Result<(), LabError> {
        self.change(|record| {
            record
                .labels_and_taints
                .entry(node.clone())
                .or_insert(settings);
        })
    }

    /// Records the settings for the next Node of a name, replacing any earlier entry.
    pub fn replace_settings(
        &self,
        node: &NodeName,
        settings: LabelsAndTaints,
    ) -> Result<(), LabError> {
        self.change(|record| drop(record.labels_and_taints.insert(node.clone(), settings)))
    }

    /// Changes the settings that wait for several Nodes, in one write.
    pub fn change_settings(
        &self,
        change: impl FnOnce(&mut BTreeMap<NodeName, LabelsAndTaints>),
    ) -> Result<(), LabError> {
        self.change(|record| change(&mut record.labels_and_taints))
    }

    /// Forgets the recorded labels and taints: the new Node has them, or no Node will come.
    pub fn forget_settings(&self, node: &NodeName) -> Result<(), LabError> {
        self.change(|record| drop(record.labels_and_taints.remove(node)))
    }

    /// Records the progress of a reboot, or that it has finished.
    pub fn record_reboot(&self, progress: Option<Rebooting>) -> Result<(), LabError> {
        self.change(|record| record.rebooting = progress)
    }

    /// Records the file that is being applied, if the lab has a record. This process need not hold the lab.
    pub fn record_applied_file(paths: &LabPaths, file: AppliedFile) -> Result<(), LabError> {
        let _lock = lock_record(paths)?;
        let is_new = |record: &Record| {
            record
                .applied
                .as_ref()
                .is_none_or(|it| it.sha256 != file.sha256)
        };
        match Record::read(paths)?.filter(is_new) {
            Some(mut record) => {
                record.applied = Some(file);
                record.write(paths)
            }
            None => Ok(()),
        }
    }

    fn recorded(&self) -> MutexGuard<'_, Record> {
        self.record.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the record in memory and on disk. It starts from the file, because a [lent](Self::lend) lab has two
    /// writers: one may record faults, the other plans.
    pub(in crate::lab) fn change(&self, change: impl FnOnce(&mut Record)) -> Result<(), LabError> {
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

/// Takes the short lock that serializes writes to a lab's record.
pub(super) fn lock_record(paths: &LabPaths) -> Result<File, LabError> {
    let root = paths.root();
    let directory = File::open(root).map_err(LabError::io("opening", root))?;
    directory.lock().map_err(LabError::io("locking", root))?;
    Ok(directory)
}
