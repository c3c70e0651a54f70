//! `lab.json`: a lab's identity and its last applied plan. `up` writes it, and fault injection updates the faults.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddrV4;

use camino::{Utf8Path, Utf8PathBuf};
use jiff::Timestamp;
use regent_clients::kubernetes::LabelsAndTaints;
use regent_model::config::{Driver, Existing, MachineAddress};
use regent_model::file;
use regent_model::file::format::{Format, VersionField, unchanged};
use regent_model::name::{ClusterName, LabId, NodeName};
use regent_model::plan::{ComponentSettings, NodePlan, Plan};
use regent_store::image::{Lock, LockError, NodeImage};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::instance::check_complete;
use super::{LabError, LabPaths, Secrets, lock};
use crate::host::process::ProcessId;

/// The format of `lab.json`. It embeds the [`Plan`], so renaming or removing a field there needs a migration here.
pub(super) const FORMAT: Format = Format {
    field: VersionField::Number,
    oldest: 1,
    migrations: &[unchanged, unchanged, write_out_pod_failover],
};

/// Before version 4, a plan without `podFailover` had the timers for pods that went with its tuning.
fn write_out_pod_failover(record: &mut Value) -> serde_json::Result<()> {
    for pointer in ["/plan", "/operation/target", "/operation/before"] {
        if let Some(Value::Object(plan)) = record.pointer_mut(pointer) {
            let implied = match plan.get("tuning").and_then(Value::as_str) {
                Some("kubeadm-docs") => "stock",
                _ => "fast",
            };
            plan.entry("podFailover").or_insert(implied.into());
        }
    }
    Ok(())
}

/// The version of the file's format that this regent writes.
const VERSION: u32 = FORMAT.current();

/// A lab's record. An unreadable record is an error, never a missing lab.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Record {
    version: u32,
    /// The lab's unique identifier.
    pub id: LabId,
    /// Its cluster.
    pub cluster: ClusterName,
    /// The state directory in which the lab was last entered. A copy of the lab names the original's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) entered_in: Option<Utf8PathBuf>,
    /// How its nodes are reached.
    pub(super) connection: Connection,
    /// The version of regent that built the image.
    pub regent: String,
    /// The last plan that was fully applied. `None` until the first `up` succeeds.
    pub plan: Option<Plan>,
    /// The node image and its parts. `None` before the first node is created.
    pub image: Option<NodeImage>,
    /// The lock file that the image was built from.
    pub lock_file: Option<LockFile>,
    /// The images for earlier Kubernetes versions, oldest first. Some nodes may still run them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub earlier: Vec<NodeImage>,
    /// The running or interrupted `up`.
    pub operation: Option<Operation>,
    /// The faults that were injected and not reverted.
    pub faults: Vec<ActiveFault>,
    /// Labels and taints that are waiting for a Node: those of a deleted Node until its replacement has them, and those
    /// that a joining control-plane node copies from the others.
    #[serde(
        default,
        rename = "deleted",
        skip_serializing_if = "BTreeMap::is_empty"
    )]
    pub labels_and_taints: BTreeMap<NodeName, LabelsAndTaints>,
    /// The unfinished conversion of a container node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub converting: Option<super::Conversion>,
    /// The nodes whose settings are changing in place, each with every setting that it may have now, oldest first.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub reconfiguring: BTreeMap<NodeName, Vec<ComponentSettings>>,
    /// On servers: the `cluster.yaml` that `up` began to apply last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub applied: Option<AppliedFile>,
    /// The unfinished `regent reboot`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rebooting: Option<Rebooting>,
}

/// A `cluster.yaml` that was applied to a cluster on servers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AppliedFile {
    pub text: String,
    /// The SHA-256 of the file.
    pub sha256: String,
    /// Its object name in git, if git is installed.
    pub blob: Option<String>,
    /// Who applied it: `USER@HOST`.
    pub by: String,
    pub at: Timestamp,
}

/// The progress of a `regent reboot`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Rebooting {
    /// The SHA-256 of its nodes and its command. The command itself may hold a secret.
    pub request: String,
    /// When it last made progress.
    pub at: Timestamp,
    /// The nodes that it has finished.
    pub done: BTreeSet<NodeName>,
    /// The node that it is taking down, with the identifier of the boot that is to end.
    pub current: Option<(NodeName, String)>,
}

/// How a lab's nodes are reached.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Connection {
    /// The process that holds a private lab.
    pub(super) holder: Option<ProcessId>,
    /// The URI of the external libvirt that runs the nodes, if any.
    pub(super) uri: Option<String>,
    /// The nodes' driver.
    pub(super) driver: Driver,
    /// The addresses to forward, for nodes on a remote host or on servers.
    pub(super) reachable: Vec<SocketAddrV4>,
    /// The server of each node that has one.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) machines: BTreeMap<NodeName, MachineAddress>,
    /// The adopted nodes among them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) adopted: BTreeSet<NodeName>,
    /// The host nodes among them that regent installs.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) hosts: BTreeSet<NodeName>,
    /// Whether the cluster ever had an adopted node. It then stays an adopted cluster, even after the last one leaves.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) inherited: bool,
}

