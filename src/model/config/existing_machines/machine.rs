//! One existing server: its entry in `cluster.yaml`, and its address in a plan.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::str::FromStr;

use camino::Utf8PathBuf;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use serde_json::json;

use crate::config::diagnostic::ValueError;
use crate::config::labels::node_labels;
use crate::config::lists::{entries, items, text, twice};
use crate::config::reader::Reader;
use crate::config::rule::{Rule, optional_word};
use crate::config::section::{Key, section};
use crate::config::ssh::{self, Destination, Jump, SshSpec};
use crate::config::yaml::{Node, Value};
use crate::config::{Architecture, Install, install};
use crate::name::{NameError, NodeName};

section! {
    /// An item of `machines` or `adopted`: `[USER@]ADDRESS[:PORT]`, or a map with these keys.
    #[derive(Deserialize)]
    MachineSpec::new(address: Ipv4Addr) {
        /// The server's address in the cluster, on any interface. `regent init --ssh` finds the one that reaches the
        /// other servers.
        address "address": Ipv4Addr = address, super::address().required("write the address at which the other nodes reach this server");
        /// The name of a host node. The default is the server's host name in lower case. It cannot be changed while the
        /// node is in the cluster.
        name "name": Option<NodeName> = None, install::node_name(), omit "Option::is_none",
            absent "its host name";
        /// Overrides the top-level `install`. `host` converts this one container node. A dedicated load balancer is
        /// converted only by this key.
        install "install": Option<Install> = None, optional_word(), omit "Option::is_none",
            absent "the top-level `install`";
        /// The server's CPU architecture. `regent init --ssh` and `regent adopt` write it. arm64 is untried on real
        /// servers.
        architecture "architecture": Architecture = Architecture::Amd64, install::architecture(), omit "Architecture::is_amd64";
        /// The SSH host name or address, if it differs from `address`. regent changes nothing on a host that does not
        /// have `address`.
        host "host": Option<String> = None, ssh::host(), omit "Option::is_none",
            absent "`address`";
        /// Overrides `ssh.user`.
        user "user": Option<String> = None, ssh::user(), omit "Option::is_none",
            absent "`ssh.user`";
        /// Overrides `ssh.port`.
        port "port": Option<u16> = None, ssh::port(), omit "Option::is_none",
            absent "`ssh.port`";
        /// Overrides `ssh.key`.
        key "key": Option<Utf8PathBuf> = None, ssh::key(), omit "Option::is_none",
            absent "`ssh.key`";
        /// Overrides `ssh.jump`.
        jump "jump": Option<Jump> = None, ssh::jump(), omit "Option::is_none",
            absent "`ssh.jump`";
        /// Labels for this Node. They are added to the role's labels, and take precedence over them.
        labels "labels": BTreeMap<String, String> = BTreeMap::new(), node_labels(), omit "BTreeMap::is_empty";
    }
}

/// The keys of a machine, as a section.
pub(in crate::config) static MACHINE: Key = Key::of::<MachineSpec>();

impl MachineSpec {
    /// Returns the server's address and SSH destination, with defaults from the `ssh` section.
    pub fn reached(&self, shared: &SshSpec) -> MachineAddress {
        let Self {
            address,
            host,
            user,
            port,
            key,
            jump,
            ..
        } = self.clone();
        let login = Destination {
            host: host.unwrap_or_else(|| address.to_string()),
            ssh: SshSpec {
                user,
                port,
                key,
                jump,
            }
            .or(shared),
        };
        MachineAddress { address, login }
    }
}

impl FromStr for MachineSpec {
    type Err = ValueError;
    fn from_str(text: &str) -> Result<Self, ValueError> {
        Ok(text
            .parse::<MachineAddress>()?
            .without_shared(&SshSpec::default()))
    }
}

/// A server's cluster address and SSH destination. Displays as the destination. `address` identifies the server.
#[derive(Debug, Clone, PartialEq, Eq, derive_more::Display)]
#[display("{login}")]
pub struct MachineAddress {
    /// The address at which the other nodes reach the server.
    pub address: Ipv4Addr,
    /// The SSH destination.
    pub login: Destination,
}

