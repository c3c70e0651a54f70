//! A kubelet's requests for a serving certificate.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};
use serde_json::{Value, json};

/// A PEM signing request of the node `subject`, as a member of `group`, for `names`.
pub fn pkcs10(subject: &str, group: &str, names: &[&str]) -> String {
    let names: Vec<_> = names.iter().map(|name| (*name).to_owned()).collect();
    let mut params = CertificateParams::new(names).unwrap();
    params.distinguished_name = DistinguishedName::new();
    let name = &mut params.distinguished_name;
    name.push(DnType::OrganizationName, group);
    name.push(DnType::CommonName, format!("system:node:{subject}"));
    let request = params.serialize_request(&KeyPair::generate().unwrap());
    request.unwrap().pem().unwrap()
}

/// The CSR with which the kubelet of `node` asks for `names`.
pub fn request(node: &str, names: &[&str]) -> Value {
    json!({
        "metadata": { "name": format!("csr-{node}") },
        "spec": {
            "username": format!("system:node:{node}"),
            "groups": ["system:nodes", "system:authenticated"],
            "signerName": "kubernetes.io/kubelet-serving",
            "usages": ["digital signature", "server auth"],
            "request": STANDARD.encode(pkcs10(node, "system:nodes", names)),
        },
    })
}
