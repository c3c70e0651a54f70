//! The keys `registries` and `caches`: how regent reaches image registries, and which of them hold store paths.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use camino::Utf8PathBuf;
use serde::Deserialize;
use serde_json::json;

use super::choice::RegistryTls;
use super::diagnostic::ValueError;
use super::lists::{entries, text, twice, words};
use super::remote::parse_place;
use super::rule::{Rule, optional_word, serde_as_text};
use super::section::{Key, section};

/// The settings of each registry, by `HOST[:PORT]`.
pub type Registries = BTreeMap<String, RegistrySpec>;

section! {
    /// The settings of one host in `registries`. Passwords are named by reference, and read only when they are needed.
    #[derive(Default, Deserialize)]
    RegistrySpec::defaults() {
        /// Mirrors to pull from instead, in order. Each is `[http[s]://]HOST[:PORT][/PREFIX]`, and takes its CA and login
        /// from its own host's entry. List the registry itself last to fall back to it.
        mirrors "mirrors": Vec<RegistryMirror> = Vec::new(), words(str::parse, "[https://mirror.example.com]"), omit "Vec::is_empty";
        /// A PEM file of CA certificates to trust in addition to the host's, relative to this file.
        ca "ca": Option<Utf8PathBuf> = None, file("ca.pem"), omit "Option::is_none";
        /// `verify` checks the registry's certificate, `skip-verify` accepts any, and `none` uses plain HTTP. The default
        /// is `verify`, or `none` for a loopback host without `ca`.
        tls "tls": Option<RegistryTls> = None, optional_word(), omit "Option::is_none",
            absent "`verify`, except on loopback";
        /// The user name. It needs `passwordEnv` or `passwordFile`.
        username "username": Option<String> = None, username(), omit "Option::is_none";
        /// The environment variable that holds the password or access token.
        password_env "passwordEnv": Option<String> = None, variable(), omit "Option::is_none";
        /// The file that holds the password or access token, relative to this file.
        password_file "passwordFile": Option<Utf8PathBuf> = None, file("token.txt"), omit "Option::is_none";
        /// The file that `docker login` or `podman login` wrote, instead of `username` and a password.
        auth_file "authFile": Option<Utf8PathBuf> = None, file("~/.docker/config.json"), omit "Option::is_none";
    }
}

/// The keys of a registry, as a section.
pub(super) static REGISTRY: Key = Key::of::<RegistrySpec>();

impl RegistrySpec {
    /// Returns the paths of the files that the entry names.
    pub fn files_mut(&mut self) -> impl Iterator<Item = &mut Utf8PathBuf> {
        let files = [&mut self.ca, &mut self.password_file, &mut self.auth_file];
        files.into_iter().flatten()
    }

    /// Checks the keys against each other.
    fn check(&self) -> Result<(), ValueError> {
        let passwords =
            usize::from(self.password_env.is_some()) + usize::from(self.password_file.is_some());
        let (message, hint) = match (self.username.is_some(), passwords) {
            (user, _) if self.auth_file.is_some() && (user || passwords > 0) => (
                "`authFile` is given together with a user name or password",
                "keep one of the two",
            ),
            (_, 2) => (
                "both `passwordEnv` and `passwordFile` are given",
                "keep one of the two",
            ),
            (true, 0) => (
                "`username` has no password",
                "add `passwordEnv` or `passwordFile`",
            ),
            (false, 1) => ("the password has no user name", "add `username`"),
            _ if self.ca.is_some() && self.tls.is_some_and(|tls| tls != RegistryTls::Verify) => (
                "`ca` has no effect unless the certificate is verified",
                "remove `ca` or `tls`",
            ),
            _ => return Ok(()),
        };
        Err(ValueError::new(message).hint(hint))
    }
}

impl fmt::Display for RegistrySpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        json!(self).fmt(f)
    }
}

/// A mirror of a registry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RegistryMirror {
    /// Whether its URL starts with `http://`, and not with `https://`. `None` if it has no scheme.
    pub plain_http: Option<bool>,
    /// `HOST[:PORT]`.
    pub host: String,
    /// The path that precedes every repository name, without slashes at its ends. Usually empty.
    pub prefix: String,
}

