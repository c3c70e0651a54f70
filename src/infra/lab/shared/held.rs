//! The cluster's lock while this process holds it. One thread watches the lab's record, and one per server renews the lock
//! and copies the record there, so that a dead server delays nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, RandomState};
use std::net::Ipv4Addr;
use std::os::unix::fs::MetadataExt as _;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use jiff::Timestamp;
use regent_clients::kubernetes::trusted_ca;
use regent_model::event::{chain, plain};
use regent_model::plan::NodeKind;
use regent_model::wait::Wait;

use super::cache::Base;
use super::replica::{self, About, Claim, Replica, VERSION};
use super::{GRACE, Shared};
use crate::lab::{LabError, LabPaths, Record, Secrets};

/// The servers end a lock that has not been renewed for a minute.
const RENEWAL: Duration = Duration::from_secs(5);

/// How often the lab's record is checked for a change.
const WATCH: Duration = Duration::from_millis(200);

/// How long a server takes to notice that the lock's holder was killed.
const LOCK_TIMEOUT: Duration = Duration::from_secs(2);

/// How long the end of a command waits for a majority to have the record.
const LAST_COPY: Duration = Duration::from_secs(20);

type OnLoss = Box<dyn Fn(&str) + Send + Sync>;

/// `USER@HOST` of this process.
pub fn operator() -> String {
    let variable = |name| std::env::var(name).ok();
    let user = variable("SUDO_USER").or_else(|| variable("USER"));
    let user = user.unwrap_or_else(|| format!("uid {}", rustix::process::getuid().as_raw()));
    format!(
        "{user}@{}",
        rustix::system::uname().nodename().to_string_lossy()
    )
}

fn now_in_ms() -> u64 {
    Timestamp::now().as_millisecond().unsigned_abs()
}

/// Locks the replicas in their order, so that one of two simultaneous operators wins. Returns the newest revision too.
pub(super) fn lock(replicas: &[Arc<Replica>]) -> Result<(Claim, u64), LabError> {
    let (since, program) = (
        Timestamp::now().strftime("%F %T UTC"),
        crate::lab::lock::program(),
    );
    let name = format!(
        "{}, process {} ({program}), since {since}",
        operator(),
        std::process::id()
    );
    let claim = Claim {
        token: format!("{:016x}", RandomState::new().hash_one(())),
        name: plain(&name).replace('\n', " "),
    };
    let (wait, mut newest) = (Wait::new(LOCK_TIMEOUT, WATCH), 0);
    for (at, replica) in replicas.iter().enumerate() {
        // A server that fails now is like one that did not answer.
        while let Ok((revision, holder)) = replica.lock(&claim) {
            newest = newest.max(revision);
            let Some(holder) = holder else { break };
            if !wait.pause_for_retry_blocking() {
                replicas[..at].iter().for_each(|it| it.unlock(&claim));
                return Err(LabError::Locked(holder));
            }
        }
    }
    Ok((claim, newest))
}

/// What the servers are to have.
#[derive(Debug, Default)]
struct Wanted {
    revision: u64,
    /// The servers that keep the record. The others remove theirs.
    replicas: BTreeSet<Ipv4Addr>,
    encoded: String,
}

/// The last result on one server.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Progress {
    Unknown,
    /// It has this process's lock, and what was wanted at this revision.
    Has(u64),
    /// Another process has its lock.
    Taken,
    Failed(String),
}

#[derive(Debug, Default)]
struct State {
    /// `None` while the servers' records are to stay as they are.
    wanted: Option<Arc<Wanted>>,
    /// Every revision that this process has wanted.
    own: BTreeSet<u64>,
    progress: BTreeMap<Ipv4Addr, Progress>,
    /// The command has ended, and the watcher is to take its last look.
    is_ending: bool,
    /// `wanted` is final.
    is_final: bool,
    /// The servers that are done with that, and unlocked.
    finished: BTreeSet<Ipv4Addr>,
    is_lost: bool,
}

struct Inner {
    claim: Claim,
    /// A later revision is this process's, unless another operator has had the lock meanwhile.
    locked_at: u64,
    on_loss: OnLoss,
    state: Mutex<State>,
    changed: Condvar,
}

