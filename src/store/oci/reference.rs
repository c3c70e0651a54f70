//! Image references and digests.

use std::fmt;
use std::str::FromStr;

use derive_more::Display;
use regent_model::config::{check_repository, parse_registry_host};
use regent_model::sha256::Sha256;
use serde::{Deserialize, Serialize};

use super::OciError;

/// A content digest: `sha256:HEX`. Other algorithms are not supported.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Display,
)]
#[serde(try_from = "String", into = "String")]
#[display("sha256:{_0}")]
pub struct Digest(pub Sha256);

impl Digest {
    /// Returns the digest of `bytes`.
    pub fn of(bytes: &[u8]) -> Self {
        Self(Sha256::of(bytes))
    }
}

impl FromStr for Digest {
    type Err = OciError;
    fn from_str(text: &str) -> Result<Self, OciError> {
        let hash = text.strip_prefix("sha256:").and_then(|it| it.parse().ok());
        let reason = "is not `sha256:` and 64 lower-case hexadecimal digits";
        hash.map(Self)
            .ok_or_else(|| OciError::invalid(format!("the digest `{text}`"), reason))
    }
}

/// A fully qualified image reference: `REGISTRY/REPOSITORY[:TAG][@DIGEST]`.
///
/// Parsing follows the kubelet: `nginx` is `docker.io/library/nginx:latest`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Reference {
    /// `HOST[:PORT]`.
    pub registry: String,
    /// The repository on that host.
    pub repository: String,
    /// The tag.
    pub tag: Option<String>,
    /// The digest. It takes precedence over the tag.
    pub digest: Option<Digest>,
}

impl Reference {
    /// Returns `REGISTRY/REPOSITORY`.
    pub fn name(&self) -> String {
        format!("{}/{}", self.registry, self.repository)
    }

    /// Returns the reference pinned to a digest. It keeps its tag.
    pub fn with_digest(&self, digest: Digest) -> Self {
        Self {
            digest: Some(digest),
            ..self.clone()
        }
    }

    /// Returns another tag of the same repository, without a digest.
    pub fn with_tag(&self, tag: impl Into<String>) -> Self {
        Self {
            tag: Some(tag.into()),
            digest: None,
            ..self.clone()
        }
    }
}

impl fmt::Display for Reference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name())?;
        if let Some(tag) = &self.tag {
            write!(f, ":{tag}")?;
        }
        self.digest.map_or(Ok(()), |digest| write!(f, "@{digest}"))
    }
}

impl FromStr for Reference {
    type Err = OciError;
    fn from_str(text: &str) -> Result<Self, OciError> {
        parse(text).map_err(|reason| OciError::Reference {
            // `USER:PASSWORD@HOST/...` must not reach a log.
            text: match text.rsplit_once('@') {
                Some((_, rest)) if rest.contains('/') => format!("…@{rest}"),
                _ => text.to_owned(),
            },
            reason,
        })
    }
}

/// The library's parser compiles a large regular expression first, which every command that reads a lock file would
/// pay for.
fn parse(text: &str) -> Result<Reference, String> {
    if text.contains("://") {
        return Err("write it without a scheme".to_owned());
    }
    let (name, digest) = match text.split_once('@') {
        Some((name, digest)) => {
            let wrong = "`@` must be followed by `sha256:` and 64 lower-case hexadecimal digits";
            (name, Some(digest.parse().map_err(|_| wrong)?))
        }
        None => (text, None),
    };
    let (name, tag) = match name.rsplit_once(':') {
        Some((name, tag)) if !tag.contains('/') => (name, Some(tag)),
        _ => (name, digest.is_none().then_some("latest")),
    };
    if let Some(tag) = tag.filter(|tag| !is_tag(tag)) {
        return Err(format!("`{tag}` is not a tag"));
    }
    let (host, path) = match name.split_once('/') {
        Some((host, path)) if host.contains(['.', ':']) || host == "localhost" => (host, path),
        _ => ("docker.io", name),
    };
    let registry = parse_registry_host(host).map_err(|error| error.to_string())?;
    check_repository(path).map_err(|error| error.in_full())?;
    let repository = match registry == "docker.io" && !path.contains('/') {
        true => format!("library/{path}"),
        false => path.to_owned(),
    };
    Ok(Reference {
        registry,
        repository,
        tag: tag.map(str::to_owned),
        digest,
    })
}

fn is_tag(tag: &str) -> bool {
    let word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    tag.len() <= 128 && tag.starts_with(word) && tag.chars().all(|c| word(c) || ".-".contains(c))
}

regent_model::string_conversions!(Digest, Reference);

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn references_are_qualified_like_the_library_does() {
        let digest = Digest::of(b"");
        for text in [
            "nginx",
            "team/app:1.0",
            "index.docker.io/nginx",
            "localhost/app",
            "127.0.0.1:5000/a/b",
            &format!("registry.k8s.io/pause@{digest}"),
            &format!("registry.k8s.io/pause:3.10@{digest}"),
        ] {
            let theirs: oci_client::Reference = text.parse().unwrap();
            assert_eq!(parse(text).unwrap().to_string(), theirs.whole());
        }
    }

    #[test]
    fn malformed_references_are_refused() {
        for text in [
            "",
            "App",
            "app:",
            "app:-x",
            "a.test/../b",
            "a.test/b?c",
            "https://a.test/b",
            "app@sha256:12",
            "user:secret@a.test/b",
        ] {
            let error = text.parse::<Reference>().unwrap_err().to_string();
            assert!(!error.contains("secret"), "{error}");
        }
    }

    proptest! {
        #![proptest_config(regent_testing::seeded(1))]

        #[test]
        fn a_reference_reads_back(text in "[ab1.:/_@é-]{0,12}") {
            if let Ok(reference) = parse(&text) {
                prop_assert_eq!(parse(&reference.to_string()), Ok(reference));
            }
        }
    }
}