impl FromStr for RegistryMirror {
    type Err = ValueError;
    fn from_str(text: &str) -> Result<Self, ValueError> {
        let (plain_http, rest) = match text.split_once("://") {
            None => (None, text),
            Some(("https", rest)) => (Some(false), rest),
            Some(("http", rest)) => (Some(true), rest),
            Some(_) => return Err(ValueError::new("a mirror's scheme is `https` or `http`")),
        };
        let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
        let host = parse_host(host)?;
        // containerd's and Docker's settings often include the root of the API.
        let parts = path.split('/').filter(|part| !part.is_empty());
        let mut parts = parts.peekable();
        parts.next_if_eq(&"v2");
        let prefix = Vec::from_iter(parts).join("/");
        if !prefix.is_empty() {
            check_repository(&prefix)?;
        }
        Ok(Self {
            plain_http,
            host,
            prefix,
        })
    }
}

impl fmt::Display for RegistryMirror {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = match self.plain_http {
            None => "",
            Some(true) => "http://",
            Some(false) => "https://",
        };
        let slash = if self.prefix.is_empty() { "" } else { "/" };
        write!(f, "{scheme}{}{slash}{}", self.host, self.prefix)
    }
}

serde_as_text!(RegistryMirror, "a registry mirror");

/// A repository that serves as a binary cache: `HOST[:PORT]/REPOSITORY`.
#[derive(Debug, Clone, PartialEq, Eq, derive_more::Display)]
#[display("{host}/{repository}")]
pub struct BinaryCache {
    /// `HOST[:PORT]`.
    pub host: String,
    /// The repository on that host.
    pub repository: String,
}

impl FromStr for BinaryCache {
    type Err = ValueError;
    fn from_str(text: &str) -> Result<Self, ValueError> {
        let hint = "write `HOST[:PORT]/REPOSITORY`, such as `registry.example.com/regent-cache`";
        let text = text.strip_prefix("oci://").unwrap_or(text);
        if text.contains("://") {
            let hint = format!("{hint}; `tls: none` in `registries` selects plain HTTP");
            return Err(ValueError::new("a cache is a repository, not a URL").hint(hint));
        }
        let parts = text.trim_end_matches('/').split_once('/');
        let parts = parts.filter(|(host, _)| host.contains(['.', ':']) || *host == "localhost");
        let (host, repository) = parts
            .ok_or_else(|| ValueError::new("a cache needs a host and a repository").hint(hint))?;
        let host = parse_host(host)?;
        check_repository(repository)?;
        let repository = repository.to_owned();
        Ok(Self { host, repository })
    }
}

serde_as_text!(BinaryCache, "a binary cache");

/// Reads a registry's `HOST[:PORT]`, and returns its usual spelling.
pub fn parse_host(text: &str) -> Result<String, ValueError> {
    if text.contains('@') {
        // The error omits the text, to keep a password out of logs.
        let error = ValueError::new("a login cannot be part of a registry's address");
        return Err(error.hint("write `username` and `passwordEnv` under the host in `registries`"));
    }
    parse_place(text).map_err(|_| {
        ValueError::new(format!("`{text}` is not a registry host"))
            .hint("write `HOST[:PORT]` without a scheme or path, such as `docker.io`")
    })?;
    let host = text.to_ascii_lowercase();
    Ok(match host.as_str() {
        "index.docker.io" | "registry-1.docker.io" => "docker.io".to_owned(),
        _ => host,
    })
}

/// Checks a repository name: lower-case words that are joined by `/`, `.`, `_` or `-`.
pub fn check_repository(name: &str) -> Result<(), ValueError> {
    let plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let valid = |part: &str| {
        part.starts_with(plain)
            && part.ends_with(plain)
            && part.chars().all(|c| plain(c) || "._-".contains(c))
    };
    if name.len() <= 255 && name.split('/').all(valid) {
        return Ok(());
    }
    let error = ValueError::new(format!("`{name}` is not a repository name"));
    Err(error.hint("a repository name has lower-case letters, digits and `/._-`"))
}

