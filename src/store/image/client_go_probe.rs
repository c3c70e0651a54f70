//! The image of the client-go probe: `images/go/client-go-probe`. It is no part of a node image, so that clusters of any
//! age and source get it. `regent verify` imports it on the nodes that need it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use camino::{Utf8Path, Utf8PathBuf};
use regent_model::config::{Architecture, KubernetesVersion, Source};
use regent_model::event::{Events, chain};
use regent_model::plan::Plan;

use super::lock::Lock;
use super::node_image::{ImageError, NodeImage};
use super::oci::OciImage;
use super::parts::{binaries, binary_in};
use super::recipe::{self, ModuleRecipe};
use super::selection::Selector;
use crate::{Derivation, Store};

/// The name of the Go module, its binary and the image.
const NAME: &str = "client-go-probe";

/// The user of the distroless images that most controllers run in.
const USER: &str = "65532:65532";

/// The probe's image for one architecture.
#[derive(Debug)]
pub struct ClientGoProbe {
    /// Its name on a node. The tag comes from the binary's store path, because a node may have another build.
    pub(crate) reference: String,
    pub archive: Arc<Derivation>,
}

impl ClientGoProbe {
    /// Derives the image. Builds nothing.
    pub fn derive(lock: &Lock, architecture: Architecture) -> Result<Self, ImageError> {
        let modules = BTreeMap::from([(NAME.to_owned(), module()?)]);
        let binary = binary_in(&binaries(lock, &modules, architecture)?, NAME)?;
        let tag: String = binary.path().as_str().chars().take(12).collect();
        let reference = format!("regent.internal/{NAME}:{tag}");
        let mut image = OciImage::new(&reference, vec![(NAME.to_owned(), binary)], architecture);
        image.user = Some(USER.to_owned());
        let archive = Derivation::build(&format!("image-{NAME}-{architecture}.tar"), image)?;
        Ok(Self { reference, archive })
    }

    /// The architectures on which a plan's pods run.
    pub fn architectures(plan: &Plan) -> BTreeSet<Architecture> {
        let nodes = plan.nodes.iter().filter(|node| node.joins());
        nodes.map(|node| node.architecture).collect()
    }

    /// Derives the archive for each of those architectures.
    pub fn archives(lock: &Lock, plan: &Plan) -> Result<Vec<Arc<Derivation>>, ImageError> {
        let archive = |architecture| Ok(Self::derive(lock, architecture)?.archive);
        Self::architectures(plan).into_iter().map(archive).collect()
    }

    /// Returns the image's name on a node and its archive, if the store has it.
    pub fn stored(
        store: &Utf8Path,
        architecture: Architecture,
    ) -> Result<Option<(String, Utf8PathBuf)>, ImageError> {
        let probe = Self::derive(&Selector::new(store).select()?.lock, architecture)?;
        let archive = store.join(probe.archive.path().as_str());
        Ok(archive.exists().then_some((probe.reference, archive)))
    }

    /// Builds the image if Go's cache probably still holds client-go from the build of `image`. That takes seconds
    /// instead of minutes. A failure is left for `regent verify` to report.
    pub fn build_while_cached(store: &Utf8Path, plan: &Plan, image: &NodeImage, events: &Events) {
        let shares_packages =
            image.source() == Source::Build && plan.kubernetes == KubernetesVersion::default();
        if shares_packages
            && Store::open(store).is_ok_and(|store| store.has_build_cache())
            && let Err(error) = realise_client_go_probe(store, plan, events)
        {
            tracing::debug!("cannot build the client-go probe: {}", chain(&error));
        }
    }
}

/// The module's recipe. It has the build tags of the default Kubernetes, so that both share Go's build cache.
fn module() -> Result<ModuleRecipe, ImageError> {
    let version = KubernetesVersion::default();
    let mut modules = recipe::kubernetes(version)?.modules;
    let kubernetes = modules.remove(&format!("kubernetes-{version}"));
    Ok(ModuleRecipe {
        tags: kubernetes.ok_or(ImageError::Version { version })?.tags,
        ..ModuleRecipe::own(NAME)
    })
}

/// Builds the image of the client-go probe for a plan's nodes, unless the store has it. Returns its archives.
/// `regent_verify::run` looks for them in the store that holds the cluster's node image.
///
/// # Errors
/// When the lock file is unreadable, or the Go toolchain or modules cannot be fetched or built.
pub fn realise_client_go_probe(
    store: &Utf8Path,
    plan: &Plan,
    events: &Events,
) -> Result<Vec<Utf8PathBuf>, ImageError> {
    let archives = ClientGoProbe::archives(&Selector::new(store).select()?.lock, plan)?;
    let store = Store::open(store)?;
    store.realise_all(&archives, events)?;
    Ok(archives.iter().map(|it| store.output(it.path())).collect())
}

#[cfg(test)]
mod tests {
    use regent_model::config::Driver;
    use regent_model::fixture::planned;

    use super::super::embedded;
    use super::*;
    use crate::fixture::{default_parts, lock};

    /// Go's build cache knows a package by its module's version.
    #[test]
    fn the_probe_pins_the_modules_of_the_default_kubernetes() {
        let required = |module: &str| -> BTreeSet<String> {
            let text = embedded::file(&format!("go/{module}/go.mod")).unwrap();
            let lines = text.lines().filter(|line| line.starts_with('\t'));
            let pin = |line: &str| line.trim().trim_end_matches(" // indirect").to_owned();
            lines.map(pin).collect()
        };
        let probe = required(NAME);
        let kubernetes = required(&format!("kubernetes-{}", KubernetesVersion::default()));
        assert!(probe.iter().any(|pin| pin.starts_with("k8s.io/client-go ")));
        let other: Vec<_> = probe.difference(&kubernetes).collect();
        assert!(other.is_empty(), "update images/go/{NAME}: {other:?}");
        assert!(module().unwrap().tags.contains(&"notest".to_owned()));
    }

    #[test]
    fn each_architecture_has_its_own_image() {
        let mut plan = planned(|_| {});
        assert_eq!(ClientGoProbe::archives(&lock(), &plan).unwrap().len(), 1);
        let worker = plan.nodes.iter_mut().rfind(|node| node.joins()).unwrap();
        worker.architecture = Architecture::Arm64;
        let archives = ClientGoProbe::archives(&lock(), &plan).unwrap();
        let names: Vec<_> = archives.iter().map(|archive| archive.name()).collect();
        let expected = ["amd64", "arm64"].map(|it| format!("image-client-go-probe-{it}.tar"));
        assert_eq!(names, expected);
        let reference = |it| ClientGoProbe::derive(&lock(), it).unwrap().reference;
        assert_ne!(
            reference(Architecture::Amd64),
            reference(Architecture::Arm64)
        );
    }

    /// Otherwise every existing node would be out of date, and a cluster from upstream would need Debian's packages.
    #[test]
    fn the_probe_and_the_node_image_share_only_the_toolchain() {
        let node = default_parts(&lock(), Driver::Qemu).closure();
        let probe = ClientGoProbe::derive(&lock(), Architecture::Amd64).unwrap();
        let mut shared = Derivation::closure(&[probe.archive]);
        shared.retain(|part| node.iter().any(|it| it.path() == part.path()));
        let names: Vec<_> = shared.iter().map(|part| part.name()).collect();
        assert_eq!(names, [format!("go-{}", lock().go.version)]);
    }
}
