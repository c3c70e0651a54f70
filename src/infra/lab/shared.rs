//! The record and the lock that a cluster on servers holds itself, so that every operator has the same (ADR 69).
//!
//! Each control-plane node's server is a [replica](replica::Replica). The lab's directory is a [cache] of the newest
//! copy. A command that changes the cluster [holds](Held) the lock, and copies the lab's record back whenever it changes.

mod cache;
mod held;
mod replica;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use camino::Utf8Path;
use regent_model::config::MachineAddress;
use regent_model::event::{Events, chain};
use regent_model::name::ClusterName;
use regent_model::plan::{NodeRole, Plan};

pub use self::cache::{parse_record, restore_record};
pub use self::held::{Held, operator};
use self::replica::{Answer, Connect, Replica, StoredCopy};
use super::lock::Lock;
use super::{LabError, LabPaths, Record};
use crate::provider::ProviderError;

/// How long the other replicas get once a majority has answered.
const GRACE: Duration = Duration::from_secs(1);

/// The servers of a plan's control-plane nodes.
fn servers_of(plan: &Plan) -> impl Iterator<Item = &MachineAddress> {
    plan.control_plane()
        .filter_map(|node| node.machine.as_ref())
}

impl Record {
    /// The servers that keep this record, by address.
    fn replicas(&self) -> BTreeMap<Ipv4Addr, &MachineAddress> {
        let nodes = self.nodes().filter(|it| it.role == NodeRole::ControlPlane);
        let servers = nodes.filter_map(|node| node.machine.as_ref());
        servers.map(|server| (server.address, server)).collect()
    }
}

/// Whether the process that started this one holds the lab. It then holds the cluster too, and copies the record.
pub fn is_lent(paths: &LabPaths) -> bool {
    let refused = || Lock::take(&paths.lock(), Duration::ZERO).err();
    paths.lock_below().exists() && refused().is_some_and(|error| error.is_held_by_an_ancestor())
}

/// The name of the cluster whose record a server has.
pub fn cluster_on(server: &MachineAddress) -> Option<ClusterName> {
    let answer = Replica::over_ssh(server).read(u64::MAX >> 1).ok()?;
    Some(answer.copy?.about.cluster)
}

/// A cluster's replicas, and what they have answered.
pub struct Shared {
    paths: LabPaths,
    /// The plan of this machine's `cluster.yaml`. Its logins and paths replace those of the record's writer.
    file: Option<Plan>,
    store: camino::Utf8PathBuf,
    events: Events,
    connect: Connect,
    replicas: BTreeMap<Ipv4Addr, Arc<Replica>>,
    answers: BTreeMap<Ipv4Addr, Result<Answer, ProviderError>>,
    /// The lab's record, unless it is missing or damaged.
    cached: Option<Record>,
    base: cache::Base,
}

impl Shared {
    /// Asks the servers in the `file`, in the cache and in `others`, and updates the cache. Servers that do not answer are
    /// no error.
    pub fn fetch(
        paths: &LabPaths,
        file: Option<Plan>,
        others: &[MachineAddress],
        store: &Utf8Path,
        events: &Events,
    ) -> Result<Self, LabError> {
        let connect: Connect = Arc::new(Replica::over_ssh);
        Self::fetch_through(connect, paths, (file, others), store, events)
    }

    fn fetch_through(
        connect: Connect,
        paths: &LabPaths,
        (file, others): (Option<Plan>, &[MachineAddress]),
        store: &Utf8Path,
        events: &Events,
    ) -> Result<Self, LabError> {
        let (cached, base) = cache::read(paths)?;
        let mut shared = Self {
            paths: paths.clone(),
            file,
            store: store.to_owned(),
            events: events.clone(),
            connect,
            replicas: BTreeMap::new(),
            answers: BTreeMap::new(),
            cached,
            base,
        };
        shared.refresh(others)?;
        Ok(shared)
    }

    /// Asks every known server, and then those that a newer record names.
    fn refresh(&mut self, others: &[MachineAddress]) -> Result<(), LabError> {
        let mut unasked: BTreeSet<_> = self.replicas.keys().copied().collect();
        self.answers.clear();
        loop {
            let cached = self
                .cached
                .iter()
                .flat_map(|it| it.replicas().into_values());
            let listed = self.file.iter().flat_map(servers_of);
            // The file's login for a server takes precedence.
            for server in listed.chain(others).chain(cached) {
                if !self.replicas.contains_key(&server.address) {
                    unasked.insert(server.address);
                    self.replicas
                        .insert(server.address, Arc::new((self.connect)(server)));
                }
            }
            if unasked.is_empty() {
                return cache::refresh_kubeconfig(self, false);
            }
            self.ask(&std::mem::take(&mut unasked));
            cache::update(self)?;
        }
    }

