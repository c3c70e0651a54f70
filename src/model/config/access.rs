//! The keys that let the host reach a lab: `kubeconfig` and `ports`.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use serde::{Deserialize, Serialize};
use serde_json::json;

use super::diagnostic::{Mark, ValueError};
use super::lists::{fields, read_items, required};
use super::reader::Positions;
use super::rule::{Rule, switch};
use super::section::section;
use super::{ClusterSpec, Connect};
use crate::config::yaml::{Node, Value};
use crate::name::is_label;

/// The maximum number of entries in `ports`. Each takes a process.
const MAX_PORTS: usize = 64;

const EXAMPLE: &str = "[{hostPort: 8080, service: default/web, port: 80}]";

const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

section! {
    /// The lab's entry in your kubeconfig.
    #[derive(Default, Deserialize)]
    KubeconfigSpec::defaults() {
        /// With `true`, `regent up` adds the context `regent-NAME` to the kubeconfig of the user who runs it, also
        /// through `sudo`. Its server is on 127.0.0.1. Only for private labs.
        context "context": bool = false, switch();
        /// The port of that server. By default regent picks a free one from 20000 to 29999, and keeps it for the
        /// lab's life.
        port "port": Option<u16> = None, optional_port(), omit "Option::is_none",
            absent "a free one";
    }
}

impl KubeconfigSpec {
    pub(crate) fn is_default(&self) -> bool {
        *self == Self::defaults()
    }
}

/// An entry of `ports`: a TCP port of the host that leads into the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PortMapping {
    /// The port on the host.
    pub host_port: u16,
    /// The host's address to listen on.
    #[serde(default = "loopback", skip_serializing_if = "is_default_address")]
    pub address: IpAddr,
    /// The destination.
    #[serde(flatten)]
    pub target: PortTarget,
}

fn loopback() -> IpAddr {
    LOOPBACK
}

fn is_default_address(address: &IpAddr) -> bool {
    *address == LOOPBACK
}

/// The destination of a [`PortMapping`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged, rename_all_fields = "camelCase")]
pub enum PortTarget {
    /// A Service.
    Service {
        /// `NAMESPACE/NAME`.
        service: String,
        /// The number or name of its port. `None` means its only TCP port.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        port: Option<String>,
    },
    /// A port of any node that runs pods.
    Node {
        /// The port.
        node_port: u16,
    },
}

impl PortMapping {
    /// The host's address and port.
    pub fn listen(&self) -> SocketAddr {
        (self.address, self.host_port).into()
    }

    /// Whether the host cannot listen on both this mapping's address and `other`.
    fn collides_with(&self, other: SocketAddr) -> bool {
        let [own, theirs] = [self.address, other.ip()];
        let overlap = own == theirs || own.is_unspecified() || theirs.is_unspecified();
        self.host_port == other.port() && overlap
    }
}

impl fmt::Display for PortTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Service { service, port } => {
                write!(f, "Service {service}")?;
                port.iter().try_for_each(|port| write!(f, ", port {port}"))
            }
            Self::Node { node_port } => write!(f, "node port {node_port}"),
        }
    }
}

pub(super) fn port_schema() -> serde_json::Value {
    json!({"type": ["integer", "string"], "pattern": "^[1-9][0-9]*$", "minimum": 1, "maximum": u16::MAX})
}

fn optional_port() -> Rule<Option<u16>> {
    Rule::scalar(port_schema(), |scalar| port_number(scalar.text).map(Some))
}

/// The list of port mappings.
pub(super) fn ports() -> Rule<Vec<PortMapping>> {
    let item = json!({
        "type": "object",
        "properties": {
            "hostPort": port_schema(),
            "address": {"type": "string"},
            "service": {"type": "string"},
            "port": {"type": ["integer", "string"]},
            "nodePort": port_schema(),
            "protocol": {"enum": ["TCP", "tcp"]},
        },
        "required": ["hostPort"],
        "additionalProperties": false,
    });
    let schema =
        json!({"type": "array", "items": item, "maxItems": MAX_PORTS, "examples": [EXAMPLE]});
    Rule::new(schema, |node| {
        let mut taken = Vec::new();
        let mappings = read_items(node, EXAMPLE, |item| {
            let mapping = read_mapping(item)?;
            if taken.iter().any(|other| mapping.collides_with(*other)) {
                let message = format!("host port {} is used twice", mapping.host_port);
                return Err(ValueError::new(message).hint("give each entry its own `hostPort`"));
            }
            taken.push(mapping.listen());
            Ok(mapping)
        })?;
        if mappings.len() > MAX_PORTS {
            let error = ValueError::new(format!("has more than {MAX_PORTS} entries"));
            let hint = "map one port to an ingress controller, and route from there";
            return Err(vec![(error.hint(hint), node.span.clone())]);
        }
        Ok(mappings)
    })
}

