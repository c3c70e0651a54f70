//! A lab that exists: entered, found again, used.

mod enter;
mod recorded;
mod ways;

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use camino::Utf8PathBuf;

use super::holder::{self, Holder};
use super::host::Host;
use super::lock::{Lock, LockError};
use super::own::refuse_copy;
use super::place::{LabLocation, log_in};
use super::record::{Connection, Record};
use super::{LabError, LabPaths, Secrets, down, remote, snapshot};
use crate::config::Driver;
use crate::event::Events;
use crate::infra::host::network;
use crate::name::{LabId, NodeName};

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

/// How long those that change a lab wait for each other. Somebody at a terminal wants to know who is in the way.
const LOCK_TIMEOUT: Duration = Duration::from_secs(2);

impl Lab {
    /// Finds the lab, if it exists and is alive, to look at it: without changing it and without its lock. Logs in to the
    /// host that has its nodes, where that is another one, or to the jump host before them.
    pub fn find(paths: &LabPaths) -> Result<Option<Self>, LabError> {
        let (Some(mut record), secrets) = (Record::read(paths)?, Secrets::load(paths)?) else {
            return Ok(None);
        };
        let Connection { holder, uri, .. } = &mut record.connection;
        if holder.is_some() || uri.is_none() {
            // It has ended, or an `up` has not come to start it.
            let Some(living) = holder::living(*holder, paths.root()) else {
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

    /// Finds the lab, as [`find`](Self::find) does, to change it: with its lock, until it is dropped.
    ///
    /// # Errors
    /// When somebody else holds it, who is named, or as for [`find`](Self::find).
    pub fn hold(paths: &LabPaths) -> Result<Option<Self>, LabError> {
        let Some(record) = Record::read(paths)? else {
            return Ok(None);
        };
        refuse_copy(paths, &Host::new(), (&record.id, &record.connection))?;
        // Before it is found: whoever held it may have changed what is on record.
        let lock = lock_or_borrow(paths)?;
        Ok(Self::find(paths)?.map(|lab| Self {
            lock: Some(Arc::new(lock)),
            ..lab
        }))
    }

    /// The same lab as it is on record now, held as this one is: a command that it was [lent](Self::lend) to may have changed the cluster.
    /// None if it is gone.
    ///
    /// # Errors
    /// As for [`find`](Self::find).
    pub fn again(&self) -> Result<Option<Self>, LabError> {
        Ok(Self::find(self.paths())?.map(|lab| Self {
            lock: self.lock.clone(),
            ..lab
        }))
    }

    /// Lets commands that this process begins change the lab, one at a time, while it waits for them. Everybody else is told who
    /// holds the lab as before.
    ///
    /// # Errors
    /// When that cannot be noted in the lab's directory.
    pub fn lend(&self) -> Result<Lent, LabError> {
        let path = self.place.paths.lock_below();
        File::create(&path).map_err(LabError::io("creating", &path))?;
        Ok(Lent(path))
    }

    /// The kind of nodes that a lab has, alive or not; none if there is no lab.
    pub fn driver(paths: &LabPaths) -> Result<Option<Driver>, LabError> {
        Ok(Record::read(paths)?.map(|record| record.connection.driver))
    }

    /// What tells the lab from every other.
    pub fn id(&self) -> &LabId {
        &self.place.id
    }

    /// Takes the lab down, whatever state it is in: from names, not from memory. Nothing of it is left. Idempotent.
    /// Refused where an adopted cluster would end with it.
    pub fn down(paths: &LabPaths, events: &Events) -> Result<(), LabError> {
        Self::down_without(paths, &[], false, events)
    }

    /// The same without asking machines that are gone for good to give up their nodes. A cluster that regent has not made ends with the lab only
    /// where that `is_meant`: as long as it had only adopted nodes, it was merely forgotten so.
    pub fn down_without(
        paths: &LabPaths,
        lost: &[NodeName],
        is_meant: bool,
        events: &Events,
    ) -> Result<(), LabError> {
        let (lock, host) = (lock(paths)?, Host::new());
        if !is_meant && down::ends_an_adopted_cluster(paths, &host) {
            return Err(LabError::Inherited(paths.cluster().clone()));
        }
        down::down(paths, &lock, &host, lost, events)?;
        snapshot::clear(paths)?;
        unlock(paths, lock)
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

    /// Whether the lab's own libvirtd takes connections; true where libvirt is not the lab's own.
    pub fn libvirtd_answers(&self) -> bool {
        self.place.holder.is_none_or(Holder::libvirtd_answers)
    }

    /// What a provider needs of the lab.
    pub(crate) fn place(&self) -> &LabLocation {
        &self.place
    }

    /// Stack of a thread that works on a cluster, in bytes: as much as a main thread has. In an unoptimised build a request
    /// to the API takes a good part of the usual 2 MiB: one has overflowed them.
    pub const STACK: usize = 8 << 20;

    /// A tokio runtime whose threads stand in the lab's network namespace; what is spawned on it reaches the
    /// nodes. The future that is given to `block_on` itself runs on the calling thread, which must have called
    /// [`Lab::enter_network`] if that future opens connections.
    pub fn runtime(&self) -> Result<tokio::runtime::Runtime, LabError> {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        // Two: what runs here waits for nodes most of the time, and the nodes need the processors.
        builder
            .worker_threads(2)
            .thread_name("regent-lab")
            .thread_stack_size(Self::STACK)
            .enable_all();
        if let Some(namespace) = self.network()? {
            // Tried on a thread of its own first: a thread that starts cannot say that it failed.
            std::thread::scope(|scope| scope.spawn(|| network::enter(&namespace)).join())
                .unwrap_or_else(|_| Err(io::Error::other("the thread panicked")))
                .map_err(self.io("entering the network of"))?;
            builder.on_thread_start(move || {
                #[expect(
                    clippy::expect_used,
                    reason = "the same call with the same open file has just worked"
                )]
                network::enter(&namespace).expect("the lab's network namespace can be entered");
            });
        }
        builder.build().map_err(self.io("creating a runtime for"))
    }

    /// A command that will run inside the lab's network namespace, and in all others where regent runs. Where the nodes
    /// are [elsewhere](Self::is_remote), they are reached only as long as this lab is in memory.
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

    /// Whether the nodes are in a libvirt of the lab's own.
    pub fn is_private(&self) -> bool {
        self.place.holder.is_some()
    }

    /// Whether the nodes are reached through this process: on another host, or behind a jump host.
    pub fn is_remote(&self) -> bool {
        self.place.route.network().is_some()
    }

    /// Puts the calling thread into the lab's network namespace for the rest of its life.
    pub fn enter_network(&self) -> Result<(), LabError> {
        match self.network()? {
            Some(namespace) => {
                network::enter(&namespace).map_err(self.io("entering the network of"))
            }
            None => Ok(()),
        }
    }

    /// The network namespace in which the nodes are reached; none for this process's own.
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

/// Takes the lab's lock; where whoever holds it has [lent](Lab::lend) the lab and began this process, another one below it, so
/// that only one of those that it began changes the lab.
fn lock_or_borrow(paths: &LabPaths) -> Result<Lock, LabError> {
    let below = paths.lock_below();
    let refused = Lock::take(&paths.lock(), Duration::ZERO).err();
    if below.exists() && refused.is_some_and(|error| error.is_held_by_an_ancestor()) {
        return lock_at(below);
    }
    lock(paths)
}

/// A lab that is lent, until this is dropped.
#[derive(Debug)]
pub struct Lent(Utf8PathBuf);

impl Drop for Lent {
    fn drop(&mut self) {
        // Whoever still changes the lab keeps the next holder out.
        let _ = Lock::take(&self.0, Duration::ZERO).map(Lock::remove);
    }
}

/// Takes the lab's lock, which nobody borrows. There need be no lab.
pub(super) fn lock(paths: &LabPaths) -> Result<Lock, LabError> {
    private_directory(paths.root().parent().unwrap_or(paths.root()))?;
    let lock = lock_at(paths.lock())?;
    let below = paths.lock_below();
    if below.exists() {
        // Whoever lent it was killed, or did not wait; the command goes on.
        let removed = lock_at(below.clone())?.remove();
        removed.map_err(LabError::io("removing", &below))?;
    }
    Ok(lock)
}

/// Gives the lab's lock back where there may be no lab any more: nothing of it is left.
pub(super) fn unlock(paths: &LabPaths, lock: Lock) -> Result<(), LabError> {
    let removed = lock.remove();
    removed.map_err(LabError::io("removing the lock of", paths.root()))?;
    // Refused, as it should be, while a lab is in it.
    let _ = paths.root().parent().map(fs::remove_dir);
    Ok(())
}

fn lock_at(path: Utf8PathBuf) -> Result<Lock, LabError> {
    Lock::take(&path, LOCK_TIMEOUT).map_err(|error| match error {
        LockError::Held(holder) => LabError::Busy { path, holder },
        LockError::Io(error) => LabError::io("locking", &path)(error),
    })
}

/// Makes a directory, and those above it, that only root may enter.
pub(super) fn private_directory(path: &camino::Utf8Path) -> Result<(), LabError> {
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(path)
        .map_err(LabError::io("creating", path))
}

#[cfg(test)]
mod tests;
