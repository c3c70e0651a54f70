//! The state that all labs on a host share: their names, and the kernel settings that they need.
//!
//! It lives in `/run/regent`, which a reboot clears together with the settings: `labs/CLUSTER.json` for each lab, and
//! `settings.json` with the values to restore. Every change happens under one short lock.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::time::Duration;

use camino::{Utf8Path, Utf8PathBuf};
use jiff::{SignedDuration, Timestamp};
use regent_model::config::Connect;
use regent_model::event::Events;
use regent_model::file::{ReadError, read_json, write_json};
use regent_model::name::{ClusterName, LabId};
use serde::{Deserialize, Serialize};

use super::lock::Lock;
use super::own::is_another;
use super::record::Connection;
use super::{LabError, LabPaths, holder};
use crate::host::bridge_filter;
use crate::host::process::ProcessId;
use crate::host::user::User;

/// The setting that nodes exhaust: the default of 128 is used up by four nodes, and kube-proxy then dies
/// with "too many open files". 8192 is enough for any lab that fits a machine.
const INOTIFY: (&str, u64) = ("fs/inotify/max_user_instances", 8192);

/// Root's registry.
const REGISTRY: &str = "/run/regent";

/// The file that exists while root has a lab of this name that has been entered since the last boot.
pub fn root_registration(cluster: &ClusterName) -> Utf8PathBuf {
    format!("{REGISTRY}/labs/{cluster}.json").into()
}

/// The registry's lock is held only for a few small file operations.
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);

/// The host's registry of labs, and its kernel settings.
#[derive(Debug, Clone)]
pub(super) struct Host {
    registry: Utf8PathBuf,
    sysctl: Utf8PathBuf,
}

/// A lab's registration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Registration {
    /// The lab's directory.
    root: Utf8PathBuf,
    /// Whether the nodes run outside a private lab, so that only the directory shows that the lab exists.
    shared: bool,
    /// The lab's unique identifier.
    id: LabId,
    /// How its nodes are reached, for a lab whose own record cannot be read any more.
    connection: Connection,
    /// The process that registered the lab, and when. It may not have created anything yet.
    #[serde(default)]
    by: Option<(ProcessId, Timestamp)>,
}

/// A new lab has its holder within a second, or later on a busy disk.
const STARTUP_GRACE: SignedDuration = SignedDuration::from_secs(30);

impl Registration {
    /// Whether the registered lab still exists in some form.
    fn is_alive(&self) -> bool {
        let begins = |(by, since): &(ProcessId, Timestamp)| {
            let age = Timestamp::now().duration_since(*since);
            by.pid != std::process::id() && by.is_alive() && age < STARTUP_GRACE
        };
        (self.shared && self.root.exists())
            || self.by.as_ref().is_some_and(begins)
            || !holder::marked(&self.root).is_empty()
    }

    /// Whether this is another lab that still exists. A lab whose directory was moved is registered under its old path.
    fn is_another(&self, paths: &LabPaths) -> bool {
        self.root != paths.root() && holder::marked(paths.root()).is_empty() && self.is_alive()
    }
}

impl Host {
    /// The registry of this host. An ordinary user has only clusters on servers, and a registry in their own `state`.
    pub(super) fn of(state: &Utf8Path) -> Self {
        Self {
            registry: match User::current().is_root() {
                true => REGISTRY.into(),
                false => state.join("registry"),
            },
            sysctl: "/proc/sys".into(),
        }
    }

    /// Registers the cluster's name and raises the kernel settings that local nodes need. Fails while another lab has
    /// that name, because their domains and cgroups would collide.
    pub(super) fn register(
        &self,
        paths: &LabPaths,
        connect: &Connect,
        (id, connection): (&LabId, &Connection),
        events: &Events,
    ) -> Result<(), LabError> {
        let shared = *connect != Connect::Private;
        let lock = self.lock()?;
        let file = self.registration(paths.cluster());
        if let Some(other) = read_json::<Registration>(&file)?
            && other.is_another(paths)
            && !(other.id == *id && paths.revision().exists())
        {
            return Err(LabError::NameTaken {
                cluster: paths.cluster().clone(),
                root: other.root,
            });
        }
        let root = paths.root().to_owned();
        let registration = Registration {
            root,
            shared,
            id: id.clone(),
            connection: connection.clone(),
            by: ProcessId::of(std::process::id()).map(|by| (by, Timestamp::now())),
        };
        write(&file, &registration)?;
        let raised = match connect {
            Connect::Private | Connect::Uri(_) => self.prepare_kernel(events),
            Connect::Remote(_) | Connect::Machines => Ok(()),
        };
        drop(lock);
        raised
    }

