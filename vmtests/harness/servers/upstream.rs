//! The registry and the download mirror on the rack's switch, where they outlive every server.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::os::unix::fs::symlink;

use camino::Utf8PathBuf;
use regent_model::config::{ClusterSpec, Driver, PodNetwork};
use regent_model::event::Events;
use regent_model::plan::derive::{self, ReferencedFiles};
use regent_store::image;
use regent_testing::registry::Options;

use super::Servers;
use crate::harness::check::Result;
use crate::harness::mirror::{self, MirrorFiles};
use crate::harness::store;

/// The release of Kubernetes for scenarios that upgrade nothing, and the one from which others upgrade to it.
pub const VERSION: &str = "1.34.3";
pub const OLDER_VERSION: &str = "1.33.4";

/// An image in the rack's registry, with `sh`, `wget`, `nslookup` and `httpd`.
pub const BUSYBOX: &str = "registry.rack.example/busybox:rack";

/// Lets a server's containerd pull from the rack's registry, which has no TLS.
const FINDS_THE_REGISTRY: &str = r#"
mkdir -p /etc/containerd/certs.d/registry.rack.example
echo 'server = "http://198.18.0.1:5000"' >/etc/containerd/certs.d/registry.rack.example/hosts.toml"#;

/// The address of the switch that regent also reaches from behind a jump host.
const OUTER: &str = "203.0.113.1";

/// The repositories that hold the store's builds of add-on images, under the tag `rack`.
const ADDONS: [&str; 3] = ["busybox", "flannel", "flannel-cni-plugin"];

/// A mirrored release of Kubernetes.
pub(super) struct Release {
    pub(super) version: String,
    /// The binary of its etcd.
    pub(super) etcd: Utf8PathBuf,
}

/// Builds the add-ons' images unless the store has them. Returns each reference with its archive.
pub(super) fn addon_images() -> Result<BTreeMap<String, Utf8PathBuf>> {
    let mut spec = ClusterSpec::new("rack".parse()?);
    (spec.network.cni, spec.addons.storage) = (PodNetwork::Flannel, true);
    let plan = derive::plan(&spec, Driver::Lxc, ReferencedFiles::default());
    Ok(image::realise_addons(
        &store::path(),
        &plan,
        &Events::none(),
    )?)
}

impl Servers {
    /// Like `with_mirror`. Host nodes on the servers that exist now can also pull from the registry.
    pub fn with_registry(self, versions: &[&str]) -> Result<Self> {
        self.workspace
            .once("registry", || self.on_all(FINDS_THE_REGISTRY))?;
        self.with_mirror(versions)
    }

    /// Starts the registry, with BusyBox and Flannel, and mirrors these releases of Kubernetes. With a release, regent takes
    /// everything from the mirror.
    pub fn with_mirror(mut self, versions: &[&str]) -> Result<Self> {
        let addons = addon_images()?;
        let files = MirrorFiles::open()?;
        let registry = files.registry(Options {
            namespace: Some(self.rack.network()?),
            address: Ipv4Addr::UNSPECIFIED,
            port: 5000,
            ..Options::default()
        })?;
        for (reference, archive) in addons {
            let name = reference.split(['/', ':']).nth(1).ok_or("no image name")?;
            if ADDONS.contains(&name) {
                files.add_archive(&registry, &archive, &format!("{name}:rack"))?;
            }
        }
        for version in versions {
            let etcd = files.add_release(&registry, version)?;
            let version = (*version).to_owned();
            self.releases.push(Release { version, etcd });
        }
        for site in ["dl.k8s.io", "github.com"] {
            let link = self.rack.directory().join("www").join(site);
            if !link.is_symlink() {
                symlink(files.downloads().join(site), link)?;
            }
        }
        self.registry = Some(registry);
        Ok(self)
    }

    /// The variables that lead regent to the mirror, if there is one.
    pub(super) fn mirror_variables(&self) -> Vec<(&'static str, String)> {
        if self.releases.is_empty() {
            return Vec::new();
        }
        let mut variables = mirror::environment(OUTER, &format!("{OUTER}:5000"));
        // This machine's proxy, if it has one, cannot be reached from the rack.
        variables.extend(["NO_PROXY", "no_proxy"].map(|name| (name, "*".to_owned())));
        variables
    }
}