impl Inner {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.state());
        self.changed.notify_all();
    }

    fn wait_until(
        &self,
        limit: Duration,
        is_done: impl Fn(&State) -> bool,
    ) -> MutexGuard<'_, State> {
        let waited = self
            .changed
            .wait_timeout_while(self.state(), limit, |it| !is_done(it));
        waited.unwrap_or_else(PoisonError::into_inner).0
    }

    fn lose(&self, why: &str) {
        if !std::mem::replace(&mut self.state().is_lost, true) {
            (self.on_loss)(why);
        }
    }

    /// Starts the thread of a server, unless it has one.
    fn serve(self: &Arc<Self>, address: Ipv4Addr, replica: impl FnOnce() -> Arc<Replica>) {
        let mut state = self.state();
        if state.progress.contains_key(&address) {
            return;
        }
        state.progress.insert(address, Progress::Unknown);
        let (inner, replica) = (Arc::clone(self), replica());
        std::thread::spawn(move || inner.keep_current(address, replica));
    }

    fn keep_current(&self, address: Ipv4Addr, replica: Arc<Replica>) {
        let revision = |wanted: &Option<Arc<Wanted>>| wanted.as_ref().map(|it| it.revision);
        let mut state = self.state();
        while !state.is_lost {
            let (wanted, is_final) = (state.wanted.clone(), state.is_final);
            drop(state);
            let progress = self.update(address, &replica, wanted.as_deref());
            self.change(|state| drop(state.progress.insert(address, progress)));
            state = self.wait_until(RENEWAL, |it| {
                it.is_final || revision(&it.wanted) != revision(&wanted)
            });
            if is_final {
                break;
            }
        }
        drop(state);
        replica.unlock(&self.claim);
        // This logs out, and removes the login's directory before the process ends.
        drop(replica);
        self.change(|state| state.finished.extend([address]));
    }

    /// Renews the lock on a server, and gives it what is wanted.
    fn update(&self, address: Ipv4Addr, replica: &Replica, wanted: Option<&Wanted>) -> Progress {
        let own = wanted.map_or(0, |wanted| wanted.revision);
        let written = match (replica.lock(&self.claim), wanted) {
            (Err(error), _) => Err(error),
            (Ok((_, Some(holder))), _) => {
                let state = self.state();
                let others = state.progress.iter().filter(|(it, _)| **it != address);
                let taken = 1 + others.filter(|(_, it)| **it == Progress::Taken).count();
                let is_outvoted = 2 * taken > state.progress.len();
                drop(state);
                if is_outvoted {
                    self.lose(&format!("{holder} has taken over the cluster's lock"));
                }
                return Progress::Taken;
            }
            (Ok((stored, None)), _)
                if stored > self.locked_at && !self.state().own.contains(&stored) =>
            {
                self.lose("another operator has changed the cluster while this machine did not renew its lock");
                return Progress::Taken;
            }
            (Ok((stored, None)), Some(wanted)) => match wanted.replicas.contains(&address) {
                true if stored != own => replica.write(&self.claim, Some(&wanted.encoded)),
                false if stored != 0 => replica.write(&self.claim, None),
                _ => Ok(()),
            },
            (Ok(_), None) => Ok(()),
        };
        written.map_or_else(
            |error| Progress::Failed(chain(&error)),
            |()| Progress::Has(own),
        )
    }
}

/// Follows the lab's record, and tells the servers' threads.
struct Watcher {
    shared: Shared,
    inner: Arc<Inner>,
    /// The inode and change time of the record and the kubeconfig at the last look.
    seen: Option<[Option<(u64, i64, i64)>; 2]>,
    /// The CA that goes with the cached record.
    authority: Option<String>,
    /// The revision of the cached record, and whether the record may have changed since it got that.
    revision: (u64, bool),
}

impl Watcher {
    fn look(&mut self) -> Result<(), LabError> {
        let Shared {
            paths,
            cached,
            base,
            connect,
            ..
        } = &mut self.shared;
        let ((revision, is_changed), writer) = (&mut self.revision, &self.inner.claim.token);
        let stamp = |path: camino::Utf8PathBuf| {
            path.metadata()
                .ok()
                .map(|it| (it.ino(), it.ctime(), it.ctime_nsec()))
        };
        let stamps = [paths.record(), paths.kubeconfig()].map(stamp);
        if self.seen == Some(stamps) {
            return Ok(());
        }
        let (record, authority) = (Record::read(paths)?, trusted_ca(&paths.kubeconfig()));
        let authority = authority.or_else(|| self.authority.clone());
        if record.is_none() && cached.is_none() {
            return Ok(());
        }
        if record != *cached || authority != self.authority || *is_changed {
            // Noted before any server has the change, so that no command on this machine takes that copy for another's.
            if record.is_some() && base.writer.as_ref() != Some(writer) {
                *base = Base::write(paths, *revision, Some(writer.clone()))?;
            }
            (*revision, *is_changed) = (now_in_ms().max(revision.saturating_add(1)), false);
        }
        let mut wanted = Wanted {
            revision: *revision,
            ..Wanted::default()
        };
        if let Some(record) = &record {
            let has_containers = record
                .nodes()
                .any(|it| it.kind() == NodeKind::ServerContainer);
            let about = About {
                version: VERSION,
                cluster: record.cluster.clone(),
                id: record.id.clone(),
                writer: writer.clone(),
                replicas: record.replicas().into_keys().collect(),
                authority: authority.clone(),
                secrets: Secrets::load(paths)?.filter(|_| has_containers),
            };
            let encoded = replica::encode(*revision, &about, record);
            wanted.encoded = encoded.map_err(LabError::io("compressing", &paths.record()))?;
            wanted.replicas = about.replicas;
        }
        self.inner.change(|state| {
            state.own.insert(wanted.revision);
            state.wanted = Some(Arc::new(wanted));
        });
        for (address, server) in record.iter().flat_map(Record::replicas) {
            self.inner.serve(address, || Arc::new(connect(server)));
        }
        (*cached, self.authority, self.seen) = (record, authority, Some(stamps));
        Ok(())
    }

