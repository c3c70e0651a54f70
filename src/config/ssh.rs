//! How `ssh` gets to a machine that exists. What the file does not say of that, the user's configuration of `ssh` does.

use std::fmt;
use std::net::Ipv6Addr;
use std::str::FromStr;

use camino::Utf8PathBuf;
use serde_json::json;

use super::diagnostic::ValueError;
use super::remote::{self, parse_place};
use super::rule::{Rule, serde_as_spelt};
use super::section::section;

section! {
    /// How regent logs in to machines that exist.
    #[derive(Default)]
    SshSpec::defaults() {
        /// root, or somebody who has `sudo` without a password.
        user "user": Option<String> = None, user(), omit "Option::is_none";
        /// The port of their SSH servers.
        port "port": Option<u16> = None, port(), omit "Option::is_none";
        /// A private key, relative to the file; jump hosts are shown it too. Without one `ssh` takes its agent's, or its usual ones.
        key "key": Option<Utf8PathBuf> = None, key(), omit "Option::is_none";
        /// Jump hosts, as `ProxyJump` has them: `[USER@]HOST[:PORT]`, several with commas between them, or `none`.
        jump "jump": Option<Jump> = None, jump(), omit "Option::is_none";
    }
}

impl SshSpec {
    /// Whether it says nothing.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// What it says, and else what `other` does.
    pub fn or(self, other: &Self) -> Self {
        Self {
            user: self.user.or_else(|| other.user.clone()),
            port: self.port.or(other.port),
            key: self.key.or_else(|| other.key.clone()),
            jump: self.jump.or_else(|| other.jump.clone()),
        }
    }

    /// What all of these say alike, but for the user, who is as short beside each address.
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

/// Whom `ssh` logs in to, and how. Written `[USER@]HOST[:PORT]`, which leaves key and jump hosts out.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Destination {
    /// A name or an address; never anything that a shell or `ssh` would take for more than a word.
    pub host: String,
    /// All else.
    pub ssh: SshSpec,
}

impl Destination {
    /// The same, with what `other` says where it says nothing itself.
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
        // Each is a command within the next one's, and quoted once more for it.
        const MOST: usize = 4;
        let hosts = text.split(',').filter(|_| text != "none");
        let hosts = hosts.map(|host| host.trim().parse());
        let hosts: Vec<_> = hosts.collect::<Result<_, _>>()?;
        if hosts.len() > MOST {
            let error = ValueError::new(format!("these are more than {MOST} jump hosts"));
            return Err(error.hint("`ProxyJump` in ~/.ssh/config takes any number"));
        }
        Ok(Self(hosts))
    }
}

serde_as_spelt!(Jump, "a list of jump hosts");

/// One of a directory has its domain in the name: `me@example.org`.
fn parse_user(text: &str) -> Result<String, ValueError> {
    // Of a password no part is repeated.
    let parts = text.splitn(if text.contains(':') { 1 } else { 2 }, '@');
    let parts: Result<Vec<_>, _> = parts.map(remote::parse_user).collect();
    Ok(parts?.join("@"))
}

/// A word that may be left out.
fn optional<T: 'static>(
    example: &str,
    parse: fn(&str) -> Result<T, ValueError>,
) -> Rule<Option<T>> {
    let schema = json!({"type": "string", "examples": [example]});
    Rule::scalar(schema, move |scalar| parse(scalar.text).map(Some))
}

pub(super) fn host() -> Rule<Option<String>> {
    optional("server1.example.org", |text| match text.parse() {
        Ok(Destination { host, ssh }) if ssh.is_empty() => Ok(host),
        // Not repeated: it may have a password.
        _ => Err(ValueError::new("this is not a host's name or address")
            .hint("`user` and `port` are keys of their own")),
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
            true => Err(ValueError::new("this is not a file's path")
                .hint("name the file that has the key, relative to this one")),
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
    fn jump_hosts_are_written_as_ssh_has_them_and_are_nothing_but_words() {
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
