//! Certificate signing requests (CSRs) for kubelets' serving certificates.
//!
//! With `serverTLSBootstrap`, a kubelet serves nothing until its CSR is approved, and Kubernetes has no approver for
//! these. The certificate is signed by the cluster's CA, so a CSR with another name in it could impersonate the API
//! server.

use std::net::Ipv4Addr;

use k8s_openapi::api::certificates::v1::{
    CertificateSigningRequest, CertificateSigningRequestSpec,
};
use k8s_openapi::api::core::v1::Node;
use kube::api::{Api, ListParams, Patch, PatchParams};
use serde_json::json;
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::prelude::FromDer as _;
use x509_parser::x509::AttributeTypeAndValue;

use super::{Kubernetes, KubernetesError, failed};

const SIGNER: &str = "kubernetes.io/kubelet-serving";

/// The group of all kubelets, and the prefix of each one's user name.
const NODES: &str = "system:nodes";
const NODE_USER: &str = "system:node:";

const USAGES: [&str; 3] = ["digital signature", "key encipherment", "server auth"];

/// A CSR for a kubelet's serving certificate that is neither approved nor denied.
#[derive(Debug)]
pub struct ServingRequest(CertificateSigningRequest);

/// Why a CSR is not the one that a node's kubelet would make.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestMismatch {
    #[error("its requester is not the node's kubelet")]
    Requester,
    #[error("it asks for another signer or usage than a kubelet's serving certificate has")]
    Usage,
    #[error("it is not a PKCS #10 request with subject alternative names as its only extension")]
    Format,
    #[error("its subject is not the node's")]
    Subject,
    #[error("it asks for another name than the node's own name and address")]
    Names,
}

impl ServingRequest {
    pub fn name(&self) -> &str {
        self.0.metadata.name.as_deref().unwrap_or_default()
    }

    /// The node whose kubelet made the request, as the API server authenticated it.
    pub fn node(&self) -> Option<&str> {
        self.0.spec.username.as_deref()?.strip_prefix(NODE_USER)
    }

    /// Checks that the request comes from `node` and asks for nothing but its name and `address`. Both must come from
    /// the plan: a kubelet can put any address into its Node's status.
    pub fn check(&self, node: &str, address: Ipv4Addr) -> Result<(), RequestMismatch> {
        let CertificateSigningRequestSpec {
            groups,
            request,
            signer_name,
            usages,
            ..
        } = &self.0.spec;
        if self.node() != Some(node) || !groups.iter().flatten().any(|group| group == NODES) {
            return Err(RequestMismatch::Requester);
        }
        let mut usages = usages.iter().flatten();
        if signer_name != SIGNER || !usages.all(|usage| USAGES.contains(&usage.as_str())) {
            return Err(RequestMismatch::Usage);
        }
        check_pkcs10(&request.0, node, address)
    }

    /// True if the request is older than `node`, and so came from an earlier machine of that name.
    fn predates(&self, node: &Node) -> bool {
        self.0.metadata.creation_timestamp < node.metadata.creation_timestamp
    }
}

fn check_pkcs10(pem: &[u8], node: &str, address: Ipv4Addr) -> Result<(), RequestMismatch> {
    // With exactly one block and nothing before it, the signer cannot decode another request than the one checked here.
    let blocks = String::from_utf8_lossy(pem).matches("-----BEGIN").count();
    if blocks != 1 || !pem.starts_with(b"-----BEGIN CERTIFICATE REQUEST-----") {
        return Err(RequestMismatch::Format);
    }
    let (_, pem) = x509_parser::pem::parse_x509_pem(pem).map_err(|_| RequestMismatch::Format)?;
    let (_, request) =
        X509CertificationRequest::from_der(&pem.contents).map_err(|_| RequestMismatch::Format)?;
    let info = &request.certification_request_info;
    let is = |found: Option<&AttributeTypeAndValue<'_>>, expected: &str| {
        found.is_some_and(|found| found.as_str().is_ok_and(|text| text == expected))
    };
    let subject = &info.subject;
    if subject.iter_attributes().count() != 2
        || !is(subject.iter_organization().next(), NODES)
        || !is(
            subject.iter_common_name().next(),
            &format!("{NODE_USER}{node}"),
        )
    {
        return Err(RequestMismatch::Subject);
    }
    let extensions: Vec<_> = request
        .requested_extensions()
        .into_iter()
        .flatten()
        .collect();
    let ([_], [ParsedExtension::SubjectAlternativeName(names)]) =
        (info.attributes(), extensions.as_slice())
    else {
        return Err(RequestMismatch::Format);
    };
    let is_own = |name: &GeneralName<'_>| match name {
        GeneralName::DNSName(name) => *name == node,
        GeneralName::IPAddress(bytes) => *bytes == address.octets(),
        _ => false,
    };
    match !names.general_names.is_empty() && names.general_names.iter().all(is_own) {
        true => Ok(()),
        false => Err(RequestMismatch::Names),
    }
}

