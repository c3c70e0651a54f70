//! Reads the nodes' SSH settings from an Ansible inventory. `ansible-inventory` resolves its groups, ranges and
//! plugins.

use std::collections::BTreeMap;
use std::io;
use std::net::Ipv4Addr;
use std::process::Stdio;
use std::time::Duration;

use camino::{Utf8Path, Utf8PathBuf};
use regent_model::config::{Destination, Jump, MachineAddress, SshSpec, ValueError};
use serde_json::Value;
use tokio::process::Command;

/// An inventory plugin may query a cloud.
const ANSIBLE_TIMEOUT: Duration = Duration::from_secs(120);

/// The SSH settings of a cluster's nodes.
#[derive(Debug, Clone, Default)]
pub struct Inventory {
    /// The variables of each host.
    hosts: BTreeMap<String, Value>,
    /// The hosts of each group, those of its child groups included, in the inventory's order.
    groups: BTreeMap<String, Vec<String>>,
    /// The user's settings for all hosts, which take precedence.
    given: SshSpec,
}

/// Why an inventory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum InventoryError {
    /// The file does not exist.
    #[error("the inventory {0} does not exist")]
    Missing(Utf8PathBuf),
    /// `ansible-inventory` is not installed, or timed out.
    #[error("cannot run ansible-inventory on {0}")]
    Ansible(Utf8PathBuf, #[source] io::Error),
    /// Ansible found no host. Holds its message.
    #[error("the inventory {0} has no hosts: {1}")]
    Empty(Utf8PathBuf, String),
    /// A host has a setting that cannot be passed to `ssh`.
    #[error("inventory host {host}: {why}")]
    Host {
        /// The host's name in the inventory.
        host: String,
        /// What is wrong.
        why: String,
    },
}

impl Inventory {
    /// Reads the output of `ansible-inventory --list`, or runs that command on any other inventory. Without a path,
    /// only the `given` settings apply.
    ///
    /// # Errors
    /// When the inventory does not exist or has no host, or Ansible is needed and missing.
    pub async fn read(path: Option<&Utf8Path>, given: SshSpec) -> Result<Self, InventoryError> {
        let inventory = match path {
            None => Self::default(),
            // With a comma it is a list of hosts to Ansible.
            Some(path) if !path.exists() && !path.as_str().contains(',') => {
                return Err(InventoryError::Missing(path.to_owned()));
            }
            Some(path) => match parse(&regent_model::file::read_document(path).unwrap_or_default())
            {
                Some(inventory) => inventory,
                None => listed(path).await?,
            },
        };
        Ok(Self { given, ..inventory })
    }

    /// Each group's name and hosts.
    pub(super) fn groups(&self) -> impl Iterator<Item = (&str, &[String])> {
        let groups = self.groups.iter();
        groups.map(|(name, hosts)| (name.as_str(), hosts.as_slice()))
    }

    /// A host's variables.
    pub(super) fn variables(&self, host: &str) -> &Value {
        self.hosts.get(host).unwrap_or(&Value::Null)
    }

    /// The server of a Node. A Node that is not in the inventory is reached at its address with the `otherwise`
    /// settings. These also supply the user if the inventory names none.
    ///
    /// # Errors
    /// When the host has a setting that only Ansible can evaluate, such as a template.
    pub(super) fn machine(
        &self,
        name: &str,
        address: Ipv4Addr,
        otherwise: &SshSpec,
    ) -> Result<MachineAddress, InventoryError> {
        let login = match self.host(name, address) {
            Some((host, variables)) => {
                let mut way = self.destination_of(host, variables)?;
                // The user may be set in Ansible's own configuration, which regent does not read.
                way.ssh.user = way.ssh.user.or_else(|| otherwise.user.clone());
                way
            }
            None => Destination {
                host: address.to_string(),
                ssh: self.given.clone().or(otherwise),
            },
        };
        Ok(MachineAddress { address, login })
    }

