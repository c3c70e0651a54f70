//! Amounts of memory and durations, with their units.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use serde_json::{Value, json};

use super::diagnostic::ValueError;
use super::quantity::{
    Decimal, DurationError, duration_pattern, nanoseconds, quantity_pattern, split_quantity,
};
use super::rule::{Spelling, serde_as_text};

/// An amount of memory in bytes; written as a Kubernetes quantity (`2Gi`, `1.5Gi`, `4G`) or as `2GiB`, and rounded up
/// to whole MiB.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Memory(pub u64);

impl Memory {
    /// Far beyond any machine; small enough that the sum over all nodes cannot overflow.
    const MAX: Self = Self::gib(1 << 20);

    /// `mib` times 2^20 bytes.
    pub const fn mib(mib: u64) -> Self {
        Self(mib << 20)
    }

    /// `gib` times 2^30 bytes.
    pub const fn gib(gib: u64) -> Self {
        Self(gib << 30)
    }

    /// Rounds up to whole MiB, the unit of stored plans. None above [`Self::MAX`].
    fn of_bytes(bytes: Decimal) -> Option<Self> {
        let bytes = bytes.ceil();
        (bytes <= Self::MAX.0).then(|| Self::mib(bytes.div_ceil(1 << 20)))
    }

    /// Guesses the amount that a wrong or missing unit was meant to give, for a hint.
    fn guess_intended(amount: Decimal, unit: &str) -> Option<Self> {
        let shift = match unit.trim().to_ascii_lowercase().as_str() {
            "k" | "kb" | "ki" | "kib" => 10,
            "m" | "mb" | "mi" | "mib" => 20,
            "g" | "gb" | "gi" | "gib" => 30,
            "t" | "tb" | "ti" | "tib" => 40,
            "b" if amount.ceil() >= 1 << 20 => 0,
            // No node has 64 MiB, and few have 64 GiB.
            _ if amount.ceil() < 64 => 30,
            _ => 20,
        };
        Self::of_bytes(amount.times(1 << shift))
    }
}

impl fmt::Display for Memory {
    /// Formats as `2GiB` or `1536MiB`, rounded down to whole MiB.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 >> 20 {
            mib if mib > 0 && mib % 1024 == 0 => write!(f, "{}GiB", mib >> 10),
            mib => write!(f, "{mib}MiB"),
        }
    }
}

/// The hint for an impossibly large amount.
const TOO_LARGE_HINT: &str = "a node usually needs a few GiB";

impl FromStr for Memory {
    type Err = ValueError;
    fn from_str(text: &str) -> Result<Self, ValueError> {
        let split = split_quantity(text).filter(|(_, unit)| !unit.starts_with(['.', ',']));
        let Some((amount, unit)) = split else {
            let error = ValueError::new(format!("`{text}` is not an amount of memory"));
            return Err(
                error.hint("write a Kubernetes quantity, such as `2Gi`, `1.5Gi` or `512Mi`")
            );
        };
        let misspelt = |message: String| {
            let hint = Self::guess_intended(amount, unit).map(|meant| format!("write `{meant}`"));
            ValueError::new(message).hint(hint.unwrap_or_else(|| TOO_LARGE_HINT.to_owned()))
        };
        let suffix = unit.strip_suffix('B').filter(|rest| rest.ends_with('i'));
        let Some(bytes) = amount.with_suffix(suffix.unwrap_or(unit)) else {
            return Err(misspelt(format!("`{unit}` is not a unit of memory")));
        };
        match (unit, bytes.ceil()) {
            ("", 1..0x10_0000) => Err(misspelt(format!("`{text}` has no unit, so it means bytes"))),
            ("m", 1..0x10_0000) => Err(misspelt(format!("`{text}` means thousandths of a byte"))),
            _ => Self::of_bytes(bytes).ok_or_else(|| {
                ValueError::new(format!("`{text}` is more than any machine has"))
                    .hint(TOO_LARGE_HINT)
            }),
        }
    }
}

impl Spelling for Memory {
    fn schema() -> Value {
        let pattern = quantity_pattern("|[KMGTPE]iB");
        json!({"type": ["string", "number"], "pattern": pattern, "examples": ["2Gi", "1.5Gi", "512MiB"]})
    }
}

serde_as_text!(Memory, "an amount of memory");

/// A time limit, written as a Go duration (`500ms`, `1.5s`, `1m30s`) and rounded up to whole milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Limit(pub Duration);

