//! Fills a real registry from one store, and substitutes into another.

use std::fs;

use regent_model::event::chain;
use regent_testing::registry::{Options, Registry};
use regent_testing::{TempDir, assert_contains};

use super::*;
use crate::Sha256;
use crate::fixture::{Messages, fake};
use crate::oci::{OciError, Reference};

/// A file with this text, which stands for a slow build. Every text gives the same path.
fn kubelet(text: &'static str) -> Arc<Derivation> {
    let go = fake("go", Lane::Compile, &[], |out| fs::write(out, "go"));
    fake("kubelet", Lane::Compile, &[&go], move |out| {
        fs::write(out, text)
    })
}

struct Setup {
    registry: Registry,
    directory: TempDir,
    address: BinaryCache,
}

impl Setup {
    fn new() -> Self {
        let login = Some(("ci", "password"));
        let registry = Registry::start(Options {
            login,
            redirect: true,
            ..Options::default()
        });
        let registry = registry.unwrap();
        Self {
            address: format!("{}/cache", registry.host()).parse().unwrap(),
            directory: TempDir::new(),
            registry,
        }
    }

    fn store(&self, name: &str) -> Store {
        Store::open(&self.directory.join(name)).unwrap()
    }

    /// Builds the kubelet with this text and pushes it. Returns its pin and the uploaded bytes.
    fn push(&self, text: &'static str) -> (Hashes, u64) {
        let (store, top, events) = (&self.store(text), kubelet(text), &Events::none());
        store.realise(&top, events).unwrap();
        let cache = Cache {
            address: &self.address,
            client: &Client::new(&self.registry.registries()),
            store,
            events,
        };
        let uploaded = cache.push(&[top.path().clone()].into()).unwrap();
        (store.tree_hashes([top.path()]).unwrap(), uploaded)
    }

    /// Substitutes into the store `runner`. Returns the names that are left to build, and the messages.
    fn supply(&self, pins: &Hashes, on_miss: OnMiss) -> Result<(Vec<String>, String), StoreError> {
        let (store, caches) = (self.store("runner"), [self.address.clone()]);
        Caches::set(store.root(), &caches, &self.registry.registries(), on_miss);
        let messages = Messages::default();
        let caches = Caches::of(&store).unwrap();
        let missing = caches.supply(&store, &[kubelet("local")], pins, &messages.events())?;
        let names = missing.iter().map(|it| it.name().to_owned());
        Ok((names.collect(), messages.take()))
    }

    fn tag(&self, pins: &Hashes) -> Reference {
        let (path, hash) = pins.first_key_value().unwrap();
        let name = format!("{}:{}-{hash}", self.address, &path.as_str()[..32]);
        name.parse().unwrap()
    }
}

#[test]
fn a_pinned_path_comes_from_the_cache_without_its_inputs() {
    let setup = Setup::new();
    let (pins, uploaded) = setup.push("pushed");
    assert!(uploaded > 0);
    assert_eq!(setup.push("pushed").1, 0, "a second push uploads nothing");
    setup.push("other bits");
    assert!(setup.supply(&pins, OnMiss::Fail).unwrap().0.is_empty());
    let store = setup.store("runner");
    let output = store.realise(&kubelet("local"), &Events::none()).unwrap();
    assert_eq!(fs::read_to_string(output).unwrap(), "pushed");
    assert_eq!(store.list().unwrap().len(), 1);
}

#[test]
fn a_miss_is_explained_and_left_to_the_build() {
    let mut setup = Setup::new();
    let (pins, _) = setup.push("pushed");
    let other = Hashes::from([(kubelet("").path().clone(), Sha256::of(b""))]);
    for (pins, reason) in [
        (&Hashes::new(), "no hash for kubelet"),
        (&other, "no reachable cache"),
    ] {
        let (missing, messages) = setup.supply(pins, OnMiss::Build).unwrap();
        assert_eq!(missing, ["go", "kubelet"]);
        assert_contains(&messages, reason);
        assert!(chain(&setup.supply(pins, OnMiss::Fail).unwrap_err()).contains(reason));
    }
    setup.registry.stop();
    let (missing, messages) = setup.supply(&pins, OnMiss::Build).unwrap();
    assert_eq!(missing, ["go", "kubelet"]);
    assert_contains(&messages, "warning: skipping the cache");
}

#[test]
fn a_lying_cache_or_a_rejected_login_is_an_error() {
    let setup = Setup::new();
    let ((pins, _), (forged, _)) = (setup.push("pushed"), setup.push("forged"));
    let client = Client::new(&setup.registry.registries());
    let manifest = client.manifest(&setup.tag(&forged)).unwrap();
    client.push_manifest(&setup.tag(&pins), &manifest).unwrap();
    let error = setup.supply(&pins, OnMiss::Build).unwrap_err();
    assert!(
        matches!(error, StoreError::Bundle(BundleError::Mismatch { .. })),
        "{error}"
    );

    let login = setup
        .registry
        .registries::<Registries>()
        .into_values()
        .next()
        .unwrap();
    fs::write(login.password_file.unwrap(), "wrong").unwrap();
    let error = setup.supply(&pins, OnMiss::Build).unwrap_err();
    assert!(
        matches!(error, StoreError::Oci(OciError::Denied { .. })),
        "{error}"
    );
    let store = setup.store("runner");
    assert_eq!(store.list().unwrap(), []);
    assert_eq!(fs::read_dir(store.directory(".tmp")).unwrap().count(), 0);
}