    /// A look that fails, as while `down` removes the directory, is repeated. Returns the result of the last.
    fn run(mut self) -> Result<(), LabError> {
        loop {
            let is_last = self
                .inner
                .wait_until(WATCH, |state| state.is_ending)
                .is_ending;
            let looked = self.look();
            if is_last {
                return looked;
            }
        }
    }
}

/// The cluster's lock. Dropping it copies the record a last time, and unlocks.
#[derive(derive_more::Debug)]
#[debug("Held({})", inner.claim.name)]
pub struct Held {
    inner: Arc<Inner>,
    watcher: Option<JoinHandle<Result<(), LabError>>>,
    paths: LabPaths,
    events: regent_model::event::Events,
}

impl Held {
    pub(super) fn start(
        mut shared: Shared,
        (claim, newest): (Claim, u64),
        publishes: bool,
        on_loss: OnLoss,
    ) -> Self {
        let inner = Arc::new(Inner {
            claim,
            locked_at: now_in_ms().max(newest),
            on_loss,
            state: Mutex::default(),
            changed: Condvar::new(),
        });
        for (address, replica) in std::mem::take(&mut shared.replicas) {
            inner.serve(address, || replica);
        }
        let (paths, events) = (shared.paths.clone(), shared.events.clone());
        let stored = shared.newest().map_or(0, |(_, copy)| copy.revision);
        let watcher = Watcher {
            revision: (
                stored.max(shared.base.revision),
                shared.base.is_ahead(&paths),
            ),
            authority: shared
                .newest()
                .and_then(|(_, copy)| copy.about.authority.clone()),
            inner: Arc::clone(&inner),
            seen: None,
            shared,
        };
        let watcher = publishes.then(|| std::thread::spawn(move || watcher.run()));
        Self {
            inner,
            watcher,
            paths,
            events,
        }
    }
}

impl State {
    /// The servers that are to have the record, or all if none is.
    fn keepers(&self) -> Vec<(&Ipv4Addr, &Progress)> {
        let replicas = self.wanted.as_ref().map(|wanted| &wanted.replicas);
        let replicas = replicas.filter(|it| !it.is_empty());
        let all = self.progress.iter();
        all.filter(|(it, _)| replicas.is_none_or(|replicas| replicas.contains(it)))
            .collect()
    }

    fn is_stored_by_majority(&self) -> bool {
        let done = Progress::Has(self.wanted.as_ref().map_or(0, |it| it.revision));
        let keepers = self.keepers();
        let stored = keepers
            .iter()
            .filter(|(it, progress)| **progress == done && self.finished.contains(it));
        2 * stored.count() > keepers.len()
    }

    /// Whether only servers are left that have failed before.
    fn is_stuck(&self) -> bool {
        let mut left = self
            .progress
            .iter()
            .filter(|(it, _)| !self.finished.contains(it));
        left.all(|(_, progress)| matches!(progress, Progress::Failed(_)))
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.inner.change(|state| state.is_ending = true);
        let watched = self.watcher.take().and_then(|it| it.join().ok());
        self.inner.change(|state| state.is_final = true);
        drop(
            self.inner
                .wait_until(LAST_COPY, |it| it.is_stored_by_majority() || it.is_stuck()),
        );
        let state = self.inner.wait_until(GRACE, State::is_stuck);
        let kept = state
            .wanted
            .as_ref()
            .filter(|it| !it.replicas.is_empty() && !state.is_lost);
        let failure = state
            .keepers()
            .into_iter()
            .find_map(|(_, progress)| match progress {
                Progress::Failed(why) => Some(why.clone()),
                _ => None,
            });
        let why = match (watched, kept) {
            (Some(Err(error)), _) => chain(&error),
            (_, None) => return,
            (_, Some(kept)) if state.is_stored_by_majority() => {
                // If this fails, the next command only copies the record once more.
                return drop(Base::write(&self.paths, kept.revision, None));
            }
            _ => failure.unwrap_or_else(|| "they do not answer".to_owned()),
        };
        self.events.warn(format!(
            "most control-plane nodes lack the cluster's newest record: {why}; run `regent up` on this machine before anybody else changes the cluster"
        ));
    }
}
