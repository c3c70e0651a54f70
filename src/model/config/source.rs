//! The keys `source` and `downloads`: where Kubernetes' binaries and images come from.

use std::str::FromStr;

use camino::Utf8PathBuf;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::choice::Source;
use super::diagnostic::ValueError;
use super::external_etcd::credential;
use super::rule::{Rule, serde_as_text};
use super::section::section;

section! {
    /// Mirrors of upstream's download sites.
    #[derive(Default, Deserialize)]
    DownloadsSpec::defaults() {
        /// A base URL to use in place of `https://dl.k8s.io`, with the same layout below it. `REGENT_KUBERNETES_MIRROR`
        /// overrides it. A login goes in `~/.netrc`, or in the file that `NETRC` names.
        kubernetes "kubernetes": Option<DownloadMirror> = None, mirror(), omit "Option::is_none",
            absent "`https://dl.k8s.io`";
        /// A base URL to use in place of `https://github.com` for the releases of containerd, runc, the CNI plugins,
        /// crictl and etcd. `REGENT_GITHUB_MIRROR` overrides it.
        github "github": Option<DownloadMirror> = None, mirror(), omit "Option::is_none",
            absent "`https://github.com`";
        /// A PEM file of CA certificates to trust for these downloads in addition to the host's, relative to this file.
        ca_file "caFile": Option<Utf8PathBuf> = None, credential("company-ca.pem"), omit "Option::is_none";
    }
}

impl DownloadsSpec {
    /// Whether no key is set.
    pub fn is_empty(&self) -> bool {
        *self == Self::defaults()
    }
}

/// The settings that choose and locate a node image's binaries and images. They are not part of a cluster's state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct SourceSettings {
    /// The source that the file asks for.
    pub source: Source,
    /// The download mirrors.
    pub downloads: DownloadsSpec,
}

impl SourceSettings {
    /// Whether the file has neither key.
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// The base URL of a download mirror, without a login or a trailing slash.
#[derive(Debug, Clone, PartialEq, Eq, derive_more::Display)]
pub struct DownloadMirror(String);

impl FromStr for DownloadMirror {
    type Err = ValueError;

    /// No error repeats the text, because it may contain a password.
    fn from_str(text: &str) -> Result<Self, ValueError> {
        let invalid = |why: &str| {
            ValueError::new(format!("a mirror's URL {why}"))
                .hint("write a base URL, such as `https://mirror.example.com/dl.k8s.io`")
        };
        let (scheme, rest) = text.trim().split_once("://").unwrap_or_default();
        let scheme = scheme.to_ascii_lowercase();
        if !["http", "https"].contains(&scheme.as_str()) {
            return Err(invalid("must begin with https:// or http://"));
        }
        let rest = rest.trim_end_matches('/');
        let host = rest.split('/').next().unwrap_or_default();
        // A password with a slash would otherwise pass for a port and a path.
        if rest.contains('@') {
            return Err(ValueError::new("a mirror's URL must not contain a login")
                .hint("put `machine HOST login USER password PASSWORD` in ~/.netrc"));
        }
        if rest.contains(['?', '#']) {
            return Err(invalid("must not have a query or a fragment"));
        }
        let url = format!("{scheme}://{rest}");
        let is_valid = |uri: hyper::Uri| {
            let name = uri.host().unwrap_or_default();
            !name.is_empty() && (name == host || uri.port_u16().is_some())
        };
        match url.is_ascii() && url.parse().is_ok_and(is_valid) {
            true => Ok(Self(url)),
            false => Err(invalid("has an invalid host, port or path")),
        }
    }
}

serde_as_text!(DownloadMirror, "a mirror's URL");

fn mirror() -> Rule<Option<DownloadMirror>> {
    let schema: Value = json!({"type": "string", "pattern": "^https?://[^\\s?#]+$", "examples": ["https://mirror.example.com/upstream"]});
    Rule::scalar(schema, |scalar| scalar.text.parse().map(Some))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mirrors_are_normalised() {
        for text in [
            "https://m.example:8443/k8s",
            "https://m.example:8443/k8s/",
            " HTTPS://m.example:8443/k8s// ",
        ] {
            let mirror: DownloadMirror = text.parse().unwrap();
            assert_eq!(mirror.to_string(), "https://m.example:8443/k8s");
        }
        "http://[::1]:80".parse::<DownloadMirror>().unwrap();
    }

    #[test]
    fn the_quoted_line_shows_neither_a_login_nor_a_password() {
        let login = "downloads:\n  github: https://ada:s\u{e9}cret@m.example";
        let password = "registries:\n  r.example:\n    password: h\u{e9}rring";
        for (keys, masked, secret) in [
            (login, "https://***********@m.example", "cret"),
            (password, "password: ********", "rring"),
        ] {
            let shown = crate::testing::load_keys(keys).unwrap_err().to_string();
            assert!(shown.contains(masked) && !shown.contains(secret), "{shown}");
        }
    }

    #[test]
    fn invalid_mirrors_are_refused_with_the_cause() {
        for (text, cause) in [
            ("", "must begin with"),
            ("m.example/k8s", "must begin with"),
            ("ftp://m.example", "must begin with"),
            ("https://", "invalid host"),
            ("https://m.example:port", "invalid host"),
            ("https://m.example/a b", "invalid host"),
            ("https://m.example/?token=secret", "query"),
            ("https://ada:secret@m.example", "login"),
            ("https://ada:1/secret@m.example", "login"),
        ] {
            let error = text.parse::<DownloadMirror>().unwrap_err().to_string();
            assert!(error.contains(cause), "{text}: {error}");
            assert!(!error.contains("secret"), "{error}");
        }
    }
}
