//! Validated names that are safe in libvirt, shells, file systems and XML. Each type is created only through `FromStr`
//! or `TryFrom<String>`, so callers need not check it again.

use serde::{Deserialize, Serialize};

use crate::sha256::{Sha256, from_hex, hex};

/// The error for an invalid name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    /// The string is empty or longer than the kind of name allows.
    #[error("`{name}` has {length} characters, but a {kind} name must have 1 to {max}")]
    Length {
        /// The invalid name.
        name: String,
        /// Its length in characters.
        length: usize,
        /// The longest allowed.
        max: usize,
        /// `cluster` or `node`.
        kind: &'static str,
    },
    /// The string has a character outside `[a-z0-9-]`, or begins or ends with `-`, or begins with a digit.
    #[error(
        "`{name}` is not a {kind} name: use lower-case letters, digits and `-`, beginning with a letter, not ending with `-`"
    )]
    Characters {
        /// The invalid name.
        name: String,
        /// `cluster` or `node`.
        kind: &'static str,
    },
    /// The string is not a host name.
    #[error(
        "`{0}` is not a node name: use a host name of lower-case letters, digits, `-` and `.`, each part beginning and ending with a letter or digit"
    )]
    Host(String),
    /// The string is not a lab ID.
    #[error("`{0}` is not a lab ID: expected 32 hexadecimal digits")]
    Identifier(String),
    /// The string is not a fault's target.
    #[error("`{target}` is not a target: {why}")]
    Target {
        /// The invalid target.
        target: String,
        /// The mistake, and how to correct it.
        why: String,
    },
}

/// The pattern of names, without the length limit.
pub(crate) const PATTERN: &str = "^[a-z]([a-z0-9-]*[a-z0-9])?$";

fn short(name: String, kind: &'static str, max: usize) -> Result<String, NameError> {
    let length = name.chars().count();
    if length == 0 || length > max {
        return Err(NameError::Length {
            name,
            length,
            max,
            kind,
        });
    }
    Ok(name)
}

/// Whether a text is one label of a host name (RFC 1123), in lower case.
pub(crate) fn is_label(text: &str) -> bool {
    let allowed = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-';
    (1..=63).contains(&text.len()) && text.bytes().all(allowed) && text.trim_matches('-') == text
}

/// Whether a text is a host name in lower case, without a trailing dot.
pub(crate) fn is_host_name(text: &str) -> bool {
    text.len() <= 253 && text.split('.').all(is_label)
}

/// Validates a host name, which kubelets use as the Node name (RFC 1123).
fn host(name: String, kind: &'static str, max: usize) -> Result<String, NameError> {
    let name = short(name, kind, max)?;
    match is_host_name(&name) {
        true => Ok(name),
        false => Err(NameError::Host(name)),
    }
}

fn label(name: String, kind: &'static str, max: usize) -> Result<String, NameError> {
    let name = short(name, kind, max)?;
    if !is_label(&name) || !name.starts_with(|c: char| c.is_ascii_lowercase()) {
        return Err(NameError::Characters { name, kind });
    }
    Ok(name)
}

/// Implements parsing, display and serialization of a validated name as plain text.
#[macro_export]
macro_rules! as_text {
    ($type:ident) => {
        impl std::str::FromStr for $type {
            type Err = <Self as TryFrom<String>>::Error;
            fn from_str(text: &str) -> Result<Self, Self::Err> {
                text.to_owned().try_into()
            }
        }

        impl From<$type> for String {
            fn from(checked: $type) -> Self {
                checked.0
            }
        }

        impl std::fmt::Display for $type {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.pad(&self.0)
            }
        }
    };
}

pub use as_text;

