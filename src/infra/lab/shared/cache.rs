//! Brings the lab's directory up to date with what the servers have.

use camino::{Utf8Path, Utf8PathBuf};
use jiff::{SignedDuration, Timestamp};
use regent_clients::kubernetes::{ca_and_expiry, kubeconfig_with_endpoint_address, trusted_ca};
use regent_model::config::Connect;
use regent_model::file::format::FormatError;
use regent_model::file::{self, ReadError};
use regent_model::plan::Plan;
use regent_model::sha256::Sha256;
use serde::{Deserialize, Serialize};

use super::Shared;
use super::replica::{StoredCopy, VERSION};
use crate::lab::instance::{lock_or_borrow, private_directory};
use crate::lab::record::{FORMAT, check_own};
use crate::lab::{LabError, LabPaths, Record, Secrets};

/// A kubeconfig that ends within this time is replaced by one that ends later.
const SOON: SignedDuration = SignedDuration::from_hours(30 * 24);

/// How the cached record relates to the cluster's.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Base {
    /// The cluster's revision that it contains, or 0.
    pub(super) revision: u64,
    /// The token of the process that has changed it since, until most servers have those changes.
    pub(super) writer: Option<String>,
    /// The digest of the cached record when this was written.
    content: Option<Sha256>,
}

fn digest(paths: &LabPaths) -> Option<Sha256> {
    std::fs::read(paths.record()).ok().map(|it| Sha256::of(&it))
}

impl Base {
    /// Whether a copy has changes that the cache lacks.
    pub(super) fn is_behind(&self, copy: &StoredCopy) -> bool {
        copy.revision > self.revision && self.writer.as_ref() != Some(&copy.about.writer)
    }

    /// Whether the cache may have changes that the servers lack, as when a command was killed.
    pub(super) fn is_ahead(&self, paths: &LabPaths) -> bool {
        self.revision == 0 || self.writer.is_some() || self.content != digest(paths)
    }

    pub(super) fn write(
        paths: &LabPaths,
        revision: u64,
        writer: Option<String>,
    ) -> Result<Self, LabError> {
        let (path, content) = (paths.revision(), digest(paths));
        let base = Self {
            revision,
            writer,
            content,
        };
        file::write_json(&path, &base).map_err(LabError::io("writing", &path))?;
        Ok(base)
    }
}

/// The cached record and its base. A damaged cache has neither, so that the cluster's copy replaces it.
pub(super) fn read(paths: &LabPaths) -> Result<(Option<Record>, Base), LabError> {
    let record = match Record::read(paths) {
        Ok(record) => record,
        Err(LabError::File(ReadError::Damaged { .. }) | LabError::Incomplete { .. }) => None,
        Err(error) => return Err(error),
    };
    let is_whole = record.is_some() && Secrets::load(paths).is_ok_and(|it| it.is_some());
    let base = file::read_json(&paths.revision()).ok().flatten();
    Ok((record, base.filter(|_| is_whole).unwrap_or_default()))
}

/// Replaces the cache if a server has a newer record.
pub(super) fn update(shared: &mut Shared) -> Result<(), LabError> {
    let Some((server, newest)) = shared.newest() else {
        return Ok(());
    };
    let (paths, id) = (&shared.paths, &newest.about.id);
    let two_clusters = |other: String| LabError::TwoClusters {
        cluster: paths.cluster().clone(),
        one: server.to_string(),
        other,
    };
    if let Some((other, _)) = shared.copies().iter().find(|(_, it)| it.about.id != *id) {
        return Err(two_clusters(other.to_string()));
    }
    // Such a record exists nowhere else, and its nodes obey only its ID.
    let is_irreplaceable = |cached: &Record| {
        let has_own_nodes = cached
            .nodes()
            .any(|node| node.kind().is_installed_by_regent());
        cached.id != *id && has_own_nodes && !paths.revision().exists()
    };
    if shared.cached.as_ref().is_some_and(is_irreplaceable) {
        return Err(two_clusters(paths.root().to_string()));
    }
    let Some(text) = newest
        .record
        .as_ref()
        .filter(|_| shared.base.is_behind(newest))
    else {
        return Ok(());
    };
    // Another command on this machine may have written that copy, and still hold the lab.
    let is_still_behind = || read(paths).map(|(_, base)| base.is_behind(newest));
    if !is_still_behind()? {
        return Ok(());
    }
    let path = Utf8PathBuf::from(format!("the cluster's record on {server}"));
    if newest.about.version > VERSION {
        let (found, known) = (newest.about.version.into(), VERSION);
        return Err(ReadError::Later { path, found, known }.into());
    }
    let mut record = parse_record(&path, text)?;
    let _lock = lock_or_borrow(paths)?;
    if is_still_behind()? {
        let machine = (shared.file.as_ref(), &*shared.store);
        install(paths, &mut record, newest.about.secrets.as_ref(), machine)?;
        Base::write(paths, newest.revision, None)?;
    }
    (shared.cached, shared.base) = read(&shared.paths)?;
    refresh_kubeconfig(shared, true)
}

