//! Creates a lab, or completes an existing one.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::sync::{Arc, Mutex};

use regent_model::config::{Connect, Driver, MachineAddress};
use regent_model::event::Events;
use regent_model::name::NodeName;
use regent_model::plan::{NodeKind, Plan};

use super::recorded::lock_record;
use super::{Lab, lock_or_borrow, private_directory, unlock};
use crate::lab::holder::{self, Holder};
use crate::lab::host::Host;
use crate::lab::lock::Lock;
use crate::lab::own::refuse_foreign;
use crate::lab::place::log_in;
use crate::lab::record::{Connection, Record};
use crate::lab::remote::{self, Route};
use crate::lab::{LabError, LabPaths, Secrets};
use crate::provider;

impl Lab {
    /// Creates the lab (directory, secrets, namespaces, daemons) and holds its lock until it is dropped. Idempotent;
    /// dead daemons are restarted.
    pub fn enter(paths: &LabPaths, plan: &Plan, events: &Events) -> Result<Self, LabError> {
        private_directory(paths.root())?;
        Self::enter_locked(paths, lock_or_borrow(paths)?, plan, events)
    }

    pub(super) fn enter_locked(
        paths: &LabPaths,
        lock: Lock,
        plan: &Plan,
        events: &Events,
    ) -> Result<Self, LabError> {
        // Again: a `down` may have removed it between the first time and the lock.
        private_directory(paths.root())?;
        // A damaged file stops the command here, before anything is written.
        let known = Record::read(paths)?;
        let secrets = Secrets::load(paths)?;
        check_complete(paths, known.as_ref(), secrets.as_ref())?;
        check_keys(paths, known.as_ref(), secrets.as_ref())?;
        let host = Host::of(&paths.state());
        if let Some(record) = &known {
            record.refuse_copy(paths)?;
        }
        let mut record = match known.clone() {
            Some(record) => record,
            None => Record::new(paths, Connection::new(plan.driver))?,
        };
        record.connection.driver = plan.driver;
        record.connection.uri = match &plan.connect {
            Connect::Private => None,
            Connect::Uri(uri) => Some(uri.clone()),
            Connect::Remote(uri) => Some(uri.to_string()),
            Connect::Machines => Some(plan.connect.to_string()),
        };
        record.connection.reachable = match &plan.connect {
            Connect::Private | Connect::Uri(_) => Vec::new(),
            Connect::Remote(_) | Connect::Machines => {
                // Some nodes may be about to leave.
                let before = record.running().into_iter().chain(record.target());
                remote::reachable(before.chain([plan]))
            }
        };
        let connection = &record.connection;
        (record.connection.machines, record.connection.adopted) =
            add_reached_servers(connection, machines(record.plan.as_ref(), plan));
        record.connection.hosts = hosts(&record.connection, plan);
        record.connection.inherited |= !record.connection.adopted.is_empty();
        let route = match reach(paths, plan, &record.connection, events) {
            Ok(route) => route,
            Err(error) => {
                // Fails, as intended, if a lab already exists.
                if fs::remove_dir(paths.root()).is_ok() {
                    let _ = unlock(paths, lock);
                }
                return Err(error);
            }
        };
        let identity = (&record.id, &record.connection);
        host.register(paths, &plan.connect, identity, events)?;
        // Write the record before anything else, so that a half-created lab is recognized.
        let written = lock_record(paths)?;
        // A lender may have injected or reverted a fault meanwhile.
        if let Some(now) = Record::read(paths)? {
            record.faults = now.faults;
        }
        record.begin_operation(plan);
        record.entered_in = Some(paths.state());
        record.write(paths)?;
        super::stop::unmark(paths)?;
        drop(written);
        let secrets = Secrets::ensure(paths, plan.nodes.iter().map(|node| &node.name))?;
        if record.connection.uri.is_none() {
            let holder = ensure_holder(paths, known.as_ref(), plan.driver, events)?;
            if record.connection.holder != Some(holder.0) {
                record.connection.holder = Some(holder.0);
                record.write(paths)?;
            }
            let uri = record.place(paths, Route::Direct).uri;
            for daemon in holder.ensure_daemons(&uri)? {
                events.note(format!("started {daemon} in the lab"));
            }
        }
        Ok(Self {
            place: record.place(paths, route),
            secrets,
            record: Mutex::new(record),
            lock: Some(Arc::new(lock)),
        })
    }
}

/// Returns the servers and the adopted nodes of both plans. The recorded plan counts, because its nodes may be about to
/// leave.
pub(super) fn machines(
    recorded: Option<&Plan>,
    plan: &Plan,
) -> (BTreeMap<NodeName, MachineAddress>, BTreeSet<NodeName>) {
    let plans = || recorded.into_iter().chain([plan]);
    let nodes = plans().flat_map(|plan| &plan.nodes);
    let found = nodes.filter_map(|node| Some((node.name.clone(), node.machine.clone()?)));
    let adopted = plans().flat_map(Plan::adopted).map(|it| it.name.clone());
    (found.collect(), adopted.collect())
}

