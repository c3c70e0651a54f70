//! The values of `etcd.external`, and the rules between them.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::str::FromStr;

use camino::Utf8PathBuf;
use serde_json::{Value, json};

use super::diagnostic::{Mark, ValueError};
use super::lists::words;
use super::reader::Positions;
use super::rule::{Rule, Spelling, serde_as_text};
use super::{ClusterSpec, Endpoint};

/// The client URL of a member of an existing etcd: `https://ADDRESS:PORT`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, derive_more::Display)]
#[display("https://{_0}")]
pub struct EtcdEndpoint(pub SocketAddrV4);

impl FromStr for EtcdEndpoint {
    type Err = ValueError;
    fn from_str(text: &str) -> Result<Self, ValueError> {
        let wrong = |hint: &str| {
            let error = ValueError::new(format!("`{text}` is not a valid etcd endpoint"));
            Err(error.hint(hint))
        };
        let Some(rest) = text.strip_prefix("https://") else {
            return wrong(
                "start it with `https://`: API servers authenticate to etcd with a client certificate",
            );
        };
        let rest = rest.strip_suffix('/').unwrap_or(rest);
        if let Ok(address) = rest.parse::<Ipv4Addr>() {
            return wrong(&format!(
                "add the port, such as `https://{address}:2379` (etcd's default)"
            ));
        }
        match rest.parse() {
            Ok(address) => Ok(Self(address)),
            Err(_) => wrong(
                "write an IPv4 address and a port, such as `https://192.0.2.7:2379`: nodes can resolve only node names",
            ),
        }
    }
}

impl Spelling for EtcdEndpoint {
    fn schema() -> Value {
        json!({"type": "string", "pattern": r"^https://([0-9]{1,3}\.){3}[0-9]{1,3}:[0-9]+/?$"})
    }
}

serde_as_text!(EtcdEndpoint, "an etcd endpoint");

/// The number of dedicated etcd nodes. An even number tolerates no more failures than the odd number below it.
pub(super) fn members() -> Rule<Option<u8>> {
    const COUNTS: [u8; 4] = [1, 3, 5, 7];
    let schema = json!({"minimum": 1, "maximum": 7, "enum": [1, 3, 5, 7, "1", "3", "5", "7"]});
    Rule::scalar(schema, |scalar| {
        let count = scalar.text.parse().ok();
        match count.filter(|count| COUNTS.contains(count)) {
            Some(count) => Ok(Some(count)),
            None => Err(ValueError::new(format!(
                "`{}` is not a valid number of etcd members",
                scalar.text
            ))
            .hint("write 1, 3, 5 or 7: etcd needs a majority of its members")),
        }
    })
}

/// The client URLs of an existing etcd.
pub(super) fn endpoints() -> Rule<Vec<EtcdEndpoint>> {
    let mut rule = words(str::parse, "[https://192.0.2.7:2379]");
    rule.what.schema["items"] = EtcdEndpoint::schema();
    rule
}

/// The path of a certificate or key, relative to `cluster.yaml`.
pub(super) fn credential(example: &'static str) -> Rule<Option<Utf8PathBuf>> {
    let schema = json!({"type": "string", "minLength": 1, "examples": [example]});
    Rule::scalar(schema, move |scalar| {
        let text = scalar.text;
        match text.is_empty() || text.contains(char::is_control) || text.contains("-----BEGIN") {
            true => Err(ValueError::new("this is not a file path").hint(format!(
                "write a path relative to this file, such as `{example}`"
            ))),
            false => Ok(Some(text.into())),
        }
    })
}

const SECTION: &str = "etcd.external";

