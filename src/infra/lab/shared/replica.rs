//! One server's copy of the cluster's record, and its part of the lock. Everything here blocks.

use std::collections::BTreeSet;
use std::io::{self, Read as _, Write as _};
use std::net::Ipv4Addr;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use regent_model::config::MachineAddress;
use regent_model::config::layout::CLUSTER_RECORD;
use regent_model::event::plain;
use regent_model::name::{ClusterName, LabId};
use regent_model::plan::NodeKind;
use serde::{Deserialize, Serialize};

use crate::lab::Secrets;
use crate::node::quoted;
use crate::provider::{Machine, ProviderError};

pub(super) const SCRIPT: &str = include_str!("replica.sh");

/// The script's first arguments on a server. A reboot removes the lock.
const PATHS: [&str; 3] = [
    CLUSTER_RECORD,
    "/run/regent-cluster.lock",
    "/etc/kubernetes/admin.conf",
];

/// The limit for a lab's record. That of 224 workers has 10 MB for each of its three plans.
const MAX_RECORD: u64 = 128 << 20;

/// The version of [`About`], and of the file that holds it. The lab's record has its own.
pub(super) const VERSION: u32 = 1;

/// The description of a stored record. Later versions keep these fields.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct About {
    pub(super) version: u32,
    pub(super) cluster: ClusterName,
    pub(super) id: LabId,
    /// The token of the process that wrote it.
    pub(super) writer: String,
    /// The servers that keep a copy.
    pub(super) replicas: BTreeSet<Ipv4Addr>,
    /// The fingerprint of the cluster's CA, once it has one.
    pub(super) authority: Option<String>,
    /// The SSH keys of container nodes. Each operator has their own for any other node.
    pub(super) secrets: Option<Secrets>,
}

/// A server's copy.
#[derive(Debug)]
pub(super) struct StoredCopy {
    /// Milliseconds since the epoch on its writer's clock, and always more than the revision before.
    pub(super) revision: u64,
    pub(super) about: About,
    /// The lab's record, if it is newer than the reader's.
    pub(super) record: Option<Vec<u8>>,
}

/// What a server has.
#[derive(derive_more::Debug)]
pub(super) struct Answer {
    /// A damaged copy counts as none, and the next writer replaces it.
    pub(super) copy: Option<StoredCopy>,
    pub(super) holder: Option<String>,
    #[debug(skip)]
    pub(super) kubeconfig: String,
}

/// What identifies a process as the lock's holder.
#[derive(Debug, Clone)]
pub(super) struct Claim {
    pub(super) token: String,
    /// What other operators are told.
    pub(super) name: String,
}

type Call = dyn Fn(&'static str, &[&str]) -> Result<String, ProviderError> + Send + Sync;

/// Runs the functions of [`SCRIPT`] on one server.
pub(super) struct Replica(pub(super) Box<Call>);

/// How a server's replica is reached.
pub(super) type Connect = Arc<dyn Fn(&MachineAddress) -> Replica + Send + Sync>;

impl Replica {
    /// Logs in at the first call. The lock lasts no longer than that login.
    pub(super) fn over_ssh(server: &MachineAddress) -> Self {
        let machine = Machine::new(server, NodeKind::Adopted, String::new());
        Self(Box::new(move |doing, words| {
            machine.call(SCRIPT, doing, &quoted(PATHS.iter().chain(words)))
        }))
    }

    pub(super) fn read(&self, known: u64) -> Result<Answer, ProviderError> {
        let output = self.0(
            "reading the cluster's record",
            &["print", &known.to_string()],
        )?;
        Ok(parse(&output, known))
    }

    /// Takes or renews the lock. Returns the stored revision, and the holder if that is another process.
    pub(super) fn lock(&self, claim: &Claim) -> Result<(u64, Option<String>), ProviderError> {
        let output = self.0("locking the cluster", &["take", &claim.token, &claim.name])?;
        let mut lines = output.lines();
        let revision = lines.next().and_then(|line| line.parse().ok());
        Ok((revision.unwrap_or(0), lines.next().map(plain)))
    }

    /// If this fails, the lock ends with the login.
    pub(super) fn unlock(&self, claim: &Claim) {
        let _ = self.0("unlocking the cluster", &["release", &claim.token]);
    }

    /// Stores what [`encode`] has returned, or removes the copy.
    pub(super) fn write(&self, claim: &Claim, encoded: Option<&str>) -> Result<(), ProviderError> {
        let words = Vec::from_iter(["write", &claim.token].into_iter().chain(encoded));
        self.0("writing the cluster's record", &words).map(drop)
    }
}

pub(super) fn encode(revision: u64, about: &About, record: &impl Serialize) -> io::Result<String> {
    let (about, record) = (
        serde_json::to_string(about)?,
        serde_json::to_string(record)?,
    );
    let mut packed = GzEncoder::new(Vec::new(), Compression::fast());
    write!(packed, "{revision}\n{about}\n{record}\n")?;
    Ok(STANDARD.encode(packed.finish()?))
}

pub(super) fn parse(output: &str, known: u64) -> Answer {
    let mut lines = output.lines();
    let [revision, holder, kubeconfig, about, record] =
        std::array::from_fn(|_| lines.next().unwrap_or_default());
    let unpack = || {
        let (packed, mut record) = (STANDARD.decode(record).ok()?, Vec::new());
        GzDecoder::new(&*packed)
            .take(MAX_RECORD)
            .read_to_end(&mut record)
            .ok()?;
        serde_json::from_slice::<serde::de::IgnoredAny>(&record).ok()?;
        Some(record)
    };
    let copy = || {
        // The shell's numbers have a sign.
        let revision = u64::try_from(revision.parse::<i64>().ok()?).ok()?;
        Some(StoredCopy {
            revision,
            about: serde_json::from_str(about).ok()?,
            record: match revision > known {
                true => Some(unpack()?),
                false => None,
            },
        })
    };
    let kubeconfig = STANDARD.decode(kubeconfig).unwrap_or_default();
    Answer {
        copy: copy(),
        holder: (!holder.is_empty()).then(|| plain(holder)),
        kubeconfig: String::from_utf8(kubeconfig).unwrap_or_default(),
    }
}