impl Kubernetes {
    /// Lists the pending CSRs for kubelets' serving certificates.
    pub async fn serving_requests(&self) -> Result<Vec<ServingRequest>, KubernetesError> {
        let api: Api<CertificateSigningRequest> = Api::all(self.client());
        let params = ListParams::default().fields(&format!("spec.signerName={SIGNER}"));
        let list = api.list(&params).await;
        let list = list.map_err(failed("list certificate signing requests"))?;
        let pending = list.items.into_iter().filter(|request| {
            let status = request.status.as_ref();
            let conditions = status.and_then(|status| status.conditions.as_ref());
            conditions.is_none_or(Vec::is_empty)
        });
        Ok(pending.map(ServingRequest).collect())
    }

    /// True if the requester's Node exists, and already did when the request was made.
    pub async fn is_current(&self, request: &ServingRequest) -> Result<bool, KubernetesError> {
        let Some(name) = request.node() else {
            return Ok(false);
        };
        let node = self.node(name).await?;
        Ok(node.is_some_and(|node| !request.predates(&node)))
    }

    /// Approves a request that has passed [`ServingRequest::check`]. Fails if it has changed since it was listed.
    pub async fn approve(&self, request: &ServingRequest) -> Result<(), KubernetesError> {
        let api: Api<CertificateSigningRequest> = Api::all(self.client());
        let patch = Patch::Merge(json!({
            "metadata": { "resourceVersion": request.0.metadata.resource_version },
            "status": { "conditions": [{
                "type": "Approved",
                "status": "True",
                "reason": "RegentApprove",
                "message": "The requester, name and address match a node in cluster.yaml.",
            }] },
        }));
        let params = PatchParams::default();
        let approved = api.patch_approval(request.name(), &params, &patch).await;
        approved
            .map(drop)
            .map_err(failed("approve a certificate signing request"))
    }
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;
    use proptest::prelude::*;
    use regent_testing::serving::{pkcs10, request};
    use serde_json::Value;

    use super::*;

    const ADDRESS: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 31);

    #[test]
    fn only_the_request_of_the_node_itself_passes() {
        use RequestMismatch::{Format, Names, Requester, Subject, Usage};
        let own = ["w1", "192.0.2.31"];
        let check = |field: &str, value: Value| {
            let mut request = request("w1", &own);
            request["spec"][field] = value;
            ServingRequest(serde_json::from_value(request).unwrap()).check("w1", ADDRESS)
        };
        assert_eq!(check("uid", json!("1")), Ok(()));
        for (field, value, expected) in [
            ("username", json!("system:node:w2"), Requester),
            ("username", json!("system:bootstrap:abcdef"), Requester),
            ("groups", json!(["system:authenticated"]), Requester),
            ("signerName", json!("example.com/other"), Usage),
            ("usages", json!(["server auth", "client auth"]), Usage),
        ] {
            assert_eq!(check(field, value), Err(expected), "{field}");
        }
        for (pem, expected) in [
            (pkcs10("w2", NODES, &own), Subject),
            (pkcs10("w1", "system:masters", &own), Subject),
            (pkcs10("w1", NODES, &["w1", "kubernetes"]), Names),
            (pkcs10("w1", NODES, &["w1", "192.0.2.10"]), Names),
            (pkcs10("w1", NODES, &[]), Format),
            (pkcs10("w1", NODES, &own).repeat(2), Format),
        ] {
            assert_eq!(check("request", json!(STANDARD.encode(pem))), Err(expected));
        }
    }

    #[test]
    fn a_request_older_than_its_node_is_from_the_previous_machine() {
        let mut request = request("w1", &["w1"]);
        request["metadata"]["creationTimestamp"] = json!("2026-01-01T00:00:10Z");
        let request = ServingRequest(serde_json::from_value(request).unwrap());
        for (second, expected) in [("09", false), ("10", false), ("11", true)] {
            let created = format!("2026-01-01T00:00:{second}Z");
            let node = json!({ "metadata": { "creationTimestamp": created } });
            let node = serde_json::from_value(node).unwrap();
            assert_eq!(request.predates(&node), expected, "{second}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 64, ..regent_testing::seeded(1) })]

        #[test]
        fn arbitrary_bytes_are_not_a_request(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            let body = STANDARD.encode(bytes);
            let pem = format!("-----BEGIN CERTIFICATE REQUEST-----\n{body}\n-----END CERTIFICATE REQUEST-----\n");
            prop_assert_eq!(check_pkcs10(pem.as_bytes(), "w1", ADDRESS), Err(RequestMismatch::Format));
        }
    }
}
