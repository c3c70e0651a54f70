//! [`Lab`]: creates, finds, locks and uses a lab.

mod enter;
mod recorded;
pub(super) mod stop;
mod ways;

use std::fs::{self, File};
use std::io;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use camino::Utf8PathBuf;
use regent_clients::kubernetes::forwarded_kubeconfig;
use regent_model::config::Driver;
use regent_model::event::Events;
use regent_model::file::{create_private_directory, write_whole};
use regent_model::name::{LabId, NodeName};

use super::holder::{self, Holder};
use super::host::Host;
use super::lock::Lock;
use super::place::{LabLocation, log_in};
use super::record::{Connection, Record};
use super::{LabError, LabPaths, Secrets, down, remote, snapshot};
use crate::host::network;

pub(super) use enter::check_complete;

/// A lab that exists on this machine.
#[derive(Debug)]
pub struct Lab {
    place: LabLocation,
    secrets: Secrets,
    record: Mutex<Record>,
    /// Held while this process may change the lab.
    lock: Option<Arc<Lock>>,
}

/// How long to wait for the lab's lock. Short, so that a user soon learns which process holds it.
const LOCK_TIMEOUT: Duration = Duration::from_secs(2);

impl Lab {
    /// Finds a running lab for reading, without taking its lock. Logs in to the nodes' remote host or jump host, if
    /// there is one.
    pub fn find(paths: &LabPaths) -> Result<Option<Self>, LabError> {
        let (Some(mut record), secrets) = (Record::read(paths)?, Secrets::load(paths)?) else {
            return Ok(None);
        };
        let Connection { holder, uri, .. } = &mut record.connection;
        if holder.is_some() || uri.is_none() {
            // The holder has stopped, or `up` has not started it yet.
            let Some(living) = holder::find_running(*holder, paths.root()) else {
                return Ok(None);
            };
            *holder = Some(living.0);
        }
        let Some(secrets) = secrets else {
            return Err(LabError::Incomplete {
                missing: paths.secrets(),
                present: paths.record(),
            });
        };
        let route = log_in(paths, &record.connection, &Events::none())?;
        Ok(Some(Self {
            place: record.place(paths, route),
            secrets,
            record: Mutex::new(record),
            lock: None,
        }))
    }

    /// Like [`find`](Self::find), but holds the lab's lock until the result is dropped.
    ///
    /// # Errors
    /// When another process holds the lock, or as for [`find`](Self::find).
    pub fn hold(paths: &LabPaths) -> Result<Option<Self>, LabError> {
        let Some(record) = Record::read(paths)? else {
            return Ok(None);
        };
        record.refuse_copy(paths)?;
        // Lock first: the previous holder may have changed the record.
        let lock = lock_or_borrow(paths)?;
        Ok(Self::find(paths)?.map(|lab| Self {
            lock: Some(Arc::new(lock)),
            ..lab
        }))
    }

    /// Reloads the lab and shares this one's lock: a command that it was [lent](Self::lend) to may have changed the
    /// cluster. Returns `None` if the lab is gone.
    ///
    /// # Errors
    /// As for [`find`](Self::find).
    pub fn reload(&self) -> Result<Option<Self>, LabError> {
        Ok(Self::find(self.paths())?.map(|lab| Self {
            lock: self.lock.clone(),
            ..lab
        }))
    }

    /// Lets this process's child commands change the lab, one at a time. Other processes still find it locked.
    ///
    /// # Errors
    /// When the marker file cannot be created in the lab's directory.
    pub fn lend(&self) -> Result<Lent, LabError> {
        let path = self.place.paths.lock_below();
        File::create(&path).map_err(LabError::io("creating", &path))?;
        Ok(Lent(path))
    }

    /// Whether this process holds the lab because an ancestor process has [lent](Self::lend) it.
    pub fn is_borrowed(&self) -> bool {
        // A holder that does not borrow removes the marker when it takes the lock.
        self.lock.is_some() && self.place.paths.lock_below().exists()
    }

    /// The driver of a lab, running or not. `None` if there is no lab.
    pub fn driver(paths: &LabPaths) -> Result<Option<Driver>, LabError> {
        Ok(Record::read(paths)?.map(|record| record.connection.driver))
    }

    /// The lab's unique identifier.
    pub fn id(&self) -> &LabId {
        &self.place.id
    }

    /// Removes the whole lab, whatever state it is in. Idempotent. Refuses if that would delete a cluster on servers.
    pub fn down(paths: &LabPaths, events: &Events) -> Result<(), LabError> {
        Self::down_without(paths, &[], false, events)
    }

