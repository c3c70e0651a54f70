//! `regent kubeconfig`: the admin kubeconfig, and expiring kubeconfigs for users.

use std::io::ErrorKind;
use std::time::Duration;

use camino::Utf8PathBuf;
use regent_clients::kubernetes;
use regent_infra::lab::LabPaths;
use regent_model::file::ReadError;
use regent_reconcile as reconcile;

use super::{CommandError, LockMode, NOTHING_CHANGED, Session};

#[derive(Debug, thiserror::Error)]
pub enum AdminKubeconfigError {
    #[error("the cluster has no kubeconfig yet")]
    Missing,
    #[error("{path} is damaged: {why}")]
    Damaged { path: Utf8PathBuf, why: String },
}

/// The paths of the session's lab. Warns if its admin kubeconfig has expired.
pub fn locate(session: &Session) -> Result<LabPaths, CommandError> {
    let paths = session.own_paths(LockMode::Look)?;
    warn_if_expired(session, &paths);
    Ok(paths)
}

/// The text of the admin kubeconfig. Fails if it is incomplete: kubectl would then try a cluster on localhost.
pub fn admin_kubeconfig(paths: &LabPaths) -> Result<String, CommandError> {
    let path = paths.kubeconfig();
    match std::fs::metadata(&path) {
        Ok(_) => kubernetes::read_complete_kubeconfig(&path)
            .map_err(|why| AdminKubeconfigError::Damaged { path, why }.into()),
        Err(error) if error.kind() == ErrorKind::NotFound => {
            Err(AdminKubeconfigError::Missing.into())
        }
        Err(source) => Err(ReadError::Io { path, source }.into()),
    }
}

/// Warns of an expired admin kubeconfig before another program uses it: kubectl would only say "Unauthorized".
pub(super) fn warn_if_expired(session: &Session, paths: &LabPaths) {
    if let Err(expired) = kubernetes::check_admin_kubeconfig(&paths.kubeconfig()) {
        session.advise(expired.to_string());
        session.frontend.flush();
    }
}

/// Signs a client certificate for a user, and returns a kubeconfig with it.
pub fn issue(
    session: &Session,
    user: &str,
    group: &str,
    lifetime: Duration,
) -> Result<String, CommandError> {
    session.on_site(NOTHING_CHANGED, LockMode::Look, async |site| {
        Ok(reconcile::kubeconfig(&site, user, group, lifetime).await?)
    })
}
