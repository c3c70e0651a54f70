//! The URI of libvirt on another host. Parsing is strict, because accepted values reach `ssh` unchanged.

use std::net::Ipv6Addr;
use std::str::FromStr;

use camino::Utf8Path;

use super::choice::choose;
use super::diagnostic::ValueError;

/// `qemu+ssh://[USER@]HOST[:PORT]/system[?QUERY]`: the libvirt of another host, reached by SSH.
#[derive(Clone, PartialEq, Eq, derive_more::Display, derive_more::Debug)]
#[display("{text}")]
#[debug("RemoteUri({text})")]
pub struct RemoteUri {
    text: String,
    user: Option<String>,
    host: String,
    port: Option<u16>,
    query: Vec<(Key, String)>,
}

/// A supported parameter of libvirt URIs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Key {
    /// The binary to run instead of `ssh`.
    Command,
    /// The private key.
    Keyfile,
    /// The path of libvirt's socket on the remote host.
    Socket,
}

const KEYS: [(&str, Key); 3] = [
    ("command", Key::Command),
    ("keyfile", Key::Keyfile),
    ("socket", Key::Socket),
];

/// The default read-write socket of the system's libvirt daemon.
const SOCKET: &str = "/run/libvirt/libvirt-sock";

/// The URI scheme.
pub(super) const SCHEME: &str = "qemu+ssh";

/// The JSON Schema pattern of accepted URIs.
pub(super) const PATTERN: &str = r"qemu\+ssh://([A-Za-z0-9_][A-Za-z0-9_.-]*@)?([A-Za-z0-9][A-Za-z0-9._-]*|\[[0-9A-Fa-f:.]+\])(:[0-9]{1,5})?/system(\?[!-~]+)?";

impl RemoteUri {
    /// Returns the login user, or `None` to use the SSH configuration.
    pub fn user(&self) -> Option<&str> {
        self.user.as_deref()
    }

    /// Returns the host: an SSH alias, a host name or an address.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// Returns the SSH port, or `None` to use the SSH configuration.
    pub fn port(&self) -> Option<u16> {
        self.port
    }

    /// Returns the identity file, or `None` to use the SSH configuration or agent.
    pub fn keyfile(&self) -> Option<&Utf8Path> {
        self.get(Key::Keyfile).map(Utf8Path::new)
    }

    /// Returns the binary to run instead of `ssh`.
    pub fn command(&self) -> Option<&Utf8Path> {
        self.get(Key::Command).map(Utf8Path::new)
    }

    /// Returns the path of libvirt's socket on the remote host.
    pub fn socket(&self) -> &Utf8Path {
        Utf8Path::new(self.get(Key::Socket).unwrap_or(SOCKET))
    }

    /// The URI as its user wrote it.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    fn get(&self, wanted: Key) -> Option<&str> {
        let found = self.query.iter().find(|(key, _)| *key == wanted);
        found.map(|(_, value)| value.as_str())
    }
}

impl FromStr for RemoteUri {
    type Err = ValueError;
    fn from_str(text: &str) -> Result<Self, ValueError> {
        let rest = text
            .strip_prefix(SCHEME)
            .and_then(|rest| rest.strip_prefix("://"))
            .ok_or_else(|| ValueError::new(format!("`{text}` is not a remote libvirt URI")))?;
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (authority, path) = match rest.find('/') {
            Some(slash) => rest.split_at(slash),
            None => (rest, ""),
        };
        let (user, place) = match authority.split_once('@') {
            Some((user, place)) => (Some(parse_user(user)?), place),
            None => (None, authority),
        };
        let (host, port) = parse_place(place)?;
        if path != "/system" {
            let wanted = format!("{SCHEME}://{authority}/system");
            let message = format!("the URI path must be `/system`, not `{path}`");
            return Err(ValueError::new(message).hint(format!("write `{wanted}`")));
        }
        Ok(Self {
            text: text.to_owned(),
            user,
            host,
            port,
            query: parse_query(query)?,
        })
    }
}

pub(super) fn parse_user(user: &str) -> Result<String, ValueError> {
    if is_word(user, |byte| byte.is_ascii_alphanumeric() || byte == b'_') {
        return Ok(user.to_owned());
    }
    let message = match user.contains(':') {
        // The error omits the password, to keep it out of logs.
        true => "passwords are not supported before the host name".to_owned(),
        false => format!("`{user}` is not a valid user name"),
    };
    Err(ValueError::new(message).hint("SSH logs in with a key: write `root@` before the host"))
}

