//! Chooses sources and downloads from a copy of upstream's layout on loopback.

mod servers;

use std::collections::BTreeMap;
use std::fs;
use std::net::TcpListener;
use std::sync::Arc;

use flate2::Compression;
use flate2::write::GzEncoder;
use regent_model::fixture::planned;
use regent_testing::http::{Reply, Server};
use regent_testing::{TempDir, assert_contains, assert_fails, assert_lacks};
use serde_json::json;

use super::*;
use crate::fixture::{Messages, default_parts, lock, stub};
use crate::image::{PatchImage, recipe};
use crate::oci::{Descriptor, Digest};
use crate::{Derivation, Sha256, Tree};

const LIST: &str = "application/vnd.docker.distribution.manifest.list.v2+json";
const MANIFEST: &str = "application/vnd.docker.distribution.manifest.v2+json";

/// A `.tar.gz` of executable files that contain their paths. `size` overrides the size in their headers.
fn archive(paths: &[&str], size: Option<u64>) -> Vec<u8> {
    let mut tar = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
    for path in paths {
        let mut header = tar::Header::new_gnu();
        header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
        header.set_mode(if path.ends_with(".md") { 0o644 } else { 0o755 });
        header.set_size(size.unwrap_or(path.len() as u64));
        header.set_cksum();
        tar.append(&header, path.as_bytes()).unwrap();
    }
    tar.into_inner().unwrap().finish().unwrap()
}

/// The content of a released file.
fn released(name: &str) -> Vec<u8> {
    let paths: &[&str] = match name.split('-').next().unwrap() {
        "containerd" => &["bin/containerd", "bin/containerd-shim-runc-v2", "bin/ctr"],
        "cni" => &["./bridge", "./README.md"],
        "crictl" => &["crictl"],
        "etcd" => &["etcd-v3/etcd", "etcd-v3/etcdctl", "etcd-v3/etcdutl"],
        _ => return name.into(),
    };
    archive(paths, None)
}