impl MachineAddress {
    /// Returns the SSH host, if it differs from the address.
    pub fn other_host(&self) -> Option<&str> {
        Some(&*self.login.host).filter(|host| *host != self.address.to_string())
    }

    /// Returns the entry for this server, without the settings that the `ssh` section provides.
    pub fn without_shared(&self, shared: &SshSpec) -> MachineSpec {
        let SshSpec {
            user,
            port,
            key,
            jump,
        } = self.login.ssh.clone();
        MachineSpec {
            host: self.other_host().map(str::to_owned),
            user: user.filter(|_| shared.user.is_none()),
            port: port.filter(|_| shared.port.is_none()),
            key: key.filter(|_| shared.key.is_none()),
            jump: jump.filter(|_| shared.jump.is_none()),
            ..MachineSpec::new(self.address)
        }
    }

    /// Returns the shortest entry for this server in a file with this `ssh` section.
    pub fn written(&self, shared: &SshSpec) -> serde_json::Value {
        let own = self.without_shared(shared);
        let word = own.reached(&SshSpec::default()).to_string();
        match word.parse().as_ref() == Ok(&own) {
            true => json!(word),
            false => json!(own),
        }
    }
}

impl FromStr for MachineAddress {
    type Err = ValueError;
    fn from_str(text: &str) -> Result<Self, ValueError> {
        let login: Destination = text.parse()?;
        let host = &login.host;
        let address = host.parse().map_err(|_| {
            ValueError::new(format!("`{host}` is not an IPv4 address")).hint(format!(
                "write the address at which the other nodes reach this server, or both: `{{address: 192.0.2.11, host: {host}}}`; `regent init --ssh` finds it"
            ))
        })?;
        Ok(Self { address, login })
    }
}

impl Serialize for MachineAddress {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.written(&SshSpec::default()).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for MachineAddress {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        match serde_json::Value::deserialize(deserializer)? {
            serde_json::Value::String(word) => word.parse().map_err(de::Error::custom),
            keys => MachineSpec::deserialize(keys)
                .map(|machine| machine.reached(&SshSpec::default()))
                .map_err(de::Error::custom),
        }
    }
}

fn schema() -> serde_json::Value {
    json!({"anyOf": [{"type": "string"}, {"$ref": "#/$defs/machine"}]})
}

/// Reads an item of the key at `path`.
fn read(reader: &mut Reader, path: &str, item: &Node) -> Option<MachineSpec> {
    if let Value::Mapping(_) = item.value {
        return Some(reader.item(path, item, MachineSpec::new(Ipv4Addr::UNSPECIFIED)));
    }
    reader.or_mark(path, item, text(item).and_then(str::parse))
}

/// The machines of a role.
pub(in crate::config) fn machines() -> Rule<Vec<MachineSpec>> {
    const EXAMPLE: &str = "[root@192.0.2.11, root@192.0.2.12]";
    let schema = json!({"type": "array", "items": schema(), "examples": [EXAMPLE]});
    Rule::items(schema, |reader, path, node| {
        let items = items(node, EXAMPLE)?.iter();
        Ok(items.filter_map(|item| read(reader, path, item)).collect())
    })
}

/// Adopted nodes: a map from Node name to machine.
pub(in crate::config) fn adopted() -> Rule<BTreeMap<NodeName, MachineSpec>> {
    let example = "{server1: root@192.0.2.11}";
    let schema = json!({"type": "object", "additionalProperties": schema(), "examples": [example]});
    Rule::items(schema, |reader, path, node| {
        let mut found = BTreeMap::new();
        for (key, item) in entries(node)? {
            let name = text(key).and_then(|text| match text.parse() {
                Ok(name) if found.contains_key(&name) => Err(twice(text)),
                name => name.map_err(|error: NameError| ValueError::new(error.to_string())),
            });
            let name = reader.or_mark(path, key, name);
            found.extend(name.zip(read(reader, path, item)));
        }
        Ok(found)
    })
}
