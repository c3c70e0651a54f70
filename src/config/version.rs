//! The Kubernetes versions that regent builds.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;
use std::sync::LazyLock;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Value, json};

use super::diagnostic::ValueError;
use super::rule::Spelling;
use super::suggest::list;

/// `images/versions.json`: every version of Kubernetes that regent builds.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Versions {
    /// The version to use if `cluster.yaml` names none.
    pub default: KubernetesVersion,
    /// The versions of etcd, CoreDNS and pause that each Kubernetes version's kubeadm expects.
    pub built: BTreeMap<KubernetesVersion, BTreeMap<String, String>>,
}

impl Versions {
    /// Returns the versions that are compiled into this binary.
    #[expect(
        clippy::expect_used,
        reason = "compiled in, and read by every test of a version"
    )]
    pub fn known() -> &'static Self {
        static KNOWN: LazyLock<Versions> = LazyLock::new(|| {
            serde_json::from_str(include_str!("../../images/versions.json"))
                .expect("a list of versions")
        });
        &KNOWN
    }
}

/// Formats the list as `images/versions.json`, with one version per line.
impl fmt::Display for Versions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{{\n  \"default\": \"{}\",\n  \"built\": {{",
            self.default
        )?;
        for (number, (version, others)) in self.built.iter().enumerate() {
            let others: Vec<_> = others
                .iter()
                .map(|(name, other)| format!("\"{name}\": \"{other}\""))
                .collect();
            let comma = if number == 0 { "" } else { "," };
            write!(f, "{comma}\n    \"{version}\": {{ {} }}", others.join(", "))?;
        }
        f.write_str("\n  }\n}\n")
    }
}

/// A Kubernetes version that regent can build: `1.35.4`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KubernetesVersion {
    /// `1`
    pub major: u16,
    /// `35`
    pub minor: u16,
    /// `4`
    pub patch: u16,
}

impl Default for KubernetesVersion {
    fn default() -> Self {
        Versions::known().default
    }
}

impl fmt::Display for KubernetesVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.major, self.minor, self.patch)
    }
}

impl FromStr for KubernetesVersion {
    type Err = ValueError;
    /// Accepts a full version, or a minor version for its newest supported patch. The `v` is optional.
    fn from_str(text: &str) -> Result<Self, ValueError> {
        let wished = text.strip_prefix('v').unwrap_or(text);
        let mut newest_first = Versions::known().built.keys().rev();
        let found = newest_first.find(|version| version.spellings().any(|word| word == wished));
        if let Some(version) = found {
            return Ok(*version);
        }
        let numbers: Vec<_> = wished.split('.').map(str::parse::<u16>).collect();
        let message = match matches!(numbers.len(), 2 | 3) && numbers.iter().all(Result::is_ok) {
            true => format!("version {wished} is not supported"),
            false => format!("`{text}` is not a version"),
        };
        let supported: Vec<_> = Versions::known()
            .built
            .keys()
            .map(Self::to_string)
            .collect();
        let versions = list(supported.iter().map(String::as_str), "and");
        Err(ValueError::new(message).hint(format!("regent builds {versions}")))
    }
}

impl KubernetesVersion {
    /// Whether a cluster can upgrade from this version to `next`: a later patch, or the next minor version. Skipping
    /// and downgrading are not supported (<https://kubernetes.io/releases/version-skew-policy/>).
    pub fn leads_to(self, next: Self) -> bool {
        match next.minor.checked_sub(self.minor) {
            Some(0) => self.major == next.major && self.patch <= next.patch,
            Some(1) => self.major == next.major,
            _ => false,
        }
    }

    /// Parses any full version, `1.35.4` or `v1.35.4`, even an unsupported one.
    pub fn any(text: &str) -> Option<Self> {
        let numbers = text.strip_prefix('v').unwrap_or(text).split('.');
        let numbers: Option<Vec<u16>> = numbers.map(|part| part.parse().ok()).collect();
        match numbers.as_deref() {
            Some(&[major, minor, patch]) => Some(Self {
                major,
                minor,
                patch,
            }),
            _ => None,
        }
    }

    /// Returns the version as kubeadm, kubelets and image tags write it: `v1.35.4`.
    pub fn tag(&self) -> String {
        format!("v{self}")
    }

    /// Returns the accepted spellings: `1.35.4`, and `1.35` for the newest patch.
    fn spellings(&self) -> impl Iterator<Item = String> {
        [self.to_string(), format!("{}.{}", self.major, self.minor)].into_iter()
    }
}

impl Serialize for KubernetesVersion {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for KubernetesVersion {
    /// Accepts any version: a cluster may run one that a later regent no longer builds.
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        Self::any(&text).ok_or_else(|| D::Error::custom(format_args!("`{text}` is not a version")))
    }
}

impl Spelling for KubernetesVersion {
    fn schema() -> Value {
        let built = Versions::known().built.keys();
        let versions: BTreeSet<_> = built.flat_map(Self::spellings).collect();
        // YAML reads an unquoted `1.35` as a number.
        let numbers = versions.iter().filter_map(|word| word.parse::<f64>().ok());
        let numbers = numbers.map(Value::from);
        let words = versions.iter().map(|word| Value::from(word.as_str()));
        let all: Vec<_> = words.chain(numbers).collect();
        json!({"type": ["string", "number"], "enum": all})
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn upgrades_neither_skip_a_minor_version_nor_downgrade() {
        let version = |minor, patch| KubernetesVersion {
            major: 1,
            minor,
            patch,
        };
        let now = version(35, 4);
        for (next, possible) in [
            (now, true),
            (version(35, 9), true),
            (version(36, 0), true),
            (version(35, 3), false),
            (version(34, 9), false),
            (version(37, 0), false),
        ] {
            assert_eq!(now.leads_to(next), possible, "{next}");
        }
    }

    #[test]
    fn versions_json_round_trips() {
        let text = include_str!("../../images/versions.json");
        assert_eq!(Versions::known().to_string(), text);
    }

    #[test]
    fn case_words() {
        for good in ["1.35.4", "v1.35.4", "1.35", "v1.35"] {
            let version: KubernetesVersion = good.parse().unwrap();
            assert_eq!(version.to_string(), "1.35.4", "{good}");
        }
        for (bad, said) in [
            ("", "`` is not a version"),
            ("1.36.0", "version 1.36.0 is not supported"),
            ("v1.33", "version 1.33 is not supported"),
            ("1", "`1` is not a version"),
            ("latest", "`latest` is not a version"),
            ("1.35.4-rc.1", "`1.35.4-rc.1` is not a version"),
            ("01.35.4", "version 01.35.4 is not supported"),
            ("vv1.35.4", "`vv1.35.4` is not a version"),
        ] {
            let error = bad.parse::<KubernetesVersion>().unwrap_err();
            assert_eq!(error.to_string(), said);
        }
    }
}
