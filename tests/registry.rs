//! The registry client, against Debian's `docker-registry` on loopback.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::{self, JoinHandle};

use camino::{Utf8Path, Utf8PathBuf};
use regent_model::config::{Registries, RegistrySpec, RegistryTls};
use regent_store::oci::{Client, Descriptor, INDEX, MANIFEST, Manifest, OciError, Reference};
use regent_testing::registry::{Options, Registry};
use serde_json::{Value, json};

fn scratch() -> (tempfile::TempDir, Utf8PathBuf) {
    let directory = tempfile::tempdir().unwrap();
    let path = Utf8Path::from_path(directory.path()).unwrap().join("out");
    (directory, path)
}

fn document(value: &Value) -> Manifest {
    Manifest::parse(serde_json::to_vec_pretty(value).unwrap()).unwrap()
}

/// Uploads an index of two architectures as `team/app:1`. Returns its reference, the index, and amd64's layer.
fn publish(registry: &Registry) -> (Reference, Manifest, Descriptor) {
    let client = Client::new(&registry.registries());
    let app: Reference = format!("{}/team/app:1", registry.host()).parse().unwrap();
    let entries = ["arm64", "amd64"].map(|architecture| {
        let platform = json!({"os": "linux", "architecture": architecture});
        let kind = "application/vnd.oci.image.config.v1+json";
        let config = client.push_blob(&app, kind, platform.to_string().as_bytes());
        let kind = "application/vnd.oci.image.layer.v1.tar";
        let layer = client.push_blob(&app, kind, architecture.repeat(200_000).as_bytes());
        let (config, layer) = (config.unwrap(), layer.unwrap());
        let manifest = document(
            &json!({"schemaVersion": 2, "mediaType": MANIFEST, "config": config, "layers": [layer]}),
        );
        client
            .push_manifest(&app.with_tag(architecture), &manifest)
            .unwrap();
        let mut entry = json!(manifest.descriptor());
        entry["platform"] = platform;
        (entry, layer)
    });
    let manifests = [&entries[0].0, &entries[1].0];
    let index = document(&json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": manifests}));
    client.push_manifest(&app, &index).unwrap();
    (app, index, entries[1].1.clone())
}

fn guarded() -> Registry {
    Registry::start(Options {
        tls: true,
        login: Some(("ci", "right-password")),
        redirect: true,
        ..Options::default()
    })
    .unwrap()
}

#[test]
fn an_image_is_pulled_unchanged_through_tls_tokens_and_redirects() {
    let registry = guarded();
    let (app, index, layer) = publish(&registry);
    let (client, (_directory, out)) = (Client::new(&registry.registries()), scratch());
    assert_eq!(client.resolve(&app).unwrap(), index.digest);
    let (names, seen) = ([app.to_string()], AtomicU64::new(0));
    let progress = |bytes| _ = seen.fetch_add(bytes, Ordering::Relaxed);
    let image = client.pull_archive(&app, &names, &out, &progress).unwrap();
    assert_eq!(image.manifest.layers, [layer]);
    assert_eq!(seen.into_inner(), image.size());
    assert!(registry.log().contains("\" 307 "), "{}", registry.log());

    let first = fs::read(&out).unwrap();
    let pinned = app.with_digest(index.digest);
    client.pull_archive(&pinned, &names, &out, &|_| ()).unwrap();
    assert!(first == fs::read(&out).unwrap(), "the archives differ");
    let mut skopeo = Command::new("skopeo");
    let read = skopeo.args(["inspect", "--raw", &format!("oci-archive:{out}")]);
    assert_eq!(read.output().unwrap().stdout, index.bytes);
    let copy = registry.push_archive(out.as_std_path(), "copy:1").unwrap();
    let name = format!("{}/copy:1", registry.host()).parse().unwrap();
    assert_eq!(client.resolve(&name).unwrap().to_string(), copy);
}

#[test]
fn each_failure_has_its_own_error() {
    let mut registry = guarded();
    let (app, index, layer) = publish(&registry);
    let (_directory, out) = scratch();
    let with = |change: &dyn Fn(&mut RegistrySpec)| {
        let mut registries: Registries = registry.registries();
        registries.values_mut().for_each(change);
        Client::quick(&registries).resolve(&app)
    };
    fs::write(&out, "wrong-password").unwrap();
    let error = with(&|spec| spec.password_file = Some(out.clone())).unwrap_err();
    assert!(matches!(error, OciError::Denied { .. }), "{error}");
    assert!(!format!("{error:?}").contains("wrong-password"));
    let error = with(&|spec| spec.password_file = None).unwrap_err();
    assert!(error.to_string().contains("anonymous"), "{error}");
    let error = with(&|spec| (spec.ca, spec.tls) = (None, Some(RegistryTls::Verify))).unwrap_err();
    assert!(error.to_string().contains("name its CA"), "{error}");
    with(&|spec| (spec.ca, spec.tls) = (None, Some(RegistryTls::SkipVerify))).unwrap();

    let client = Client::new(&registry.registries());
    let error = client.resolve(&app.with_tag("2")).unwrap_err();
    assert!(error.is_not_found(), "{error}");
    let stored = registry.stored(&layer.digest.to_string());
    fs::write(stored, "AMD64".repeat(200_000)).unwrap();
    fs::remove_file(&out).unwrap();
    let error = client.pull_archive(&app, &[], &out, &|_| ()).unwrap_err();
    assert!(matches!(error, OciError::WrongDigest { .. }), "{error}");
    assert_eq!(fs::read_dir(out.parent().unwrap()).unwrap().count(), 0);
    let stored = registry.stored(&index.digest.to_string());
    fs::write(stored, [&index.bytes[..], b" "].concat()).unwrap();
    let error = client.resolve(&app.with_digest(index.digest)).unwrap_err();
    assert!(matches!(error, OciError::WrongDigest { .. }), "{error}");

    registry.stop();
    let error = client.resolve(&app).unwrap_err();
    assert!(error.is_unreachable(), "{error}");
    registry.restart().unwrap();
    client.resolve(&app.with_tag("amd64")).unwrap();
}

#[tokio::test]
async fn mirrors_are_asked_in_order_also_from_a_runtime() {
    let [empty, mirror, origin] = [(); 3].map(|()| Registry::start(Options::default()).unwrap());
    let (_, index, _) = publish(&mirror);
    let mirrors = [empty.url(), format!("{}/team", mirror.url())];
    let spec = RegistrySpec {
        mirrors: mirrors.iter().map(|url| url.parse().unwrap()).collect(),
        ..RegistrySpec::default()
    };
    let client = Client::new(&[(origin.host(), spec)].into());
    let app: Reference = format!("{}/app:1", origin.host()).parse().unwrap();
    assert_eq!(client.resolve(&app).unwrap(), index.digest);
    let error = client.resolve(&app.with_tag("2")).unwrap_err();
    assert!(error.is_not_found(), "{error}");
    assert!(empty.log().contains("/v2/app/manifests/1?ns="));
    assert!(!origin.log().contains("GET"));
}

/// Gives one answer to each request for a blob, and returns the `Range` headers that it saw.
fn scripted(answers: &'static [&'static str]) -> (Reference, JoinHandle<Vec<String>>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let name = format!("{}/app", listener.local_addr().unwrap());
    let server = thread::spawn(move || {
        let mut ranges = Vec::new();
        while let Some(answer) = answers.get(ranges.len()) {
            let (mut stream, _) = listener.accept().unwrap();
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
            let range = head.iter().find_map(|line| line.strip_prefix("range: "));
            ranges.extend(range.map(str::to_owned));
            let answer = range.map_or("200 OK|0|", |_| answer);
            let [status, length, body] = Vec::from_iter(answer.split('|'))[..] else {
                panic!("{answer}");
            };
            let head =
                format!("HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: {length}");
            write!(stream, "{head}\r\n\r\n{body}").unwrap();
        }
        ranges
    });
    (name.parse().unwrap(), server)
}

#[test]
fn a_download_backs_off_and_resumes() {
    let (app, server) = scripted(&[
        "429 Slow|0|",
        "200 OK|6|abc",
        "503 Busy|0|",
        "206 Part|3|def",
    ]);
    let (client, blob) = (
        Client::new(&Registries::new()),
        Descriptor::of("x", b"abcdef"),
    );
    assert_eq!(client.blob(&app, &blob).unwrap(), b"abcdef");
    let ranges = server.join().unwrap();
    assert_eq!(ranges, ["bytes=0-", "bytes=0-", "bytes=3-", "bytes=3-"]);

    let (app, server) = scripted(&["206 Part|3|def", "200 OK|6|abcdef"]);
    let (_directory, out) = scratch();
    fs::write(&out, "xyz").unwrap();
    client.blob_to_file(&app, &blob, &out, &|_| ()).unwrap();
    assert_eq!(fs::read(&out).unwrap(), b"abcdef");
    assert_eq!(server.join().unwrap(), ["bytes=3-", "bytes=0-"]);
}
