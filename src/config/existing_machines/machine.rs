//! One machine that exists: as the file has it, and as a plan does.

use std::collections::BTreeMap;
use std::fmt;
use std::net::Ipv4Addr;
use std::str::FromStr;

use camino::Utf8PathBuf;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use serde_json::json;

use crate::config::diagnostic::ValueError;
use crate::config::labels::node_labels;
use crate::config::lists::{entries, text, twice};
use crate::config::reader::Reader;
use crate::config::rule::{Rule, nested};
use crate::config::section::{Key, Section, section};
use crate::config::ssh::{self, Destination, Jump, SshSpec};
use crate::config::yaml::{Node, Value};
use crate::name::{NameError, NodeName};

section! {
    /// An item of `machines` or `adopted`: `[USER@]ADDRESS[:PORT]`, or a map with these keys.
    #[derive(Deserialize)]
    MachineSpec::new(address: Ipv4Addr) {
        /// The address that the cluster uses, of whichever interface. `regent init --ssh` finds the one that reaches the others.
        address "address": Ipv4Addr = address, super::address().required("write the one by which the other nodes know it");
        /// Where `ssh` logs in, if not there: a name, or the address of another interface. Nothing is done on a host that lacks `address`.
        host "host": Option<String> = None, ssh::host(), omit "Option::is_none";
        /// In the place of `ssh.user`.
        user "user": Option<String> = None, ssh::user(), omit "Option::is_none";
        /// In the place of `ssh.port`.
        port "port": Option<u16> = None, ssh::port(), omit "Option::is_none";
        /// In the place of `ssh.key`.
        key "key": Option<Utf8PathBuf> = None, ssh::key(), omit "Option::is_none";
        /// In the place of `ssh.jump`.
        jump "jump": Option<Jump> = None, ssh::jump(), omit "Option::is_none";
        /// Labels of its Node, beside its role's, and before them where both have a key.
        labels "labels": BTreeMap<String, String> = BTreeMap::new(), node_labels(), omit "BTreeMap::is_empty";
    }
}

/// The keys of a machine, as if they were a section's.
pub(in crate::config) static MACHINE: Key = Key {
    name: "",
    doc: MachineSpec::ABOUT,
    what: || nested::<MachineSpec>().what,
};

impl MachineSpec {
    /// Where it is, in a file that says this of all machines.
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
        Ok(text.parse::<MachineAddress>()?.beside(&SshSpec::default()))
    }
}

/// Where a machine is, for the cluster and for `ssh`. Displays as the latter. It is the same machine for as long as it has the same `address`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MachineAddress {
    /// By which the other nodes know it.
    pub address: Ipv4Addr,
    /// How it is logged in to.
    pub login: Destination,
}

impl MachineAddress {
    /// Where `ssh` goes, if that is not its address.
    pub fn other_host(&self) -> Option<&str> {
        Some(&*self.login.host).filter(|host| *host != self.address.to_string())
    }

    /// What a file has to say of it that says this of all machines, itself included.
    fn beside(&self, shared: &SshSpec) -> MachineSpec {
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

    /// The shortest way to write it in a file that says this of all machines, itself included.
    pub fn written(&self, shared: &SshSpec) -> serde_json::Value {
        let own = self.beside(shared);
        let word = own.reached(&SshSpec::default()).to_string();
        match word.parse().as_ref() == Ok(&own) {
            true => json!(word),
            false => json!(own),
        }
    }
}

impl fmt::Display for MachineAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.login.fmt(f)
    }
}

impl FromStr for MachineAddress {
    type Err = ValueError;
    fn from_str(text: &str) -> Result<Self, ValueError> {
        let login: Destination = text.parse()?;
        let host = &login.host;
        let address = host.parse().map_err(|_| {
            ValueError::new(format!("`{host}` is no IPv4 address")).hint(format!(
                "write the one by which the other nodes know it, or both: `{{address: 192.0.2.11, host: {host}}}`; `regent init --ssh` finds it"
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
        let Value::Sequence(items) = &node.value else {
            let error = ValueError::new("must be a list").hint(format!("such as `{EXAMPLE}`"));
            return Err(vec![(error, node.span.clone())]);
        };
        let items = items.iter();
        Ok(items.filter_map(|item| read(reader, path, item)).collect())
    })
}

/// Nodes that somebody else has set up: each by its name, with its machine.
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
