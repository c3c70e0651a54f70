//! A lab is entered: found whole, or made.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::sync::{Arc, Mutex};

use super::recorded::lock_record;
use super::{Lab, lock_or_borrow, private_directory, unlock};
use crate::config::{Connect, Driver, MachineAddress};
use crate::event::Events;
use crate::infra::lab::holder::{self, Holder};
use crate::infra::lab::host::Host;
use crate::infra::lab::own::{record_location, refuse_copy, refuse_foreign};
use crate::infra::lab::place::log_in;
use crate::infra::lab::record::{Connection, Record};
use crate::infra::lab::remote::{self, Route};
use crate::infra::lab::{LabError, LabPaths, Secrets};
use crate::infra::provider;
use crate::name::NodeName;
use crate::plan::{NodeKind, Plan};

impl Lab {
    /// Makes the lab exist (directory, secrets, namespaces, daemons) and takes its lock until it is dropped.
    /// Idempotent; daemons that have died are started again.
    pub fn enter(paths: &LabPaths, plan: &Plan, events: &Events) -> Result<Self, LabError> {
        private_directory(paths.root())?;
        let lock = lock_or_borrow(paths)?;
        // Again: a `down` may have removed it between the first time and the lock.
        private_directory(paths.root())?;
        // What is damaged stops it here, before anything is written.
        let known = Record::read(paths)?;
        let secrets = Secrets::load(paths)?;
        check_complete(paths, known.as_ref(), secrets.as_ref())?;
        check_keys(paths, known.as_ref(), secrets.as_ref())?;
        let host = Host::new();
        if let Some(record) = &known {
            refuse_copy(paths, &host, (&record.id, &record.connection))?;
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
            reached(connection, machines(record.plan.as_ref(), plan));
        record.connection.inherited |= !record.connection.adopted.is_empty();
        let route = match reach(paths, plan, &record.connection, events) {
            Ok(route) => route,
            Err(error) => {
                // Refused, as it should be, where there is a lab already.
                if fs::remove_dir(paths.root()).is_ok() {
                    let _ = unlock(paths, lock);
                }
                return Err(error);
            }
        };
        let identity = (&record.id, &record.connection);
        host.register(paths, &plan.connect, identity, events)?;
        // Before anything that it stands for: whoever finds the lab half-made must know that it is one.
        let written = lock_record(paths)?;
        // Whoever has lent the lab may have injected or reverted a fault since.
        if let Some(now) = Record::read(paths)? {
            record.faults = now.faults;
        }
        record.begins(plan);
        record.write(paths)?;
        record_location(paths)?;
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

/// The machines of a plan, and of the one that the cluster was last brought to: nodes may be about to leave theirs. And whom of them
/// somebody else has set up.
pub(super) fn machines(
    recorded: Option<&Plan>,
    plan: &Plan,
) -> (BTreeMap<NodeName, MachineAddress>, BTreeSet<NodeName>) {
    let nodes = || {
        recorded
            .into_iter()
            .chain([plan])
            .flat_map(|plan| &plan.nodes)
    };
    let found = nodes().filter_map(|node| Some((node.name.clone(), node.machine.clone()?)));
    let adopted = nodes().filter(|node| node.kind() == NodeKind::Adopted);
    (
        found.collect(),
        adopted.map(|node| node.name.clone()).collect(),
    )
}

/// The same with those of which a node was about to come when `up` was interrupted: it is there, whatever the file says now.
pub(super) fn reached(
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

/// Makes sure of a libvirt that is not the lab's own before anything else is done, so that nothing is left on this machine
/// if it is out of reach; logs in to its host, where that is another one, or to the jump host before machines that exist.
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

/// Returns the lab's holder; starts one, after ending what is left of others, if none lives.
fn ensure_holder(
    paths: &LabPaths,
    record: Option<&Record>,
    driver: Driver,
    events: &Events,
) -> Result<Holder, LabError> {
    let connection = record.map(|record| &record.connection);
    // One that was made for the other kind of nodes, and never had any, is of no use.
    let connection = connection.filter(|connection| connection.driver == driver);
    let recorded = connection.and_then(|connection| connection.holder);
    let living = connection.and_then(|_| holder::living(recorded, paths.root()));
    if let Some(holder) = living {
        return Ok(holder);
    }
    // Started by a `regent` that was killed before it could write its record: it has not come to its end.
    holder::end(paths, recorded)?;
    if recorded.is_some() {
        events
            .warn("the lab was stopped by a reboot or a kill; its nodes restart from their disks");
    }
    Holder::start(paths, driver)
}

/// Refuses secrets without the key of a node that the cluster was brought to, as an older copy has them: with another key nobody would get
/// into that one again.
pub(super) fn check_keys(
    paths: &LabPaths,
    record: Option<&Record>,
    secrets: Option<&Secrets>,
) -> Result<(), LabError> {
    let nodes = record.and_then(|record| Some(&record.plan.as_ref()?.nodes));
    // Somebody else's are told their key each time.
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

/// Refuses a lab that may have nodes, here or on another host, and has lost its record or its secrets: made anew, either would lock
/// regent out of them. The record comes first, the secrets second, what the nodes boot third. Without any of these the directory may be
/// somebody's own, which is refused, too.
pub(in crate::infra::lab) fn check_complete(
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