/// Checks that the section describes one kind of external etcd, and refuses keys that do not apply to external etcd.
pub(super) fn check(spec: &ClusterSpec, at: &Positions) -> Vec<Mark> {
    let found = check_one_kind(spec, at);
    if !found.is_empty() || spec.etcd.is_stacked() {
        return found;
    }
    let refusals = [
        (
            spec.control_plane.endpoint == Endpoint::None && spec.control_plane.adopted.is_empty(),
            "controlPlane.endpoint",
            "external etcd requires a load balancer in front of the control plane",
            "remove `endpoint: none`",
        ),
        (
            spec.backup.recipient.is_some() && !spec.on_machines(),
            "backup.recipient",
            "regent can back up only stacked etcd, but this etcd is external",
            "use `etcdctl snapshot save` and copy /etc/kubernetes/pki from a control-plane node, or remove `etcd.external`",
        ),
        (
            !spec.etcd.external.endpoints.is_empty() && !spec.kubeadm.extra_args.etcd.is_empty(),
            "kubeadm.extraArgs",
            "regent cannot set the flags of an existing etcd",
            "remove `kubeadm.extraArgs.etcd`",
        ),
    ];
    let refused = refusals.into_iter().filter(|(holds, ..)| *holds);
    refused
        .filter_map(|(_, path, message, hint)| {
            let mark = ValueError::new(message).hint(hint).at(at.of(path)?);
            Some(match at.of(SECTION) {
                Some(section) => mark.related(section, "etcd is external"),
                None => mark,
            })
        })
        .collect()
}

/// Checks that the section fully describes either dedicated nodes or an existing etcd.
fn check_one_kind(spec: &ClusterSpec, at: &Positions) -> Vec<Mark> {
    let external = &spec.etcd.external;
    let given = |key: &str| at.of(&format!("{SECTION}.{key}"));
    let wrong = ["count", "endpoints", "caFile", "certFile", "keyFile"]
        .iter()
        .any(|key| at.is_wrong(&format!("{SECTION}.{key}")));
    let Some(section) = at.of(SECTION).filter(|_| !wrong) else {
        return Vec::new();
    };
    let files = ["caFile", "certFile", "keyFile"];
    let (of_nodes, of_existing) = (
        ["count", "memory", "cpus"].into_iter().find_map(given),
        ["endpoints"].into_iter().chain(files).find_map(given),
    );
    let hint = "write `count: 3` for dedicated nodes, or `endpoints`, `caFile`, `certFile` and `keyFile` for an existing etcd";
    let error = match (of_nodes, of_existing) {
        (Some(nodes), Some(existing)) => {
            let error = ValueError::new(
                "`etcd.external` describes both dedicated nodes and an existing etcd",
            );
            let mark = error.hint("remove one of the two").at(existing);
            return vec![mark.related(nodes, "this key is for dedicated nodes")];
        }
        (Some(_), None) if external.count.is_some() => return Vec::new(),
        (None, Some(_)) => {
            // In an existing cluster the control-plane nodes have these files, and joining nodes copy them.
            let (servers, named) = (&spec.control_plane, files.into_iter().find_map(given));
            let needed =
                named.is_some() || (servers.adopted.is_empty() && servers.machines.is_empty());
            let missing = ["endpoints"]
                .into_iter()
                .chain(files.into_iter().filter(|_| needed));
            let missing: Vec<_> = missing.filter(|key| given(key).is_none()).collect();
            match missing.as_slice() {
                [] if external.endpoints.is_empty() => {
                    ValueError::new("an existing etcd needs at least one endpoint")
                        .hint("such as `endpoints: [https://192.0.2.7:2379]`")
                }
                [] => return Vec::new(),
                missing => ValueError::new(format!(
                    "an existing etcd also needs `{}`",
                    missing.join("`, `")
                ))
                .hint("API servers authenticate with the client certificate, and verify etcd with the CA certificate"),
            }
        }
        _ => ValueError::new("`etcd.external` does not say where etcd is").hint(hint),
    };
    vec![error.at(section)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_round_trip_and_require_https() {
        for text in ["https://192.0.2.7:2379", "https://10.0.0.1:12379"] {
            assert_eq!(text.parse::<EtcdEndpoint>().unwrap().to_string(), text);
        }
        for bad in [
            "",
            "192.0.2.7:2379",
            "http://192.0.2.7:2379",
            "https://192.0.2.7",
            "https://etcd.example.com:2379",
            "https://[fd00::1]:2379",
            "https://192.0.2.7:2379/v3",
            "https://192.0.2.7:99999",
        ] {
            bad.parse::<EtcdEndpoint>().unwrap_err();
        }
    }
}