    /// Whether the cluster's name is free or registered to this lab.
    pub(super) fn is_ours(&self, paths: &LabPaths) -> Result<bool, LabError> {
        let other = read_json::<Registration>(&self.registration(paths.cluster()))?;
        Ok(other.is_none_or(|other| !other.is_another(paths)))
    }

    /// Returns the registered identifier and connection, for a lab whose own record is unreadable.
    pub(super) fn registered(
        &self,
        paths: &LabPaths,
    ) -> Result<Option<(LabId, Connection)>, LabError> {
        let known = read_json::<Registration>(&self.registration(paths.cluster()))?;
        let ours = known.filter(|known| known.root == paths.root());
        Ok(ours.map(|known| (known.id, known.connection)))
    }

    /// Returns the registered directory of the lab with this identifier, if `paths` is a copy of it.
    pub(super) fn original(&self, paths: &LabPaths, id: &LabId) -> Option<Utf8PathBuf> {
        let known = read_json::<Registration>(&self.registration(paths.cluster())).ok()??;
        let copied = known.id == *id && is_another(&known.root, paths.root());
        copied.then_some(known.root)
    }

    /// Releases the name, and restores the kernel settings when no lab is left.
    pub(super) fn unregister(&self, paths: &LabPaths, events: &Events) -> Result<(), LabError> {
        if !self.registry.exists() && !self.registry.with_extension("lock").exists() {
            return Ok(());
        }
        let lock = self.lock()?;
        let ours = self.registration(paths.cluster());
        let remove = match read_json::<Registration>(&ours) {
            Ok(registration) => registration.is_some_and(|other| other.root == paths.root()),
            Err(error @ ReadError::Io { .. }) => return Err(error.into()),
            Err(error) => {
                events.warn(format!(
                    "{error}; removed the file, because this lab had that name"
                ));
                true
            }
        };
        if remove {
            fs::remove_file(&ours).map_err(LabError::io("removing", &ours))?;
        }
        if self.any_lab_alive(events)? {
            return Ok(());
        }
        self.restore_settings(events)?;
        fs::remove_dir_all(&self.registry).map_err(LabError::io("removing", &self.registry))?;
        lock.remove()
            .map_err(LabError::io("removing the lock of", &self.registry))
    }

    /// Returns the registered labs of other state directories: cluster and directory.
    pub(super) fn labs_of_other_states(&self, state: &Utf8Path) -> Vec<(ClusterName, Utf8PathBuf)> {
        let entries = self
            .registry
            .join("labs")
            .read_dir_utf8()
            .into_iter()
            .flatten()
            .flatten();
        entries
            .filter_map(|entry| {
                let cluster = entry.path().file_stem()?.parse().ok()?;
                let root = read_json::<Registration>(entry.path()).ok()??.root;
                (!root.starts_with(state)).then_some((cluster, root))
            })
            .collect()
    }

    /// Whether any registered lab exists. Removes stale registrations; an unreadable one counts as a running lab.
    fn any_lab_alive(&self, events: &Events) -> Result<bool, LabError> {
        let directory = self.registry.join("labs");
        let mut any_lab_alive = false;
        for entry in directory
            .read_dir_utf8()
            .map_err(LabError::io("reading", &directory))?
        {
            let file = entry
                .map_err(LabError::io("reading", &directory))?
                .into_path();
            if file.extension() != Some("json") {
                // A partial file from a killed process.
                continue;
            }
            match read_json::<Registration>(&file) {
                Ok(Some(lab)) if lab.is_alive() => any_lab_alive = true,
                Ok(_) => fs::remove_file(&file).map_err(LabError::io("removing", &file))?,
                Err(error) => {
                    events.warn(format!(
                        "{error}; assuming that its lab is running, so this host's kernel settings stay raised"
                    ));
                    any_lab_alive = true;
                }
            }
        }
        Ok(any_lab_alive)
    }

