//! `lab.json`: what a lab is, and what it was last brought to. Written by `up`; the faults in it by who injects them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddrV4;

use camino::{Utf8Path, Utf8PathBuf};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::instance::check_complete;
use super::{LabError, LabPaths, Secrets, lock};
use crate::clients::kubernetes::LabelsAndTaints;
use crate::config::{Driver, MachineAddress};
use crate::file;
use crate::file::format::{Format, VersionField, unchanged};
use crate::infra::host::process::ProcessId;
use crate::name::{ClusterName, LabId, NodeName};
use crate::plan::{NodePlan, Plan};
use crate::store::image::{Lock, LockError, NodeImage};

/// The format of `lab.json`. It embeds the [`Plan`], so renaming or removing a field there needs a migration here.
const FORMAT: Format = Format {
    field: VersionField::Number,
    oldest: 1,
    migrations: &[unchanged, unchanged],
};

/// The version of the file's format that this regent writes.
const VERSION: u32 = FORMAT.current();

/// What is recorded of a lab. One that cannot be read is an error: nothing counts as absent because of it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Record {
    version: u32,
    /// What tells the lab from every other.
    pub id: LabId,
    /// Its cluster.
    pub cluster: ClusterName,
    /// How its nodes are reached.
    pub(super) connection: Connection,
    /// The version of the regent that made the image.
    pub regent: String,
    /// The plan that the cluster was last brought to, whole; none while the first `up` has not ended well.
    pub plan: Option<Plan>,
    /// What each of its nodes boots, and what that is made of; none before the first is made.
    pub image: Option<NodeImage>,
    /// The lock file that the image was made by.
    pub lock_file: Option<LockFile>,
    /// What nodes booted that were made for earlier versions of Kubernetes, oldest first. Some may still be there.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub earlier: Vec<NodeImage>,
    /// What `up` is doing, or was when it ended early.
    pub operation: Option<Operation>,
    /// The faults that were injected and not reverted.
    pub faults: Vec<ActiveFault>,
    /// What Nodes bore that were deleted, until those that come in their places have of it what people had given them; and what a
    /// control-plane node that joins takes over from the others.
    #[serde(
        default,
        rename = "deleted",
        skip_serializing_if = "BTreeMap::is_empty"
    )]
    pub to_bear: BTreeMap<NodeName, LabelsAndTaints>,
}

/// How a lab's nodes are reached.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Connection {
    /// The process that holds a private lab.
    pub(super) holder: Option<ProcessId>,
    /// The libvirt that the nodes are in, where it is not the lab's own.
    pub(super) uri: Option<String>,
    /// The kind of its nodes.
    pub(super) driver: Driver,
    /// What is reached of nodes that are on another host, or on machines that exist.
    pub(super) reachable: Vec<SocketAddrV4>,
    /// The machines that exist, by the nodes on them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) machines: BTreeMap<NodeName, MachineAddress>,
    /// Those of them that somebody else has set up as the node.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) adopted: BTreeSet<NodeName>,
    /// Whether there ever was such a one: then the cluster is somebody else's work, also when none of his nodes is left.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) inherited: bool,
}

impl Connection {
    /// That of a lab of which nothing runs yet.
    pub(super) fn new(driver: Driver) -> Self {
        Self {
            holder: None,
            uri: None,
            driver,
            reachable: Vec::new(),
            machines: BTreeMap::new(),
            adopted: BTreeSet::new(),
            inherited: false,
        }
    }
}

/// A lock file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct LockFile {
    /// Where it was; none for the one that is built in.
    pub path: Option<Utf8PathBuf>,
    /// The SHA-256 of its text, in hexadecimal.
    pub sha256: String,
}

/// Something that takes a while and changes the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Operation {
    /// The command, such as `regent up`.
    pub what: String,
    /// The process that does it, or did.
    pub(super) process: ProcessId,
    /// When it began.
    pub since: Timestamp,
    /// The plan that it brings the cluster to.
    pub target: Option<Plan>,
    /// The plan that the cluster had been brought to before; none for the first. Steps on the way change what is on record, and not
    /// this.
    #[serde(default)]
    pub before: Option<Plan>,
}

impl LockFile {
    /// The one in force.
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
    /// Whether the process that does it still lives.
    pub fn is_running(&self) -> bool {
        self.process.is_alive()
    }
}

