//! The addresses of checks. No message, `Display` or `Debug` output has a URL's login or query.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr};
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper::Uri;
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};

use crate::config::diagnostic::ValueError;
use crate::config::rule::{Spelling, serde_as_text};
use crate::name::is_host_name;

/// A host name or IP address, and a TCP port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostPort {
    /// In lower case, and without the brackets of an IPv6 address.
    pub host: String,
    pub port: u16,
}

impl HostPort {
    /// Parses `HOST[:PORT]`. Errors do not quote the text, which may be part of a password.
    fn parse(text: &str, default_port: Option<u16>) -> Result<Self, &'static str> {
        let (host, port) = match text.rsplit_once(':').filter(|_| !text.ends_with(']')) {
            Some((host, port)) => {
                let number = port.parse::<u16>().ok();
                let number = number.filter(|_| !port.starts_with(['0', '+']));
                (host, number.ok_or("its port is not from 1 to 65535")?)
            }
            None => (text, default_port.ok_or("it has no port")?),
        };
        let host = host.to_ascii_lowercase();
        let in_brackets = host.strip_prefix('[').and_then(|it| it.strip_suffix(']'));
        let is_valid = match in_brackets {
            Some(address) => address.parse::<Ipv6Addr>().is_ok(),
            None if host.chars().all(|c| c.is_ascii_digit() || c == '.') => {
                host.parse::<IpAddr>().is_ok()
            }
            None => is_host_name(host.strip_suffix('.').unwrap_or(&host)),
        };
        if !is_valid {
            return Err("its host is neither a name nor an IP address");
        }
        let host = in_brackets.unwrap_or(&host).to_owned();
        Ok(Self { host, port })
    }
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port } = self;
        match host.contains(':') {
            true => write!(f, "[{host}]:{port}"),
            false => write!(f, "{host}:{port}"),
        }
    }
}

impl FromStr for HostPort {
    type Err = ValueError;
    fn from_str(text: &str) -> Result<Self, ValueError> {
        let parsed = match text.contains("://") {
            true => Err("it is a URL"),
            false => Self::parse(text.trim(), None),
        };
        parsed.map_err(|why| {
            ValueError::new(format!("is not `HOST:PORT`: {why}"))
                .hint("such as `\"db.default:5432\"`")
        })
    }
}

impl Spelling for HostPort {
    fn schema() -> Value {
        json!({"type": "string", "examples": ["db.default:5432"]})
    }
}

serde_as_text!(HostPort, "a host and a port");

/// An `http` or `https` URL.
#[derive(Clone, PartialEq, Eq, derive_more::Display, derive_more::Debug)]
#[display("{shown}")]
#[debug("{shown}")]
pub struct HttpUrl {
    is_https: bool,
    /// The server.
    pub address: HostPort,
    /// The value of the `Host` header.
    pub authority: String,
    /// The path and the query.
    pub path: String,
    /// The value of the `Authorization` header, if the URL has a login.
    pub authorization: Option<String>,
    /// The URL without its credentials.
    shown: String,
    /// The URL as it was written.
    written: String,
}

impl HttpUrl {
    pub fn is_https(&self) -> bool {
        self.is_https
    }

    /// The URL with its login and query, which must not be shown.
    pub fn with_credentials(&self) -> &str {
        &self.written
    }

    fn parse(text: &str) -> Result<Self, &'static str> {
        let (scheme, rest) = text.split_once("://").unwrap_or_default();
        let (is_https, default_port) = match scheme.to_ascii_lowercase().as_str() {
            "http" => (false, 80),
            "https" => (true, 443),
            _ => return Err("it does not start with `http://` or `https://`"),
        };
        if rest.contains(|c: char| c.is_whitespace() || c.is_control()) {
            return Err("it contains a space or a control character");
        }
        let rest = rest.split('#').next().unwrap_or_default();
        let (authority, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        let (login, authority) = match authority.rsplit_once('@') {
            Some((login, authority)) => (Some(login), authority),
            None => (None, authority),
        };
        let address = HostPort::parse(authority, Some(default_port))?;
        let path = format!("/{}", path.strip_prefix('/').unwrap_or(path));
        if !path.is_ascii() || path.parse::<Uri>().is_err() {
            return Err("its path has a character that must be percent-encoded");
        }
        let authorization = login.map(|login| {
            let mut decoded: Vec<u8> = percent_decode_str(login).collect();
            if !login.contains(':') {
                decoded.push(b':');
            }
            format!("Basic {}", STANDARD.encode(decoded))
        });
        Ok(Self {
            is_https,
            address,
            authority: authority.to_owned(),
            path,
            authorization,
            shown: without_credentials(text),
            written: text.to_owned(),
        })
    }
}

impl FromStr for HttpUrl {
    type Err = ValueError;
    fn from_str(text: &str) -> Result<Self, ValueError> {
        Self::parse(text.trim()).map_err(|why| {
            ValueError::new(format!("is not a valid URL: {why}")).hint(
                "such as `\"http://shop.default/healthz\"`; in a password, write `/`, `?` and `#` as `%2F`, `%3F` and `%23`",
            )
        })
    }
}

impl Spelling for HttpUrl {
    fn schema() -> Value {
        json!({"type": "string", "examples": ["http://shop.default/healthz"]})
    }
}

serde_as_text!(HttpUrl, "a URL");

/// Replaces the login and the query of every URL in `text` by `***`.
pub fn without_credentials(text: &str) -> String {
    let (mut shown, mut rest) = (String::new(), text);
    while let Some((before, after)) = rest.split_once("://") {
        let (url, more) = after.split_at(after.find(char::is_whitespace).unwrap_or(after.len()));
        let query = url.find('?').unwrap_or(url.len());
        let (login, place) = match url.rfind('@') {
            // Either a password has a `?`, or a query has an `@`.
            Some(at) if at > query => ("***", ""),
            Some(at) => ("***", &url[at..query]),
            None => ("", &url[..query]),
        };
        let hides_query = query < url.len() && !place.is_empty();
        let query = if hides_query { "?***" } else { "" };
        shown.extend([before, "://", login, place, query]);
        rest = more;
    }
    shown + rest
}