    /// The SSH settings for a host that the user names, completed from the inventory.
    ///
    /// # Errors
    /// When the host has a setting that only Ansible can evaluate.
    pub fn destination_for(&self, named: &Destination) -> Result<Destination, InventoryError> {
        let found = self.hosts.get_key_value(&named.host);
        let Some((host, variables)) = found.or_else(|| self.at(&named.host)) else {
            return Ok(named.or(&self.given));
        };
        let mut way = self.destination_of(host, variables)?;
        way.ssh = named.ssh.clone().or(&way.ssh);
        Ok(way)
    }

    pub(super) fn destination_of(
        &self,
        host: &str,
        variables: &Value,
    ) -> Result<Destination, InventoryError> {
        let (way, host) = (self.login(host, variables), host.to_owned());
        way.map_err(|why| InventoryError::Host { host, why })
    }

    /// The host at an address, if there is exactly one: several may share it on different ports. `ip` is Kubespray's
    /// variable.
    fn at(&self, address: &str) -> Option<(&String, &Value)> {
        let mut there = self.hosts.iter().filter(|(host, variables)| {
            let mut named = ["ansible_host", "ansible_ssh_host", "ip"].into_iter();
            *host == address || named.any(|key| text(&variables[key]).as_deref() == Some(address))
        });
        there.next().filter(|_| there.next().is_none())
    }

    /// The host that has a Node's name, else its address, else the first part of its name.
    fn host(&self, name: &str, address: Ipv4Addr) -> Option<(&String, &Value)> {
        let is_like =
            |(host, _): &(&String, &Value)| host.split('.').next() == name.split('.').next();
        let mut like = self.hosts.iter().filter(is_like);
        let only = like.next().filter(|_| like.next().is_none());
        let named = self.hosts.get_key_value(name);
        named.or_else(|| self.at(&address.to_string())).or(only)
    }

    /// Reads the variables of Ansible's `ssh` connection plugin, each of which has two names.
    fn login(&self, host: &str, variables: &Value) -> Result<Destination, String> {
        let variable = |what: &str| {
            let mut names = ["ansible_ssh_", "ansible_"].into_iter();
            match names.find_map(|prefix| text(&variables[format!("{prefix}{what}")])) {
                Some(text) if text.contains("{{") => Err(format!(
                    "its {what} is a template, which regent cannot evaluate"
                )),
                text => Ok(text),
            }
        };
        let mut ssh = self.given.clone();
        if let (None, Some(key)) = (&ssh.key, variable("private_key_file").transpose()) {
            // Ansible resolves the path against the working directory.
            ssh.key = Some(regent_model::file::key_path(".".into(), key?.as_ref()));
        }
        if ssh.jump.is_none() {
            let arguments = [
                variable("args")?,
                variable("common_args")?,
                variable("extra_args")?,
            ];
            ssh.jump = jump(&arguments.map(Option::unwrap_or_default).join(" "))?;
        }
        let port = |port: String| match port.parse() {
            Ok(0) | Err(_) => Err(format!("`{port}` is not a port")),
            Ok(port) => Ok(port),
        };
        ssh.port = variable("port")?.map(port).transpose()?;
        let user = variable("user")?.map_or(String::new(), |user| user + "@");
        let place = (user + variable("host")?.as_deref().unwrap_or(host)).parse();
        let place: Destination = place.map_err(|error: ValueError| error.to_string())?;
        Ok(place.or(&ssh))
    }
}

