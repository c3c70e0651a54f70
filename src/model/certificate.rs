//! Parses and compares X.509 certificates, independently of their PEM formatting.

use std::collections::BTreeSet;
use std::net::IpAddr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jiff::{SignedDuration, Timestamp};
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::oid_registry::OID_X509_SERIALNUMBER;
use x509_parser::pem::Pem;

use crate::sha256::Sha256;

/// Returns the SHA-256 of the first certificate in a PEM text, in hexadecimal. Text around the certificate is ignored.
/// A CA from `regent rotate ca` carries the original CA's fingerprint as its subject's serial number, and returns that,
/// so the cluster keeps its identity.
pub fn fingerprint(pem: &[u8]) -> Option<String> {
    let certificate = CertificateDer::pem_slice_iter(pem).next()?.ok()?;
    Some(first_of(&certificate).unwrap_or_else(|| Sha256::of(&certificate).to_string()))
}

/// Whether two PEM texts start with the same certificate.
pub fn is_same(one: &[u8], other: &[u8]) -> bool {
    let first = |pem| CertificateDer::pem_slice_iter(pem).next()?.ok();
    first(one).is_some_and(|one| first(other) == Some(one))
}

/// Whether a PEM private key matches the first certificate in a PEM text. A certificate alone does not prove ownership.
pub fn is_key_of(key: &[u8], certificate: &[u8]) -> bool {
    let public = || {
        let key = any_supported_type(&PrivateKeyDer::from_pem_slice(key).ok()?).ok()?;
        Some(key.public_key()?.to_vec())
    };
    let certified = || {
        let certificate = CertificateDer::pem_slice_iter(certificate).next()?.ok()?;
        let (_, certificate) = x509_parser::parse_x509_certificate(&certificate).ok()?;
        Some(certificate.public_key().raw.to_vec())
    };
    public().is_some_and(|public| certified() == Some(public))
}

/// Whether the first certificate of a PEM text is a CA that `regent rotate ca` created.
pub fn is_rotated(ca: &[u8]) -> bool {
    let first = CertificateDer::pem_slice_iter(ca).next();
    first.is_some_and(|der| der.is_ok_and(|der| first_of(&der).is_some()))
}

/// How long after a rotation new server certificates still carry its cross certificate.
const CROSS_KEPT: SignedDuration = SignedDuration::from_hours(365 * 24);

/// The most rotations that a chain spans. Some TLS clients refuse long chains.
const CROSS_DEPTH: usize = 4;

/// Selects from a PEM text the cross certificates that link `ca` to the CAs it replaced within the last year, newest
/// first, as PEM.
pub fn cross_chain(ca: &[u8], candidates: &[u8], now: Timestamp) -> String {
    fn parsed(block: &Pem) -> Option<(&Pem, X509Certificate<'_>)> {
        Some((block, block.parse_x509().ok()?))
    }
    let blocks = |text| Vec::from_iter(Pem::iter_from_buffer(text).flatten());
    let (ca, candidates) = (blocks(ca), blocks(candidates));
    let Some((_, ca)) = ca.first().and_then(parsed) else {
        return String::new();
    };
    let oldest = now.as_second() - CROSS_KEPT.as_secs();
    let mut crosses: Vec<_> = candidates.iter().filter_map(parsed).collect();
    crosses.retain(|(_, one)| {
        let is_recent = one.validity().not_before.timestamp() > oldest;
        one.is_ca() && one.subject() != one.issuer() && is_recent
    });
    let first = crosses
        .iter()
        .find(|(_, one)| one.subject() == ca.subject() && one.public_key() == ca.public_key());
    let chain = std::iter::successors(first, |(_, last)| {
        let mut crosses = crosses.iter();
        crosses.find(|(_, one)| one.subject() == last.issuer())
    });
    let chain = chain.take(CROSS_DEPTH);
    chain.map(|(block, _)| encoded(&block.contents)).collect()
}

fn encoded(der: &[u8]) -> String {
    let text = STANDARD.encode(der);
    let lines: Vec<_> = text
        .as_bytes()
        .chunks(64)
        .map(String::from_utf8_lossy)
        .collect();
    let lines = lines.join("\n");
    format!("-----BEGIN CERTIFICATE-----\n{lines}\n-----END CERTIFICATE-----\n")
}

