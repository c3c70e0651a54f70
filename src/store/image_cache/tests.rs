use regent_model::file::write_json;
use regent_testing::{TempDir, assert_fails, write_file};
use serde_json::json;

use super::*;
use crate::oci::MANIFEST;

struct Scratch {
    directory: TempDir,
    cache: ImageCache,
}

impl Scratch {
    fn new() -> Self {
        let directory = TempDir::new();
        let cache = ImageCache::of(&directory);
        Self { directory, cache }
    }

    fn put(&self, media_type: &str, bytes: &[u8]) -> serde_json::Value {
        self.cache.add(Digest::of(bytes), bytes).unwrap();
        json!({"mediaType": media_type, "digest": Digest::of(bytes), "size": bytes.len()})
    }

    /// Stores an index whose amd64 image has a shared layer and one of its own. Its arm64 image is not cached.
    fn image(&self, layer: &str) -> Digest {
        let layers = ["shared", layer].map(|it| self.put("layer", it.as_bytes()));
        let config = self.put("config", b"{}");
        let manifest =
            json!({"schemaVersion": 2, "mediaType": MANIFEST, "config": config, "layers": layers});
        let mut amd64 = self.put(MANIFEST, manifest.to_string().as_bytes());
        amd64["platform"] = json!({"os": "linux", "architecture": "amd64"});
        let arm64 = json!({"mediaType": MANIFEST, "digest": Digest::of(b"arm"), "size": 3,
            "platform": {"os": "linux", "architecture": "arm64"}});
        let index = json!({"schemaVersion": 2, "mediaType": "application/vnd.oci.image.index.v1+json",
            "manifests": [arm64, amd64]});
        let index = index.to_string();
        self.put("index", index.as_bytes());
        Digest::of(index.as_bytes())
    }

    fn tag(&self, repository: &str, digest: Digest) -> Utf8PathBuf {
        let repositories = self.cache.directory.join("docker/registry/v2/repositories");
        let repository = repositories.join(repository);
        let current = repository.join("_manifests/tags/1/current");
        write_file(current.join("link"), digest.to_string());
        repository
    }

    fn has(&self, layer: &str) -> bool {
        self.cache.blob(Digest::of(layer.as_bytes())).exists()
    }
}

fn pins(digest: Digest) -> ImageDigests {
    [("example.com/app:1".parse().unwrap(), digest)].into()
}

#[test]
fn pinned_files_copy_an_image_to_another_cache() {
    let (from, to) = (Scratch::new(), Scratch::new());
    let pins = pins(from.image("app"));
    from.image("other");
    let files = from.cache.pinned_files(&pins).unwrap();
    // The index, the manifest, the configuration and two layers.
    assert_eq!(files.len(), 5);
    for (digest, path) in &files {
        assert_fails(to.cache.pinned_files(&pins), "a part of example.com/app:1");
        to.cache.add(*digest, File::open(path).unwrap()).unwrap();
    }
    assert_eq!(to.cache.pinned_files(&pins).unwrap().len(), 5);
    assert!(to.has("app") && !to.has("other"));
}

#[test]
fn content_with_another_digest_is_not_stored() {
    let scratch = Scratch::new();
    let error = scratch.cache.add(Digest::of(b"layer"), &b"forged"[..]);
    assert_fails(error, "should be sha256:");
    assert_eq!(fs::read_dir(scratch.cache.directory()).unwrap().count(), 0);
}

#[test]
fn collection_keeps_what_labs_and_the_lock_file_need() {
    let scratch = Scratch::new();
    let (cache, events) = (&scratch.cache, Events::none());
    let [locked, pinned, pulled, unused] =
        ["locked", "pinned", "pulled", "unused"].map(|layer| scratch.image(layer));
    let kept = scratch.tag("public/example.com/kept", pulled);
    let dropped = scratch.tag("public/example.com/dropped", unused);
    write_file(kept.join("_uploads/killed/data"), "half");
    let lab = scratch.directory.join("lab");
    fs::create_dir(&lab).unwrap();
    cache.retain(&lab, &pins(pinned), &events).unwrap();
    write_json(&lab.join(USED), &pins(pulled)).unwrap();
    let left = || ["shared", "locked", "pinned", "pulled", "unused"].map(|it| scratch.has(it));

    assert!(cache.collect(&pins(locked), &events).unwrap() > 0);
    assert_eq!(left(), [true, true, true, true, false]);
    assert!(!dropped.exists() && !kept.join("_uploads").exists());
    assert_eq!(cache.list().unwrap().len(), 1);

    // A damaged record must not cost a lab its images.
    fs::write(lab.join(USED), "{").unwrap();
    cache.collect(&ImageDigests::new(), &events).unwrap_err();
    assert_eq!(left(), [true, true, true, true, false]);

    fs::remove_dir_all(&lab).unwrap();
    cache.collect(&pins(locked), &events).unwrap();
    assert_eq!(left(), [true, true, false, false, false]);
    cache.collect(&ImageDigests::new(), &events).unwrap();
    assert!(!cache.directory.join("docker").exists());
}

#[test]
fn verification_removes_a_damaged_layer_and_its_image_is_no_longer_listed() {
    let scratch = Scratch::new();
    let cache = &scratch.cache;
    scratch.tag("public/example.com__5000/team/app", scratch.image("app"));
    scratch.tag("login-0123/example.com/secret", scratch.image("secret"));
    let listed = || -> Vec<_> {
        let all = cache.list().unwrap().into_iter();
        all.map(|it| (it.image, it.private)).collect()
    };
    let app = ("example.com:5000/team/app:1".to_owned(), false);
    let secret = ("example.com/secret:1".to_owned(), true);
    assert_eq!(listed(), [secret, app.clone()]);
    assert_eq!(cache.verify().unwrap(), []);

    let damaged = Digest::of(b"secret");
    fs::write(cache.blob(damaged), "SECRET").unwrap();
    assert_eq!(cache.verify().unwrap(), [damaged]);
    assert_eq!(listed(), [app]);
}

#[test]
fn looking_at_an_absent_cache_creates_nothing() {
    let scratch = Scratch::new();
    let cache = &scratch.cache;
    assert_eq!(cache.list().unwrap(), []);
    assert_eq!(cache.verify().unwrap(), []);
    assert_eq!(
        cache
            .collect(&ImageDigests::new(), &Events::none())
            .unwrap(),
        0
    );
    assert!(!cache.directory().exists());
}