    fn prepare_kernel(&self, events: &Events) -> Result<(), LabError> {
        if !bridge_filter::is_loaded(&self.sysctl) {
            match bridge_filter::load(&self.sysctl) {
                true => events.note(bridge_filter::LOADED),
                false => events
                    .warn("cannot load br_netfilter: pods on container nodes will have no DNS"),
            }
        }
        let (name, wanted) = INOTIFY;
        let file = self.sysctl.join(name);
        let current = self.setting(name)?;
        if current >= wanted {
            return Ok(());
        }
        let settings = self.registry.join("settings.json");
        let mut old: BTreeMap<String, u64> = read_json(&settings)?.unwrap_or_default();
        // Keep the value from before the first lab, and record it before it is overwritten.
        old.entry(name.to_owned()).or_insert(current);
        write(&settings, &old)?;
        match fs::write(&file, wanted.to_string()) {
            Ok(()) => events.note(format!(
                "raised {} from {current} to {wanted} on this host; `regent down` restores it",
                name.replace('/', ".")
            )),
            Err(error) => events.warn(format!(
                "{} is {current} and cannot be raised ({error}): more than three nodes need {wanted}",
                name.replace('/', ".")
            )),
        }
        Ok(())
    }

    fn restore_settings(&self, events: &Events) -> Result<(), LabError> {
        let old: BTreeMap<String, u64> = match read_json(&self.registry.join("settings.json")) {
            Ok(old) => old.unwrap_or_default(),
            Err(error) => {
                events.warn(format!(
                    "{error}; the raised kernel settings are not restored"
                ));
                return Ok(());
            }
        };
        for (name, value) in old {
            let current = self.setting(&name)?;
            // Keep a value that an administrator has set since.
            if current == INOTIFY.1 && current != value {
                let file = self.sysctl.join(&name);
                fs::write(&file, value.to_string()).map_err(LabError::io("writing", &file))?;
                events.note(format!("restored {} to {value}", name.replace('/', ".")));
            }
        }
        Ok(())
    }

    fn setting(&self, name: &str) -> Result<u64, LabError> {
        let file = self.sysctl.join(name);
        let text = fs::read_to_string(&file).map_err(LabError::io("reading", &file))?;
        let number = text
            .trim()
            .parse()
            .map_err(|_| io::Error::other(format!("`{}` is not a number", text.trim())));
        number.map_err(LabError::io("reading", &file))
    }

    fn registration(&self, cluster: &ClusterName) -> Utf8PathBuf {
        self.registry.join("labs").join(format!("{cluster}.json"))
    }

    fn lock(&self) -> Result<Lock, LabError> {
        let labs = self.registry.join("labs");
        let path = self.registry.with_extension("lock");
        let lock = Lock::take(&path, LOCK_TIMEOUT).map_err(|error| error.at(&path))?;
        // Create it after locking: the last lab removes the directory together with the lock.
        fs::create_dir_all(&labs).map_err(LabError::io("creating", &labs))?;
        Ok(lock)
    }
}

/// Writes a registry file.
fn write<T: Serialize>(file: &Utf8Path, value: &T) -> Result<(), LabError> {
    write_json(file, value).map_err(LabError::io("writing", file))
}

#[cfg(test)]
pub(super) mod tests {
    use regent_testing::{TempDir, assert_contains};

    use super::*;

    pub(in crate::lab) fn host(directory: &Utf8Path) -> Host {
        let host = Host {
            registry: directory.join("regent"),
            sysctl: directory.join("sys"),
        };
        fs::create_dir_all(host.sysctl.join("fs/inotify")).unwrap();
        fs::create_dir_all(host.sysctl.join("net/bridge")).unwrap();
        fs::write(host.sysctl.join(INOTIFY.0), "128\n").unwrap();
        host
    }