/// The index, manifest, configuration and layer of a repository's image, with their media types.
fn image(repository: &str) -> [(&'static str, Vec<u8>); 4] {
    let layer = archive(&[&format!("usr/local/bin/{repository}")], None);
    let layer = ("application/vnd.docker.image.rootfs.diff.tar.gzip", layer);
    let config = (
        "application/vnd.docker.container.image.v1+json",
        b"{}".into(),
    );
    let describe = |(kind, bytes): &(&str, Vec<u8>)| json!(Descriptor::of(kind, bytes));
    let manifest = json!({"schemaVersion": 2, "mediaType": MANIFEST, "config": describe(&config), "layers": [describe(&layer)]});
    let manifest = (MANIFEST, manifest.to_string().into_bytes());
    let mut entries = [describe(&for_arm64(&manifest.1)), describe(&manifest)];
    for (entry, architecture) in entries.iter_mut().zip(["arm64", "amd64"]) {
        entry["platform"] = json!({"os": "linux", "architecture": architecture});
    }
    let index = json!({"schemaVersion": 2, "mediaType": LIST, "manifests": entries});
    [(LIST, index.to_string().into()), manifest, config, layer]
}

/// Another manifest with the same layers.
fn for_arm64(manifest: &[u8]) -> (&'static str, Vec<u8>) {
    let mut manifest: serde_json::Value = serde_json::from_slice(manifest).unwrap();
    manifest["annotations"] = json!({"built-for": "arm64"});
    (MANIFEST, manifest.to_string().into_bytes())
}

/// Answers like dl.k8s.io, GitHub and registry.k8s.io, with the files of `content`.
fn upstream_reply(path: &str, content: &dyn Fn(&str) -> Vec<u8>) -> Reply {
    let (directory, name) = path.rsplit_once('/').unwrap();
    if let Some(below) = directory.strip_prefix("/v2/") {
        let parts = image(below.rsplit_once('/').unwrap().0);
        let arm64 = for_arm64(&parts[1].1);
        let mut parts = parts.into_iter().chain([arm64]);
        let is_asked = |bytes: &[u8]| !name.contains(':') || Digest::of(bytes).to_string() == name;
        let (kind, bytes) = parts.find(|(_, bytes)| is_asked(bytes)).unwrap();
        let reply = Reply::new(200, &bytes).with("Content-Type", kind);
        return reply.with("Docker-Content-Digest", Digest::of(&bytes));
    }
    let tag = directory.rsplit('/').next().unwrap();
    let listed = |file: &str| format!("{}  {file}\n", Sha256::of(&content(file))).into_bytes();
    let both = |file: &str| [listed(file), listed(&file.replace("amd64", "arm64"))].concat();
    let body = match name.rsplit_once('.') {
        Some(("runc", "sha256sum")) => both("runc.amd64"),
        Some((file, "sha256sum")) => listed(file),
        Some((file, "sha256")) => Sha256::of(&content(file)).to_string().into(),
        _ if name == "SHA256SUMS" => both(&format!("etcd-{tag}-linux-amd64.tar.gz")),
        _ => content(name),
    };
    Reply::new(200, body)
}

/// A mirror of upstream, except for the paths that `other` answers.
fn mirror(other: impl Fn(&str) -> Option<Reply> + Send + 'static) -> Server {
    Server::answering(move |request| {
        // A registry mirror is told the image's own registry in the query.
        let path = request.path.split('?').next().unwrap();
        other(path).unwrap_or_else(|| upstream_reply(path, &released))
    })
}

/// The URL of a loopback port that refuses connections.
fn closed_port() -> String {
    let listener = TcpListener::bind("127.0.0.2:0").unwrap();
    format!("http://{}", listener.local_addr().unwrap())
}

/// A project directory with a store of its own.
struct Project {
    directory: TempDir,
    messages: Messages,
}

impl Project {
    fn new() -> Self {
        Self {
            directory: TempDir::new(),
            messages: Messages::default(),
        }
    }

    fn request(&self, wanted: Source, base: &str) -> Request {
        let events = self.messages.events();
        let (settings, registries) = (SourceSettings::default(), BTreeMap::new());
        let mirror = |_: &str| Some(base.to_owned());
        Request {
            store: self.directory.join("store"),
            directory: self.directory.to_path_buf(),
            version: KubernetesVersion::default(),
            driver: Driver::Lxc,
            wanted,
            needs: Needs {
                root: true,
                ..Needs::default()
            },
            running: None,
            locked: false,
            upstream: Upstream::with_variables(&settings, &registries, &events, mirror).unwrap(),
            events,
        }
    }

    fn store(&self) -> Store {
        Store::open(&self.directory.join("store")).unwrap()
    }

    fn lock_file(&self) -> Utf8PathBuf {
        self.directory.join("regent.lock")
    }

    /// Realises upstream's parts of the node image, which need neither Go nor Debian.
    fn download(&self, resolved: &Resolved) -> Result<NodeImage, ImageError> {
        let version = resolved.request.version;
        let release = resolved.release.as_ref().unwrap();
        let supplied = release.supply(version, &mut recipe::kubernetes(version)?)?;
        let parts = supplied.binaries.into_values();
        let parts: Vec<_> = parts.chain(supplied.images.into_values()).collect();
        let store = self.store();
        store.realise_all(&parts, &resolved.request.events)?;
        let located = |part: &Arc<Derivation>| (part.name().to_owned(), store.output(part.path()));
        Ok(image_of(parts.iter().map(located).collect()))
    }

    fn assert_reported(&self, expected: &str) {
        let message = self.messages.take();
        assert_contains(&message, expected);
    }

    /// Checks that every stored path is sound, that none is named `absent`, and that nothing temporary is left.
    fn assert_intact(&self, absent: &str) {
        let store = self.store();
        for finding in store.verify(&Events::none()).unwrap() {
            assert!(finding.sound && !finding.path.name().starts_with(absent));
        }
        assert_eq!(fs::read_dir(store.root().join(".tmp")).unwrap().count(), 0);
    }
}

fn image_of(parts: Vec<(String, Utf8PathBuf)>) -> NodeImage {
    NodeImage {
        root: "/store/root".into(),
        containerd: "/store/containerd".into(),
        machine: None,
        parts,
    }
}

#[test]
fn the_variable_overrides_the_file() {
    assert_eq!(overridden(Source::Upstream, "").unwrap(), Source::Upstream);
    let build = overridden(Source::Upstream, " Build\r").unwrap();
    assert_eq!(build, Source::Build);
    assert_fails(overridden(Source::Auto, "source"), "REGENT_SOURCE");
}

#[test]
fn upstream_s_files_and_images_are_pinned_and_stored_unchanged() {
    let (project, mirror) = (Project::new(), mirror(|_| None));
    let resolved = project.request(Source::Auto, mirror.base()).resolve();
    project.assert_reported("comes from upstream: its servers answer");
    let node = project.download(&resolved.unwrap()).unwrap();
    let version = KubernetesVersion::default();
    project.assert_reported(&format!("download kubelet-{version}"));
    assert_eq!(source_of(&node.parts), Source::Upstream);

    for (binary, content) in [
        ("kubelet", "kubelet"),
        ("runc", "runc.amd64"),
        ("ctr", "bin/ctr"),
        ("etcd", "etcd-v3/etcd"),
        ("kube-scheduler", "usr/local/bin/kube-scheduler"),
    ] {
        let path = node.binary(binary).unwrap();
        assert_eq!(fs::read_to_string(path).unwrap(), content);
    }
    let plugins = node.binary("cni-plugins").unwrap();
    assert_eq!(Tree::read(plugins.as_std_path()).unwrap().entries(), 2);

    let name = format!("registry.k8s.io/kube-proxy:v{version}");
    let pins = Pins::of(&project.directory).unwrap().upstream;
    assert_eq!(pins.images[&name], Digest::of(&image("kube-proxy")[0].1));
    let stored = fs::read(node.archive(&name).unwrap()).unwrap();
    for (_, blob) in image("kube-proxy") {
        assert!(stored.windows(blob.len()).any(|bytes| bytes == blob));
    }
    let text = fs::read_to_string(project.lock_file()).unwrap();
    assert_lacks(&text, "127.0.0.1");

    // The second run needs no network, and neither does a project that shares the store.
    for why in ["regent.lock pins it", "the store has it"] {
        let again = project.request(Source::Auto, &closed_port()).resolve();
        project.assert_reported(why);
        assert_eq!(project.download(&again.unwrap()).unwrap(), node);
        assert_eq!(fs::read_to_string(project.lock_file()).unwrap(), text);
        fs::remove_file(project.lock_file()).unwrap();
    }
}

#[test]
fn upstream_leaves_only_regent_s_small_tools_to_go() {
    let (project, mirror) = (Project::new(), mirror(|_| None));
    let resolved = project.request(Source::Upstream, mirror.base()).resolve();
    let resolved = resolved.unwrap();
    let plan = planned(|spec| (spec.addons.storage, spec.addons.load_balancer) = (true, true));
    let mut tops = resolved.derivations(&lock(), &plan).unwrap();
    for patch in PatchImage::all() {
        tops.push(resolved.etcd_patch(&lock(), patch).unwrap());
    }
    let closure = Derivation::closure(&tops);
    let modules = closure.iter().map(|part| part.name());
    let modules = modules.filter_map(|name| name.strip_prefix("go-modules-"));
    let mut modules: Vec<_> = modules.collect();
    modules.sort_unstable();
    assert_eq!(modules, ["bolt-canonical", "probe"]);
}

#[test]
fn an_add_on_s_image_is_upstream_s_under_regent_s_name() {
    let (project, mirror) = (Project::new(), mirror(|_| None));
    let resolved = project.request(Source::Upstream, mirror.base()).resolve();
    let plan = planned(|spec| spec.addons.metrics_server = true);
    let archives = resolved.unwrap().realise_addons(&plan).unwrap();
    let (name, path) = archives.first_key_value().unwrap();
    let digest = Digest::of(&image("metrics-server/metrics-server")[0].1);
    let stored = String::from_utf8_lossy(&fs::read(path).unwrap()).into_owned();
    assert!(stored.contains(name) && stored.contains(&digest.to_string()));
    let pins = Pins::of(&project.directory).unwrap().upstream;
    assert!(pins.images.values().any(|pinned| *pinned == digest));
}

#[test]
fn auto_builds_only_if_upstream_cannot_be_reached() {
    let github_is_down = mirror(|path| path.contains("/runc/").then(|| Reply::new(503, "")));
    for base in [closed_port().as_str(), github_is_down.base()] {
        let project = Project::new();
        let resolved = project.request(Source::Auto, base).resolve().unwrap();
        assert!(resolved.release.is_none());
        project.assert_reported(
            "is built from source: upstream is unreachable (cannot reach http://127.0.0.",
        );
        assert!(!project.lock_file().exists());
    }
    for (file, status, cause) in [
        ("kubeadm.sha256", 404, "upstream has no Kubernetes"),
        ("kubelet.sha256", 401, "refused access"),
        ("SHA256SUMS", 200, "has no SHA-256"),
        ("/pause/manifests/3.10.1", 404, "does not have"),
    ] {
        // An unreachable server does not hide another's answer.
        let mirror = mirror(move |path| match path.contains("/runc/") {
            true => Some(Reply::new(503, "").with("Retry-After", 600)),
            false => path.ends_with(file).then(|| Reply::new(status, "")),
        });
        let project = Project::new();
        let error = project.request(Source::Auto, mirror.base()).resolve();
        let message = chain(&error.unwrap_err());
        assert_contains(&message, cause);
        assert!(!project.lock_file().exists());
    }
}

#[test]
fn containerd_is_static_unless_a_mirror_or_a_pin_has_only_the_dynamic_build() {
    let whole = mirror(|_| None);
    let older = mirror(|path| path.contains("-static-").then(|| Reply::new(404, "")));
    for (first, is_static) in [(&whole, true), (&older, false)] {
        let project = Project::new();
        for mirror in [first, &whole] {
            let resolved = project.request(Source::Upstream, mirror.base()).resolve();
            project.download(&resolved.unwrap()).unwrap();
            let pins = fs::read_to_string(project.lock_file()).unwrap();
            assert_eq!(pins.contains("containerd-static-"), is_static);
        }
    }
}

#[test]
fn auto_waits_for_a_slow_server() {
    let slow = mirror(|path| {
        if path.ends_with("kubeadm.sha256") {
            std::thread::sleep(std::time::Duration::from_secs(5));
        }
        None
    });
    let project = Project::new();
    let resolved = project.request(Source::Auto, slow.base()).resolve();
    assert!(!resolved.unwrap().is_build());
}

/// The limit may be reached before the lookup, or after it.
#[test]
fn auto_builds_an_add_on_whose_registry_limits_requests() {
    let plan = planned(|spec| spec.addons.metrics_server = true);
    let image = &crate::image::addons::addon_images(&lock(), &plan).unwrap()[0];
    for (wanted, limited) in [
        (Source::Auto, "metrics-server/manifests"),
        (Source::Auto, "metrics-server/blobs"),
        (Source::Upstream, "metrics-server/manifests"),
    ] {
        let mirror = mirror(move |path| path.contains(limited).then(|| Reply::new(429, "")));
        let project = Project::new();
        let resolved = project.request(wanted, mirror.base()).resolve().unwrap();
        let mut release = resolved.release.clone().unwrap();
        let downloaded = resolved.download_addon(&mut release, &project.store(), image);
        if wanted == Source::Auto {
            assert_eq!(downloaded.unwrap(), None);
            project.assert_reported("429");
        } else {
            assert!(downloaded.unwrap_err().is_unreachable());
        }
        assert!(!release.pins.images.contains_key(&image.upstream));
    }
}

#[test]
fn a_build_sends_no_request() {
    let (project, mirror) = (Project::new(), mirror(|_| None));
    let request = |wanted| project.request(wanted, mirror.base());
    assert!(request(Source::Build).resolve().unwrap().release.is_none());

    let locked = |wanted| Request {
        locked: true,
        ..request(wanted)
    };
    assert!(locked(Source::Auto).resolve().unwrap().release.is_none());
    let error = locked(Source::Upstream).resolve().unwrap_err();
    assert!(matches!(error, ImageError::Unpinned { .. }), "{error}");

    // A stand-in for a finished build, at the path of the real one.
    let store = project.store();
    let built = default_parts(&lock(), Driver::Lxc);
    let mut built = built.built_from.into_iter();
    let kubelet = built.find(|it| it.name().starts_with("kubelet-")).unwrap();
    let stub = stub("stub", &[("", "ELF")]);
    let stored = store.realise(&stub, &Events::none()).unwrap();
    fs::rename(stored, store.output(kubelet.path())).unwrap();
    let mut registration = store.registration(stub.path()).unwrap();
    registration.path = kubelet.path().clone();
    let file = store.registry_file(kubelet.path());
    registration.save(&file).unwrap();
    assert!(request(Source::Auto).resolve().unwrap().release.is_none());
    project.assert_reported("is built from source: the store has it");
    assert_eq!(mirror.requests().len(), 0);
}

#[test]
fn a_running_cluster_keeps_its_source_unless_told_otherwise() {
    let (project, mirror) = (Project::new(), mirror(|_| None));
    let resolved = project.request(Source::Upstream, mirror.base()).resolve();
    let downloaded = project.download(&resolved.unwrap()).unwrap();
    let built = image_of(vec![("kubelet-1.36.3".into(), "/store/kubelet".into())]);
    let on = |image: &NodeImage, wanted| Request {
        running: Some(image.clone()),
        ..project.request(wanted, mirror.base())
    };
    let other = *Versions::known().built.keys().next().unwrap();
    for (image, wanted, pending, is_upstream) in [
        (&built, Source::Auto, None, false),
        (&built, Source::Upstream, Some(Source::Upstream), true),
        (&downloaded, Source::Auto, None, true),
        (&downloaded, Source::Build, Some(Source::Build), false),
    ] {
        for version in [KubernetesVersion::default(), other] {
            let request = on(image, wanted).for_version(version);
            assert_eq!(request.pending_source(), pending);
            assert_eq!(request.resolve().unwrap().release.is_some(), is_upstream);
        }
    }
    fs::remove_file(project.lock_file()).unwrap();
    let names = on(&downloaded, Source::Auto).running_names();
    let names = names.unwrap().unwrap();
    assert!(downloaded.parts.iter().all(|part| names.contains(part)));
}

#[test]
fn a_file_that_differs_from_its_pin_is_an_error_even_with_new_checksums() {
    let (project, honest) = (Project::new(), mirror(|_| None));
    let pinned = project.request(Source::Auto, honest.base()).resolve();
    pinned.unwrap();
    let changed = mirror(|path| {
        let is_kubelet = path.contains("/kubelet");
        is_kubelet.then(|| upstream_reply(path, &|_| b"another kubelet".into()))
    });
    let resolved = project.request(Source::Auto, changed.base()).resolve();
    let message = chain(&project.download(&resolved.unwrap()).unwrap_err());
    assert!(message.starts_with("http://127.0.0.1:"), "{message}");
    assert_contains(&message, "but the lock file expects");
    project.assert_intact("kubelet-");
}

#[test]
fn a_bad_archive_is_refused() {
    let whole = archive(&["crictl"], None);
    for (bytes, cause) in [
        (archive(&["../../../crictl"], None), "points outside"),
        (archive(&["/crictl"], None), "points outside"),
        (archive(&["crictl"], Some(1 << 40)), "too large"),
        (whole[..whole.len() / 2].to_vec(), "crictl-v1."),
    ] {
        let mirror = mirror(move |path| {
            let is_crictl = path.contains("/crictl");
            is_crictl.then(|| upstream_reply(path, &|_| bytes.clone()))
        });
        let project = Project::new();
        let resolved = project.request(Source::Upstream, mirror.base()).resolve();
        let message = chain(&project.download(&resolved.unwrap()).unwrap_err());
        assert_contains(&message, cause);
        project.assert_intact("unpacked-crictl");
        assert!(!project.store().root().join("crictl").exists());
    }
}

#[test]
fn the_newest_patch_must_be_of_the_minor_version() {
    let mirror = Server::with(&[
        ("release/stable-1.33.txt", "v1.33.7\n"),
        ("release/stable-1.34.txt", "v1.33.7"),
    ]);
    let upstream = Project::new().request(Source::Auto, mirror.base()).upstream;
    assert_eq!(upstream.newest(Some(33)).unwrap().to_string(), "1.33.7");
    upstream.newest(Some(34)).unwrap_err();
}
