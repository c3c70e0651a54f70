//! Values of the section `etcd.external`, and the rules between them.

use std::fmt;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::str::FromStr;

use camino::Utf8PathBuf;
use serde_json::{Value, json};

use super::diagnostic::{Mark, ValueError};
use super::lists::words;
use super::reader::Positions;
use super::rule::{Rule, Spelling, serde_as_spelt};
use super::{ClusterSpec, Endpoint};

/// Where a member of an etcd that exists answers clients; written `https://ADDRESS:PORT`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EtcdEndpoint(pub SocketAddrV4);

impl fmt::Display for EtcdEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "https://{}", self.0)
    }
}

impl FromStr for EtcdEndpoint {
    type Err = ValueError;
    fn from_str(text: &str) -> Result<Self, ValueError> {
        let wrong = |hint: &str| {
            let error = ValueError::new(format!("`{text}` is not where an etcd answers"));
            Err(error.hint(hint))
        };
        let Some(rest) = text.strip_prefix("https://") else {
            return wrong("it begins with `https://`: API servers prove to etcd who they are");
        };
        let rest = rest.strip_suffix('/').unwrap_or(rest);
        if let Ok(address) = rest.parse::<Ipv4Addr>() {
            return wrong(&format!(
                "add the port, such as `https://{address}:2379`, etcd's own"
            ));
        }
        match rest.parse() {
            Ok(address) => Ok(Self(address)),
            Err(_) => wrong(
                "write an IPv4 address and a port, such as `https://192.0.2.7:2379`: nodes know no names but each other's",
            ),
        }
    }
}

impl Spelling for EtcdEndpoint {
    fn schema() -> Value {
        json!({"type": "string", "pattern": r"^https://([0-9]{1,3}\.){3}[0-9]{1,3}:[0-9]+/?$"})
    }
}

serde_as_spelt!(EtcdEndpoint, "where an etcd answers");

/// How many members etcd has on nodes of its own. An even number survives no more losses than the odd one below it.
pub(super) fn members() -> Rule<Option<u8>> {
    const COUNTS: [u8; 4] = [1, 3, 5, 7];
    let schema = json!({"minimum": 1, "maximum": 7, "enum": [1, 3, 5, 7, "1", "3", "5", "7"]});
    Rule::scalar(schema, |scalar| {
        let count = scalar.text.parse().ok();
        match count.filter(|count| COUNTS.contains(count)) {
            Some(count) => Ok(Some(count)),
            None => Err(ValueError::new(format!(
                "`{}` is no number of members for an etcd of its own",
                scalar.text
            ))
            .hint("write 1, 3, 5 or 7: it works while more than half of them do")),
        }
    })
}

/// Where the members of an etcd that exists answer.
pub(super) fn endpoints() -> Rule<Vec<EtcdEndpoint>> {
    let mut rule = words(str::parse, "[https://192.0.2.7:2379]");
    rule.what.schema["items"] = EtcdEndpoint::schema();
    rule
}

/// A file with a certificate or a key, relative to the cluster's.
pub(super) fn credential(example: &'static str) -> Rule<Option<Utf8PathBuf>> {
    let schema = json!({"type": "string", "minLength": 1, "examples": [example]});
    Rule::scalar(schema, move |scalar| {
        let text = scalar.text;
        match text.is_empty() || text.contains(char::is_control) || text.contains("-----BEGIN") {
            true => Err(ValueError::new("this is not a file's path").hint(format!(
                "write a path relative to this file, such as `{example}`"
            ))),
            false => Ok(Some(text.into())),
        }
    })
}

const SECTION: &str = "etcd.external";

/// Etcd is on nodes of its own or exists, not both; either way some other wishes have no meaning.
pub(super) fn check(spec: &ClusterSpec, at: &Positions) -> Vec<Mark> {
    let found = one_way(spec, at);
    if !found.is_empty() || spec.etcd.is_stacked() {
        return found;
    }
    let refusals = [
        (
            spec.control_plane.endpoint == Endpoint::None,
            "controlPlane.endpoint",
            "a control-plane node whose etcd is external needs a load balancer before it",
            "take `endpoint: none` out",
        ),
        (
            spec.backup.recipient.is_some(),
            "backup.recipient",
            "backups are made where etcd is stacked, and here it is external",
            "save it with `etcdctl snapshot save`, and /etc/kubernetes/pki of a control-plane node; or take `etcd.external` out",
        ),
        (
            !spec.etcd.external.endpoints.is_empty() && !spec.kubeadm.extra_args.etcd.is_empty(),
            "kubeadm.extraArgs",
            "an etcd that exists has flags of its own",
            "take those of `etcd` out",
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

/// Whether the section says one thing, and all of it.
fn one_way(spec: &ClusterSpec, at: &Positions) -> Vec<Mark> {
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
    let hint = "write `count: 3` for nodes of its own, or `endpoints`, `caFile`, `certFile` and `keyFile` for one that exists";
    let error = match (of_nodes, of_existing) {
        (Some(nodes), Some(existing)) => {
            let error =
                ValueError::new("an external etcd has nodes of its own or exists, not both");
            let mark = error.hint("take one of the two out").at(existing);
            return vec![mark.related(nodes, "this is of nodes of its own")];
        }
        (Some(_), None) if external.count.is_some() => return Vec::new(),
        (None, Some(_)) => {
            // Servers of a cluster that somebody has made have them, and hand them on.
            let (servers, named) = (&spec.control_plane, files.into_iter().find_map(given));
            let needed =
                named.is_some() || (servers.adopted.is_empty() && servers.machines.is_empty());
            let missing = ["endpoints"]
                .into_iter()
                .chain(files.into_iter().filter(|_| needed));
            let missing: Vec<_> = missing.filter(|key| given(key).is_none()).collect();
            match missing.as_slice() {
                [] if external.endpoints.is_empty() => {
                    ValueError::new("an etcd that exists answers somewhere")
                        .hint("such as `endpoints: [https://192.0.2.7:2379]`")
                }
                [] => return Vec::new(),
                missing => ValueError::new(format!(
                    "an etcd that exists also needs `{}`",
                    missing.join("`, `")
                ))
                .hint("API servers show it a certificate, and know it by its CA"),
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
    fn endpoints_read_back_and_prove_who_they_are() {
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