/// Returns the host nodes among the servers of `connection`. A node that `plan` does not list keeps its recorded kind.
pub(super) fn hosts(connection: &Connection, plan: &Plan) -> BTreeSet<NodeName> {
    let is_host = |name: &&NodeName| match plan.node(name) {
        Some(node) => node.kind() == NodeKind::Host,
        None => connection.hosts.contains(*name),
    };
    connection
        .machines
        .keys()
        .filter(is_host)
        .cloned()
        .collect()
}

/// Adds the servers on which an interrupted `up` may have created a node, even if `cluster.yaml` no longer lists them.
pub(super) fn add_reached_servers(
    before: &Connection,
    (mut machines, adopted): (BTreeMap<NodeName, MachineAddress>, BTreeSet<NodeName>),
) -> (BTreeMap<NodeName, MachineAddress>, BTreeSet<NodeName>) {
    for (node, machine) in &before.machines {
        if !before.adopted.contains(node) {
            machines.entry(node.clone()).or_insert(machine.clone());
        }
    }
    (machines, adopted)
}

/// Connects to an external libvirt, a remote host or a jump host. This comes first, so that a failure leaves nothing on
/// this host.
fn reach(
    paths: &LabPaths,
    plan: &Plan,
    connection: &Connection,
    events: &Events,
) -> Result<Route, LabError> {
    match &plan.connect {
        Connect::Private => Ok(Route::Direct),
        Connect::Uri(uri) => match provider::answers(uri) {
            Ok(()) => Ok(Route::Direct),
            Err(source) => Err(LabError::Libvirt {
                uri: uri.clone(),
                source: Box::new(source),
            }),
        },
        Connect::Remote(_) | Connect::Machines => log_in(paths, connection, events),
    }
}

/// Returns the lab's holder. If none runs, stops what is left of earlier ones and starts a new one.
fn ensure_holder(
    paths: &LabPaths,
    record: Option<&Record>,
    driver: Driver,
    events: &Events,
) -> Result<Holder, LabError> {
    let connection = record.map(|record| &record.connection);
    // A holder for the other driver, which never had nodes, is useless.
    let connection = connection.filter(|connection| connection.driver == driver);
    let recorded = connection.and_then(|connection| connection.holder);
    let living = connection.and_then(|_| holder::find_running(recorded, paths.root()));
    if let Some(holder) = living {
        return Ok(holder);
    }
    // A killed `regent` may have left a half-started holder that is not in the record.
    holder::end(paths, recorded)?;
    if recorded.is_some() {
        events
            .warn("the lab was stopped by a reboot or a kill; its nodes restart from their disks");
    }
    Holder::start(paths, driver)
}

/// Refuses secrets that lack the key of an existing node, as an older copy does. A new key would lock regent out of
/// that node.
pub(super) fn check_keys(
    paths: &LabPaths,
    record: Option<&Record>,
    secrets: Option<&Secrets>,
) -> Result<(), LabError> {
    let nodes = record.and_then(|record| Some(&record.plan.as_ref()?.nodes));
    // Host nodes receive their key with every connection.
    let own = nodes
        .into_iter()
        .flatten()
        .filter(|node| node.kind().has_regent_image());
    let mut names = own.map(|node| &node.name);
    match secrets.and_then(|known| names.find(|name| !known.hosts.contains_key(*name))) {
        None => Ok(()),
        Some(node) => Err(LabError::NoKey {
            path: paths.secrets(),
            node: node.clone(),
        }),
    }
}

/// Refuses a lab that may have nodes but has lost its record or its secrets: recreating either would lock regent out of
/// them. They are written in the order record, secrets, image. A directory with none of these is refused if it holds a
/// user's files.
pub(in crate::lab) fn check_complete(
    paths: &LabPaths,
    record: Option<&Record>,
    secrets: Option<&Secrets>,
) -> Result<(), LabError> {
    let missing = match (record, secrets) {
        (Some(_), Some(_)) => return Ok(()),
        (None, _) => paths.record(),
        (Some(_), None) => paths.secrets(),
    };
    let nodes = paths.nodes();
    let present = if secrets.is_some() {
        paths.secrets()
    } else if record.is_some_and(|record| record.image.is_some()) {
        paths.record()
    } else if nodes.read_dir_utf8().into_iter().flatten().next().is_some() {
        nodes
    } else {
        return match record {
            Some(_) => Ok(()),
            None => refuse_foreign(paths),
        };
    };
    Err(LabError::Incomplete { missing, present })
}