    /// Waits for all these replicas, or for a majority of those that have the cluster's record.
    fn ask(&mut self, addresses: &BTreeSet<Ipv4Addr>) {
        let (sender, receiver) = mpsc::channel();
        for (&address, replica) in self
            .replicas
            .iter()
            .filter(|(it, _)| addresses.contains(it))
        {
            let (sender, replica, known) =
                (sender.clone(), Arc::clone(replica), self.base.revision);
            // Nobody waits for a late answer.
            std::thread::spawn(move || drop(sender.send((address, replica.read(known)))));
        }
        drop(sender);
        let mut deadline = None;
        loop {
            if deadline.is_none() && self.has_majority() {
                deadline = Some(Instant::now() + GRACE);
            }
            let next = match deadline {
                Some(end) => receiver
                    .recv_timeout(end.saturating_duration_since(Instant::now()))
                    .ok(),
                // A login and a script each have their timeout.
                None => receiver.recv().ok(),
            };
            let Some((address, answer)) = next else {
                return;
            };
            self.answers.insert(address, answer);
        }
    }

    fn answered(&self) -> impl Iterator<Item = (Ipv4Addr, &Answer)> {
        let answers = self.answers.iter();
        answers.filter_map(|(address, answer)| Some((*address, answer.as_ref().ok()?)))
    }

    /// The copies that belong to a cluster of this name. A copy with another ID than the cache's counts only if it comes
    /// from one of the cached cluster's servers, and none has that cluster's: it was then deleted and created again.
    fn copies(&self) -> Vec<(Ipv4Addr, &StoredCopy)> {
        let copies = self
            .answered()
            .filter_map(|(address, it)| Some((address, it.copy.as_ref()?)));
        let copies = copies.filter(|(_, copy)| copy.about.cluster == *self.paths.cluster());
        let mut copies = Vec::from_iter(copies);
        if let Some(cached) = &self.cached {
            let is_known = copies.iter().any(|(_, copy)| copy.about.id == cached.id);
            copies.retain(|(address, copy)| match is_known {
                true => copy.about.id == cached.id,
                false => cached.nodes().any(|node| node.address == *address),
            });
        }
        copies
    }

    fn newest(&self) -> Option<(Ipv4Addr, &StoredCopy)> {
        self.copies()
            .into_iter()
            .max_by_key(|(_, copy)| copy.revision)
    }

    /// The replicas of the newest record: how many have answered, and how many there are.
    fn attendance(&self) -> Option<(usize, usize)> {
        let all = match self.newest() {
            Some((_, copy)) if self.base.is_behind(copy) => copy.about.replicas.clone(),
            _ => self.cached.as_ref()?.replicas().into_keys().collect(),
        };
        let answered = self.answered().filter(|(address, _)| all.contains(address));
        Some((answered.count(), all.len()))
    }

    fn has_majority(&self) -> bool {
        self.attendance()
            .is_some_and(|(answered, all)| 2 * answered > all)
    }

    /// Whether the cluster holds a record.
    pub fn exists(&self) -> bool {
        self.newest().is_some()
    }

    /// Who holds the cluster's lock.
    pub fn holder(&self) -> Option<String> {
        self.answered()
            .find_map(|(_, answer)| answer.holder.clone())
    }

    /// Why this machine knows nothing of the cluster, if no server could be asked.
    pub fn silence(&self) -> Option<String> {
        let is_unknown = self.cached.is_none() && self.answered().next().is_none();
        let error = self.answers.values().find_map(|it| it.as_ref().err());
        error.filter(|_| is_unknown).map(|error| chain(error))
    }

    /// Takes the lock on every server that has answered. With `publishes`, or if the cluster has a record, the lab's record
    /// is copied to the servers until the result is dropped. `on_loss` is called if another operator takes over.
    ///
    /// # Errors
    /// When another process holds the lock.
    pub fn hold(
        mut self,
        publishes: bool,
        on_loss: impl Fn(&str) + Send + Sync + 'static,
    ) -> Result<Held, LabError> {
        let own = self.copies().into_iter().map(|(address, _)| address);
        let own = BTreeSet::from_iter(own);
        let is_foreign =
            |(address, answer): &(_, &Answer)| answer.copy.is_some() && !own.contains(address);
        let foreign = Vec::from_iter(
            self.answered()
                .filter(is_foreign)
                .map(|(address, _)| address),
        );
        self.replicas
            .retain(|address, _| !foreign.contains(address));
        let reached = self
            .answered()
            .filter_map(|(address, _)| self.replicas.get(&address));
        let (claim, newest) = held::lock(&Vec::from_iter(reached.cloned()))?;
        if newest > self.base.revision
            && let Err(error) = self.refresh(&[])
        {
            self.replicas.values().for_each(|it| it.unlock(&claim));
            return Err(error);
        }
        if let Some((answered, all)) = self
            .attendance()
            .filter(|_| self.exists() && !self.has_majority())
        {
            self.events.warn(format!(
                "only {answered} of the {all} servers with the cluster's record and lock answer; make sure that nobody else changes the cluster"
            ));
        }
        let publishes = publishes || self.exists();
        Ok(Held::start(
            self,
            (claim, newest),
            publishes,
            Box::new(on_loss),
        ))
    }
}
