//! The proxy variables of `regent up`. They can hold a password, so they are kept in a private file and not in the plan.

use std::fs;

use camino::Utf8PathBuf;
use hyper::Uri;
use hyper_util::client::proxy::matcher::Matcher;
use regent_model::event::Events;
use regent_model::file::{self, ignore_missing};
use regent_model::plan::Plan;
use serde::{Deserialize, Serialize};

use crate::lab::instance::private_directory;
use crate::lab::{LabError, LabPaths};

/// The host's proxy settings. An empty string is an unset variable. It has no `Debug`, because it holds secrets.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostProxy {
    pub(super) http: String,
    pub(super) https: String,
    pub(super) no: String,
}

impl HostProxy {
    /// Records this process's proxy variables for the lab's proxy, or forgets them if the lab has no egress. Later
    /// commands use the record, so their environment does not matter.
    pub fn record(paths: &LabPaths, plan: &Plan, events: &Events) -> Result<(), LabError> {
        let proxy = match plan.network.egress {
            true => Self::read(|name| std::env::var(name).ok(), events),
            false => Self::default(),
        };
        let path = path(paths);
        if proxy.http.is_empty() && proxy.https.is_empty() {
            return ignore_missing(fs::remove_file(&path)).map_err(LabError::io("removing", &path));
        }
        events.note(format!(
            "pods and nodes reach this host's proxy at http://{}",
            super::proxy::address(plan)
        ));
        private_directory(&paths.services())?;
        let text = serde_json::json!(proxy).to_string();
        file::write_whole(&path, text.as_bytes(), 0o600).map_err(LabError::io("writing", &path))
    }

    /// Returns the settings of the last `up`.
    pub(super) fn recorded(paths: &LabPaths) -> Result<Self, LabError> {
        Ok(file::read_json(&path(paths))?.unwrap_or_default())
    }

    /// Reads the variables, in lower case first as curl does. Warns about a proxy that the lab cannot use.
    fn read(variable: impl Fn(&str) -> Option<String>, events: &Events) -> Self {
        let either = |name: &str| {
            let mut values = [name, &name.to_uppercase()].map(&variable).into_iter();
            let value = values.find_map(|value| value.filter(|it| !it.trim().is_empty()));
            value.unwrap_or_default().trim().to_owned()
        };
        let url = |name: &str| match either(name) {
            url if url.is_empty() || is_plain_http(&url) => url,
            _ => {
                events.warn(format!(
                    "the lab cannot use {name}, and connects directly: it must be http://[USER:PASSWORD@]HOST[:PORT], \
                     with special characters percent-encoded"
                ));
                String::new()
            }
        };
        Self {
            http: url("http_proxy"),
            https: url("https_proxy"),
            no: either("no_proxy"),
        }
    }

    pub(super) fn matcher(&self) -> Matcher {
        let builder = Matcher::builder().http(self.http.as_str());
        builder
            .https(self.https.as_str())
            .no(self.no.as_str())
            .build_lossy()
    }
}

fn path(paths: &LabPaths) -> Utf8PathBuf {
    paths.services().join("host-proxy.json")
}

/// Whether a URL names a proxy that speaks HTTP without TLS.
fn is_plain_http(url: &str) -> bool {
    let matcher = Matcher::builder().http(url).build_lossy();
    let proxy = matcher.intercept(&Uri::from_static("http://example.test/"));
    // With a second `@` or a `/` in the password, a part of it would be taken for the host.
    let is_ambiguous = |proxy: &Uri| {
        let after_password = url.rsplit('@').next().unwrap_or(url);
        let host = proxy.authority().map_or("", |host| host.as_str());
        !after_password.contains(host)
    };
    proxy.is_some_and(|it| it.uri().scheme_str() == Some("http") && !is_ambiguous(it.uri()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_plain_http_proxy_is_used() {
        for (url, usable) in [
            ("http://proxy.example.test:3128", true),
            ("http://me:p%40ss@127.0.0.1:3128/", true),
            ("proxy.example.test:3128", true),
            ("http://[::1]:3128", true),
            ("socks5://127.0.0.1:1080", false),
            ("https://proxy.example.test", false),
            ("http://me:p@ss@proxy.example.test:3128", false),
            ("http://me:12/ss@proxy.example.test:3128", false),
            ("not a URL", false),
        ] {
            let variable = |name: &str| (name == "HTTPS_PROXY").then(|| url.to_owned());
            let proxy = HostProxy::read(variable, &Events::none());
            assert_eq!(proxy.https == url, usable, "{url}");
            assert!(proxy.http.is_empty());
        }
    }
}