impl Connection {
    /// The connection of a lab in which nothing runs yet.
    pub(super) fn new(driver: Driver) -> Self {
        Self {
            holder: None,
            uri: None,
            driver,
            reachable: Vec::new(),
            machines: BTreeMap::new(),
            adopted: BTreeSet::new(),
            hosts: BTreeSet::new(),
            inherited: false,
        }
    }
}

/// A lock file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct LockFile {
    /// The file's path; `None` for the built-in one.
    pub path: Option<Utf8PathBuf>,
    /// The SHA-256 of its text, in hexadecimal.
    pub sha256: String,
}

/// A long-running change to the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Operation {
    /// The command, such as `regent up`.
    pub what: String,
    /// The process that runs or ran it.
    pub(super) process: ProcessId,
    /// The start time.
    pub since: Timestamp,
    /// The plan that it applies.
    pub target: Option<Plan>,
    /// The plan from before the operation; `None` for the first. Intermediate steps update [`Record::plan`], not this.
    #[serde(default)]
    pub before: Option<Plan>,
    /// Whether it took over from one that had not finished.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) resumes: bool,
}

impl LockFile {
    /// The lock file that currently applies.
    ///
    /// # Errors
    /// When it cannot be read.
    pub fn current() -> Result<Self, LockError> {
        let (path, sha256) = Lock::identity()?;
        Ok(Self {
            path,
            sha256: sha256.to_string(),
        })
    }
}

impl Operation {
    /// Whether the operation's process is still running.
    pub fn is_running(&self) -> bool {
        self.process.is_alive()
    }
}

/// A fault that has been injected and not reverted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ActiveFault {
    /// The affected node.
    pub node: NodeName,
    /// Its name, such as `power-cut`.
    pub fault: String,
    /// The command that injected it, such as `regent verify`.
    pub by: String,
    /// The time of the injection.
    pub since: Timestamp,
    /// The command that reverts it, such as `regent node heal m1`.
    pub revert: String,
}

impl ActiveFault {
    /// A fault that this process injects now.
    pub fn now(node: NodeName, fault: impl Into<String>, revert: impl Into<String>) -> Self {
        Self {
            node,
            fault: fault.into(),
            by: lock::program(),
            since: Timestamp::now(),
            revert: revert.into(),
        }
    }
}

impl Record {
    /// The record of a new lab.
    pub(super) fn new(paths: &LabPaths, connection: Connection) -> Result<Self, LabError> {
        let source = Utf8Path::new("/dev/urandom");
        let id = std::fs::File::open(source)
            .and_then(|mut random| LabId::draw(&mut random))
            .map_err(LabError::io("reading", source))?;
        Ok(Self {
            version: VERSION,
            id,
            cluster: paths.cluster().clone(),
            entered_in: Some(paths.state()),
            connection,
            regent: env!("CARGO_PKG_VERSION").to_owned(),
            plan: None,
            image: None,
            lock_file: None,
            earlier: Vec::new(),
            operation: None,
            faults: Vec::new(),
            labels_and_taints: BTreeMap::new(),
            converting: None,
            reconfiguring: BTreeMap::new(),
            applied: None,
            rebooting: None,
        })
    }

    /// Reads a lab's record, running or not; none where there is no such lab.
    ///
    /// # Errors
    /// When the record is damaged, unreadable, from a later regent or from another lab; or missing while other files of
    /// the lab exist.
    pub fn read(paths: &LabPaths) -> Result<Option<Self>, LabError> {
        let mut record: Option<Self> = file::read_versioned(&paths.record(), &FORMAT)?;
        match &mut record {
            Some(record) => {
                check_own(paths, &record.cluster)?;
                record.entered_in = record
                    .entered_in
                    .take()
                    .or_else(|| entered_in_before_version_4(paths));
            }
            None => check_complete(paths, None, Secrets::load(paths)?.as_ref())?,
        }
        Ok(record)
    }

    /// Reads only the lab's identifier and connection, ignoring fields that a later regent has added.
    ///
    /// # Errors
    /// When the record is of another lab.
    pub(super) fn identity(paths: &LabPaths) -> Result<Option<(LabId, Connection)>, LabError> {
        #[derive(Deserialize)]
        struct Identity {
            cluster: ClusterName,
            id: LabId,
            connection: Connection,
        }
        // `regent down` must also find the lab of a record that cannot be migrated.
        let migrated = file::read_versioned::<Identity>(&paths.record(), &FORMAT);
        let Ok(Some(known)) = migrated.or_else(|_| file::read_json(&paths.record())) else {
            return Ok(None);
        };
        check_own(paths, &known.cluster)?;
        Ok(Some((known.id, known.connection)))
    }

