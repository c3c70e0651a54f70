//! Decrypts a backup on this machine, checks it, and compares it with the cluster to restore.

mod about;
mod files;

use std::fs::File;
use std::io::{self, Read as _};
use std::process::Command;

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
use regent_model::plan::render::backup::{ABOUT, FILES_OF_KUBEADM, SNAPSHOT, SUMS};
use regent_model::sha256::{Sha256, hex};
use serde_json::json;

use self::about::{About, FORMAT};
use self::files::Files;
use super::AGE_HEADER;
use crate::{ReconcileError, Refusal};

/// A decrypted and checked backup. It contains the cluster's keys, so it stays in memory.
#[derive(Clone, PartialEq, Eq)]
pub struct OpenedBackup {
    /// The backup's description.
    pub about: About,
    /// etcd's snapshot.
    pub(crate) snapshot: Vec<u8>,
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

    /// Decrypts a backup with the program `age` and the key in the file `identity`, and checks all but its
    /// [version](Self::check_version). `trusted` is the cluster's CA certificate (PEM), if the lab knows it.
    ///
    /// # Errors
    /// When it cannot be decrypted, is damaged, or is not of this plan's cluster.
    pub fn open(
        path: &Utf8Path,
        identity: &Utf8Path,
        age: &Utf8Path,
        plan: &Plan,
        trusted: Option<&[u8]>,
    ) -> Result<Self, BackupError> {
        Self::read_any_version(path, &decrypted(path, identity, age)?, plan, trusted)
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
            snapshot: b"snapshot".to_vec(),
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
        let backup = Self::read_any_version(path, archive, plan, trusted)?;
        backup.check_version(path, plan)?;
        Ok(backup)
    }

    /// Checks a decrypted backup, except for its Kubernetes version. Both `restore` and `backup` run this.
    pub(super) fn read_any_version(
        path: &Utf8Path,
        archive: &[u8],
        plan: &Plan,
        trusted: Option<&[u8]>,
    ) -> Result<Self, BackupError> {
        let damaged = |what: String| BackupError::Damaged {
            path: path.to_owned(),
            what,
        };
        let files = unpacked(archive).map_err(|error| damaged(error.to_string()))?;
        let file = |name: &str| {
            let found = files.iter().find(|(known, _)| known == name);
            found
                .map(|(_, content)| content)
                .ok_or_else(|| damaged(format!("{name} is missing")))
        };
        let sums = String::from_utf8_lossy(file(SUMS)?);
        for line in sums.lines() {
            let (sum, name) = line
                .split_once("  ")
                .ok_or_else(|| damaged(format!("invalid line `{line}` in {SUMS}")))?;
            if Sha256::of(file(name)?).to_string() != sum {
                return Err(damaged(format!("{name} does not match {SUMS}")));
            }
        }
        for name in [ABOUT, SNAPSHOT, FILES_OF_KUBEADM] {
            if !sums
                .lines()
                .any(|line| line.ends_with(&format!("  {name}")))
            {
                return Err(damaged(format!("{SUMS} has no checksum for {name}")));
            }
        }
        if !has_valid_checksum(file(SNAPSHOT)?) {
            return Err(damaged(format!(
                "{SNAPSHOT} does not match etcd's checksum"
            )));
        }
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
            snapshot: file(SNAPSHOT)?.clone(),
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

/// False if a snapshot ends with a SHA-256 that is not that of its database: `etcdutl snapshot restore` would refuse
/// it.
pub(super) fn has_valid_checksum(snapshot: &[u8]) -> bool {
    // etcd appends 32 bytes to a database whose size is a multiple of 512.
    if snapshot.len() % 512 != 32 {
        return true;
    }
    let (database, sum) = snapshot.split_at(snapshot.len() - 32);
    Sha256::of(database).to_string() == hex(sum)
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

fn decrypted(path: &Utf8Path, identity: &Utf8Path, age: &Utf8Path) -> Result<Vec<u8>, BackupError> {
    let sealed = File::open(path).map_err(read_error(path))?;
    let sealed_by = |said: String| BackupError::Sealed {
        path: path.to_owned(),
        said,
    };
    let output = Command::new(age)
        .args(["--decrypt", "--identity", identity.as_str()])
        .stdin(sealed)
        .output();
    let output = output.map_err(|error| sealed_by(error.to_string()))?;
    match output.status.success() {
        true => Ok(output.stdout),
        false => {
            let stderr = String::from_utf8_lossy(&output.stderr);
            let line = stderr.lines().find(|line| line.starts_with("age: error"));
            Err(sealed_by(line.unwrap_or(&stderr).trim().to_owned()))
        }
    }
}

/// The regular files of a tar archive, with their paths.
fn unpacked(archive: &[u8]) -> io::Result<Vec<(String, Vec<u8>)>> {
    let mut archive = tar::Archive::new(archive);
    let mut files = Vec::new();
    for entry in archive.entries()? {
        let mut entry = entry?;
        if entry.header().entry_type().is_file() {
            let path = entry.path()?.to_string_lossy().into_owned();
            let mut content = Vec::new();
            entry.read_to_end(&mut content)?;
            files.push((path, content));
        }
    }
    Ok(files)
}

#[cfg(test)]
mod tests;