/// A fault that is in force.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ActiveFault {
    /// The node that has it.
    pub node: NodeName,
    /// Its name, such as `power-cut`.
    pub fault: String,
    /// The command that injected it, such as `regent verify`.
    pub by: String,
    /// Since when.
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
    /// The record of a lab that is made now.
    pub(super) fn new(paths: &LabPaths, connection: Connection) -> Result<Self, LabError> {
        let source = Utf8Path::new("/dev/urandom");
        let id = std::fs::File::open(source)
            .and_then(|mut random| LabId::draw(&mut random))
            .map_err(LabError::io("reading", source))?;
        Ok(Self {
            version: VERSION,
            id,
            cluster: paths.cluster().clone(),
            connection,
            regent: env!("CARGO_PKG_VERSION").to_owned(),
            plan: None,
            image: None,
            lock_file: None,
            earlier: Vec::new(),
            operation: None,
            faults: Vec::new(),
            to_bear: BTreeMap::new(),
        })
    }

    /// Reads a lab's record, running or not; none where there is no such lab.
    ///
    /// # Errors
    /// When it is damaged, of a later regent, of another lab, or cannot be read; or gone, while something else of the lab is there.
    pub fn read(paths: &LabPaths) -> Result<Option<Self>, LabError> {
        let record: Option<Self> = file::read_versioned(&paths.record(), &FORMAT)?;
        match &record {
            Some(record) => check_own(paths, &record.cluster)?,
            None => check_complete(paths, None, Secrets::load(paths)?.as_ref())?,
        }
        Ok(record)
    }

    /// What tells the lab from others, and how its nodes are reached, whatever else a later regent has written.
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

    /// Writes it, whole.
    pub(super) fn write(&self, paths: &LabPaths) -> Result<(), LabError> {
        let path = paths.record();
        let record = Self {
            version: VERSION,
            ..self.clone()
        };
        file::write_json(&path, &record).map_err(LabError::io("writing", &path))
    }

    /// The plan that stands for what runs: the one that the cluster was last brought to, or, before the first `up` has
    /// ended well, the one that it is being brought to.
    pub fn running(&self) -> Option<&Plan> {
        self.plan.as_ref().or_else(|| self.target())
    }

    /// Whether the cluster is of another version of Kubernetes than a plan.
    pub fn is_upgraded_by(&self, wanted: &Plan) -> bool {
        let now = self.plan.as_ref();
        now.is_some_and(|now| now.kubernetes != wanted.kubernetes)
    }

    /// What nodes boot that are made for a plan, where its version of Kubernetes is the cluster's or the one before.
    pub fn image_for(&self, plan: &Plan) -> Option<&NodeImage> {
        match self.is_upgraded_by(plan) {
            true => self.earlier.last(),
            false => self.image.as_ref(),
        }
    }

    /// Everything that nodes may boot.
    pub fn images(&self) -> impl Iterator<Item = &NodeImage> {
        self.earlier.iter().chain(&self.image)
    }

    /// Every node that may be there: of what runs, then of what an `up` that has not ended well was bringing about. Those of both come twice.
    pub fn nodes(&self) -> impl Iterator<Item = &NodePlan> {
        let plans = self.running().into_iter().chain(self.target());
        plans.flat_map(|plan| &plan.nodes)
    }

    /// The one of that name.
    pub fn node(&self, name: &NodeName) -> Option<&NodePlan> {
        self.nodes().find(|node| node.name == *name)
    }

    /// The plan that the cluster had been brought to before an `up` which has not ended well.
    pub fn before(&self) -> Option<&Plan> {
        self.operation.as_ref()?.before.as_ref()
    }

    /// Notes that this process brings the cluster to a plan. Where an earlier one has not come to its end, the way back is to what was
    /// before that.
    pub(super) fn begins(&mut self, target: &Plan) {
        let before = self.before().or(self.plan.as_ref()).cloned();
        self.operation = operation(target, before);
    }

    /// The plan that an `up` which has not ended well was bringing the cluster to.
    pub fn target(&self) -> Option<&Plan> {
        self.operation.as_ref()?.target.as_ref()
    }
}

/// Refuses the record of another lab: it came here with a copy, and what it names is that lab's.
fn check_own(paths: &LabPaths, cluster: &ClusterName) -> Result<(), LabError> {
    match cluster == paths.cluster() {
        true => Ok(()),
        false => Err(LabError::OtherLab {
            path: paths.record(),
            cluster: cluster.clone(),
        }),
    }
}

