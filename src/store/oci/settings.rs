//! Applies the `registries` key: which hosts are asked for an image, and with which CA and login.

use std::collections::BTreeMap;
use std::env;
use std::fs;
use std::net::IpAddr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use camino::{Utf8Path, Utf8PathBuf};
use regent_model::config::{Registries, RegistryTls, parse_registry_host};
use serde::Deserialize;

use super::OciError;
use crate::download::certificates_in;

/// A host that serves a registry's images: the registry itself, or a mirror.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    /// `HOST[:PORT]`, as a key of `registries`.
    pub host: String,
    /// The path that precedes every repository name, without slashes at its ends.
    pub prefix: String,
    /// How the connection is secured.
    pub tls: RegistryTls,
}

/// Returns the `HOST[:PORT]` at which a registry serves its API.
pub fn api_address(registry: &str) -> &str {
    match registry {
        "docker.io" => "registry-1.docker.io",
        own => own,
    }
}

impl Endpoint {
    /// Returns the registry itself.
    pub(super) fn of(registries: &Registries, host: &str) -> Self {
        let spec = registries.get(host);
        let plain = is_loopback(host) && spec.is_none_or(|spec| spec.ca.is_none());
        let default = match plain {
            true => RegistryTls::None,
            false => RegistryTls::Verify,
        };
        Self {
            host: host.to_owned(),
            prefix: String::new(),
            tls: spec.and_then(|spec| spec.tls).unwrap_or(default),
        }
    }

    /// Returns the `HOST[:PORT]` to connect to. Docker Hub's API is not at `docker.io`.
    pub fn address(&self) -> &str {
        api_address(&self.host)
    }

    /// Returns `SCHEME://HOST[:PORT]`, without the prefix.
    pub fn url(&self) -> String {
        match self.tls {
            RegistryTls::None => format!("http://{}", self.address()),
            _ => format!("https://{}", self.address()),
        }
    }
}

/// Returns the hosts to pull a registry's images from, in order: its mirrors, or else the registry itself.
pub fn endpoints(registries: &Registries, host: &str) -> Vec<Endpoint> {
    let mirrors = registries.get(host).map_or(&[][..], |spec| &spec.mirrors);
    if mirrors.is_empty() {
        return vec![Endpoint::of(registries, host)];
    }
    let all = mirrors.iter().map(|mirror| {
        let own = Endpoint::of(registries, &mirror.host);
        let tls = match (mirror.plain_http, own.tls) {
            (Some(true), _) => RegistryTls::None,
            (Some(false), RegistryTls::None) => RegistryTls::Verify,
            (_, tls) => tls,
        };
        let prefix = mirror.prefix.clone();
        Endpoint { prefix, tls, ..own }
    });
    all.collect()
}

fn is_loopback(host: &str) -> bool {
    let name = match host.strip_prefix('[') {
        Some(rest) => rest.split(']').next(),
        None => host.split(':').next(),
    };
    name.is_some_and(|name| {
        name == "localhost" || name.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
    })
}

/// A login. Its `Debug` form omits the password.
#[derive(Clone, PartialEq, Eq, derive_more::Debug)]
#[debug("Credentials({username})")]
pub struct Credentials {
    /// The user name.
    pub username: String,
    /// The password or access token.
    pub password: String,
}

/// Reads the login that `registries` names for a host.
///
/// # Errors
/// When the variable or file is missing or empty, or has no login for the host.
pub fn credentials(registries: &Registries, host: &str) -> Result<Option<Credentials>, OciError> {
    let Some(spec) = registries.get(host) else {
        return Ok(None);
    };
    let wrong = |reason: String| OciError::settings(host, reason);
    if let Some(file) = &spec.auth_file {
        let login = from_auth_file(&read(host, "authFile", file)?, host);
        return login
            .map(Some)
            .map_err(|reason| wrong(format!("its `authFile` {file} {reason}")));
    }
    let (password, source) = match (&spec.password_env, &spec.password_file) {
        (Some(name), _) => (
            env::var(name).unwrap_or_default(),
            format!(
                "the variable {name} is not set or empty; `sudo --preserve-env={name}` passes it on"
            ),
        ),
        (None, Some(file)) => (
            read(host, "passwordFile", file)?,
            format!("its `passwordFile` {file} is empty"),
        ),
        (None, None) => return Ok(None),
    };
    match password.trim_end_matches(['\r', '\n']) {
        "" => Err(wrong(source)),
        password => Ok(Some(Credentials {
            username: spec.username.clone().unwrap_or_default(),
            password: password.to_owned(),
        })),
    }
}

/// The format of `containers-auth.json(5)` and of Docker's `config.json`.
#[derive(Deserialize)]
struct AuthFile {
    #[serde(default)]
    auths: BTreeMap<String, AuthEntry>,
    #[serde(rename = "credsStore")]
    store: Option<String>,
    #[serde(default, rename = "credHelpers")]
    helpers: BTreeMap<String, String>,
}

#[derive(Deserialize)]
struct AuthEntry {
    /// `USER:PASSWORD` in Base64.
    auth: Option<String>,
}