fn read_mapping(item: &Node) -> Result<PortMapping, ValueError> {
    const KEYS: [&str; 6] = [
        "hostPort", "address", "service", "port", "nodePort", "protocol",
    ];
    const FORMS: &str = "write `{hostPort: 8080, service: default/web, port: 80}` or `{hostPort: 8080, nodePort: 30080}`";
    let wrong = |message: &str| ValueError::new(message).hint(FORMS);
    let Value::Mapping(entries) = &item.value else {
        return Err(wrong("each entry must be a map"));
    };
    let [host_port, address, service, port, node_port, protocol] = fields(entries, KEYS)?;
    if let Some(protocol) = protocol.filter(|it| !it.eq_ignore_ascii_case("tcp")) {
        let error = ValueError::new(format!("only TCP can be mapped, not `{protocol}`"));
        return Err(
            error.hint("for UDP, run the client in the lab's network: `regent exec -- COMMAND`")
        );
    }
    let target = match (service, port, node_port) {
        (Some(service), port, None) => PortTarget::Service {
            service: service_name(service)?,
            port: port.map(service_port).transpose()?,
        },
        (None, None, Some(port)) => PortTarget::Node {
            node_port: port_number(port)?,
        },
        (None, _, None) => return Err(wrong("an entry needs `service` or `nodePort`")),
        (_, _, Some(_)) => return Err(wrong("`nodePort` cannot go with `service` or `port`")),
    };
    Ok(PortMapping {
        host_port: port_number(required(host_port, "hostPort")?)?,
        address: address.map_or(Ok(LOOPBACK), listen_address)?,
        target,
    })
}

fn port_number(text: &str) -> Result<u16, ValueError> {
    // YAML 1.1 reads a leading zero as octal, and Rust accepts a plus sign.
    let number = text.parse().ok().filter(|_| !text.starts_with(['0', '+']));
    number.ok_or_else(|| {
        ValueError::new(format!("`{text}` is not a port")).hint("write a number from 1 to 65535")
    })
}

fn listen_address(text: &str) -> Result<IpAddr, ValueError> {
    match text {
        "localhost" => Ok(LOOPBACK),
        _ => text.parse().map_err(|_| {
            ValueError::new(format!("`{text}` is not an IP address"))
                .hint("write one of the host's addresses, or `0.0.0.0` for all of them")
        }),
    }
}

/// Reads `[NAMESPACE/]NAME`.
fn service_name(text: &str) -> Result<String, ValueError> {
    let (namespace, name) = text.split_once('/').unwrap_or(("default", text));
    let hint =
        "write `NAMESPACE/NAME`, or `NAME` for the namespace `default`; the port goes into `port`";
    if matches!(namespace, "svc" | "service") {
        let message = format!("`{text}` is kubectl's notation, which names no namespace");
        return Err(ValueError::new(message).hint(hint));
    }
    match is_label(namespace) && is_label(name) {
        true => Ok(format!("{namespace}/{name}")),
        false => Err(ValueError::new(format!("`{text}` is not the name of a Service")).hint(hint)),
    }
}

/// Reads the number or the name of a Service's port.
fn service_port(text: &str) -> Result<String, ValueError> {
    if !(is_label(text) && text.contains(|c: char| c.is_ascii_lowercase())) {
        port_number(text)?;
    }
    Ok(text.to_owned())
}

