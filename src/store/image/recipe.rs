//! The format of the JSON recipes below `images/`.

use std::collections::BTreeMap;

use regent_model::config::{KubernetesVersion, Versions};
use serde::Deserialize;

use super::components::Components;
use super::embedded;
use super::node_image::ImageError;
use crate::Encoding;

/// `images/debian.json`: the Debian packages to install, and the files to remove.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct DebianRecipe {
    /// The release, such as `trixie`.
    pub suite: String,
    /// The archive's component, such as `main`.
    pub component: String,
    /// Debian's name for the architecture.
    pub architecture: String,
    /// The packages of a node, in addition to the essential ones.
    pub node: Vec<String>,
    /// The packages of the kube-proxy image.
    pub kube_proxy: Vec<String>,
    /// The package that depends on a virtual machine's kernel: `linux-image-FLAVOUR`.
    pub kernel: String,
    /// The other packages of the initrd.
    pub boot: Vec<String>,
    /// The tools that build a virtual machine's files and disk.
    pub tools: Vec<String>,
    /// The C compiler and libraries for Go modules with `cgo`.
    pub compiler: Vec<String>,
    /// The paths to remove. Any component may end with `*`.
    pub strip: Vec<String>,
}

/// `images/kubernetes.json`: the binaries and images of a Kubernetes version. `@kubernetes@`, `@minor@` and the names
/// in `images/versions.json` are placeholders for versions.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct KubernetesRecipe {
    /// The Go modules, by directory below `images/go`.
    pub modules: BTreeMap<String, ModuleRecipe>,
    /// The binaries that a node has in `/usr/bin`.
    pub node: Vec<String>,
    /// The binaries that a node has in the directory of CNI plugins.
    pub cni_plugins: Vec<String>,
    /// The container images that a node has, in the order of their import.
    pub images: Vec<ImageRecipe>,
}

/// A Go module of which binaries are built.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct ModuleRecipe {
    /// The version of its binaries.
    pub version: String,
    /// The package of each binary.
    pub binaries: BTreeMap<String, String>,
    /// The build tags of upstream's releases (Kubernetes: `hack/lib/golang.sh`). Without them the linker cannot drop
    /// unused methods, and the kubelet is 50% larger.
    #[serde(default)]
    pub tags: Vec<String>,
    /// Extra build tags, by binary.
    #[serde(default)]
    pub more_tags: BTreeMap<String, Vec<String>>,
    /// Go variables that the linker sets (`-X`).
    #[serde(default)]
    pub variables: BTreeMap<String, String>,
    /// Whether its binaries contain C code.
    #[serde(default)]
    pub cgo: bool,
}

impl ModuleRecipe {
    /// One of regent's own modules, whose root package is its only binary.
    pub(super) fn own(binary: &str) -> Self {
        Self {
            version: "1".to_owned(),
            binaries: [(binary.to_owned(), ".".to_owned())].into(),
            ..Self::default()
        }
    }
}

/// A container image.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct ImageRecipe {
    /// Its name in the node's containerd. Nothing is fetched from there.
    pub reference: String,
    /// The binaries in it.
    pub binaries: Vec<String>,
    /// The directory that they are in; empty for the root.
    pub directory: String,
    /// The entrypoint. Defaults to the first binary.
    #[serde(default)]
    pub entrypoint: Option<Vec<String>>,
    /// Whether the base layer has `nft` and its libraries.
    #[serde(default)]
    pub base: bool,
    /// The user, CA bundle and file capability.
    #[serde(default)]
    pub settings: ImageSettings,
}

/// What upstream's image has in addition to its binaries.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub(super) struct ImageSettings {
    /// The default user, as `UID:GID`. Without it, the image runs as root.
    pub user: Option<String>,
    /// Whether it has Debian's CA bundle.
    pub ca_bundle: bool,
    /// Whether its binaries have the file capability `cap_net_bind_service`.
    pub binds_low_ports: bool,
}