/// Finds a host's login. The error is a predicate about the file, and quotes nothing from it.
fn from_auth_file(text: &str, host: &str) -> Result<Credentials, String> {
    let file: AuthFile = serde_json::from_str(text)
        .map_err(|error| format!("is malformed in line {}", error.line()))?;
    // Docker writes Docker Hub as `https://index.docker.io/v1/`.
    let is_host = |key: &str| {
        let key = key.split_once("://").map_or(key, |(_, rest)| rest);
        let name = key.split('/').next().unwrap_or_default();
        parse_registry_host(name).is_ok_and(|name| name == host)
    };
    let entries = file.auths.iter().filter(|(key, _)| is_host(key));
    let mut logins = entries.filter_map(|(_, entry)| entry.auth.as_deref());
    let Some(encoded) = logins.find(|auth| !auth.is_empty()) else {
        let helped = file.store.is_some() || file.helpers.keys().any(|key| is_host(key));
        return Err(match helped {
            true => "leaves the login to a credential helper, which regent does not run; use `username` and `passwordEnv`".to_owned(),
            false => format!("has no login for it; run `docker login {host}`"),
        });
    };
    let decoded = STANDARD.decode(encoded).ok();
    let decoded = decoded.and_then(|bytes| String::from_utf8(bytes).ok());
    let parts = decoded.as_deref().and_then(|both| both.split_once(':'));
    let (username, password) = parts.ok_or("has a malformed login for it")?;
    Ok(Credentials {
        username: username.to_owned(),
        password: password.to_owned(),
    })
}

/// Reads the host's `ca` file, and returns its certificates in DER.
pub fn authorities(registries: &Registries, host: &str) -> Result<Vec<Vec<u8>>, OciError> {
    let Some(file) = registries.get(host).and_then(|spec| spec.ca.as_ref()) else {
        return Ok(Vec::new());
    };
    let all = certificates_in(read(host, "ca", file)?.as_bytes());
    if all.is_empty() {
        let reason = format!("its `ca` {file} has no certificate in PEM format");
        return Err(OciError::settings(host, reason));
    }
    Ok(all.iter().map(|it| it.to_vec()).collect())
}

fn read(host: &str, key: &str, file: &Utf8Path) -> Result<String, OciError> {
    let file = with_home(file);
    regent_model::text::read_to_string(&file).map_err(|error| {
        OciError::settings(host, format!("cannot read its `{key}` {file}: {error}"))
    })
}

/// Expands a leading `~` to the home of the user who called regent, also through `sudo`.
fn with_home(file: &Utf8Path) -> Utf8PathBuf {
    let of_caller = || {
        let user = env::var("SUDO_USER").ok()?;
        let users = fs::read_to_string("/etc/passwd").ok()?;
        let mut lines = users.lines();
        let entry = lines.find(|line| line.split(':').next() == Some(&user))?;
        entry.split(':').nth(5).map(str::to_owned)
    };
    let expanded = file.strip_prefix("~").ok().and_then(|rest| {
        let home = of_caller().or_else(|| env::var("HOME").ok())?;
        Some(Utf8Path::new(&home).join(rest))
    });
    expanded.unwrap_or_else(|| file.to_owned())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn mirrors_replace_the_registry_and_use_their_own_settings() {
        let mirrors = [
            "a.test/hub",
            "http://b.test",
            "https://localhost:1",
            "localhost:2",
        ];
        let registries =
            json!({"docker.io": {"mirrors": mirrors}, "a.test": {"tls": "skip-verify"}});
        let registries = Registries::deserialize(registries).unwrap();
        let all = endpoints(&registries, "docker.io");
        let describe = |it: &Endpoint| format!("{}/{} {}", it.url(), it.prefix, it.tls);
        assert_eq!(
            Vec::from_iter(all.iter().map(describe)),
            [
                "https://a.test/hub skip-verify",
                "http://b.test/ none",
                "https://localhost:1/ verify",
                "http://localhost:2/ none"
            ]
        );
        let hub = endpoints(&Registries::new(), "docker.io");
        assert_eq!(describe(&hub[0]), "https://registry-1.docker.io/ verify");
    }

    #[test]
    fn an_auth_file_gives_only_the_login_of_the_host() {
        let auths = json!({"https://index.docker.io/v1/": {"auth": STANDARD.encode("me:a:b")}, "b.test": {}});
        let file = json!({"auths": auths, "credHelpers": {"b.test": "pass"}}).to_string();
        let login = from_auth_file(&file, "docker.io").unwrap();
        assert_eq!((&*login.username, &*login.password), ("me", "a:b"));
        assert_eq!(format!("{login:?}"), "Credentials(me)");
        let error = |text: &str, host| from_auth_file(text, host).unwrap_err();
        assert!(error(&file, "a.test").contains("docker login a.test"));
        assert!(error(&file, "b.test").contains("credential helper"));
        assert!(!error(r#"{"auths": "secret"}"#, "a.test").contains("secret"));
    }
}
