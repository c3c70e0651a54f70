//! MAC addresses and UUIDs.

use std::fmt;

use crate::sha256::from_hex;
use crate::text::serde_with_parser;

/// A MAC address; displays as `52:54:00:12:34:56`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MacAddress(pub [u8; 6]);

impl fmt::Display for MacAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [a, b, c, d, e, g] = self.0;
        write!(f, "{a:02x}:{b:02x}:{c:02x}:{d:02x}:{e:02x}:{g:02x}")
    }
}

/// A UUID; displays with hyphens.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Uuid(pub [u8; 16]);

impl fmt::Display for Uuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (i, byte) in self.0.iter().enumerate() {
            if matches!(i, 4 | 6 | 8 | 10) {
                f.write_str("-")?;
            }
            write!(f, "{byte:02x}")?;
        }
        Ok(())
    }
}

/// Parses `N` bytes from pairs of hexadecimal digits, ignoring `separator`.
fn bytes<const N: usize>(text: &str, separator: char) -> Option<[u8; N]> {
    from_hex(&text.replace(separator, "").to_ascii_lowercase())
}

serde_with_parser!(MacAddress, |text| {
    let address = bytes(text, ':').map(MacAddress);
    address.ok_or_else(|| format!("`{text}` is not a MAC address"))
});

serde_with_parser!(Uuid, |text| {
    let uuid = bytes(text, '-').map(Uuid);
    uuid.ok_or_else(|| format!("`{text}` is not a UUID"))
});
