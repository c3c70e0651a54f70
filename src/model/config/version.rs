//! Kubernetes versions: the supported range, the built-in releases, and how `cluster.yaml` spells them.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use std::sync::LazyLock;

use serde::Deserialize;
use serde_json::{Value, json};

use super::ClusterSpec;
use super::diagnostic::{Mark, ValueError};
use super::reader::Positions;
use super::rule::{Rule, Spelling};
use crate::text::serde_with_parser;

/// The oldest minor version whose kubeadm reads regent's configuration, `kubeadm.k8s.io/v1beta4`.
const OLDEST_MINOR: u16 = 31;

/// The patch release that a minor version stands for if `images/versions.json` lists none. Changing an entry changes the
/// meaning of users' files.
const DEFAULT_PATCHES: [(u16, u16); 3] = [(31, 14), (32, 13), (33, 13)];

/// `images/versions.json`: the releases of Kubernetes that need no pins in the lock file.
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
            serde_json::from_str(include_str!("../embedded/versions.json"))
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

/// A Kubernetes release: `1.35.4`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display)]
#[display("{major}.{minor}.{patch}")]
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

impl FromStr for KubernetesVersion {
    type Err = ValueError;
    /// Accepts a release, or a minor version for its built-in patch release. The `v` is optional.
    fn from_str(text: &str) -> Result<Self, ValueError> {
        let wished = text.strip_prefix('v').unwrap_or(text);
        let (release, suffix) = wished.split_at(wished.find(['-', '+']).unwrap_or(wished.len()));
        // No sign and no leading zero.
        let number = |part: &str| part.parse::<u16>().ok().filter(|it| it.to_string() == part);
        let numbers: Option<Vec<u16>> = release.split('.').map(number).collect();
        let supported = format!("regent supports any patch release of {}", Self::range());
        let version = match numbers.as_deref() {
            Some(&[major, minor]) => Self {
                major,
                ..Self::of_minor(minor)
            },
            Some(&[major, minor, patch]) => Self {
                major,
                minor,
                patch,
            },
            _ => {
                let default = Self::default();
                let minor = default.minor_version();
                let hint = format!(
                    "write a release such as `{default}`, or a minor version such as `\"{minor}\"`"
                );
                return Err(ValueError::new(format!("`{text}` is not a version")).hint(hint));
            }
        };
        if !version.is_supported() {
            let hint = match wished {
                // A tool that rewrites YAML drops the zero of an unquoted number.
                "1.3" | "1.4" | "1.5" => {
                    format!("{supported}; if this was {wished}0, put it in quotes")
                }
                _ => supported,
            };
            return Err(ValueError::new(format!("version {wished} is not supported")).hint(hint));
        }
        if !suffix.is_empty() {
            let message = format!(
                "`{text}` is a pre-release or a vendor's build, which regent cannot install"
            );
            return Err(
                ValueError::new(message).hint(format!("write a release, such as `{release}`"))
            );
        }
        Ok(version)
    }
}

/// The key `kubernetes`. It also takes an older release, which [`check`] allows only in an adopted cluster.
pub(super) fn version() -> Rule<KubernetesVersion> {
    let mut schema = KubernetesVersion::schema();
    schema["pattern"] = json!(
        "^v?1\\.((3[1-9]|[4-9][0-9])(\\.(0|[1-9][0-9]*))?|([12][0-9]|30)\\.(0|[1-9][0-9]*))$"
    );
    Rule::scalar(schema, |scalar| {
        let text = scalar.text;
        let is_plain = |it: &KubernetesVersion| it.to_string() == text || it.tag() == text;
        let older = KubernetesVersion::any(text).filter(is_plain);
        let older = older.filter(|it| it.is_too_old() && it.minor >= 10);
        older.map_or_else(|| text.parse(), Ok)
    })
}

/// Refuses an older version unless the cluster is adopted, and warns of a minor version that is newer than any that
/// this regent was tested with.
pub(super) fn check(spec: &ClusterSpec, at: &Positions) -> Option<Mark> {
    let version = spec.kubernetes;
    if version.is_too_old() && spec.control_plane.adopted.is_empty() {
        let error = version.to_string().parse::<KubernetesVersion>().err()?;
        return Some(error.about("kubernetes").at(at.of("kubernetes")?));
    }
    let span = at
        .of("kubernetes")
        .filter(|_| version.minor > KubernetesVersion::newest_minor())?;
    let (minor, range) = (version.minor_version(), KubernetesVersion::range());
    let warning = ValueError::new(format!(
        "Kubernetes {minor} is newer than this regent, which supports {range}"
    ));
    let hint = "regent tries it with the settings of the newest version that it knows; update regent if that fails";
    Some(warning.hint(hint).at(span).warning())
}

impl KubernetesVersion {
    /// The release that a minor version stands for unless the lock file pins another.
    pub fn of_minor(minor: u16) -> Self {
        let mut built = Versions::known().built.keys();
        let built = built.rfind(|version| version.minor == minor);
        let listed = DEFAULT_PATCHES.iter().find(|(listed, _)| *listed == minor);
        let patch = listed
            .map(|(_, patch)| *patch)
            .or(built.map(|version| version.patch));
        Self {
            major: 1,
            minor,
            patch: patch.unwrap_or(0),
        }
    }

