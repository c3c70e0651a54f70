//! Adds the context `regent-NAME` to users' kubeconfigs, keeps it current, and removes it.

use std::io;

use camino::{Utf8Path, Utf8PathBuf};
use regent_clients::kubernetes;
use regent_model::config::yaml;
use regent_model::event::{Events, chain};
use regent_model::plan::Plan;
use serde_json::{Value, json};

use super::document::Document;
use super::kubeconfig_file::KubeconfigFile;
use super::state::State;
use super::{AccessError, api_address};
use crate::host::user::User;
use crate::lab::own::is_another;
use crate::lab::{LabError, LabPaths};

/// A name in every API server certificate that kubeadm issues, so that 127.0.0.1 need not be in them.
const TLS_SERVER_NAME: &str = "kubernetes";

/// The name of the cluster extension that records the lab's directory.
const EXTENSION: &str = "regent";

/// The name of a lab's context, cluster and user in a kubeconfig.
pub(super) fn name(paths: &LabPaths) -> String {
    format!("regent-{}", paths.cluster())
}

pub(super) fn server(port: u16) -> String {
    format!("https://{}", api_address(port))
}

/// A lab's entries in a kubeconfig. It has no `Debug`, because it holds the administrator's key.
struct Entry {
    name: String,
    cluster: Value,
    user: Value,
}

impl Entry {
    /// Derives the entries from the lab's admin kubeconfig. Returns `None` until that exists.
    fn of(paths: &LabPaths, port: u16) -> Option<Self> {
        let admin: Value =
            yaml::from_str(&kubernetes::read_complete_kubeconfig(&paths.kubeconfig()).ok()?)
                .ok()?;
        let (cluster, user) = (&admin["clusters"][0]["cluster"], &admin["users"][0]["user"]);
        Some(Self {
            name: name(paths),
            cluster: json!({
                "certificate-authority-data": cluster["certificate-authority-data"],
                "extensions": [{"name": EXTENSION, "extension": {"directory": paths.root()}}],
                "server": server(port),
                "tls-server-name": TLS_SERVER_NAME,
            }),
            user: json!({
                "client-certificate-data": user["client-certificate-data"],
                "client-key-data": user["client-key-data"],
            }),
        })
    }

    /// Writes the entries. A new context becomes the current one if `may_select` and the file has none.
    fn write(&self, document: &mut Document, may_select: bool) {
        let name = &self.name;
        let known = document.get("context", name).cloned();
        if known.is_none() && may_select && document.current_context().is_none() {
            document.set_current_context(name);
        }
        // The user may have set a namespace.
        let mut context = known.filter(Value::is_object).unwrap_or_else(|| json!({}));
        (context["cluster"], context["user"]) = (json!(name), json!(name));
        document.set("cluster", name, Some(self.cluster.clone()));
        document.set("context", name, Some(context));
        document.set("user", name, Some(self.user.clone()));
    }
}

/// The kubeconfig into which the caller's context goes.
struct Destination {
    file: KubeconfigFile,
    /// False if another file in `KUBECONFIG` sets the current context.
    may_select: bool,
}

impl Destination {
    fn of_caller(paths: &LabPaths) -> Result<Self, AccessError> {
        let user = User::caller();
        let listed = user.variable("KUBECONFIG").unwrap_or_default();
        let listed = std::env::split_paths(&listed).filter(|it| !it.as_os_str().is_empty());
        let absolute =
            |path| Utf8PathBuf::try_from(std::path::absolute(path)?).map_err(io::Error::other);
        let listed: io::Result<Vec<_>> = listed.map(absolute).collect();
        let mut listed = listed.map_err(AccessError::NoKubeconfig)?;
        // `regent exec` sets the variable to a lab's own admin kubeconfig.
        let labs = paths.root().parent().unwrap_or(paths.root());
        listed.retain(|path| !path.starts_with(labs));
        match Self::among(user, listed, &name(paths)) {
            Some(destination) => Ok(destination),
            None => {
                let path = user
                    .home()
                    .map_err(AccessError::NoKubeconfig)?
                    .join(".kube/config");
                Ok(Self {
                    file: KubeconfigFile { path, user },
                    may_select: true,
                })
            }
        }
    }