impl Limit {
    /// The longest accepted limit. It exceeds every wait in regent.
    const MAX: Self = Self::seconds(24 * 3600);

    /// Creates a limit of `seconds` seconds.
    pub const fn seconds(seconds: u64) -> Self {
        Self(Duration::from_secs(seconds))
    }
}

impl fmt::Display for Limit {
    /// Formats as a Go duration, rounded down to whole milliseconds.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.as_millis() {
            ms if ms % 1000 != 0 => write!(f, "{ms}ms"),
            ms if ms % 60_000 != 0 || ms == 0 => write!(f, "{}s", ms / 1000),
            ms if ms % 3_600_000 != 0 => write!(f, "{}m", ms / 60_000),
            ms => write!(f, "{}h", ms / 3_600_000),
        }
    }
}

impl FromStr for Limit {
    type Err = ValueError;
    fn from_str(text: &str) -> Result<Self, ValueError> {
        let hint = "write a Go duration, such as `500ms`, `1.5s`, `1m30s` or `1h`";
        let time = nanoseconds(text, &[]).map_err(|error| match error {
            DurationError::NoUnit => ValueError::new(format!("`{text}` has no unit"))
                .hint(format!("write `{text}s` or `{text}ms`")),
            DurationError::Unit(unit) => {
                ValueError::new(format!("`{unit}` is not a unit of time")).hint(hint)
            }
            DurationError::Syntax => {
                ValueError::new(format!("`{text}` is not a duration")).hint(hint)
            }
        })?;
        let limit = Self(Duration::from_millis(time.div_ceil(1_000_000)));
        if limit > Self::MAX {
            let error = ValueError::new(format!("`{text}` is longer than a day"));
            return Err(error.hint("write at most `24h`"));
        }
        Ok(limit)
    }
}

impl Spelling for Limit {
    fn schema() -> Value {
        json!({"type": "string", "pattern": duration_pattern(""), "examples": ["500ms", "1.5s", "1m30s"]})
    }
}

serde_as_text!(Limit, "a duration");

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn malformed_memory_is_refused() {
        assert_eq!("2GiB".parse(), Ok(Memory::gib(2)));
        assert_eq!("1700MiB".parse(), Ok(Memory::mib(1700)));
        for bad in [
            "",
            "2",
            "2Gie3",
            "2e",
            "2GB",
            "2gib",
            "1,5GiB",
            "-2GiB",
            "2 GiB",
            "GiB",
            "99999999999GiB",
            "99999999999999999999GiB",
        ] {
            bad.parse::<Memory>().unwrap_err();
        }
    }

    /// A hint must keep the magnitude that the user wrote, and must itself be valid.
    #[test]
    fn memory_hints_keep_the_amount_and_are_valid() {
        for (text, meant) in [
            ("2", Memory::gib(2)),
            ("2048", Memory::gib(2)),
            ("2gi", Memory::gib(2)),
            ("1536MB", Memory::mib(1536)),
            ("2147483648B", Memory::gib(2)),
            ("2097152K", Memory::gib(2)),
            ("2000000KB", Memory::mib(1954)),
            ("2TB", Memory::gib(2048)),
        ] {
            let message = text.parse::<Memory>().unwrap_err().in_full();
            let hint = message.rsplit('`').nth(1).unwrap();
            assert_eq!(hint.parse(), Ok(meant), "{message}");
        }
        for text in ["99999999999Ti", "99999999999G", "18446744073709551615"] {
            let message = text.parse::<Memory>().unwrap_err().in_full();
            assert!(message.ends_with(TOO_LARGE_HINT), "{message}");
        }
    }

    #[test]
    fn memory_is_shown_in_the_largest_exact_unit() {
        for text in ["2GiB", "1700MiB", "0MiB", "1536MiB"] {
            assert_eq!(text.parse::<Memory>().unwrap().to_string(), text);
        }
        assert_eq!(Memory(1_600_000).to_string(), "1MiB");
    }

    #[test]
    fn durations_round_trip() {
        for text in ["0s", "1ms", "500ms", "2s", "90s", "1m", "90m", "24h"] {
            assert_eq!(text.parse::<Limit>().unwrap().to_string(), text);
        }
        for bad in [
            "",
            "2",
            "2d",
            "25h",
            "1,5s",
            "1..5s",
            ".s",
            "1m-1s",
            "-1s",
            "2 s",
            "1441m",
            "99999999999999999999s",
        ] {
            bad.parse::<Limit>().unwrap_err();
        }
    }
}