/// Reads `HOST[:PORT]`.
pub(super) fn parse_place(place: &str) -> Result<(String, Option<u16>), ValueError> {
    let no_host = || {
        let message = match place {
            "" => "the host is missing".to_owned(),
            place => format!("`{place}` is not a valid host name"),
        };
        ValueError::new(message).hint(format!("write `{SCHEME}://root@HOST/system`"))
    };
    let (host, port) = match place.strip_prefix('[') {
        Some(rest) => {
            let (host, port) = rest.split_once(']').ok_or_else(no_host)?;
            host.parse::<Ipv6Addr>().map_err(|_| no_host())?;
            (host, port)
        }
        None => {
            let end = place.find(':').unwrap_or(place.len());
            let (host, port) = place.split_at(end);
            if !is_word(host, |byte| byte.is_ascii_alphanumeric()) {
                return Err(no_host());
            }
            (host, port)
        }
    };
    let port = match port {
        "" => None,
        port => {
            let number = port.strip_prefix(':').and_then(|port| port.parse().ok());
            let number = number.filter(|number| *number != 0);
            Some(number.ok_or_else(|| {
                ValueError::new(format!("`{port}` is not a port"))
                    .hint("a port is a number from 1 to 65535, after a colon")
            })?)
        }
    };
    Ok((host.to_owned(), port))
}

fn parse_query(query: &str) -> Result<Vec<(Key, String)>, ValueError> {
    let mut known: Vec<(Key, String)> = Vec::new();
    for part in query.split('&').filter(|part| !part.is_empty()) {
        let (name, value) = part.split_once('=').unwrap_or((part, ""));
        let key = parse_key(name)?;
        if known.iter().any(|(other, _)| *other == key) {
            return Err(ValueError::new(format!("`{name}` is given twice")));
        }
        let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/._+@=,~-".contains(&byte);
        if !value.starts_with('/') || !value.bytes().all(plain) {
            return Err(
                ValueError::new(format!("`{value}` is not a valid value for `{name}`"))
                    .hint("write an absolute path of letters, digits and `/._+@=,~-`"),
            );
        }
        known.push((key, value.to_owned()));
    }
    Ok(known)
}

fn parse_key(name: &str) -> Result<Key, ValueError> {
    if name == "no_verify" {
        return Err(ValueError::new(
            "`no_verify` is not supported: regent always checks the host key",
        )
        .hint("log in once with `ssh`, and check and accept the host key"));
    }
    choose(name, "a supported parameter", &KEYS)
}

/// Whether `text` is a plain word that cannot be mistaken for an option. `first` checks its first byte.
fn is_word(text: &str, first: impl Fn(u8) -> bool) -> bool {
    text.bytes().next().is_some_and(first)
        && text
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_every_part_of_a_uri() {
        let text =
            "qemu+ssh://root@host-1.lab:2222/system?keyfile=/root/.ssh/lab&command=/usr/bin/ssh";
        let uri: RemoteUri = text.parse().unwrap();
        assert_eq!(
            (uri.user(), uri.host(), uri.port()),
            (Some("root"), "host-1.lab", Some(2222))
        );
        assert_eq!(uri.keyfile(), Some(Utf8Path::new("/root/.ssh/lab")));
        assert_eq!(uri.command(), Some(Utf8Path::new("/usr/bin/ssh")));
        assert_eq!(uri.as_str(), text);
        assert_eq!(uri.socket(), "/run/libvirt/libvirt-sock");

        let uri: RemoteUri = "qemu+ssh://[fd00::1]:22/system?socket=/run/x"
            .parse()
            .unwrap();
        assert_eq!(
            (uri.user(), uri.host(), uri.port()),
            (None, "fd00::1", Some(22))
        );
        assert_eq!(uri.socket(), "/run/x");
    }

    #[test]
    fn refuses_what_ssh_or_a_shell_could_misread() {
        for text in [
            "qemu+ssh:///system",
            "qemu+ssh://host",
            "qemu+ssh://host/session",
            "qemu+ssh://host/system/",
            "qemu+ssh://-oProxyCommand=x/system",
            "qemu+ssh://-l@host/system",
            "qemu+ssh://root:secret@host/system",
            "qemu+ssh://ro ot@host/system",
            "qemu+ssh://host;id/system",
            "qemu+ssh://host:0/system",
            "qemu+ssh://host:65536/system",
            "qemu+ssh://host:/system",
            "qemu+ssh://[fd00::1/system",
            "qemu+ssh://[host]/system",
            "qemu+ssh://host/system?command=ssh",
            "qemu+ssh://host/system?command=/bin/a%20b",
            "qemu+ssh://host/system?keyfile=/a&keyfile=/b",
            "qemu+ssh://host/system?no_verify=1",
            "qemu+ssh://host/system?mode=legacy",
            "qemu+ssh://host/system?proxy=netcat",
            "lxc+ssh://host/system",
        ] {
            let error = text.parse::<RemoteUri>().unwrap_err().to_string();
            assert!(!error.contains("secret"), "{error}");
        }
    }
}
