//! SHA-256 digests of values and streams, and hexadecimal encoding.

use std::io;
use std::str::FromStr;

use derive_more::Display;
use ring::digest::{self, Context, Digest, SHA256};
use serde::{Deserialize, Serialize};

/// A SHA-256 digest; displays, parses and serialises as 64 lower-case hexadecimal digits.
#[derive(
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    Display,
    derive_more::Debug,
)]
#[serde(try_from = "String", into = "String")]
#[display("{}", hex(_0))]
#[debug("Sha256({self})")]
pub struct Sha256([u8; 32]);

/// The error for an invalid SHA-256 digest.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a sha256 digest: expected 64 lower-case hexadecimal digits")]
pub struct Sha256Error(String);

/// Returns bytes as lower-case hexadecimal digits.
pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Parses exactly `N` bytes that [`hex`] wrote.
pub fn from_hex<const N: usize>(text: &str) -> Option<[u8; N]> {
    if text.len() != 2 * N || !text.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f')) {
        return None;
    }
    let bytes = (0..N).map(|at| u8::from_str_radix(&text[2 * at..][..2], 16).ok());
    bytes.collect::<Option<Vec<_>>>()?.try_into().ok()
}

impl Sha256 {
    /// Returns the digest of `bytes`.
    pub fn of(bytes: &[u8]) -> Self {
        value(&digest::digest(&SHA256, bytes))
    }

    /// Returns the digest of all that a reader gives.
    ///
    /// # Errors
    /// When it cannot be read to its end.
    pub fn of_all(mut reader: impl io::Read) -> io::Result<Self> {
        let mut writer = Sha256Writer::new(io::sink());
        io::copy(&mut reader, &mut writer)?;
        let (_, digest, _) = writer.finish();
        Ok(digest)
    }

    /// Returns the digest's 32 bytes.
    pub fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }
}

/// Converts a [`SHA256`] digest, which always has 32 bytes.
fn value(digest: &Digest) -> Sha256 {
    let mut bytes = [0; 32];
    bytes.copy_from_slice(digest.as_ref());
    Sha256(bytes)
}

impl FromStr for Sha256 {
    type Err = Sha256Error;
    fn from_str(text: &str) -> Result<Self, Sha256Error> {
        let digest = from_hex(text).map(Self);
        digest.ok_or_else(|| Sha256Error(text.to_owned()))
    }
}

crate::string_conversions!(Sha256);

/// Hashes and counts what is written through it to `inner`.
pub struct Sha256Writer<W> {
    inner: W,
    state: Context,
    written: u64,
}

impl<W: io::Write> Sha256Writer<W> {
    /// Wraps a writer.
    pub fn new(inner: W) -> Self {
        Self {
            inner,
            state: Context::new(&SHA256),
            written: 0,
        }
    }

    /// Returns the inner writer, the digest of what was written, and how many bytes that was.
    pub fn finish(self) -> (W, Sha256, u64) {
        (self.inner, value(&self.state.finish()), self.written)
    }
}

impl<W: io::Write> io::Write for Sha256Writer<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.inner.write(bytes)?;
        self.state.update(&bytes[..count]);
        self.written += count as u64;
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digests_have_one_form() {
        let digest = Sha256::of(b"abc");
        let text = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
        assert_eq!(digest.to_string(), text);
        assert_eq!(text.parse(), Ok(digest));
        for bad in [
            "",
            "ba78",
            &text.to_uppercase(),
            &format!("{text}0"),
            &text.replace('b', "g"),
        ] {
            bad.parse::<Sha256>().unwrap_err();
        }
    }

    #[test]
    fn a_stream_has_the_digest_of_its_bytes() {
        let mut writer = Sha256Writer::new(Vec::new());
        io::copy(&mut &b"abc"[..], &mut writer).unwrap();
        let (bytes, digest, count) = writer.finish();
        assert_eq!(
            (bytes.as_slice(), digest, count),
            (&b"abc"[..], Sha256::of(b"abc"), 3)
        );
    }
}
