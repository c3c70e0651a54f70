//! Works out where a server's containerd would connect to pull an image. Pure.

use std::collections::BTreeMap;

use regent_model::url;
use regent_store::oci::api_address;

use super::containerd::{self, CERTS, Containerd};
use super::facts::{Facts, entries};

/// The `hosts.toml` that applies to registries without one of their own.
const DEFAULT: &str = "_default";

/// The registry settings of a containerd. They may contain credentials.
pub(super) struct Registries {
    /// The text of each registry's `hosts.toml`. None if regent cannot tell how that containerd pulls.
    files: Option<BTreeMap<String, String>>,
}

impl Registries {
    pub(super) fn of(server: &Facts) -> Self {
        let settings = Containerd::of(server);
        let mut files = settings.hosts_files();
        if !settings.directories.is_empty() {
            let found = server.files(CERTS).into_iter().filter_map(|(path, text)| {
                let registry = path.strip_prefix(CERTS)?.strip_suffix("/hosts.toml")?;
                Some((registry.trim_start_matches('/').to_owned(), text.to_owned()))
            });
            files.extend(found);
        }
        let is_direct = server.file("containerd-proxy").trim().is_empty();
        let is_read = settings.directories.iter().all(|it| it == CERTS);
        Self {
            files: (is_direct && is_read).then_some(files),
        }
    }

    /// Returns the mirrors and the server of a registry, each as `HOST/PORT`. None if they are unknown.
    pub(super) fn places(&self, registry: &str) -> Option<Vec<String>> {
        let files = self.files.as_ref()?;
        // containerd also looks for a port as `HOST_PORT_`.
        let escaped = registry
            .rsplit_once(':')
            .map(|(host, port)| format!("{host}_{port}_"));
        let mut names = escaped.as_deref().into_iter().chain([registry, DEFAULT]);
        let text = names.find_map(|it| files.get(it));
        let file = containerd::parse(text.map_or("", String::as_str))?;
        let server = file["server"].as_str().unwrap_or(api_address(registry));
        let urls = entries(&file["host"]).map(|(url, _)| url).chain([server]);
        urls.map(place).collect()
    }
}

/// `HOST/PORT` of a URL, whose scheme is HTTPS unless it names another.
fn place(text: &str) -> Option<String> {
    let url = url::parse_server(text)?;
    Some(format!(
        "{}/{}",
        url::host(&url),
        url.port_or_known_default()?
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn places(files: &[(&str, &str)], registry: &str) -> Option<String> {
        let registries = Registries::of(&Facts::of(&["containerd 2.1.0"], files));
        Some(registries.places(registry)?.join(" "))
    }

    #[test]
    fn a_registry_is_reached_at_its_mirrors_and_its_server() {
        let own = "server = 'http://198.18.0.1:5000'\n[host.'http://ada:secret@mirror/v2']\n";
        let files = [
            ("/etc/containerd/certs.d/registry.k8s.io/hosts.toml", own),
            (
                "/etc/containerd/certs.d/_default/hosts.toml",
                "[host.'https://[fd00::1]']",
            ),
        ];
        assert_eq!(
            places(&files, "registry.k8s.io").unwrap(),
            "mirror/80 198.18.0.1/5000"
        );
        assert_eq!(
            places(&files, "docker.io").unwrap(),
            "fd00::1/443 registry-1.docker.io/443"
        );
        assert_eq!(places(&[], "own.example:5000").unwrap(), "own.example/5000");
    }

    #[test]
    fn a_proxy_or_unread_settings_leave_the_places_unknown() {
        let elsewhere =
            "[plugins.'io.containerd.cri.v1.images'.registry]\nconfig_path = '/srv/certs.d'";
        for file in [
            ("containerd-proxy", "HTTPS_PROXY=http://proxy:3128\n"),
            ("/etc/containerd/config.toml", elsewhere),
            ("/etc/containerd/certs.d/quay.io/hosts.toml", "not toml"),
        ] {
            assert_eq!(places(&[file], "quay.io"), None, "{}", file.0);
        }
    }
}
