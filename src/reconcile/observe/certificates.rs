//! Parses a node's certificates: their subjects, names and expiry.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use regent_model::certificate::names_of;
use regent_model::plan::NodeRole;

/// The fields of a certificate that regent uses.
pub(super) struct Certificate {
    pub(super) subject: String,
    pub(super) end: Timestamp,
    /// The names and addresses of an API server's certificate.
    pub(super) sans: Option<BTreeSet<String>>,
    /// Whether this is a CA certificate.
    is_ca: bool,
}

/// A node's certificates.
pub(super) struct Certificates {
    pub(super) authorities: Vec<Certificate>,
    pub(super) others: Vec<Certificate>,
}

/// Parses the certificates of a node's files, which list the CAs first. A CA that follows a leaf certificate, as after
/// `regent rotate ca`, is ignored.
pub(super) fn certificates(text: &str, role: NodeRole) -> Certificates {
    let text = decode_embedded(text, role);
    let blocks = x509_parser::pem::Pem::iter_from_buffer(text.as_bytes());
    let all = blocks.flatten().filter_map(|block| certificate(&block));
    let mut authorities: Vec<_> = all.collect();
    let first = authorities.iter().position(|one| !one.is_ca);
    let mut others = authorities.split_off(first.unwrap_or(authorities.len()));
    others.retain(|one| !one.is_ca);
    Certificates {
        authorities,
        others,
    }
}

/// Decodes the certificates from kubeconfigs, each a base64-encoded PEM text on one line. They are dropped on other
/// nodes than the control plane: a worker needs only kubelet's, and a copied admin.conf does not matter.
fn decode_embedded(text: &str, role: NodeRole) -> String {
    let lines = text.lines().map(|line| {
        // Lines of PEM text are shorter.
        let inner = match line.len() > 76 {
            true => STANDARD.decode(line).unwrap_or_default(),
            false => Vec::new(),
        };
        match inner.starts_with(b"-----BEGIN") {
            true if role != NodeRole::ControlPlane => String::new(),
            true => String::from_utf8_lossy(&inner).into_owned(),
            false => format!("{line}\n"),
        }
    });
    lines.collect()
}

fn certificate(block: &x509_parser::pem::Pem) -> Option<Certificate> {
    let certificate = block.parse_x509().ok()?;
    let subject = certificate.subject().to_string();
    let sans = names_of(&certificate).filter(|_| subject == API_SERVER);
    Some(Certificate {
        end: Timestamp::from_second(certificate.validity().not_after.timestamp()).ok()?,
        is_ca: certificate.is_ca(),
        subject,
        sans,
    })
}

/// The subject that kubeadm gives API servers' certificates.
const API_SERVER: &str = "CN=kube-apiserver";

#[cfg(test)]
mod tests {
    use rcgen::SanType;
    use regent_testing::authority::Authority;

    use super::*;

    #[test]
    fn an_api_server_certificate_lists_its_names() {
        let names = vec![
            SanType::DnsName("demo-api".try_into().unwrap()),
            SanType::IpAddress("198.18.0.11".parse().unwrap()),
            SanType::IpAddress("fd00::1".parse().unwrap()),
        ];
        let pem = Authority::new().leaf(names, None).certificate.pem();
        let mut read = certificates(&pem, NodeRole::ControlPlane).others;
        let wanted = BTreeSet::from(["demo-api", "198.18.0.11", "fd00::1"].map(str::to_owned));
        assert_eq!(regent_model::certificate::names(pem.as_bytes()), wanted);
        assert_eq!(read.pop().unwrap().sans, Some(wanted));
        assert!(read.is_empty());
    }

    #[test]
    fn kubeconfigs_and_authorities_have_certificates_too() {
        let authority = Authority::new();
        let ca = authority.pem();
        let pem = authority.leaf(Vec::new(), None).certificate.pem();
        let conf = STANDARD.encode(format!("{pem}{ca}"));
        let text = format!("{ca}{ca}{pem}{ca}{conf}\n{conf}\n");
        let count = |role| {
            let read = certificates(&text, role);
            (read.authorities.len(), read.others.len())
        };
        assert_eq!(count(NodeRole::ControlPlane), (2, 3));
        assert_eq!(count(NodeRole::Worker), (2, 1));
    }
}