macro_rules! name_type {
    ($(#[$doc:meta])* $type:ident, $kind:literal, $max:expr, $checked:ident) => {
        $(#[$doc])*
        #[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(try_from = "String", into = "String")]
        pub struct $type(String);

        impl $type {
            /// The maximum length, in characters.
            pub const MAX_LENGTH: usize = $max;

            /// Returns the name as text.
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl TryFrom<String> for $type {
            type Error = NameError;
            fn try_from(name: String) -> Result<Self, NameError> {
                $checked(name, $kind, Self::MAX_LENGTH).map(Self)
            }
        }

        as_text!($type);
    };
}

name_type!(
    /// The name of a cluster, and of its lab: a DNS label of at most 20 characters, so that
    /// `<cluster>-<node>` stays a valid libvirt domain name, host name and cgroup directory.
    ClusterName,
    "cluster",
    20,
    label
);

impl ClusterName {
    /// The suffix that is reserved for the names of twins.
    pub(crate) const TWIN: &str = "-twin";

    /// Returns the name of the cluster's twin: `demo-twin`. The end of a long name is replaced by a hash.
    #[must_use]
    pub fn twin(&self) -> Self {
        const HASH: usize = 4;
        let room = Self::MAX_LENGTH - Self::TWIN.len();
        let begin = match self.0.len() <= room {
            true => self.0.clone(),
            false => {
                let hash = Sha256::of(self.0.as_bytes()).to_string();
                format!("{}{}", &self.0[..room - HASH], &hash[..HASH])
            }
        };
        Self(begin + Self::TWIN)
    }
}

name_type!(
    /// The name and host name of a node, such as `m1`, `w2`, `lb1` or an adopted node's own name.
    NodeName,
    "node",
    63,
    host
);

name_type!(
    /// The name of a snapshot of a lab, such as `before-upgrade`.
    SnapshotName,
    "snapshot",
    60,
    label
);

/// A lab's ID: 128 random bits in hexadecimal, which distinguish it even from a later lab of the same name. Domains and
/// networks carry it in their metadata.
#[derive(
    Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, derive_more::Debug,
)]
#[serde(try_from = "String", into = "String")]
#[debug("LabId({_0})")]
pub struct LabId(String);

impl LabId {
    /// The digits of an identifier.
    const DIGITS: usize = 32;

    /// Generates an ID from a source of random bytes.
    ///
    /// # Errors
    /// When the source cannot be read.
    pub fn draw(random: &mut impl std::io::Read) -> std::io::Result<Self> {
        let mut bytes = [0; Self::DIGITS / 2];
        random.read_exact(&mut bytes)?;
        Ok(Self(hex(&bytes)))
    }

    /// Returns a placeholder for documents that are displayed before the lab exists.
    pub fn placeholder() -> Self {
        Self("0".repeat(Self::DIGITS))
    }

    /// Returns the digits.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl TryFrom<String> for LabId {
    type Error = NameError;
    fn try_from(text: String) -> Result<Self, NameError> {
        match from_hex::<{ Self::DIGITS / 2 }>(&text).is_some() {
            true => Ok(Self(text)),
            false => Err(NameError::Identifier(text)),
        }
    }
}

as_text!(LabId);

impl NodeName {
    /// Returns the name under which a kubelet registers a server with this host name.
    pub fn of_host(host_name: &str) -> Result<Self, NameError> {
        host_name.trim().to_ascii_lowercase().try_into()
    }

    /// Whether this is a name that regent generates: `m1`, `w1`, `lb1`, `e1`…
    pub fn is_generated(&self) -> bool {
        self.is_one_of(&["m", "w", "lb", "e"])
    }

    /// Whether this names one of regent's workers or load balancers, which hold neither etcd data nor the cluster's
    /// keys.
    pub fn has_no_data(&self) -> bool {
        self.is_one_of(&["w", "lb"])
    }

    /// Whether the name is one of these prefixes followed by a number.
    fn is_one_of(&self, prefixes: &[&str]) -> bool {
        let number = self.0.trim_start_matches(|c: char| c.is_ascii_lowercase());
        let prefix = self.0.strip_suffix(number).unwrap_or_default();
        let numbered = !number.is_empty() && number.bytes().all(|b| b.is_ascii_digit());
        numbered && prefixes.contains(&prefix)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn twin_names_are_valid() {
        for (name, twin) in [
            ("demo", "demo-twin"),
            ("production-east", "production-east-twin"),
            ("production-east-1", "production-3b7f-twin"),
        ] {
            let cluster: ClusterName = name.parse().unwrap();
            assert_eq!(cluster.twin().as_str(), twin);
            assert_eq!(cluster.twin().as_str().parse(), Ok(cluster.twin()));
        }
    }

    #[test]
    fn lab_id_has_32_digits() {
        let drawn = LabId::draw(&mut [0xabu8; 16].as_slice()).unwrap();
        assert_eq!(drawn.as_str(), "ab".repeat(16));
        assert_eq!(drawn.to_string().parse::<LabId>().unwrap(), drawn);
        LabId::draw(&mut [0u8; 15].as_slice()).unwrap_err();
        for bad in ["", "ab", &"AB".repeat(16), &"g".repeat(32), &"a".repeat(33)] {
            bad.parse::<LabId>().unwrap_err();
        }
    }

    #[test]
    fn names_are_validated() {
        for good in ["a", "demo", "m1", "a-b-c", "abcdefghijklmnopqrst"] {
            assert_eq!(good.parse::<ClusterName>().unwrap().as_str(), good);
        }
        for bad in [
            "",
            "-a",
            "a-",
            "1a",
            "A",
            "a_b",
            "a b",
            "a/b",
            "a\0",
            "ä",
            "abcdefghijklmnopqrstu",
        ] {
            bad.parse::<ClusterName>().unwrap_err();
        }
        for good in ["m1", "1a", "ip-10-0-0-1.ec2.internal"] {
            assert_eq!(good.parse::<NodeName>().unwrap().as_str(), good);
        }
        for bad in [
            "", ".", "..", "a..b", "a.", "-a", "a-.b", "A", "a/b", "a b", "a\0",
        ] {
            bad.parse::<NodeName>().unwrap_err();
        }
    }
}
