//! Reads and writes the files of service account keys. The first key signs.

use std::fmt::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use regent_model::sha256::Sha256;
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject as _;

use crate::ReconcileError;

/// The line above each key, which PEM parsers ignore. kubeadm's original key has none.
const NUMBER: &str = "regent: key ";

/// A private key and its number. Newer keys have higher numbers.
#[derive(Clone)]
pub(super) struct SigningKey {
    pub(super) number: u32,
    pub(super) pem: String,
}

/// Reads the keys of a file.
pub(super) fn keys(text: &str) -> Vec<SigningKey> {
    let (mut keys, mut number, mut pem) = (Vec::new(), 1, String::new());
    for line in text.lines() {
        if let Some(digits) = line.strip_prefix(NUMBER) {
            number = digits.parse().unwrap_or(1);
            continue;
        }
        let _ = writeln!(pem, "{line}");
        if line.starts_with("-----END ") {
            let pem = std::mem::take(&mut pem);
            keys.push(SigningKey { number, pem });
            number = 1;
        }
    }
    keys
}

/// Returns the text of the private and of the public key file.
///
/// # Errors
/// When a key is invalid.
pub(super) fn files(keys: &[SigningKey]) -> Result<(String, String), ReconcileError> {
    let (mut private, mut public) = (String::new(), String::new());
    for key in keys {
        // Writing to a string cannot fail.
        let _ = write!(private, "{NUMBER}{}\n{}", key.number, key.pem);
        public.push_str("-----BEGIN PUBLIC KEY-----\n");
        let text = STANDARD.encode(key.public()?);
        // Base64 is ASCII.
        for line in text.as_bytes().chunks(64) {
            let _ = writeln!(public, "{}", String::from_utf8_lossy(line));
        }
        public.push_str("-----END PUBLIC KEY-----\n");
    }
    Ok((private, public))
}

impl SigningKey {
    /// The key's ID in tokens (`kid`): the hash of its public key.
    pub(super) fn id(&self) -> Result<String, ReconcileError> {
        Ok(URL_SAFE_NO_PAD.encode(Sha256::of(&self.public()?).as_bytes()))
    }

    /// The public key (`SubjectPublicKeyInfo`, DER).
    fn public(&self) -> Result<Vec<u8>, ReconcileError> {
        let what = format!("the service account key key{}", self.number);
        let invalid = |why: String| ReconcileError::Mismatch(format!("{what} is invalid: {why}"));
        let key = PrivateKeyDer::from_pem_slice(self.pem.as_bytes());
        let key = key.map_err(|error| invalid(error.to_string()))?;
        let key = any_supported_type(&key).map_err(|error| invalid(error.to_string()))?;
        let public = key.public_key().map(|public| public.to_vec());
        public.ok_or_else(|| invalid("it has no public key".to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_written_is_read() {
        let draw = |number| {
            let key = rcgen::KeyPair::generate().unwrap();
            let public = key.public_key_pem();
            let pem = key.serialize_pem();
            (SigningKey { number, pem }, public)
        };
        let ((old, old_public), (new, new_public)) = (draw(1), draw(2));
        let (private, public) = files(&[new.clone(), old.clone()]).unwrap();
        let halves = new_public + &old_public;
        assert_eq!(public, halves.replace("\r\n", "\n"));
        let numbers = |text: &str| Vec::from_iter(keys(text).iter().map(|key| key.number));
        assert_eq!(numbers(&private), [2, 1]);
        assert_eq!(keys(&private)[1].id().unwrap(), old.id().unwrap());
        // As kubeadm leaves it.
        assert_eq!(numbers(&old.pem), [1]);
        assert!(files(&keys(&private.replace("PRIVATE KEY", "RUBBISH"))).is_err());
    }
}