    /// Whether regent runs this version, or tries to because it is newer than regent.
    pub fn is_supported(self) -> bool {
        self.major == 1 && (OLDEST_MINOR..100).contains(&self.minor)
    }

    /// The supported minor versions, for messages: `1.31 to 1.37`.
    pub fn range() -> String {
        format!("1.{OLDEST_MINOR} to 1.{}", Self::newest_minor())
    }

    fn newest_minor() -> u16 {
        let newest = Versions::known().built.keys().next_back();
        newest.map_or(OLDEST_MINOR, |version| version.minor)
    }

    /// The version without its patch: `1.35`.
    pub fn minor_version(self) -> String {
        format!("{}.{}", self.major, self.minor)
    }

    /// Whether a valid spelling, such as `v1.35`, leaves the patch release open.
    pub fn is_minor_version(spelling: &str) -> bool {
        spelling.split('.').count() == 2
    }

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

    /// Like [`any`](Self::any), and ignores a suffix such as `-rc.1` or a vendor's `+build`.
    pub fn release(text: &str) -> Option<Self> {
        Self::any(text.split(['-', '+', '_']).next()?)
    }

    /// Whether this version is older than every supported one.
    pub fn is_too_old(self) -> bool {
        self.major == 1 && self.minor < OLDEST_MINOR
    }

    /// Returns the version as kubeadm, kubelets and image tags write it: `v1.35.4`.
    pub fn tag(&self) -> String {
        format!("v{self}")
    }
}

// Accepts any version: a cluster may run one that a later regent no longer supports.
serde_with_parser!(KubernetesVersion, |text| {
    KubernetesVersion::any(text).ok_or_else(|| format!("`{text}` is not a version"))
});

impl Spelling for KubernetesVersion {
    fn schema() -> Value {
        let default = Self::default();
        // YAML reads an unquoted `1.35` as a number.
        let built_in = Versions::known().built.keys().flat_map(|version| {
            let minor = version.minor_version();
            [
                json!(version.to_string()),
                json!(minor.parse::<f64>().ok()),
                json!(minor),
            ]
        });
        json!({
            // Editors offer the first list for completion.
            "anyOf": [{"enum": Vec::from_iter(built_in)}, {}],
            "type": ["string", "number"],
            "pattern": "^v?1\\.(3[1-9]|[4-9][0-9])(\\.(0|[1-9][0-9]*))?$",
            "minimum": 1.31,
            "exclusiveMaximum": 2,
            "examples": [default.minor_version(), default.to_string()],
        })
    }
}

#[cfg(test)]
mod tests {
    use regent_testing::{assert_contains, assert_fails};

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
        let text = include_str!("../embedded/versions.json");
        assert_eq!(Versions::known().to_string(), text);
    }

    fn loaded(version: &str) -> Result<(String, String), String> {
        match crate::testing::load_keys(&format!("kubernetes: {version}")) {
            Ok(file) => Ok((file.spec.kubernetes.to_string(), file.warnings.to_string())),
            Err(errors) => Err(errors.to_string()),
        }
    }

    #[test]
    fn any_patch_is_accepted_and_a_minor_version_keeps_its_meaning() {
        for (written, meant) in [
            ("1.31.0", "1.31.0"),
            ("v1.33.4", "1.33.4"),
            ("'1.37.25'", "1.37.25"),
            ("1.31", "1.31.14"),
            ("1.34", "1.34.4"),
            ("\"1.36\"", "1.36.3"),
            ("v1.37", "1.37.2"),
        ] {
            assert_eq!(loaded(written), Ok((meant.to_owned(), String::new())));
        }
    }

    #[test]
    fn a_trailing_zero_is_not_lost() {
        let (version, warning) = loaded("1.90").unwrap();
        assert_eq!(version, "1.90.0");
        assert_contains(&warning, "Kubernetes 1.90 is newer than this regent");
        let refused = loaded("1.30").unwrap_err();
        assert_contains(&refused, "version 1.30 is not");
        assert_contains(&refused, "of 1.31 to 1.");
        assert_fails(loaded("1.4"), "if this was 1.40");
    }

    /// WORDS
    #[test]
    fn versions_parse_or_name_their_mistake() {
        for good in ["1.35.4", "v1.35.4", "1.35", "v1.35"] {
            let version: KubernetesVersion = good.parse().unwrap();
            assert_eq!(version.to_string(), "1.35.4", "{good}");
        }
        for (bad, message) in [
            ("", "`` is not a version"),
            ("1.30.9", "version 1.30.9 is not supported"),
            ("v1.30", "version 1.30 is not supported"),
            ("2.35.4", "version 2.35.4 is not supported"),
            ("1.35.", "`1.35.` is not a version"),
            ("1.35.4.1", "`1.35.4.1` is not a version"),
            ("1.35.99999", "`1.35.99999` is not a version"),
            ("1", "`1` is not a version"),
            ("latest", "`latest` is not a version"),
            (
                "1.35.4-rc.1",
                "`1.35.4-rc.1` is a pre-release or a vendor's build, which regent cannot install",
            ),
            ("01.35.4", "`01.35.4` is not a version"),
            ("vv1.35.4", "`vv1.35.4` is not a version"),
        ] {
            let error = bad.parse::<KubernetesVersion>().unwrap_err();
            assert_eq!(error.to_string(), message);
        }
    }
}