/// A map from host to settings.
pub(super) fn registries() -> Rule<Registries> {
    let schema = json!({
        "type": "object",
        "additionalProperties": {"$ref": "#/$defs/registry"},
        "examples": ["{docker.io: {mirrors: [mirror.example.com]}}"],
    });
    Rule::items(schema, |reader, path, node| {
        let mut all = Registries::new();
        for (key, value) in entries(node)? {
            let Some(host) = reader.or_mark(path, key, text(key).and_then(parse_host)) else {
                continue;
            };
            let (path, before) = (format!("{path}.{host}"), reader.marks.len());
            let spec = reader.item(&path, value, RegistrySpec::defaults());
            if all.contains_key(&host) {
                reader.or_mark::<()>(&path, key, Err(twice(&host)));
            } else if reader.marks.len() == before {
                reader.or_mark(&path, key, spec.check());
            }
            all.insert(host, spec);
        }
        Ok(all)
    })
}

/// A list of binary caches.
pub(super) fn caches() -> Rule<Vec<BinaryCache>> {
    words(str::parse, "[registry.example.com/regent-cache]")
}

/// An optional string that `valid` accepts. `error` does not repeat the value, which may be a misplaced password.
fn checked<T: for<'a> From<&'a str>>(
    example: &str,
    valid: fn(&str) -> bool,
    error: &'static str,
) -> Rule<Option<T>> {
    let schema = json!({"type": "string", "minLength": 1, "examples": [example]});
    Rule::scalar(schema, move |scalar| {
        let text = scalar.text;
        match !text.is_empty() && !text.contains(char::is_control) && valid(text) {
            true => Ok(Some(text.into())),
            false => Err(ValueError::new(error)),
        }
    })
}

fn file(example: &str) -> Rule<Option<Utf8PathBuf>> {
    checked(example, |_| true, "must be the path of a file")
}

fn username() -> Rule<Option<String>> {
    let error = "must be a user name without `:`";
    checked("ci", |name| !name.contains(':'), error)
}

fn variable() -> Rule<Option<String>> {
    let valid = |name: &str| name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    let error = "must be the name of an environment variable, without `$`";
    checked("REGISTRY_TOKEN", valid, error)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::testing::{assert_refused, spec};

    #[test]
    fn hosts_and_mirrors_get_one_spelling() {
        let keys = "registries:\n  Index.Docker.io:\n    mirrors: [https://Mirror.test/v2/hub/, 'http://[::1]:5000', b.test]";
        let registries = spec(keys).registries;
        let mirrors = json!(["https://mirror.test/hub", "http://[::1]:5000", "b.test"]);
        let stored = json!({"docker.io": {"mirrors": mirrors}});
        assert_eq!(json!(registries), stored);
        assert_eq!(Registries::deserialize(stored).unwrap(), registries);
    }

    #[test]
    fn each_mistake_is_named() {
        for (keys, cause) in [
            ("registries: {'https://a.test': {}}", "not a registry host"),
            ("registries: {a.test: {}, A.test: {}}", "given twice"),
            ("registries: {a.test: {username: u}}", "has no password"),
            ("registries: {a.test: {passwordEnv: P}}", "no user name"),
            ("registries: {a.test: {passwordEnv: $P}}", "without `$`"),
            ("registries: {a.test: {password: p}}", "unknown key"),
            ("registries: {a.test: {tls: none, ca: c}}", "no effect"),
            (
                "registries: {a.test: {authFile: f, username: u}}",
                "together",
            ),
            ("registries: {a.test: {mirrors: ['u:p@b.test']}}", "a login"),
            (
                "registries: {a.test: {mirrors: [b.test/../x]}}",
                "repository",
            ),
            ("caches: [https://a.test/cache]", "not a URL"),
            ("caches: [team/cache]", "needs a host"),
            ("caches: ['a.test/cache:latest']", "not a repository name"),
        ] {
            assert_refused(keys, cause);
        }
    }

    proptest! {
        #![proptest_config(regent_testing::seeded(1))]

        #[test]
        fn a_mirror_reads_back(text in "(https?://)?[a-bA.:@1]{1,6}(/[a-b./_]{0,6})?") {
            if let Ok(mirror) = text.parse::<RegistryMirror>() {
                prop_assert_eq!(mirror.to_string().parse::<RegistryMirror>().ok(), Some(mirror));
            }
        }
    }
}
