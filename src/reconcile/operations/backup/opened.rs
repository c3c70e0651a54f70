//! Decrypts a backup on this machine, checks it, and compares it with the cluster to restore.

mod about;
mod archive;
mod files;

use std::fs::File;
use std::io::{self, Read as _};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use camino::{Utf8Path, Utf8PathBuf};
use regent_infra::node::NodeFile;
use regent_infra::site::Site;
use regent_model::certificate;
use regent_model::config::KubernetesVersion;
use regent_model::file;
use regent_model::file::format::FormatError;
use regent_model::name::ClusterName;
use regent_model::plan::Plan;
use regent_model::plan::render::backup::{ABOUT, FILES_OF_KUBEADM};
use serde_json::json;

use self::about::{About, FORMAT};
pub use self::archive::Archive;
pub(super) use self::archive::has_valid_checksum;
use self::archive::unpacked;
use self::files::Files;
use super::AGE_HEADER;
use crate::{ReconcileError, Refusal, Spooled};

/// A decrypted and checked backup. It contains the cluster's keys.
#[derive(Clone)]
pub struct OpenedBackup {
    /// The backup's description.
    pub about: About,
    /// etcd's snapshot.
    pub(crate) snapshot: Spooled,
    /// The keys from which kubeadm derives its other files, and the user's files that the control plane needs.
    pub(crate) keys: Vec<NodeFile>,
}

/// Why a backup cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The file cannot be read.
    #[error("cannot read {path}")]
    Read {
        /// The file.
        path: Utf8PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// age cannot decrypt the file.
    #[error("age cannot decrypt {path}: {said}")]
    Sealed {
        /// The file.
        path: Utf8PathBuf,
        /// age's error message.
        said: String,
    },
    /// The file is incomplete, or was not made by `regent backup`.
    #[error("{path} is damaged: {what}")]
    Damaged {
        /// The file.
        path: Utf8PathBuf,
        /// What is wrong with it.
        what: String,
    },
    /// The backup is from another cluster or version.
    #[error("{path} is a backup from {what}")]
    Other {
        /// The file.
        path: Utf8PathBuf,
        /// The backup's origin.
        what: String,
    },
    /// The backup has this cluster's name but another CA, which the remaining nodes would not trust.
    #[error(
        "{path} is from an earlier cluster named {cluster}, or from before `regent rotate ca`: its CA differs from \
         this cluster's"
    )]
    Earlier {
        /// The file.
        path: Utf8PathBuf,
        /// The name of both clusters.
        cluster: ClusterName,
    },
}

impl OpenedBackup {
    /// The reason why no backup can be restored into a plan's cluster, if there is one.
    pub fn refusal(plan: &Plan) -> Option<Refusal> {
        let is_external = plan.control_plane().any(|node| node.external_etcd);
        is_external.then(|| {
            Refusal::of_cluster(
                "regent's backups are for a stacked etcd, but this cluster's etcd is external",
                "restore etcd from its own snapshot with `etcdutl snapshot restore`",
            )
        })
    }

    /// Finds a missing file or one that is not encrypted with age, before anything is built. Opens only regular files,
    /// because a pipe can be read only once.
    ///
    /// # Errors
    /// When either file cannot be read, or the backup does not begin as age's files do.
    pub fn check_files(path: &Utf8Path, identity: &Utf8Path) -> Result<(), BackupError> {
        let start = read_start(path)?;
        read_start(identity)?;
        let is_age = |start: Vec<u8>| {
            start.starts_with(AGE_HEADER) || start.trim_ascii_start().starts_with(ARMOR_HEADER)
        };
        match start.is_none_or(is_age) {
            true => Ok(()),
            false => Err(BackupError::Damaged {
                path: path.to_owned(),
                what: "it is not an age file".to_owned(),
            }),
        }
    }

    /// Refuses a backup of another Kubernetes version than the plan's.
    pub fn check_version(&self, path: &Utf8Path, plan: &Plan) -> Result<(), BackupError> {
        let (own, planned) = (&self.about.kubernetes, plan.kubernetes.tag());
        match *own == planned {
            true => Ok(()),
            false => Err(BackupError::Other {
                path: path.to_owned(),
                what: format!("Kubernetes {own}, not {planned}"),
            }),
        }
    }

    /// Records the backup's CA in a lab that has no kubeconfig yet. If this process dies before etcd starts, the next
    /// `up` then does not bootstrap an empty cluster.
    pub(crate) fn claim(&self, site: &Site) -> Result<(), ReconcileError> {
        let path = site.kubeconfig();
        let ca = self
            .keys
            .iter()
            .find(|file| file.path == site.plan.layout.ca());
        let Some(ca) = ca.filter(|_| !path.exists()) else {
            return Ok(());
        };
        let cluster = json!({
            "server": format!("https://{}", site.plan.endpoint()),
            "certificate-authority-data": STANDARD.encode(&ca.content),
        });
        let text = json!({"clusters": [{"name": site.plan.cluster, "cluster": cluster}]});
        file::write_whole(&path, text.to_string().as_bytes(), 0o600)
            .map_err(|source| ReconcileError::File { path, source })
    }