fn first_of(der: &[u8]) -> Option<String> {
    let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
    let mut numbers = certificate.subject().iter_by_oid(&OID_X509_SERIALNUMBER);
    let first = numbers.next()?.as_str().ok()?;
    let digits = |text: &str| text.len() == 64 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    digits(first).then(|| first.to_owned())
}

/// Returns the subject alternative names of the first certificate in a PEM text.
pub fn names(pem: &[u8]) -> BTreeSet<String> {
    let block = x509_parser::pem::parse_x509_pem(pem).ok();
    let names = block.and_then(|(_, block)| names_of(&block.parse_x509().ok()?));
    names.unwrap_or_default()
}

/// Returns a certificate's subject alternative names, if it has any.
pub fn names_of(certificate: &X509Certificate<'_>) -> Option<BTreeSet<String>> {
    let names = certificate.subject_alternative_name().ok()??;
    Some(
        names
            .value
            .general_names
            .iter()
            .filter_map(format_name)
            .collect(),
    )
}

/// Formats a subject alternative name as a user writes it.
fn format_name(name: &GeneralName<'_>) -> Option<String> {
    match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
            let v6 = || <[u8; 16]>::try_from(*bytes).map(IpAddr::from);
            v4.or_else(|_| v6()).ok().map(|address| address.to_string())
        }
        _ => None,
    }
}

/// Returns the expiry time of the first certificate in a PEM text.
pub fn end(pem: &[u8]) -> Option<Timestamp> {
    let (_, block) = x509_parser::pem::parse_x509_pem(pem).ok()?;
    end_of_der(&block.contents)
}

/// Returns the expiry time of a DER certificate.
pub fn end_of_der(der: &[u8]) -> Option<Timestamp> {
    let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
    Timestamp::from_second(certificate.validity().not_after.timestamp()).ok()
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
    use regent_testing::authority::Authority;

    use super::{cross_chain, fingerprint};

    #[test]
    fn cross_certificates_are_kept_for_a_year() {
        let params = |name: &str, year| {
            let mut params = CertificateParams::new(Vec::new()).unwrap();
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            params.distinguished_name.push(DnType::CommonName, name);
            params.not_before = rcgen::date_time_ymd(year, 6, 1);
            params
        };
        let [a, b, c, namesake] = ["a", "b", "c", "c"].map(|name| {
            CertifiedIssuer::self_signed(params(name, 2000), KeyPair::generate().unwrap()).unwrap()
        });
        let b_by_a = params("b", 2030).signed_by(b.key(), &a).unwrap().pem();
        let mut later = params("c", 2030);
        later.not_before = rcgen::date_time_ymd(2030, 12, 1);
        let c_by_b = later.signed_by(c.key(), &b).unwrap().pem();
        let found = [&b_by_a, "noise\n", &c.pem(), &c_by_b, &c_by_b].concat();
        for (ca, day, expected) in [
            (&c, "2031-01-01", format!("{c_by_b}{b_by_a}")),
            (&c, "2031-07-01", c_by_b.clone()),
            (&c, "2032-01-01", String::new()),
            (&b, "2031-01-01", b_by_a.clone()),
            (&a, "2031-01-01", String::new()),
            (&namesake, "2031-01-01", String::new()),
        ] {
            let now = format!("{day}T00:00:00Z").parse().unwrap();
            let chain = cross_chain(ca.pem().as_bytes(), found.as_bytes(), now);
            assert_eq!(chain, expected, "{day}");
        }
    }

    #[test]
    fn pem_formatting_does_not_change_the_fingerprint() {
        let pem = Authority::new().pem();
        let own = fingerprint(pem.as_bytes());
        assert_eq!(own.as_ref().map(String::len), Some(64));
        for text in [
            format!("{pem}\n"),
            pem.trim_end().to_owned(),
            pem.replace('\n', "\r\n"),
            format!("# the cluster's CA\n{pem}"),
            format!("{pem}{}", Authority::new().pem()),
        ] {
            assert_eq!(fingerprint(text.as_bytes()), own, "{text}");
        }
        assert_ne!(fingerprint(Authority::new().pem().as_bytes()), own);
        assert_eq!(fingerprint(b"no certificate\n"), None);
    }
}