    /// Chooses as `kubectl config` does: the file that has the context, else the first that exists, else the last
    /// (`PathOptions.GetDefaultFilename` in client-go).
    fn among(user: User, listed: Vec<Utf8PathBuf>, name: &str) -> Option<Self> {
        let read = |path| {
            let file = KubeconfigFile { path, user };
            (file.read().ok(), file)
        };
        let files: Vec<_> = listed.into_iter().map(read).collect();
        let has_context = |document: &Option<Document>| {
            document
                .as_ref()
                .is_some_and(|it| it.get("context", name).is_some())
        };
        let (_, file) = (files.iter().find(|(document, _)| has_context(document)))
            .or_else(|| files.iter().find(|(_, file)| file.path.exists()))
            .or(files.last())?;
        let mut documents = files.iter().filter_map(|(document, _)| document.as_ref());
        Some(Self {
            file: file.clone(),
            may_select: documents.all(|it| it.current_context().is_none()),
        })
    }
}

/// Checks that the caller's kubeconfig can take the context, unless it already has it. Changes nothing.
pub(super) fn check(paths: &LabPaths, port: u16, events: &Events) -> Result<(), LabError> {
    let Destination { file, .. } = Destination::of_caller(paths)?;
    let mut document = file.read()?;
    if let Some(entry) = Entry::of(paths, port) {
        entry.write(&mut document, false);
        if !document.is_changed() {
            return Ok(());
        }
    }
    file.check_writable()?;
    if file.is_world_readable() {
        let path = &file.path;
        events.warn(format!(
            "{path} is readable by all users, and gets the cluster's admin key; run `chmod 600 {path}`"
        ));
    }
    Ok(())
}

/// Adds the context to the caller's kubeconfig. Returns whether that file changed.
pub(super) fn add_context(paths: &LabPaths) -> Result<bool, LabError> {
    add(paths, &Destination::of_caller(paths)?)
}

fn add(paths: &LabPaths, Destination { file, may_select }: &Destination) -> Result<bool, LabError> {
    let mut state = State::read(paths)?;
    if !state.kubeconfigs.iter().any(|it| it.path == file.path) {
        state.kubeconfigs.push(file.clone());
        state.write(paths)?;
    }
    match state.port.and_then(|port| Entry::of(paths, port)) {
        Some(entry) => Ok(file.edit(|document| entry.write(document, *may_select))?),
        None => Ok(false),
    }
}

/// Records the API's port and updates the contexts, or removes them for `None`. Returns whether a kubeconfig changed.
///
/// A kubeconfig that cannot be written only causes a warning, because it must not block the repair of a cluster.
pub(super) fn ensure(
    paths: &LabPaths,
    port: Option<u16>,
    events: &Events,
) -> Result<bool, LabError> {
    let mut state = State::read(paths)?;
    if port.is_some() {
        if state.port != port {
            state.port = port;
            state.write(paths)?;
        }
        return Ok(refresh(paths, events));
    }
    if state.kubeconfigs.is_empty() {
        return Ok(false);
    }
    let before = state.kubeconfigs.len();
    // A file stays recorded until the removal has worked.
    state
        .kubeconfigs
        .retain(|file| !remove_or_warn(paths, file, events));
    state.write(paths)?;
    Ok(state.kubeconfigs.len() < before)
}

/// Copies a new admin kubeconfig into the contexts, if the plan has one.
pub fn refresh_context(paths: &LabPaths, plan: &Plan, events: &Events) {
    if plan.access.kubeconfig.context {
        refresh(paths, events);
    }
}

