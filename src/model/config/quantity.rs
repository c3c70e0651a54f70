//! The grammars of Kubernetes quantities and Go durations, in exact integer arithmetic.

/// A non-negative decimal number: `digits` times 10 to the power of `exponent`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Decimal {
    digits: u128,
    exponent: i32,
}

/// Significant digits that are kept. Times the largest unit, 2^60, they still fit into `u128`.
const PRECISION: u32 = 20;

impl Decimal {
    /// Splits `1.5Gi` into 1.5 and `Gi`. Digits may be missing on one side of the point.
    pub(super) fn split(text: &str) -> Option<(Self, &str)> {
        let (whole, rest) = split_digits(text);
        let (fraction, rest) = rest.strip_prefix('.').map_or(("", rest), split_digits);
        if whole.is_empty() && fraction.is_empty() {
            return None;
        }
        let (mut digits, mut exponent) = (0u128, -i32::try_from(fraction.len()).ok()?);
        let mut inexact = false;
        for digit in whole.bytes().chain(fraction.bytes()) {
            if digits < 10u128.pow(PRECISION - 1) {
                digits = digits * 10 + u128::from(digit - b'0');
            } else {
                exponent = exponent.saturating_add(1);
                inexact |= digit != b'0';
            }
        }
        digits += u128::from(inexact);
        Some((Self { digits, exponent }, rest))
    }

    /// Applies the suffix of a Kubernetes quantity: none, `Gi`, `G`, `m` or `e9`. None for any other suffix.
    pub(super) fn with_suffix(self, suffix: &str) -> Option<Self> {
        let position = |all: &[&str]| {
            (0..)
                .zip(all)
                .find(|(_, one)| **one == suffix)
                .map(|(n, _)| n)
        };
        if let Some(n) = position(&["", "Ki", "Mi", "Gi", "Ti", "Pi", "Ei"]) {
            return Some(self.times(1 << (10 * n)));
        }
        let exponent: i32 = match position(&["n", "u", "m", "", "k", "M", "G", "T", "P", "E"]) {
            Some(n) => 3 * n - 9,
            None => suffix.strip_prefix(['e', 'E'])?.parse().ok()?,
        };
        let exponent = self.exponent.saturating_add(exponent);
        Some(Self { exponent, ..self })
    }

    /// Multiplies it by a unit.
    pub(super) fn times(self, unit: u64) -> Self {
        let digits = self.digits.saturating_mul(unit.into());
        Self { digits, ..self }
    }

    /// Rounds up to a whole number, as Kubernetes does. Saturates.
    pub(super) fn ceil(self) -> u64 {
        let rounded = match self.exponent < 0 {
            true => self.digits.div_ceil(self.power()),
            false => self.digits.saturating_mul(self.power()),
        };
        u64::try_from(rounded).unwrap_or(u64::MAX)
    }

    /// Whether it has no fraction.
    pub(super) fn is_whole(self) -> bool {
        self.exponent >= 0 || self.digits.is_multiple_of(self.power())
    }

    fn power(self) -> u128 {
        let power = 10u128.checked_pow(self.exponent.unsigned_abs());
        power.unwrap_or(u128::MAX)
    }
}

fn split_digits(text: &str) -> (&str, &str) {
    text.split_at(text.bytes().take_while(u8::is_ascii_digit).count())
}

/// Splits a quantity into its number and its suffix. None if it is negative or has no number.
pub(super) fn split_quantity(text: &str) -> Option<(Decimal, &str)> {
    Decimal::split(text.strip_prefix('+').unwrap_or(text))
}

/// A second, in nanoseconds.
pub(super) const SECOND: u64 = 1_000_000_000;

/// The units of a Go duration, in nanoseconds. Go accepts both the micro sign and the Greek letter mu.
const TIME_UNITS: [(&str, u64); 8] = [
    ("ns", 1),
    ("us", 1000),
    ("\u{b5}s", 1000),
    ("\u{3bc}s", 1000),
    ("ms", 1_000_000),
    ("s", SECOND),
    ("m", 60 * SECOND),
    ("h", 3600 * SECOND),
];

/// The reason why a text is not a duration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DurationError<'t> {
    /// It is a bare number other than `0`.
    NoUnit,
    /// It has this unknown unit.
    Unit(&'t str),
    /// It is negative or malformed.
    Syntax,
}

/// Reads a non-negative Go duration, which may also use `extra_units`, as nanoseconds. Saturates.
pub(super) fn nanoseconds<'t>(
    text: &'t str,
    extra_units: &[(&str, u64)],
) -> Result<u64, DurationError<'t>> {
    let mut rest = text.strip_prefix('+').unwrap_or(text);
    if rest == "0" {
        return Ok(0);
    }
    if let Some((_, "")) = Decimal::split(rest) {
        return Err(DurationError::NoUnit);
    }
    let mut total = 0u64;
    loop {
        let (number, after) = Decimal::split(rest).ok_or(DurationError::Syntax)?;
        let end = after.find(|c: char| c == '.' || c.is_ascii_digit());
        let (unit, next) = after.split_at(end.unwrap_or(after.len()));
        let mut units = TIME_UNITS.iter().chain(extra_units);
        let Some((_, length)) = units.find(|(name, _)| *name == unit) else {
            return Err(match unit.starts_with(char::is_alphabetic) {
                true => DurationError::Unit(unit),
                false => DurationError::Syntax,
            });
        };
        total = total.saturating_add(number.times(*length).ceil());
        if next.is_empty() {
            return Ok(total);
        }
        rest = next;
    }
}

/// Reads a non-negative Go duration of any length, which may also use days (`d`).
pub fn long_duration(text: &str) -> Option<jiff::SignedDuration> {
    const DAY: u64 = 86_400_000_000_000;
    let time = nanoseconds(text, &[("d", DAY)]).ok()?;
    std::time::Duration::from_nanos(time).try_into().ok()
}

/// The JSON Schema pattern of a Go duration with these further units, such as `|d`.
pub(super) fn duration_pattern(extra_units: &str) -> String {
    format!(r"^\+?(0|({NUMBER_PATTERN}(ns|us|µs|μs|ms|s|m|h{extra_units}))+)$")
}

/// The JSON Schema pattern of a quantity with these further suffixes, such as `|GiB`.
pub(super) fn quantity_pattern(extra_suffixes: &str) -> String {
    format!(r"^\+?{NUMBER_PATTERN}([KMGTPE]i|[numkMGTPE]|[eE][-+]?[0-9]+{extra_suffixes})?$")
}

const NUMBER_PATTERN: &str = r"([0-9]+(\.[0-9]*)?|\.[0-9]+)";
