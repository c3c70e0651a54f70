//! Values of the section `backup`.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use camino::Utf8PathBuf;
use serde_json::{Value, json};

use super::diagnostic::ValueError;
use super::quantity::{SECOND, duration_pattern, nanoseconds};
use super::rule::{Rule, Spelling, is_plain_directory, normalized, serde_as_text};

/// The age public key (X25519) that backups are encrypted to.
#[derive(Debug, Clone, PartialEq, Eq, derive_more::Display)]
pub struct Recipient(String);

impl FromStr for Recipient {
    type Err = ValueError;
    /// Accepts what age accepts: Bech32 of 32 bytes with the prefix `age` (age-encryption.org/v1). A typo fails here,
    /// before the first backup is due.
    fn from_str(text: &str) -> Result<Self, ValueError> {
        let hint = "`age-keygen -o KEY` (Debian package `age`) creates a key and prints its recipient, `age1…`; keep KEY to restore backups";
        if text.to_ascii_uppercase().starts_with("AGE-SECRET-KEY") {
            let error = ValueError::new("this is an age private key, not a recipient");
            return Err(error.hint("write its recipient, `age1…`: `age-keygen -y KEY` prints it"));
        }
        let decoded = bech32::decode(text).ok();
        let whole = decoded.is_some_and(|(prefix, data)| {
            prefix.as_str() == "age" && data.len() == 32 && text.starts_with("age")
        });
        match whole {
            true => Ok(Self(text.to_owned())),
            false => Err(ValueError::new(format!("`{text}` is not an age recipient")).hint(hint)),
        }
    }
}

impl Spelling for Recipient {
    fn schema() -> Value {
        let example = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p";
        json!({"type": "string", "pattern": "^age1[02-9ac-hj-np-z]{58}$", "examples": [example]})
    }
}

serde_as_text!(Recipient, "an age recipient");

/// An interval, rounded up to whole seconds. It is written as a Go duration that may also use days: `30m`, `1.5h`,
/// `1d`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Period(u64);

/// One day, in seconds.
const DAY: u64 = 24 * 3600;

impl Period {
    /// Creates an interval of `hours` hours.
    pub(super) const fn hours(hours: u64) -> Self {
        Self(hours * 3600)
    }

    /// Returns the interval's length.
    pub const fn duration(self) -> Duration {
        Duration::from_secs(self.0)
    }

    /// The longest interval: one month.
    const MAX: u64 = 31 * DAY;
}

impl fmt::Display for Period {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            seconds if seconds % DAY == 0 => write!(f, "{}d", seconds / DAY),
            seconds if seconds % 3600 == 0 => write!(f, "{}h", seconds / 3600),
            seconds if seconds % 60 == 0 => write!(f, "{}m", seconds / 60),
            seconds => write!(f, "{seconds}s"),
        }
    }
}

impl FromStr for Period {
    type Err = ValueError;
    fn from_str(text: &str) -> Result<Self, ValueError> {
        let wrong = |what: &str| {
            ValueError::new(format!("`{text}` is {what}"))
                .hint("write a duration from a minute to 31 days, such as `30m`, `1h30m` or `1d`")
        };
        let time = nanoseconds(text, &[("d", DAY * SECOND)]);
        match time.map_err(|_| wrong("not a duration"))?.div_ceil(SECOND) {
            seconds @ 60..=Self::MAX => Ok(Self(seconds)),
            _ => Err(wrong("out of range")),
        }
    }
}

impl Spelling for Period {
    fn schema() -> Value {
        json!({"type": "string", "pattern": duration_pattern("|d"), "examples": ["30m", "1h30m", "1d"]})
    }
}

serde_as_text!(Period, "an interval");

/// Directories that cannot hold backups: the data being backed up, and memory file systems. Nodes have `/tmp` in
/// memory, and `/var/lock` and `/var/run` in `/run`.
const FORBIDDEN_DIRECTORIES: [&str; 9] = [
    "/dev",
    "/etc/kubernetes",
    "/proc",
    "/run",
    "/sys",
    "/tmp",
    "/var/lib/etcd",
    "/var/lock",
    "/var/run",
];

/// A backup directory on nodes: an absolute path that needs no quoting in a shell or a systemd unit.
pub(super) fn on_nodes(example: &'static str) -> Rule<Utf8PathBuf> {
    let schema =
        json!({"type": "string", "pattern": "^(/[A-Za-z0-9._-]+)+$", "examples": [example]});
    Rule::scalar(schema, move |scalar| {
        let place = normalized(scalar.text);
        if let Some(taken) = FORBIDDEN_DIRECTORIES
            .iter()
            .find(|taken| place.starts_with(taken))
        {
            return Err(
                ValueError::new(format!("backups cannot be stored in `{taken}`")).hint(format!(
                    "use a dedicated directory on disk, such as `{example}`"
                )),
            );
        }
        match is_plain_directory(&place) && place != "/" {
            true => Ok(place),
            false => Err(ValueError::new(format!(
                "`{}` is not a valid directory for backups",
                scalar.text
            ))
            .hint(format!(
                "write an absolute path of letters, digits, `.`, `_` and `-`, such as `{example}`"
            ))),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{assert_refused, load_keys};

    #[test]
    fn recipients_are_validated_with_their_checksum() {
        let good = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p";
        assert_eq!(good.parse::<Recipient>().unwrap().to_string(), good);
        for bad in [
            "",
            "age1",
            "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8q",
            "AGE1QL3Z7HJY54PW3HYWW5AYYFG7ZQGVC7W3J2ELW8ZMRJ2KG5SFN9AQMCAC8P",
            "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIHsKLqeplhpW+uObz5dvMgjz1OxfM/XXUB+VHtZ6isGN",
            "$(reboot)",
        ] {
            bad.parse::<Recipient>().unwrap_err();
        }
        let secret = "AGE-SECRET-KEY-1QQQQQQQQQQQQQQQQQQQQQQQQQQQQQQQQQQQQQQQQQQQQQQQQQQQQQQQQQ";
        let error = secret.parse::<Recipient>().unwrap_err();
        assert!(
            !error.to_string().contains("SECRET-KEY-1"),
            "it is repeated"
        );
    }

    #[test]
    fn backups_must_be_on_persistent_storage() {
        let key = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p";
        let keys = |to: &str| format!("backup: {{recipient: {key}, to: {to}}}");
        for place in ["/tmp", "/tmp/backups", "/var/run/backups", "/var/lock/a"] {
            assert_refused(&keys(place), "backups cannot be stored in");
        }
        load_keys(&keys("/srv/tmp")).unwrap();
    }

    #[test]
    fn periods_round_trip() {
        for text in ["1m", "30m", "6h", "1d", "31d", "90m"] {
            assert_eq!(text.parse::<Period>().unwrap().to_string(), text);
        }
        for bad in [
            "",
            "0m",
            "6",
            "6 h",
            "1w",
            "32d",
            "-1h",
            "59s",
            "6hh",
            "h",
            "99999999999999999999m",
        ] {
            bad.parse::<Period>().unwrap_err();
        }
    }
}
