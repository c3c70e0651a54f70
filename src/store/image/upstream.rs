//! Upstream's release binaries and images: where they are, and their published hashes.

mod builders;
mod layout;
mod release;

use camino::{Utf8Path, Utf8PathBuf};

use self::layout::{Asset, Site};
pub(crate) use self::release::UpstreamPins;
pub(super) use self::release::{PROVENANCE, Release, Supplied};
use regent_model::config::{
    DownloadMirror, KubernetesVersion, Registries, RegistryMirror, SourceSettings,
};
use regent_model::event::{Event, Events};

use crate::download::{Expected, Http, Retries, without_login};
use crate::oci::{Client, Reference};
use crate::{DownloadError, Sha256};

/// The variable that overrides `downloads.kubernetes`.
const KUBERNETES_MIRROR: &str = "REGENT_KUBERNETES_MIRROR";

/// The variable that overrides `downloads.github`.
const GITHUB_MIRROR: &str = "REGENT_GITHUB_MIRROR";

/// The variable that names one mirror for every registry.
const REGISTRY_MIRROR: &str = "REGENT_REGISTRY_MIRROR";

/// The limit for one file or image, in bytes. The largest is about a tenth of that.
const SIZE_LIMIT: u64 = 1 << 30;

/// The addresses of upstream's servers, or of their mirrors. Creating one sends no request.
#[derive(Clone, derive_more::Debug)]
#[debug("Upstream({})", without_login(kubernetes))]
pub struct Upstream {
    /// The base URLs. One from a variable may contain a login.
    kubernetes: String,
    github: String,
    ca_file: Option<Utf8PathBuf>,
    registries: Registries,
    registry_mirror: Option<RegistryMirror>,
    quick: bool,
    events: Events,
}

impl Upstream {
    /// Combines the settings of `cluster.yaml` with the environment, which wins.
    pub fn new(
        settings: &SourceSettings,
        registries: &Registries,
        events: &Events,
    ) -> Result<Self, DownloadError> {
        let variable = |name: &str| std::env::var(name).ok();
        Self::with_variables(settings, registries, events, variable)
    }

    pub(super) fn with_variables(
        settings: &SourceSettings,
        registries: &Registries,
        events: &Events,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Self, DownloadError> {
        let variable = |name: &str| {
            let value = variable(name)?.trim().trim_end_matches('/').to_owned();
            Some(value).filter(|value| !value.is_empty())
        };
        let invalid = |name: &str, reason: String| DownloadError::Setting {
            name: name.to_owned(),
            reason,
        };
        let base = |name: &str, key: &Option<DownloadMirror>, site: Site| match variable(name) {
            Some(url) => match without_login(&url).parse::<DownloadMirror>() {
                Ok(_) => Ok(url),
                Err(error) => Err(invalid(name, error.to_string())),
            },
            None => Ok(key.as_ref().map_or_else(
                || format!("https://{}", site.host()),
                DownloadMirror::to_string,
            )),
        };
        let registry_mirror = variable(REGISTRY_MIRROR).map(|url| {
            let reason = match url.contains('@') {
                true => "it must not contain a login; put that under `registries` in cluster.yaml",
                false => "it is not a registry's URL, such as https://mirror.example.com/prefix",
            };
            let mirror = url.parse().ok().filter(|_| !url.contains('@'));
            mirror.ok_or_else(|| invalid(REGISTRY_MIRROR, reason.to_owned()))
        });
        let downloads = &settings.downloads;
        Ok(Self {
            kubernetes: base(KUBERNETES_MIRROR, &downloads.kubernetes, Site::Kubernetes)?,
            github: base(GITHUB_MIRROR, &downloads.github, Site::GitHub)?,
            ca_file: downloads.ca_file.clone(),
            registries: registries.clone(),
            registry_mirror: registry_mirror.transpose()?,
            quick: false,
            events: events.clone(),
        })
    }

    /// Returns a client that gives up within seconds if a server does not answer.
    pub fn quick(&self) -> Self {
        Self {
            quick: true,
            ..self.clone()
        }
    }

    /// Returns the newest patch release of a minor version, or the newest release of all.
    pub fn newest(&self, minor: Option<u16>) -> Result<KubernetesVersion, DownloadError> {
        let url = self.url(Site::Kubernetes, &layout::marker(minor));
        let version = KubernetesVersion::any(self.http()?.text(&url)?.trim());
        let version = version.filter(|version| minor.is_none_or(|minor| version.minor == minor));
        version.ok_or_else(|| unusable(&url, "it does not name a matching release".to_owned()))
    }

    /// Returns the hash that upstream publishes for a file.
    fn checksum(&self, asset: &Asset) -> Result<Sha256, DownloadError> {
        let url = self.url(asset.site, &asset.checksums_path());
        let found = layout::checksum(&self.http()?.text(&url)?, &asset.file);
        found.ok_or_else(|| unusable(&url, format!("it has no SHA-256 of {}", asset.file)))
    }

    /// Completes `part` with a file of this hash.
    fn download(
        &self,
        asset: &Asset,
        sha256: Sha256,
        part: &Utf8Path,
    ) -> Result<(), DownloadError> {
        let expected = Expected {
            sha256,
            limit: SIZE_LIMIT,
        };
        let progress = |done, total: Option<u64>| {
            if let Some(total) = total {
                self.report(&asset.name, done, total);
            }
        };
        let url = self.url(asset.site, &asset.path());
        self.http()?.file(&url, expected, part, &progress)
    }

    fn report(&self, name: &str, done: u64, total: u64) {
        let what = format!("download {name}");
        self.events.emit(Event::Progress { what, done, total });
    }

    fn url(&self, site: Site, path: &str) -> String {
        match site {
            Site::Kubernetes => format!("{}/{path}", self.kubernetes),
            Site::GitHub => format!("{}/{path}", self.github),
        }
    }

    fn http(&self) -> Result<Http, DownloadError> {
        let retries = match self.quick {
            true => Retries::QUICK,
            false => Retries::PATIENT,
        };
        Http::new(retries, self.ca_file.as_deref())
    }

    /// Returns a client for the registry of an image.
    fn registry(&self, image: &Reference) -> Client {
        let mut registries = self.registries.clone();
        if let Some(mirror) = &self.registry_mirror {
            let registry = registries.entry(image.registry.clone()).or_default();
            registry.mirrors = vec![mirror.clone()];
        }
        match self.quick {
            true => Client::quick(&registries),
            false => Client::new(&registries),
        }
    }
}

fn unusable(url: &str, reason: String) -> DownloadError {
    let url = without_login(url);
    DownloadError::Invalid { url, reason }
}