/// Reads the record of a cluster on servers that another machine has written. `origin` is for errors.
pub fn parse_record(origin: &Utf8Path, text: &[u8]) -> Result<Record, ReadError> {
    let path = origin.to_owned();
    let why = match FORMAT.parse::<Record>(text) {
        Ok(mut record) => {
            if record.plans_mut().all(|it| it.connect == Connect::Machines) {
                return Ok(record);
            }
            "it describes a lab".to_owned()
        }
        Err(FormatError::Newer { version, known, .. }) => {
            return Err(ReadError::Later {
                path,
                found: version,
                known,
            });
        }
        Err(error) => error.to_string(),
    };
    Err(ReadError::Damaged { path, why })
}

/// Makes a backup's record that of a lab which has none.
pub fn restore_record(
    paths: &LabPaths,
    mut record: Record,
    file: &Plan,
    store: &Utf8Path,
) -> Result<(), LabError> {
    let _lock = lock_or_borrow(paths)?;
    install(paths, &mut record, None, (Some(file), store))
}

fn install(
    paths: &LabPaths,
    record: &mut Record,
    secrets: Option<&Secrets>,
    (file, store): (Option<&Plan>, &Utf8Path),
) -> Result<(), LabError> {
    check_own(paths, &record.cluster)?;
    move_here(record, file, store);
    record.entered_in = Some(paths.state());
    private_directory(paths.root())?;
    record.write(paths)?;
    let path = paths.secrets();
    match secrets {
        Some(secrets) => file::write_json(&path, secrets),
        None if Secrets::load(paths).is_err() => std::fs::remove_file(&path),
        None => Ok(()),
    }
    .map_err(LabError::io("replacing", &path))?;
    Secrets::ensure(paths, record.nodes().map(|node| &node.name)).map(drop)
}

/// Replaces what belongs to the writer's machine: logins, and the paths of programs and passwords. So a server cannot have
/// this machine run or send a file of its choice, either.
fn move_here(record: &mut Record, file: Option<&Plan>, store: &Utf8Path) {
    record.connection.holder = None;
    record.connection.uri = Some(Connect::Machines.to_string());
    for image in record.image.iter_mut().chain(&mut record.earlier) {
        image.machine = None;
        let parts = image.parts.iter_mut().map(|(_, path)| path);
        for path in parts.chain([&mut image.root, &mut image.containerd]) {
            *path = store.join(path.file_name().unwrap_or_default());
        }
    }
    file.inspect(|file| record.take_ways(file));
    for plan in record.plans_mut() {
        (plan.caches, plan.sources) = Default::default();
        file.inspect(|file| plan.take_command_options(file));
        for (host, recorded) in &mut plan.registries {
            let own = file.and_then(|file| file.registries.get(host));
            let own = own.cloned().unwrap_or_default();
            (recorded.ca, recorded.auth_file) = (own.ca, own.auth_file);
            (recorded.password_env, recorded.password_file) = (own.password_env, own.password_file);
        }
    }
}

/// Takes a node's admin kubeconfig if the lab has none, if its own ends soon, or if the record `is_new`: the endpoint
/// or the CA may then have changed.
pub(super) fn refresh_kubeconfig(shared: &Shared, is_new: bool) -> Result<(), LabError> {
    let path = shared.paths.kubeconfig();
    let Some(plan) = shared.cached.as_ref().and_then(Record::running) else {
        return Ok(());
    };
    let current = shared
        .newest()
        .filter(|(_, copy)| copy.revision == shared.base.revision && shared.base.writer.is_none());
    let stored = current.and_then(|(_, copy)| copy.about.authority.clone());
    let Some(authority) = stored.or_else(|| trusted_ca(&path)) else {
        return Ok(());
    };
    let expiry = |text: &str| {
        ca_and_expiry(text)
            .filter(|(ca, _)| *ca == authority)
            .map(|(_, end)| end)
    };
    let own = std::fs::read_to_string(&path)
        .ok()
        .as_deref()
        .and_then(expiry);
    let offers = shared.answered().map(|(_, answer)| &answer.kubeconfig);
    let offers = offers.filter_map(|text| Some((expiry(text)?, text)));
    let is_better = |(end, _): &(Timestamp, _)| {
        is_new || own.is_none_or(|own| own < *end && own.duration_since(Timestamp::now()) < SOON)
    };
    let best = offers.max().filter(is_better);
    match best.and_then(|(_, text)| kubeconfig_with_endpoint_address(text, plan).ok()) {
        Some(text) => {
            file::write_whole(&path, text.as_bytes(), 0o600).map_err(LabError::io("writing", &path))
        }
        None => Ok(()),
    }
}