    /// Like [`down`](Self::down), but skips the permanently `lost` servers. A cluster on servers is deleted only
    /// if the user has confirmed that.
    pub fn down_without(
        paths: &LabPaths,
        lost: &[NodeName],
        is_confirmed: bool,
        events: &Events,
    ) -> Result<(), LabError> {
        let (lock, host) = (lock(paths)?, Host::of(&paths.state()));
        if !is_confirmed && !down::erased_from_servers(paths, &host).is_empty() {
            return Err(LabError::Unconfirmed(paths.cluster().clone()));
        }
        let down = || down::down(paths, &lock, &host, lost, events);
        super::access::removing_context(paths, events, down)?;
        snapshot::clear(paths)?;
        unlock(paths, lock)
    }

    /// The nodes that [`down_without`](Self::down_without) would erase from their servers.
    pub fn nodes_erased_from_servers(paths: &LabPaths) -> Vec<NodeName> {
        down::erased_from_servers(paths, &Host::of(&paths.state()))
    }

    /// The lab's paths.
    pub fn paths(&self) -> &LabPaths {
        &self.place.paths
    }

    /// The lab's secrets.
    pub fn secrets(&self) -> &Secrets {
        &self.secrets
    }

    /// The URI of the lab's libvirt.
    pub fn libvirt_uri(&self) -> String {
        self.place.uri.clone()
    }

    /// Whether the lab's own libvirtd accepts connections. Always true for an external libvirt.
    pub fn libvirtd_answers(&self) -> bool {
        self.place.holder.is_none_or(Holder::libvirtd_answers)
    }

    /// The lab's location, for a provider.
    pub fn place(&self) -> &LabLocation {
        &self.place
    }

    /// The stack size, in bytes, of threads that work on a cluster; the same as a main thread's. In a debug build, an
    /// API request can overflow the usual 2 MiB.
    pub const STACK: usize = 8 << 20;

    /// A tokio runtime whose threads are in the lab's network namespace, so that its tasks reach the nodes. The future
    /// passed to `block_on` runs on the calling thread, which must call [`Lab::enter_network`] first if that future
    /// opens connections.
    pub fn runtime(&self) -> Result<tokio::runtime::Runtime, LabError> {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        // Two are enough: tasks mostly wait for nodes, and the nodes need the CPUs.
        builder
            .worker_threads(2)
            .thread_name("regent-lab")
            .thread_stack_size(Self::STACK)
            .enable_all();
        let slowdown = self.slowdown();
        builder.on_thread_start(move || node_time::enter(slowdown));
        if let Some(namespace) = self.network()? {
            // Try it on a scratch thread first, because `on_thread_start` cannot return an error.
            network::inside(&namespace, || Ok(())).map_err(self.io("entering the network of"))?;
            builder.on_thread_start(move || {
                node_time::enter(slowdown);
                #[expect(
                    clippy::expect_used,
                    reason = "the same call with the same open file has just worked"
                )]
                network::enter(&namespace).expect("the lab's network namespace can be entered");
            });
        }
        builder.build().map_err(self.io("creating a runtime for"))
    }

    /// A command that runs in the lab's network namespace, and otherwise in regent's namespaces.
    /// [Remote](Self::is_remote) nodes are reachable only until this `Lab` is dropped.
    pub fn command(&self, program: &str) -> Command {
        let namespace = match (self.place.holder, self.place.route.network()) {
            (Some(holder), _) => format!("/proc/{}/ns/net", holder.0.pid),
            (None, Some(namespace)) => remote::descriptor(namespace),
            (None, None) => return Command::new(program),
        };
        let mut command = Command::new("nsenter");
        command
            .arg(format!("--net={namespace}"))
            .args(["--", program]);
        command
    }

    /// Whether the nodes run in the lab's own libvirt.
    pub fn is_private(&self) -> bool {
        self.place.holder.is_some()
    }

    /// Whether the nodes are reached through this process: on another host, or behind a jump host.
    pub fn is_remote(&self) -> bool {
        self.place.route.network().is_some() || self.place.route.forwarded().is_some()
    }

    /// The admin kubeconfig for a [command](Self::command). If the API has a local port, this is a copy for that port,
    /// which is removed with this `Lab`.
    pub fn kubeconfig_for_commands(&self) -> Result<Utf8PathBuf, LabError> {
        let own = self.paths().kubeconfig();
        let copy = self.place.route.forwarded().and_then(|directory| {
            let text = forwarded_kubeconfig(&fs::read_to_string(&own).ok()?)?;
            let path = Utf8PathBuf::try_from(directory.join("kubeconfig")).ok()?;
            Some((path, text))
        });
        let Some((path, text)) = copy else {
            return Ok(own);
        };
        write_whole(&path, text.as_bytes(), 0o600).map_err(LabError::io("writing", &path))?;
        Ok(path)
    }

    /// Puts the calling thread into the lab's network namespace, and its nodes' time, for the rest of its life.
    pub fn enter_network(&self) -> Result<(), LabError> {
        node_time::enter(self.slowdown());
        match self.network()? {
            Some(namespace) => {
                network::enter(&namespace).map_err(self.io("entering the network of"))
            }
            None => Ok(()),
        }
    }

    /// How many times slower than the host's the nodes' clocks run.
    fn slowdown(&self) -> u8 {
        self.record().running().map_or(1, |plan| plan.slowdown)
    }

    /// The network namespace from which the nodes are reachable. `None` means this process's own.
    fn network(&self) -> Result<Option<File>, LabError> {
        match (self.place.holder, self.place.route.network()) {
            (Some(holder), _) => network::of(holder.0).map(Some),
            (None, elsewhere) => elsewhere.map(File::try_clone).transpose(),
        }
        .map_err(self.io("opening the network of"))
    }

    fn io(&self, doing: &'static str) -> impl FnOnce(io::Error) -> LabError {
        LabError::io(doing, self.place.paths.root())
    }
}