/// `images/node.json` turns Debian into a node, together with the files in `images/node`. `images/machine.json` turns a
/// node into a virtual machine, together with the files in `images/machine`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct NodeRecipe {
    /// Directories to make, mode 0755.
    pub directories: Vec<String>,
    /// Symbolic links to make: path and target.
    pub links: BTreeMap<String, String>,
    /// systemd units that must not start.
    pub masks: Vec<String>,
    /// Paths to remove: services that would start by themselves, unused programs, and the SysV scripts and generators
    /// that slow down every `systemctl enable` and `daemon-reload`.
    pub remove: Vec<String>,
}

impl NodeRecipe {
    /// Appends the recipe to a builder's encoding.
    pub(super) fn encode(&self, encoding: &mut Encoding) {
        let Self {
            directories,
            links,
            masks,
            remove,
        } = self;
        encoding.texts(directories).texts(masks).texts(remove);
        encoding.list(links.iter(), |encoding, (path, target)| {
            _ = encoding.text(path).text(target);
        });
    }
}

pub(super) fn debian() -> Result<DebianRecipe, ImageError> {
    parse("debian.json")
}

pub(super) fn node() -> Result<NodeRecipe, ImageError> {
    parse("node.json")
}

pub(super) fn machine() -> Result<NodeRecipe, ImageError> {
    parse("machine.json")
}

pub(super) fn kubernetes(version: KubernetesVersion) -> Result<KubernetesRecipe, ImageError> {
    let components = Components::of(version)?;
    let mut recipe = with(version, &components.placeholders())?;
    let mut images = recipe.images.iter_mut();
    if let Some(etcd) = images.find(|image| image.reference.contains("/etcd:")) {
        etcd.reference = components.etcd_image();
    }
    Ok(recipe)
}

/// Returns the recipe for a version and its component versions.
pub(super) fn with(
    version: KubernetesVersion,
    others: &BTreeMap<String, String>,
) -> Result<KubernetesRecipe, ImageError> {
    let mut text = text("kubernetes.json")?
        .replace("@kubernetes@", &version.to_string())
        .replace("@minor@", &version.minor.to_string());
    for (name, other) in others {
        text = text.replace(&format!("@{name}@"), other);
    }
    let mut recipe: KubernetesRecipe = read("kubernetes.json", &text)?;
    // kubeadm's pause image may be the same as containerd's.
    recipe.images.dedup();
    Ok(recipe)
}

/// Parses a checkout's `images/versions.json`.
pub(super) fn versions(text: &str) -> Result<Versions, ImageError> {
    read("versions.json", text)
}

pub(super) fn parse<T: serde::de::DeserializeOwned>(path: &str) -> Result<T, ImageError> {
    read(path, text(path)?)
}

fn text(path: &str) -> Result<&'static str, ImageError> {
    embedded::file(path).ok_or_else(|| ImageError::NoRecipe {
        path: path.to_owned(),
    })
}

fn read<T: serde::de::DeserializeOwned>(path: &str, text: &str) -> Result<T, ImageError> {
    serde_json::from_str(text).map_err(|source| ImageError::Recipe {
        path: path.to_owned(),
        source,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_recipe_parses_and_is_closed() {
        debian().unwrap();
        node().unwrap();
        machine().unwrap();
        for version in Versions::known().built.keys() {
            let recipe = kubernetes(*version).unwrap();
            for module in recipe.modules.keys() {
                let files = embedded::directory(&format!("go/{module}"));
                assert!(!files.is_empty(), "{module} of {version}");
            }
            let built: Vec<&String> = recipe
                .modules
                .values()
                .flat_map(|module| module.binaries.keys())
                .collect();
            let used = recipe
                .images
                .iter()
                .flat_map(|image| &image.binaries)
                .chain(&recipe.node)
                .chain(&recipe.cni_plugins);
            for binary in used {
                assert!(built.contains(&binary), "{binary} is used, but not built");
            }
        }
    }

    #[test]
    fn an_unknown_version_is_refused() {
        let version = KubernetesVersion::any("1.2.3").unwrap();
        assert!(matches!(
            kubernetes(version),
            Err(ImageError::Version { .. })
        ));
    }
}