    pub(in crate::lab) fn lab(directory: &Utf8Path, state: &str, cluster: &str) -> LabPaths {
        let paths = LabPaths::new(&directory.join(state), &cluster.parse().unwrap());
        fs::create_dir_all(paths.root()).unwrap();
        paths
    }

    pub(in crate::lab) fn identity() -> (LabId, Connection) {
        let connection = Connection {
            uri: Some("lxc:///system".to_owned()),
            ..Connection::new(regent_model::config::Driver::Lxc)
        };
        (LabId::placeholder(), connection)
    }

    #[test]
    fn a_damaged_registration_is_an_error_but_keeps_nobody_from_going() {
        let directory = &TempDir::new();
        let host = host(directory);
        let [one, other] =
            [("a", "one"), ("a", "other")].map(|(state, cluster)| lab(directory, state, cluster));
        let shared = Connect::Uri("lxc:///system".to_owned());
        let (id, connection) = identity();
        let register =
            |paths: &LabPaths| host.register(paths, &shared, (&id, &connection), &Events::none());
        register(&one).unwrap();
        register(&other).unwrap();
        let known = host.registered(&one).unwrap();
        assert_eq!(known, Some((id.clone(), connection.clone())));

        let file = host.registration(one.cluster());
        fs::write(&file, "{\"root\":").unwrap();
        for error in [
            register(&one).unwrap_err(),
            host.is_ours(&one).unwrap_err(),
            host.registered(&one).unwrap_err(),
        ] {
            assert_contains(&error.to_string(), file.as_str());
        }
        assert_eq!(fs::read_to_string(&file).unwrap(), "{\"root\":");
        // Another lab's damaged registration counts as a running lab.
        host.unregister(&other, &Events::none()).unwrap();
        assert!(file.exists());
        assert_eq!(host.setting(INOTIFY.0).unwrap(), 8192);
        host.unregister(&one, &Events::none()).unwrap();
        assert!(!host.registry.exists());
        assert_eq!(host.setting(INOTIFY.0).unwrap(), 128);
    }

    #[test]
    fn a_name_is_given_once_and_settings_go_back_with_the_last_lab() {
        let directory = &TempDir::new();
        let host = host(directory);
        let events = Events::none();
        let [one, other, same] = [("a", "one"), ("a", "other"), ("b", "one")]
            .map(|(state, cluster)| lab(directory, state, cluster));
        let setting = || host.setting(INOTIFY.0).unwrap();
        let (id, connection) = identity();
        let register = |paths: &LabPaths, connect: &Connect| {
            host.register(paths, connect, (&id, &connection), &events)
        };

        let shared = Connect::Uri("lxc:///system".to_owned());

        let far = Connect::Remote("qemu+ssh://host/system".parse().unwrap());
        register(&one, &far).unwrap();
        assert_eq!(setting(), 128);
        register(&one, &shared).unwrap();
        register(&other, &shared).unwrap();
        assert_eq!(setting(), 8192);
        let error = register(&same, &shared).unwrap_err();
        assert!(matches!(error, LabError::NameTaken { root, .. } if root == one.root()));
        assert!(!host.is_ours(&same).unwrap());

        host.unregister(&same, &events).unwrap();
        host.unregister(&one, &events).unwrap();
        assert_eq!(setting(), 8192);
        // Neither a lab whose directory was deleted nor a partial registration counts.
        fs::remove_dir_all(other.root()).unwrap();
        fs::write(host.registry.join("labs/.regent-x"), "").unwrap();
        host.unregister(&one, &events).unwrap();
        assert_eq!(setting(), 128);
        assert!(!host.registry.exists() && !host.registry.with_extension("lock").exists());
    }

    #[test]
    fn a_setting_changed_by_an_administrator_stays() {
        let directory = &TempDir::new();
        let host = host(directory);
        let one = lab(directory, "a", "one");
        let shared = Connect::Uri("lxc:///system".to_owned());
        let (id, connection) = identity();
        host.register(&one, &shared, (&id, &connection), &Events::none())
            .unwrap();
        fs::write(host.sysctl.join(INOTIFY.0), "9999").unwrap();
        host.unregister(&one, &Events::none()).unwrap();
        assert_eq!(host.setting(INOTIFY.0).unwrap(), 9999);
    }
}
