//! The versions of etcd, CoreDNS and pause that belong to a Kubernetes release.
//!
//! They are built in for the releases in `images/versions.json`. For any other release they come from its kubeadm on
//! first use, and are pinned in the lock file.

use std::collections::BTreeMap;
use std::process::Command;

use camino::Utf8Path;
use regent_model::config::{KubernetesVersion, Versions};
use serde::{Deserialize, Serialize};

use super::new_version::NewVersionError;
use super::node_image::ImageError;
use super::pins::Pins;

/// The revision of nearly every etcd image: the `0` in `3.6.8-0`.
const FIRST_REVISION: &str = "0";

/// The tags of the images that a release's kubeadm deploys next to Kubernetes' own.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Components {
    /// Such as `v1.12.0`.
    coredns: Tag,
    /// Such as `3.5.21-0`.
    etcd: Tag,
    /// Such as `3.10`.
    pause: Tag,
}

/// An image tag that starts with a version. It is safe in a recipe, a URL and a store path.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String")]
struct Tag(String);

impl TryFrom<String> for Tag {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let version = text.strip_prefix('v').unwrap_or(&text);
        let is_valid = version.starts_with(|c: char| c.is_ascii_digit())
            && version.len() <= 32
            && (version.chars()).all(|c| c.is_ascii_alphanumeric() || ".-".contains(c));
        match is_valid {
            true => Ok(Self(text)),
            false => Err(format!("`{text}` is not an image tag with a version")),
        }
    }
}

impl Components {
    /// Looks a release up in the built-in table, and then in the lock file. Needs no network and no store.
    ///
    /// # Errors
    /// [`ImageError::Version`] when neither has it.
    pub(crate) fn of(version: KubernetesVersion) -> Result<Self, ImageError> {
        let found = match Self::built_in(version) {
            Some(built_in) => Some(built_in),
            None => Pins::current()?.components.remove(&version),
        };
        found.ok_or(ImageError::Version { version })
    }

    fn built_in(version: KubernetesVersion) -> Option<Self> {
        let versions = Versions::known().built.get(&version)?;
        Some(Self {
            coredns: Tag(format!("v{}", versions.get("coredns")?)),
            etcd: Tag(format!("{}-{FIRST_REVISION}", versions.get("etcd")?)),
            pause: Tag(versions.get("pause")?.clone()),
        })
    }

    /// Like [`of`](Self::of), but asks the release's `kubeadm` about an unknown release, and pins its answer.
    pub fn learn_from_kubeadm(
        version: KubernetesVersion,
        kubeadm: &Utf8Path,
    ) -> Result<Self, ImageError> {
        match Self::of(version) {
            Err(ImageError::Version { .. }) => {}
            known => return known,
        }
        let components = Self::ask(version, kubeadm).map_err(Box::new)?;
        Pins::update(|pins| _ = pins.components.insert(version, components.clone()))?;
        Ok(components)
    }

    /// With an explicit version, kubeadm makes no request.
    fn ask(version: KubernetesVersion, kubeadm: &Utf8Path) -> Result<Self, NewVersionError> {
        let failed = |said: String| NewVersionError::Kubeadm { version, said };
        let output = Command::new("timeout")
            .args(["--foreground", "60", kubeadm.as_str()])
            .args(["config", "images", "list", "--kubernetes-version"])
            .arg(version.tag())
            .output()
            .map_err(|error| failed(error.to_string()))?;
        if !output.status.success() {
            let stderr = String::from_utf8_lossy(&output.stderr);
            return Err(failed(format!("{}: {}", output.status, stderr.trim())));
        }
        let list = String::from_utf8_lossy(&output.stdout);
        let tag = |name: &str| {
            let mut lines = list.lines();
            let tag = lines.find_map(|line| Some(line.split_once(&format!("/{name}:"))?.1));
            tag.map(|tag| tag.trim().to_owned())
        };
        Self::from_tags(tag).map_err(|name| failed(format!("it lists no valid {name} image")))
    }

    /// Collects the tag of each component. Fails with the name of one whose tag is missing or invalid.
    pub(super) fn from_tags(tag: impl Fn(&str) -> Option<String>) -> Result<Self, &'static str> {
        let valid = |name| tag(name).and_then(|tag| tag.try_into().ok()).ok_or(name);
        Ok(Self {
            coredns: valid("coredns")?,
            etcd: valid("etcd")?,
            pause: valid("pause")?,
        })
    }

    /// etcd's release, such as `3.5.21`.
    pub(crate) fn etcd(&self) -> &str {
        self.etcd.0.split('-').next().unwrap_or_default()
    }

    /// The name of etcd's image, which ends in the image's revision.
    pub(super) fn etcd_image(&self) -> String {
        format!("registry.k8s.io/etcd:{}", self.etcd.0)
    }

    /// The values of the placeholders in `images/kubernetes.json`, as `images/versions.json` lists them.
    pub(crate) fn placeholders(&self) -> BTreeMap<String, String> {
        let versions = [
            ("coredns", self.coredns.0.trim_start_matches('v')),
            ("etcd", self.etcd()),
            ("pause", &self.pause.0),
        ];
        let owned = versions.map(|(name, version)| (name.to_owned(), version.to_owned()));
        owned.into()
    }
}

#[cfg(test)]
mod tests {
    use regent_testing::{TempDir, assert_fails};

    use super::*;

    /// Asks a stand-in for kubeadm that runs `script`.
    fn ask_stand_in(script: &str) -> Result<Components, NewVersionError> {
        let scratch = TempDir::new();
        let kubeadm = scratch.join("kubeadm");
        regent_testing::write_scripts(&[(&kubeadm, format!("#!/bin/sh\n{script}\n"))]);
        Components::ask("1.33.4".parse().unwrap(), &kubeadm)
    }

    #[test]
    fn kubeadm_names_the_components() {
        let script = "[ \"$*\" = 'config images list --kubernetes-version v1.33.4' ] || exit 1\n\
                      printf 'registry.k8s.io/%s\\n' kube-proxy:v1.33.4 coredns/coredns:v1.12.0 pause:3.10 etcd:3.5.21-1";
        let components = ask_stand_in(script).unwrap();
        let versions = Vec::from_iter(components.placeholders().into_values());
        assert_eq!(versions, ["1.12.0", "3.5.21", "3.10"]);
        assert_eq!(components.etcd_image(), "registry.k8s.io/etcd:3.5.21-1");
    }

    #[test]
    fn a_failing_kubeadm_is_quoted() {
        for (script, expected) in [
            ("echo 'unknown flag' >&2; exit 1", "unknown flag"),
            ("echo r/coredns:v1.12.0; echo r/pause:3.10", "no valid etcd"),
            ("echo 'r/coredns:v1/../x'", "no valid coredns"),
        ] {
            assert_fails(ask_stand_in(script), expected);
        }
    }

    #[test]
    fn built_in_releases_keep_their_components() {
        for (version, versions) in &Versions::known().built {
            assert_eq!(Components::of(*version).unwrap().placeholders(), *versions);
        }
    }

    #[test]
    fn a_pin_that_is_not_a_tag_is_refused() {
        let pin = |pause: &str| {
            let pin = serde_json::json!({"coredns": "v1.12.0", "etcd": "3.5.21-0", "pause": pause});
            serde_json::from_value::<Components>(pin)
        };
        pin("3.10").unwrap();
        for bad in ["", "latest", "3.10\"", "3/../x", &"3".repeat(99)] {
            pin(bad).unwrap_err();
        }
    }
}
