//! SSH settings for servers. Anything that `cluster.yaml` leaves unset comes from the user's SSH configuration.

use std::fmt;
use std::net::Ipv6Addr;
use std::str::FromStr;

use camino::Utf8PathBuf;
use serde_json::json;

use super::diagnostic::ValueError;
use super::remote::{self, parse_place};
use super::rule::{Rule, optional, serde_as_text};
use super::section::section;

section! {
    /// SSH settings for existing servers.
    #[derive(Default)]
    SshSpec::defaults() {
        /// The login user: root, or a user with passwordless `sudo`.
        user "user": Option<String> = None, user(), omit "Option::is_none",
            absent "as for your `ssh`";
        /// The SSH port.
        port "port": Option<u16> = None, port(), omit "Option::is_none",
            absent "as for your `ssh`";
        /// The SSH identity file for servers and jump hosts, relative to this file. By default `ssh` uses its agent and
        /// its default keys.
        key "key": Option<Utf8PathBuf> = None, key(), omit "Option::is_none",
            absent "as for your `ssh`";
        /// Jump hosts in `ProxyJump` syntax: a comma-separated list of `[USER@]HOST[:PORT]`, or `none`.
        jump "jump": Option<Jump> = None, jump(), omit "Option::is_none",
            absent "as for your `ssh`";
    }
}

impl SshSpec {
    /// Whether no value is set.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Fills unset values from `other`.
    pub fn or(self, other: &Self) -> Self {
        Self {
            user: self.user.or_else(|| other.user.clone()),
            port: self.port.or(other.port),
            key: self.key.or_else(|| other.key.clone()),
            jump: self.jump.or_else(|| other.jump.clone()),
        }
    }

    /// Returns the settings that all share. The user is left out, because `USER@ADDRESS` is just as short.
    pub fn shared_by<'a>(all: impl IntoIterator<Item = &'a Self>) -> Self {
        let shared = all.into_iter().cloned().reduce(|one, other| Self {
            user: None,
            port: one.port.filter(|port| Some(*port) == other.port),
            key: one.key.filter(|key| Some(key) == other.key.as_ref()),
            jump: one.jump.filter(|jump| Some(jump) == other.jump.as_ref()),
        });
        Self {
            user: None,
            ..shared.unwrap_or_default()
        }
    }
}

/// An SSH destination. Its text form is `[USER@]HOST[:PORT]`, without the key and jump hosts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Destination {
    /// A host name or address, validated so that neither a shell nor `ssh` can misread it.
    pub host: String,
    /// The other SSH settings.
    pub ssh: SshSpec,
}

impl Destination {
    /// Fills unset settings from `other`.
    pub fn or(&self, other: &SshSpec) -> Self {
        Self {
            host: self.host.clone(),
            ssh: self.ssh.clone().or(other),
        }
    }
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let host = &self.host;
        if let Some(user) = &self.ssh.user {
            write!(f, "{user}@")?;
        }
        match self.ssh.port {
            None => f.write_str(host),
            Some(port) if host.contains(':') => write!(f, "[{host}]:{port}"),
            Some(port) => write!(f, "{host}:{port}"),
        }
    }
}

impl FromStr for Destination {
    type Err = ValueError;
    fn from_str(text: &str) -> Result<Self, ValueError> {
        let text = text.strip_prefix("ssh://").unwrap_or(text);
        let (user, place) = match text.rsplit_once('@') {
            Some((user, place)) => (Some(parse_user(user)?), place),
            None => (None, text),
        };
        let (host, port) = match place.parse::<Ipv6Addr>() {
            Ok(_) => (place.to_owned(), None),
            Err(_) => {
                parse_place(place).map_err(|error| error.hint("write `[USER@]HOST[:PORT]`"))?
            }
        };
        let ssh = SshSpec {
            user,
            port,
            ..SshSpec::default()
        };
        Ok(Self { host, ssh })
    }
}

/// The jump hosts on the way to a machine, the nearest first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Jump(pub Vec<Destination>);

impl fmt::Display for Jump {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hosts: Vec<_> = self.0.iter().map(ToString::to_string).collect();
        match hosts.is_empty() {
            true => f.write_str("none"),
            false => f.write_str(&hosts.join(",")),
        }
    }
}

impl FromStr for Jump {
    type Err = ValueError;
    fn from_str(text: &str) -> Result<Self, ValueError> {
        // Each hop nests a command in the next one, which adds a level of quoting.
        const MOST: usize = 4;
        let hosts = text.split(',').filter(|_| text != "none");
        let hosts = hosts.map(|host| host.trim().parse());
        let hosts: Vec<_> = hosts.collect::<Result<_, _>>()?;
        if hosts.len() > MOST {
            let error = ValueError::new(format!("at most {MOST} jump hosts are supported"));
            return Err(error.hint("use `ProxyJump` in ~/.ssh/config for a longer chain"));
        }
        Ok(Self(hosts))
    }
}

serde_as_text!(Jump, "a list of jump hosts");

/// Parses a user name. A directory user's name includes a domain: `me@example.org`.
fn parse_user(text: &str) -> Result<String, ValueError> {
    // Do not split a password, so that no part of it reaches the error.
    let parts = text.splitn(if text.contains(':') { 1 } else { 2 }, '@');
    let parts: Result<Vec<_>, _> = parts.map(remote::parse_user).collect();
    Ok(parts?.join("@"))
}

pub(super) fn host() -> Rule<Option<String>> {
    optional("server1.example.org", |text| match text.parse() {
        Ok(Destination { host, ssh }) if ssh.is_empty() => Ok(host),
        // The error omits the text, which may contain a password.
        _ => Err(ValueError::new("this is not a host name or IP address")
            .hint("set `user` and `port` as separate keys")),
    })
}

pub(super) fn user() -> Rule<Option<String>> {
    optional("admin", |text| {
        parse_user(text).map_err(|error| error.hint("such as `admin`"))
    })
}

pub(super) fn port() -> Rule<Option<u16>> {
    let schema = json!({"type": ["integer", "string"], "pattern": "^[0-9]+$", "minimum": 1, "maximum": u16::MAX});
    Rule::scalar(schema, |scalar| match scalar.text.parse() {
        Ok(port @ 1..) => Ok(Some(port)),
        _ => Err(ValueError::new(format!("`{}` is not a port", scalar.text))
            .hint("write a number from 1 to 65535")),
    })
}

pub(super) fn key() -> Rule<Option<Utf8PathBuf>> {
    optional("keys/prod", |text| {
        match text.is_empty() || text.starts_with("-----") || text.contains(char::is_control) {
            true => Err(ValueError::new("this is not a file path")
                .hint("write the path of the key file, relative to this file")),
            false => Ok(text.into()),
        }
    })
}

pub(super) fn jump() -> Rule<Option<Jump>> {
    optional("ops@bastion.example.org", str::parse)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jump_hosts_use_ssh_syntax_and_refuse_shell_characters() {
        for text in [
            "none",
            "gate",
            "me@example.org@gate",
            "a,ops@b.example.org:2222",
            "2001:db8::1",
            "ops@[2001:db8::1]:22",
        ] {
            assert_eq!(text.parse::<Jump>().unwrap().to_string(), text);
        }
        for text in [
            "",
            "a,",
            "-oProxyCommand=x",
            "a b",
            "$(id)",
            "%h",
            "a:0",
            "a,b,c,d,e",
        ] {
            text.parse::<Jump>().unwrap_err();
        }
    }
}
