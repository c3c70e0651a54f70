//! Image manifests and indexes, in OCI's format and in Docker's schema 2.

use std::collections::BTreeMap;

use regent_model::config::Architecture;
use serde::{Deserialize, Serialize};

use super::{Digest, OciError};

/// The media type of an OCI image manifest.
pub const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";

/// The media type of an OCI image index.
pub const INDEX: &str = "application/vnd.oci.image.index.v1+json";

const DOCKER_MANIFEST: &str = "application/vnd.docker.distribution.manifest.v2+json";
const DOCKER_INDEX: &str = "application/vnd.docker.distribution.manifest.list.v2+json";

/// The media types that [`Manifest`] reads.
pub(super) const ACCEPTED: [&str; 4] = [INDEX, DOCKER_INDEX, MANIFEST, DOCKER_MANIFEST];

/// The size limit of a manifest. The distribution specification asks registries to accept this much.
const MAX_MANIFEST: usize = 4 << 20;

/// A reference to content by its digest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Descriptor {
    /// The content's media type.
    pub media_type: String,
    /// Its digest.
    pub digest: Digest,
    /// Its length in bytes.
    pub size: u64,
    /// Free-form metadata.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
    /// In an index, the platform of the image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub platform: Option<Platform>,
}

impl Descriptor {
    /// Describes content whose digest and size are known.
    pub fn new(media_type: &str, digest: Digest, size: u64) -> Self {
        Self {
            media_type: media_type.to_owned(),
            digest,
            size,
            annotations: BTreeMap::new(),
            platform: None,
        }
    }

    /// Describes `bytes`.
    pub fn of(media_type: &str, bytes: &[u8]) -> Self {
        Self::new(media_type, Digest::of(bytes), bytes.len() as u64)
    }
}

/// The platform of an image, as Go names it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Platform {
    /// Such as `linux`.
    pub os: String,
    /// Such as `amd64`.
    pub architecture: String,
    /// A CPU level, such as `v3`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub variant: Option<String>,
}

/// An image manifest or an index, with the exact bytes that its digest covers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Manifest {
    /// Its media type.
    pub media_type: String,
    /// The digest of `bytes`.
    pub digest: Digest,
    /// The document.
    pub bytes: Vec<u8>,
    /// The entries of an index.
    pub manifests: Vec<Descriptor>,
    /// The configuration of an image.
    pub config: Option<Descriptor>,
    /// The layers of an image.
    pub layers: Vec<Descriptor>,
    /// Free-form metadata.
    pub annotations: BTreeMap<String, String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Document {
    schema_version: u32,
    media_type: Option<String>,
    manifests: Option<Vec<Descriptor>>,
    config: Option<Descriptor>,
    layers: Option<Vec<Descriptor>>,
    annotations: Option<BTreeMap<String, String>>,
}

impl Manifest {
    /// Reads a manifest or an index.
    ///
    /// # Errors
    /// When it is malformed, larger than 4 MiB, or in Docker's schema 1.
    pub fn parse(bytes: Vec<u8>) -> Result<Self, OciError> {
        let digest = Digest::of(&bytes);
        let invalid = |reason: &str| OciError::invalid(format!("the manifest {digest}"), reason);
        if bytes.len() > MAX_MANIFEST {
            return Err(invalid("is larger than 4 MiB"));
        }
        let document: Document = serde_json::from_slice(&bytes)
            .map_err(|error| invalid(&format!("is malformed: {error}")))?;
        let kinds = match (&document.manifests, &document.config) {
            _ if document.schema_version != 2 => return Err(invalid("is not in schema 2")),
            (Some(_), None) => [INDEX, DOCKER_INDEX],
            (None, Some(_)) => [MANIFEST, DOCKER_MANIFEST],
            _ => return Err(invalid("is neither an image manifest nor an index")),
        };
        // OCI makes the field optional.
        let media_type = document.media_type.unwrap_or_else(|| kinds[0].to_owned());
        if !kinds.contains(&media_type.as_str()) {
            return Err(invalid("has an unsupported media type"));
        }
        Ok(Self {
            media_type,
            digest,
            bytes,
            manifests: document.manifests.unwrap_or_default(),
            config: document.config,
            layers: document.layers.unwrap_or_default(),
            annotations: document.annotations.unwrap_or_default(),
        })
    }

    /// Whether it lists other manifests.
    pub fn is_index(&self) -> bool {
        self.config.is_none()
    }

    /// Returns its descriptor.
    pub fn descriptor(&self) -> Descriptor {
        Descriptor::new(&self.media_type, self.digest, self.bytes.len() as u64)
    }

    /// Returns the entry of an index that every amd64 node can run.
    pub fn linux_amd64(&self) -> Option<&Descriptor> {
        self.linux(Architecture::Amd64)
    }

    /// Returns the entry of an index that every node of an architecture can run.
    pub(crate) fn linux(&self, architecture: Architecture) -> Option<&Descriptor> {
        let baseline = match architecture {
            Architecture::Amd64 => "v1",
            Architecture::Arm64 => "v8",
        };
        let runs = |platform: &Platform| {
            let variant = platform.variant.as_deref().unwrap_or_default();
            (platform.os == "linux" && platform.architecture == architecture.to_string())
                && ["", baseline].contains(&variant)
        };
        let mut entries = self.manifests.iter();
        entries.find(|entry| entry.platform.as_ref().is_some_and(runs))
    }

    /// Returns the configuration and the layers.
    pub fn blobs(&self) -> impl Iterator<Item = &Descriptor> {
        self.config.iter().chain(&self.layers)
    }
}

/// The manifests of an image for linux/amd64.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Image {
    /// The multi-architecture index, if the image has one.
    pub index: Option<Manifest>,
    /// The manifest for linux/amd64.
    pub manifest: Manifest,
}

impl Image {
    /// Returns the document that the reference resolves to.
    pub fn root(&self) -> &Manifest {
        self.index.as_ref().unwrap_or(&self.manifest)
    }

    /// Returns the digest that the reference resolves to.
    pub fn digest(&self) -> Digest {
        self.root().digest
    }

    /// Returns the bytes in the configuration and the layers.
    pub fn size(&self) -> u64 {
        let sizes = self.manifest.blobs().map(|blob| blob.size);
        sizes.fold(0, u64::saturating_add)
    }
}