    /// Reads only the state directory in which the lab was last entered, also from a record that does not open.
    pub(super) fn last_entered_in(paths: &LabPaths) -> Option<Utf8PathBuf> {
        let record: Option<Value> = file::read_json(&paths.record()).ok().flatten();
        let state = record.and_then(|record| Some(record.get("enteredIn")?.as_str()?.into()));
        state.or_else(|| entered_in_before_version_4(paths))
    }

    /// Writes the record atomically.
    pub(super) fn write(&self, paths: &LabPaths) -> Result<(), LabError> {
        let path = paths.record();
        let record = Self {
            version: VERSION,
            ..self.clone()
        };
        file::write_json(&path, &record).map_err(LabError::io("writing", &path))?;
        // The record now has its content, and takes precedence if this fails.
        let _ = std::fs::remove_file(paths.entered_in());
        Ok(())
    }

    /// What the cluster keeps where its file omits a key.
    pub fn existing(&self) -> Existing {
        Existing {
            tuning: self.running().map(|plan| plan.tuning),
            pod_failover: self.running().map(|plan| plan.pod_failover),
            load_balancers: self.running().and_then(Plan::dedicated_balancers),
            containers: self.container_servers(),
        }
    }

    /// The plan of what runs: the last applied one or, before the first `up` succeeds, its target.
    pub fn running(&self) -> Option<&Plan> {
        self.plan.as_ref().or_else(|| self.target())
    }

    /// The last applied plan, unless an operation has begun to apply another.
    pub fn settled(&self) -> Option<&Plan> {
        let is_target = |plan: &&Plan| self.target().is_none_or(|target| target == *plan);
        self.plan.as_ref().filter(is_target)
    }

    /// Whether `wanted` has a different Kubernetes version than the cluster.
    pub fn is_upgraded_by(&self, wanted: &Plan) -> bool {
        let now = self.plan.as_ref();
        now.is_some_and(|now| now.kubernetes != wanted.kubernetes)
    }

    /// The image for a plan's nodes. The plan must have the cluster's Kubernetes version or the previous one.
    pub fn image_for(&self, plan: &Plan) -> Option<&NodeImage> {
        match self.is_upgraded_by(plan) {
            true => self.earlier.last(),
            false => self.image.as_ref(),
        }
    }

    /// Every image that a node may be running.
    pub fn images(&self) -> impl Iterator<Item = &NodeImage> {
        self.earlier.iter().chain(&self.image)
    }

    /// Every node that may exist: those of the running plan, then those of an unfinished `up`. A node in both appears
    /// twice.
    pub fn nodes(&self) -> impl Iterator<Item = &NodePlan> {
        let plans = self.running().into_iter().chain(self.target());
        plans.flat_map(|plan| &plan.nodes)
    }

    /// Finds a node by name.
    pub fn node(&self, name: &NodeName) -> Option<&NodePlan> {
        self.nodes().find(|node| node.name == *name)
    }

    /// The plan from before an unfinished `up`.
    pub fn before(&self) -> Option<&Plan> {
        self.operation.as_ref()?.before.as_ref()
    }

    /// Records that this process starts to apply a plan. After an unfinished operation, the rollback target stays the
    /// same.
    pub(super) fn begin_operation(&mut self, target: &Plan) {
        let before = self.before().or(self.plan.as_ref()).cloned();
        let resumes = self.operation.is_some();
        self.operation = operation(target, before).map(|it| Operation { resumes, ..it });
    }

    /// The plan that an unfinished `up` was applying.
    pub fn target(&self) -> Option<&Plan> {
        self.operation.as_ref()?.target.as_ref()
    }
}

/// Before version 4, [`Record::entered_in`] was a file of its own.
fn entered_in_before_version_4(paths: &LabPaths) -> Option<Utf8PathBuf> {
    file::read_json(&paths.entered_in()).ok()?
}

/// Refuses a record that was copied from another lab, because it names that lab's resources.
pub(super) fn check_own(paths: &LabPaths, cluster: &ClusterName) -> Result<(), LabError> {
    match cluster == paths.cluster() {
        true => Ok(()),
        false => Err(LabError::OtherLab {
            path: paths.record(),
            cluster: cluster.clone(),
        }),
    }
}

/// Returns this process's operation of applying `target`.
pub(super) fn operation(target: &Plan, before: Option<Plan>) -> Option<Operation> {
    Some(Operation {
        what: lock::program(),
        process: ProcessId::of(std::process::id())?,
        since: Timestamp::now(),
        target: Some(target.clone()),
        before,
        resumes: false,
    })
}

#[cfg(test)]
mod tests;