/// Refuses the keys outside a private lab, and a port that both keys use.
pub(super) fn check(spec: &ClusterSpec, at: &Positions) -> Vec<Mark> {
    const PORT: &str = "kubeconfig.port";
    let KubeconfigSpec { context, port } = spec.kubeconfig;
    let mut marks = Vec::new();
    let used = [
        ("kubeconfig.context", context),
        ("ports", !spec.ports.is_empty()),
    ];
    for (key, _) in used.into_iter().filter(|(_, used)| *used) {
        let place = match spec.connect() {
            Connect::Private => continue,
            Connect::Machines => "on servers".to_owned(),
            libvirt => format!("in the libvirt at {libvirt}"),
        };
        let message = format!("`{key}` needs a private lab, and these nodes run {place}");
        let hint =
            "remove the key; `regent kubeconfig` prints a kubeconfig for the cluster's own address";
        marks.extend(
            at.of(key)
                .map(|span| ValueError::new(message).hint(hint).at(span)),
        );
    }
    let Some((port, span)) = port.zip(at.of(PORT)) else {
        return marks;
    };
    let server = (LOOPBACK, port).into();
    if !context && !at.is_wrong("kubeconfig.context") {
        let error = ValueError::new(format!("`{PORT}` has no effect without `context: true`"));
        marks.push(error.hint("add it, or remove the port").at(span).warning());
    } else if spec.ports.iter().any(|it| it.collides_with(server)) {
        let error = ValueError::new(format!("port {port} is also a `hostPort` in `ports`"));
        marks.push(error.hint("change one of the two").at(span));
    }
    marks
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::testing::{assert_refused, spec};

    #[test]
    fn mappings_are_read_and_survive_the_record() {
        let ports = spec(
            "ports:\n- {hostPort: 8080, service: web}\n- {hostPort: '81', service: shop/db, port: sql, protocol: TCP}\n\
             - {hostPort: 82, nodePort: 30080, address: '::'}",
        );
        let ports = ports.ports;
        let shown = ports
            .iter()
            .map(|it| format!("{} {}", it.listen(), it.target));
        assert_eq!(
            shown.collect::<Vec<_>>(),
            [
                "127.0.0.1:8080 Service default/web",
                "127.0.0.1:81 Service shop/db, port sql",
                "[::]:82 node port 30080"
            ]
        );
        let stored = serde_json::to_string(&ports).unwrap();
        assert_eq!(
            serde_json::from_str::<Vec<PortMapping>>(&stored).unwrap(),
            ports
        );
    }

    #[test]
    fn mistakes_are_named() {
        for (entries, message) in [
            ("'8080:80'", "must be a map"),
            ("{hostPort: 80}", "needs `service` or `nodePort`"),
            ("{service: web}", "`hostPort` is missing"),
            ("{hostPort: 0, service: web}", "not a port"),
            ("{hostPort: 65536, service: web}", "not a port"),
            ("{hostPort: 80, service: web, port: 0}", "not a port"),
            ("{hostPort: 80, service: 'web:80'}", "not the name"),
            ("{hostPort: 80, service: svc/web}", "kubectl's notation"),
            (
                "{hostPort: 80, service: web, nodePort: 1}",
                "cannot go with",
            ),
            ("{hostPort: 80, nodePort: 1, protocol: UDP}", "only TCP"),
            ("{hostPort: 80, nodePort: 1, address: all}", "not an IP"),
            (
                "{hostPort: 80, nodePort: 1}, {hostPort: 80, nodePort: 2, address: 0.0.0.0}",
                "used twice",
            ),
        ] {
            assert_refused(&format!("ports: [{entries}]"), message);
        }
        let same_port =
            "ports: [{hostPort: 80, nodePort: 1}]\nkubeconfig: {context: true, port: 80}";
        assert_refused(same_port, "also a `hostPort`");
        let shared = "kubeconfig: {context: true}\nhypervisor: {connect: 'lxc:///system'}";
        assert_refused(shared, "needs a private lab");
    }

    proptest! {
        #![proptest_config(regent_testing::seeded(38))]

        /// The name becomes part of a request's path.
        #[test]
        fn an_accepted_service_is_two_labels(text in "[a-cA/.:% -]{0,6}") {
            if let Ok(service) = service_name(&text) {
                let parts: Vec<_> = service.split('/').collect();
                prop_assert!(parts.len() == 2 && parts.iter().all(|part| is_label(part)));
                prop_assert_eq!(service_name(&service).unwrap(), service);
            }
        }
    }
}