    /// A backup of a cluster with the given keys.
    #[cfg(test)]
    pub(crate) fn of(plan: &Plan, key: impl Fn(&str) -> Vec<u8>) -> Self {
        let required_keys = files::required_keys(plan).into_iter();
        let files = required_keys.map(|name| (format!("kubernetes/{name}"), key(name)));
        Self {
            about: About {
                version: FORMAT.current(),
                cluster: plan.cluster.clone(),
                node: plan.control_plane().next().unwrap().name.clone(),
                at: "20261127T120000Z".to_owned(),
                kubernetes: plan.kubernetes.tag(),
                revision: 7,
                ca: "00".to_owned(),
                layout: plan.layout.clone(),
            },
            snapshot: Spooled::of(b"snapshot"),
            keys: Files(files.collect()).keys(plan).unwrap(),
        }
    }

    /// Checks a decrypted backup.
    #[cfg(test)]
    fn read(
        path: &Utf8Path,
        archive: &[u8],
        plan: &Plan,
        trusted: Option<&[u8]>,
    ) -> Result<Self, BackupError> {
        let archive = Archive::read(path, &Spooled::of(archive))?;
        let backup = Self::open(path, &archive, plan, trusted)?;
        backup.check_version(path, plan)?;
        Ok(backup)
    }

    /// Checks a decrypted backup, except for its [version](Self::check_version). Both `restore` and `backup` run this.
    /// `trusted` is the cluster's CA certificate (PEM), if the lab knows it.
    ///
    /// # Errors
    /// When it is damaged, or is not of this plan's cluster.
    pub fn open(
        path: &Utf8Path,
        archive: &Archive,
        plan: &Plan,
        trusted: Option<&[u8]>,
    ) -> Result<Self, BackupError> {
        let damaged = |what: String| BackupError::Damaged {
            path: path.to_owned(),
            what,
        };
        let file = |name: &str| {
            archive
                .file(name)
                .ok_or_else(|| damaged(format!("{name} is missing")))
        };
        let other = |what| BackupError::Other {
            path: path.to_owned(),
            what,
        };
        let mut about: About = FORMAT.parse(file(ABOUT)?).map_err(|error| match error {
            FormatError::Newer { version, .. } => {
                other(format!("a newer regent (format {version})"))
            }
            error => damaged(format!("{ABOUT}: {error}")),
        })?;
        if let Some(what) = other_cluster(&about, plan).or_else(|| other_layout(&about, plan)) {
            return Err(other(what));
        }
        let kubeadm = unpacked(file(FILES_OF_KUBEADM)?)
            .map_err(|error| damaged(format!("{FILES_OF_KUBEADM}: {error}")))?;
        let kubeadm = Files(kubeadm);
        // Version 0.1.0 labelled backups with the version of the kubeadm binary, which may differ from the cluster's.
        if let Some(version) = kubeadm.kubernetes() {
            about.kubernetes = version.tag();
        }
        if let Some(what) = kubeadm.encryption_mismatch(plan) {
            return Err(other(what));
        }
        if about.cluster != plan.cluster && kubeadm.has_ipv6_services() {
            let what =
                "a cluster whose Services have IPv6 addresses first, but a twin runs IPv4 only";
            return Err(other(what.to_owned()));
        }
        let keys = kubeadm.keys(plan).map_err(damaged)?;
        // Encrypting a backup needs only a public key, so the CA's private key is the proof of origin.
        let content = |name| keys.iter().find(|file| file.path == plan.layout.pki(name));
        let is_own = |trusted: &[u8]| {
            let own = content("ca.crt").zip(content("ca.key"));
            own.is_some_and(|(ca, key)| {
                certificate::is_same(trusted, &ca.content)
                    && certificate::is_key_of(&key.content, &ca.content)
            })
        };
        if trusted.is_some_and(|trusted| !is_own(trusted)) {
            return Err(BackupError::Earlier {
                path: path.to_owned(),
                cluster: about.cluster,
            });
        }
        Ok(Self {
            about,
            snapshot: archive.snapshot.clone(),
            keys,
        })
    }
}

/// Names the backup's cluster if it is not the plan's.
fn other_cluster(about: &About, plan: &Plan) -> Option<String> {
    let is_own = about.cluster == plan.cluster || about.cluster.twin() == plan.cluster;
    (!is_own).then(|| format!("the cluster {}, not {}", about.cluster, plan.cluster))
}

/// Names the first port or directory in which the backup's cluster differs. Nodes would join it with the backup's.
fn other_layout(about: &About, plan: &Plan) -> Option<String> {
    let mut pairs = about.layout.keys().into_iter().zip(plan.layout.keys());
    let ((key, own), (_, planned)) = pairs.find(|(own, planned)| own != planned)?;
    Some(format!("a cluster whose `{key}` is {own}, not {planned}"))
}

/// The Kubernetes version of the static pods in a tar file of kubeadm's files.
pub(super) fn version_in(archive: &[u8]) -> Option<KubernetesVersion> {
    Files(unpacked(archive).ok()?).kubernetes()
}

/// The first line of what `age --armor` writes.
const ARMOR_HEADER: &[u8] = b"-----BEGIN AGE ENCRYPTED FILE-----";

fn read_error(path: &Utf8Path) -> impl FnOnce(io::Error) -> BackupError {
    let path = path.to_owned();
    |source| BackupError::Read { path, source }
}

/// The first bytes of a regular file. None for a pipe.
fn read_start(path: &Utf8Path) -> Result<Option<Vec<u8>>, BackupError> {
    let read = || {
        let kind = path.metadata()?.file_type();
        if !kind.is_file() && !kind.is_dir() {
            return Ok(None);
        }
        let mut start = Vec::new();
        File::open(path)?.take(1024).read_to_end(&mut start)?;
        Ok(Some(start))
    };
    read().map_err(read_error(path))
}

#[cfg(test)]
mod tests;