/// Updates every recorded kubeconfig. If there is none, adds the context to the caller's.
fn refresh(paths: &LabPaths, events: &Events) -> bool {
    let state = State::read(paths).unwrap_or_default();
    let Some(entry) = state.port.and_then(|port| Entry::of(paths, port)) else {
        return false;
    };
    let update = |file: &KubeconfigFile| Ok(file.edit(|document| entry.write(document, false))?);
    let results: Vec<Result<bool, LabError>> = match state.kubeconfigs.is_empty() {
        true => vec![add_context(paths)],
        false => state.kubeconfigs.iter().map(update).collect(),
    };
    let mut changed = false;
    for result in results {
        match result {
            Ok(written) => changed |= written,
            Err(error) => events.warn(format!(
                "the context {} is not up to date: {}",
                entry.name,
                chain(&error)
            )),
        }
    }
    changed
}

/// The lab directory that a kubeconfig's cluster entry belongs to.
fn owner<'a>(document: &'a Document, name: &str) -> Option<&'a Utf8Path> {
    let mut extensions = document.get("cluster", name)?["extensions"]
        .as_array()?
        .iter();
    let own = extensions.find(|extension| extension["name"] == EXTENSION)?;
    own["extension"]["directory"].as_str().map(Utf8Path::new)
}

/// Removes the lab's entries, unless they now belong to a lab of the same name in another state directory.
fn remove(paths: &LabPaths, file: &KubeconfigFile) -> Result<bool, AccessError> {
    let name = name(paths);
    let is_of_another =
        |document: &Document| owner(document, &name).is_some_and(|it| is_another(it, paths.root()));
    // Only root can look into a lab's directory, so this cannot be part of the edit.
    if is_of_another(&file.read()?) {
        return Ok(false);
    }
    file.edit(|document| {
        for kind in ["cluster", "context", "user"] {
            document.set(kind, &name, None);
        }
        if document.current_context() == Some(&name) {
            document.set_current_context("");
        }
    })
}

/// Returns whether the entries are gone.
fn remove_or_warn(paths: &LabPaths, file: &KubeconfigFile, events: &Events) -> bool {
    let warn = |error: &AccessError| {
        let (name, error) = (name(paths), chain(error));
        events.warn(format!(
            "{error}; delete its context, cluster and user `{name}` yourself"
        ));
    };
    remove(paths, file).inspect_err(warn).is_ok()
}

/// Removes the lab's contexts, and runs `down`. A kubeconfig that cannot be written never blocks it.
pub(in crate::lab) fn removing_context(
    paths: &LabPaths,
    events: &Events,
    down: impl FnOnce() -> Result<(), LabError>,
) -> Result<(), LabError> {
    let mut files = State::read(paths).unwrap_or_default().kubeconfigs;
    // The lab's directory may have been deleted by hand.
    if let Ok(Destination { file, .. }) = Destination::of_caller(paths)
        && !files.contains(&file)
        && file
            .read()
            .is_ok_and(|it| owner(&it, &name(paths)) == Some(paths.root()))
    {
        files.push(file);
    }
    // The first attempt precedes the removal of the record. The second has the disk space that the lab has freed.
    files.retain(|file| remove(paths, file).is_err());
    down()?;
    for file in &files {
        remove_or_warn(paths, file, events);
    }
    Ok(())
}

/// Gives the copy of a snapshot, which is about to replace the lab, the lab's present port and kubeconfigs.
pub(in crate::lab) fn carry_over(lab: &LabPaths, copy: &Utf8Path) -> Result<(), LabError> {
    let path = copy.join(lab.access().file_name().unwrap_or_default());
    let state = State::read(lab).unwrap_or_default();
    match state == State::default() && !path.exists() {
        true => Ok(()),
        false => {
            regent_model::file::write_json(&path, &state).map_err(LabError::io("writing", &path))
        }
    }
}

#[cfg(test)]
mod tests;