async fn listed(path: &Utf8Path) -> Result<Inventory, InventoryError> {
    let mut command = Command::new("ansible-inventory");
    command.arg("--list").arg(format!("--inventory={path}"));
    let output = command.stdin(Stdio::null()).kill_on_drop(true).output();
    let output = tokio::time::timeout(ANSIBLE_TIMEOUT, output).await;
    let output = output.unwrap_or_else(|late| Err(late.into()));
    let output = output.map_err(|error| InventoryError::Ansible(path.to_owned(), error))?;
    // Ansible exits with 0 even if it parsed nothing. Only its first line is shown: the rest may quote a password from
    // the file.
    parse(&output.stdout).ok_or_else(|| {
        let stderr = String::from_utf8_lossy(&output.stderr);
        let first = stderr
            .lines()
            .next()
            .unwrap_or("ansible-inventory listed none");
        InventoryError::Empty(path.to_owned(), first.to_owned())
    })
}

/// Parses the output of `ansible-inventory --list`. A host without variables appears only in its groups.
pub(super) fn parse(list: &[u8]) -> Option<Inventory> {
    let list: BTreeMap<String, Value> = serde_json::from_slice(list).ok()?;
    let variables = &list.get("_meta")?["hostvars"];
    let grouped = list.values().filter_map(|group| group["hosts"].as_array());
    let names = grouped.flatten().filter_map(text);
    let hosts = names.map(|name| (name.clone(), variables[name].clone()));
    let groups = list.keys().filter(|name| *name != "_meta");
    let inventory = Inventory {
        hosts: hosts.collect(),
        groups: groups.map(|it| (it.clone(), members(&list, it))).collect(),
        given: SshSpec::default(),
    };
    (!inventory.hosts.is_empty()).then_some(inventory)
}

/// The hosts of a group and of its descendants.
fn members(list: &BTreeMap<String, Value>, group: &str) -> Vec<String> {
    let (mut hosts, mut groups, mut next) = (Vec::new(), vec![group.to_owned()], 0);
    while let Some(name) = groups.get(next) {
        let group = list.get(name).unwrap_or(&Value::Null);
        let names = |key: &str| group[key].as_array().into_iter().flatten().filter_map(text);
        hosts.extend(names("hosts"));
        for child in names("children") {
            if !groups.contains(&child) {
                groups.push(child);
            }
        }
        next += 1;
    }
    hosts
}

fn text(value: &Value) -> Option<String> {
    match value.get("__ansible_unsafe").unwrap_or(value) {
        Value::String(text) => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        _ => None,
    }
}