/// Takes the lab's lock. If an ancestor process has [lent](Lab::lend) the lab, takes a second lock instead, so that
/// only one of its children changes the lab.
pub(super) fn lock_or_borrow(paths: &LabPaths) -> Result<Lock, LabError> {
    let below = paths.lock_below();
    let refused = Lock::take(&paths.lock(), Duration::ZERO).err();
    if below.exists() && refused.is_some_and(|error| error.is_held_by_an_ancestor()) {
        return lock_at(below);
    }
    lock(paths)
}

/// Keeps a lab lent until it is dropped.
#[derive(Debug)]
pub struct Lent(Utf8PathBuf);

impl Drop for Lent {
    fn drop(&mut self) {
        // If a borrower is still running, its lock stays and keeps the next holder out.
        let _ = Lock::take(&self.0, Duration::ZERO).map(Lock::remove);
    }
}

/// Takes the lab's lock without borrowing. The lab need not exist.
pub(super) fn lock(paths: &LabPaths) -> Result<Lock, LabError> {
    let lock = lock_in_new_directory(paths)?;
    let below = paths.lock_below();
    if below.exists() {
        // The lender was killed or did not wait, and the borrower may still be running.
        let removed = lock_at(below.clone())?.remove();
        removed.map_err(LabError::io("removing", &below))?;
    }
    Ok(lock)
}

/// Creates the directory of all labs, and takes a lab's lock in it. While that directory is empty, [`unlock`] in another
/// process may remove it again.
fn lock_in_new_directory(paths: &LabPaths) -> Result<Lock, LabError> {
    use io::ErrorKind::{AlreadyExists, NotFound};
    const ATTEMPTS: usize = 100;
    let labs = paths.root().parent().unwrap_or(paths.root());
    let attempt = || private_directory(labs).and_then(|()| lock_at(paths.lock()));
    for _ in 1..ATTEMPTS {
        match attempt() {
            Err(LabError::Io { source, .. })
                if matches!(source.kind(), NotFound | AlreadyExists) => {}
            result => return result,
        }
    }
    attempt()
}

/// Releases and removes the lock of a lab that may no longer exist.
pub(super) fn unlock(paths: &LabPaths, lock: Lock) -> Result<(), LabError> {
    let removed = lock.remove();
    removed.map_err(LabError::io("removing the lock of", paths.root()))?;
    // Fails, as intended, while it holds a lab.
    let _ = paths.root().parent().map(fs::remove_dir);
    Ok(())
}

fn lock_at(path: Utf8PathBuf) -> Result<Lock, LabError> {
    Lock::take(&path, LOCK_TIMEOUT).map_err(|error| error.at(&path))
}

/// Creates a directory and its parents with mode 0700.
pub(super) fn private_directory(path: &camino::Utf8Path) -> Result<(), LabError> {
    create_private_directory(path).map_err(LabError::io("creating", path))
}

#[cfg(test)]
mod tests;