/// Takes a plan as the one that is being brought about, for an operation of this process.
pub(super) fn operation(target: &Plan, before: Option<Plan>) -> Option<Operation> {
    Some(Operation {
        what: lock::program(),
        process: ProcessId::of(std::process::id())?,
        since: Timestamp::now(),
        target: Some(target.clone()),
        before,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::ClusterSpec;
    use crate::file::ReadError;
    use crate::infra::lab::tests::scratch;
    use crate::plan::derive;

    fn record(paths: &LabPaths) -> Record {
        let connection = Connection {
            holder: ProcessId::of(std::process::id()),
            reachable: vec!["198.18.0.11:22".parse().unwrap()],
            ..Connection::new(Driver::Lxc)
        };
        let spec = ClusterSpec::new("demo".parse().unwrap());
        let manifests = vec![("a.yaml".to_owned(), "kind: X\n".to_owned())];
        let beside = derive::ReferencedFiles {
            manifests,
            ..derive::ReferencedFiles::default()
        };
        let plan = derive::plan(&spec, Driver::Lxc, beside);
        let mut record = Record::new(paths, connection).unwrap();
        record.operation = operation(&plan, None);
        record.plan = Some(plan);
        record.lock_file = Some(LockFile {
            path: None,
            sha256: "ab".repeat(32),
        });
        record.image = Some(NodeImage {
            root: "/store/root".into(),
            containerd: "/store/containerd".into(),
            machine: None,
            parts: vec![("node-root".to_owned(), "/store/root".into())],
        });
        let node = "m1".parse().unwrap();
        record.faults = vec![ActiveFault::now(node, "pause", "regent node resume m1")];
        record
    }

    #[test]
    fn a_record_reads_back_whole_and_no_two_labs_have_one_identifier() {
        let (_directory, paths) = scratch();
        assert_eq!(Record::read(&paths).unwrap(), None);
        let record = record(&paths);
        record.write(&paths).unwrap();
        assert_eq!(Record::read(&paths).unwrap(), Some(record.clone()));
        assert!(record.operation.as_ref().unwrap().is_running());
        assert_ne!(self::record(&paths).id, record.id);
    }

    /// A record that was cut short anywhere, made by the first regent or by a later one, or removed alone, is never an absent lab.
    #[test]
    fn case_secrets_a_damaged_record_is_an_error_and_nothing_is_written() {
        let (_directory, paths) = scratch();
        record(&paths).write(&paths).unwrap();
        let whole = std::fs::read_to_string(paths.record()).unwrap();
        let first = r#"{"holder": {"pid": 1, "started": 2}, "uri": null, "driver": "lxc"}"#;
        let [now, next] = [VERSION, VERSION + 1].map(|version| format!("\"version\": {version}"));
        let later = whole.replace(&now, &next);
        let foreign = whole.replace("\"faults\"", "\"flaws\"");
        for damage in ["", "{", &whole[..whole.len() / 2], first, &later, &foreign] {
            std::fs::write(paths.record(), damage).unwrap();
            let error = Record::read(&paths).unwrap_err();
            assert!(error.to_string().contains(paths.record().as_str()));
            assert_eq!(
                matches!(&error, LabError::File(ReadError::Later { .. })),
                damage == later
            );
            assert_eq!(std::fs::read_to_string(paths.record()).unwrap(), damage);
        }
        std::fs::remove_file(paths.record()).unwrap();
        Secrets::ensure(&paths, [].into_iter()).unwrap();
        let error = Record::read(&paths).unwrap_err();
        assert!(error.to_string().contains(paths.record().as_str()));
    }

    /// `cp -a labs/demo labs/demo-old`: whoever took the copy down ended the nodes of the other one.
    #[test]
    fn a_record_that_was_copied_is_another_lab_s() {
        let (directory, paths) = scratch();
        let record = record(&paths);
        record.write(&paths).unwrap();
        let identity = Record::identity(&paths).unwrap();
        assert_eq!(identity, Some((record.id, record.connection)));
        let state = Utf8Path::from_path(directory.path()).unwrap();
        let copy = LabPaths::new(state, &"demo-old".parse().unwrap());
        std::fs::create_dir_all(copy.root()).unwrap();
        std::fs::copy(paths.record(), copy.record()).unwrap();
        let told = [
            Record::read(&copy).map(drop),
            Record::identity(&copy).map(drop),
        ];
        for error in told.map(Result::unwrap_err) {
            assert!(matches!(error, LabError::OtherLab { .. }));
            let said = error.to_string();
            let named = said.contains(copy.record().as_str()) && said.contains("`demo`");
            assert!(named, "{said}");
        }
    }

    /// Whoever looks for the reason of a growth that failed looks on the node that was to come.
    #[test]
    fn a_node_that_was_being_added_is_known() {
        let (_directory, paths) = scratch();
        let mut record = record(&paths);
        let mut two = record.plan.clone().unwrap();
        let added = two.nodes.pop().unwrap();
        let target = record.plan.replace(two);
        record.operation = operation(&target.unwrap(), None);
        assert_eq!(record.node(&added.name), Some(&added));
        record.operation = None;
        assert_eq!(record.node(&added.name), None);
    }

    #[test]
    fn what_runs_is_what_was_reached_and_else_what_is_on_its_way() {
        let (_directory, paths) = scratch();
        let mut record = record(&paths);
        let mut wanted = record.plan.clone().unwrap();
        wanted.nodes.pop();
        record.operation = None;
        record.begins(&wanted);
        assert_eq!(record.running(), record.plan.as_ref());
        // Begun again on the way, the way back is the same.
        let first = record.plan.clone();
        record.plan = Some(wanted.clone());
        record.begins(&wanted);
        assert_eq!(record.before(), first.as_ref());
        record.plan = None;
        assert_eq!(record.running(), Some(&wanted));
        record.operation = None;
        assert_eq!(record.running(), None);
    }
}