/// The jump hosts among arguments of `ssh`: by `-J`, by `ProxyJump`, or by a `ProxyCommand` that is no more than `ssh
/// -W %h:%p HOST`.
fn jump(arguments: &str) -> Result<Option<Jump>, String> {
    let unknown =
        || "regent cannot interpret its SSH arguments; name the jump host with `--jump`".to_owned();
    let mut words = shlex::split(arguments).ok_or_else(unknown)?.into_iter();
    while let Some(word) = words.next() {
        let mut value = |attached: &str| match attached {
            "" => words.next().unwrap_or_default(),
            _ => attached.to_owned(),
        };
        let option = match word.split_at_checked(2) {
            Some(("-o", option)) => value(option),
            Some(("-J", hosts)) => format!("ProxyJump {}", value(hosts)),
            Some(("-F", _)) => return Err(unknown()),
            _ => continue,
        };
        let mut parts = option
            .split([' ', '='])
            .filter(|word| !["", "-q"].contains(word));
        let name = parts.next().unwrap_or_default().to_lowercase();
        match (&*name, &*parts.collect::<Vec<_>>()) {
            ("proxyjump", [hosts])
            | ("proxycommand", ["ssh", "-W", "%h:%p", hosts] | ["ssh", hosts, "-W", "%h:%p"]) => {
                return hosts.parse().map(Some).map_err(|_| unknown());
            }
            ("proxyjump" | "proxycommand", _) => return Err(unknown()),
            _ => {}
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn found(name: &str, host: &str, variables: Value, given: SshSpec) -> Result<Value, String> {
        let list = json!({
            "_meta": { "hostvars": { host: variables, "db": { "ansible_host": "{{ other }}" } } },
            "all": { "children": ["nodes"] },
            "nodes": { "hosts": [host, "db", "twin.a", "twin.b"] },
        });
        let parsed = parse(list.to_string().as_bytes()).unwrap();
        let inventory = Inventory { given, ..parsed };
        let machine = inventory.machine(name, Ipv4Addr::new(10, 0, 0, 1), &SshSpec::default());
        machine
            .map(|one| json!(one))
            .map_err(|error| error.to_string())
    }

    #[test]
    fn a_node_is_found_by_its_name_or_by_its_address() {
        let at = |host| json!({ "address": "10.0.0.1", "host": host });
        for (name, host, variables, wanted) in [
            ("a", "a", json!(null), at("a")),
            ("a", "a.example.org", json!(null), at("a.example.org")),
            (
                "a",
                "b",
                json!({ "ip": "10.0.0.1", "ansible_host": "c" }),
                at("c"),
            ),
            (
                "a",
                "10.0.0.1",
                json!({ "ansible_ssh_user": "u", "ansible_port": 2 }),
                json!("u@10.0.0.1:2"),
            ),
            ("a", "b", json!({ "ansible_user": "u" }), json!("10.0.0.1")),
            ("twin", "b", json!(null), json!("10.0.0.1")),
        ] {
            assert_eq!(found(name, host, variables, SshSpec::default()), Ok(wanted));
        }
    }

    #[test]
    fn user_options_and_inventory_are_merged() {
        let variables = json!({ "ansible_host": "10.0.0.1", "ansible_port": 2 });
        let inventory = Inventory {
            hosts: [("a".to_owned(), variables)].into(),
            ..Inventory::default()
        };
        let through = inventory
            .destination_for(&"u@10.0.0.1".parse().unwrap())
            .unwrap();
        assert_eq!(through.to_string(), "u@10.0.0.1:2");
        let machine = inventory.machine("a", Ipv4Addr::new(10, 0, 0, 1), &through.ssh);
        assert_eq!(machine.unwrap().login, through);
    }

    #[test]
    fn templates_are_refused_unless_overridden() {
        let key = json!({ "ansible_ssh_private_key_file": "{{ home }}/key" });
        let refused = found("a", "a", key.clone(), SshSpec::default());
        assert_eq!(
            refused.unwrap_err(),
            "inventory host a: its private_key_file is a template, which regent cannot evaluate"
        );
        let given = SshSpec {
            key: Some("/key".into()),
            ..SshSpec::default()
        };
        assert_eq!(found("a", "a", key, given).unwrap()["key"], "/key");
        let option = json!({ "ansible_host": "-oProxyCommand=id" });
        for wrong in [option, json!({ "ansible_port": 0 })] {
            found("a", "a", wrong, SshSpec::default()).unwrap_err();
        }
    }

    #[tokio::test]
    async fn a_mistyped_path_is_not_blamed_on_ansible() {
        let read = Inventory::read(Some("hots.ini".into()), SshSpec::default()).await;
        assert_eq!(
            read.unwrap_err().to_string(),
            "the inventory hots.ini does not exist"
        );
    }

    #[test]
    fn a_jump_host_is_found_among_arguments_and_never_guessed() {
        for arguments in [
            "-J ops@gate",
            "-Jops@gate",
            "-o proxyjump=ops@gate",
            "-o StrictHostKeyChecking=no -oProxyJump=ops@gate -C",
            "-o ProxyCommand=\"ssh -W %h:%p -q ops@gate\"",
            "-o 'ProxyCommand ssh ops@gate -W %h:%p' -o ForwardAgent=yes",
        ] {
            assert_eq!(jump(arguments), Ok("ops@gate".parse().ok()), "{arguments}");
        }
        assert_eq!(jump("-o ForwardAgent=yes"), Ok(None));
        jump("-o ProxyCommand='nc -x socks %h %p'").unwrap_err();
        jump("-o ProxyCommand='ssh -W %h:%p gate -p 2222'").unwrap_err();
    }
}
