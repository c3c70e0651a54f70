//! A copy of upstream's download sites and registry on loopback, for `source: upstream`.
//!
//! | upstream's | stand-in |
//! |---|---|
//! | Kubernetes' binaries, also in its images | conda-forge's builds of the same release |
//! | etcd | the newest module of its minor version in `images/go`, linked to report the wanted release |
//! | CoreDNS, pause, containerd, runc, the CNI plugins | the store's, whatever version is wanted |
//! | crictl | a script that fails |
//! | registry.k8s.io | Debian's `docker-registry` with tokens and redirects, and Docker manifest lists |
//!
//! `mirror/fill.sh` writes the files, which are kept between runs.

use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, Seek as _, SeekFrom, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use camino::{Utf8Path, Utf8PathBuf};
use regent::config::{Driver, KubernetesVersion};
use regent::store::Sha256;
use regent::store::image::{self, Lock, NodeImage};

use crate::harness::lab::Result;
use crate::harness::process::says;
use crate::harness::registry::{Options, Registry};

/// Holds conda-forge's releases, which `./setup` installs, and the mirror's files.
const CACHE: &str = "/var/cache/regent-tests";

const CHECKOUT: &str = env!("CARGO_MANIFEST_DIR");

const USER: &str = "mirror";
const PASSWORD: &str = "not-a-secret";

/// A running mirror. Dropping it stops it.
pub struct Mirror {
    address: SocketAddr,
    registry: Registry,
    dropped: Arc<AtomicBool>,
}

impl Mirror {
    /// Serves these releases of Kubernetes. `image` is a source build, whose binaries stand in for upstream's.
    pub fn start(image: &NodeImage, versions: &[&str]) -> Result<Self> {
        let registry = Registry::start(Options {
            login: Some((USER, PASSWORD)),
            redirect: true,
            ..Options::default()
        })?;
        let directory = Utf8Path::new(CACHE).join("mirror");
        for reference in fill(&directory, image, versions)? {
            let layout = directory.join("images").join(reference.replace(':', "/"));
            let mut skopeo = Command::new("skopeo");
            skopeo
                .args([
                    "--insecure-policy",
                    "copy",
                    "--quiet",
                    "--all",
                    "--format=v2s2",
                ])
                .arg("--dest-tls-verify=false")
                .arg(format!("--dest-creds={USER}:{PASSWORD}"))
                .arg(format!("oci:{layout}"))
                .arg(format!("docker://{}/{reference}", registry.host()))
                .env("NO_PROXY", "*");
            says(skopeo)?;
        }
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let mirror = Self {
            address: listener.local_addr()?,
            registry,
            dropped: Arc::default(),
        };
        let dropped = Arc::clone(&mirror.dropped);
        thread::spawn(move || {
            let open = listener
                .incoming()
                .take_while(|_| !dropped.load(Ordering::Relaxed));
            for stream in open.flatten() {
                let root = directory.join("www");
                // A client may close its connection at any time.
                thread::spawn(move || answer(&root, &stream).is_ok());
            }
        });
        Ok(mirror)
    }

    /// The line of `cluster.yaml` with the registry's login.
    pub fn login(&self) -> Result<String> {
        Ok(format!(
            "registries: {}\n",
            serde_json::to_string(&self.registry.registries())?
        ))
    }

    /// The variables that make regent use this mirror and nothing else.
    pub fn environment(&self) -> Vec<(&'static str, String)> {
        let (address, registry) = (self.address, self.registry.host());
        vec![
            ("REGENT_SOURCE", "upstream".to_owned()),
            (
                "REGENT_KUBERNETES_MIRROR",
                format!("http://{address}/dl.k8s.io"),
            ),
            (
                "REGENT_GITHUB_MIRROR",
                format!("http://{address}/github.com"),
            ),
            ("REGENT_REGISTRY_MIRROR", format!("http://{registry}")),
        ]
    }
}

impl Drop for Mirror {
    fn drop(&mut self) {
        self.dropped.store(true, Ordering::Relaxed);
        // Wakes the listener.
        let _ = TcpStream::connect(self.address);
    }
}

/// Writes the files of these releases that are missing, and returns their images as `REPOSITORY:TAG`.
fn fill(directory: &Utf8Path, image: &NodeImage, versions: &[&str]) -> Result<Vec<String>> {
    let script = format!("{CHECKOUT}/vmtests/harness/mirror/fill.sh");
    let inputs = inputs(image)?;
    let stamp = Sha256::of(format!("{inputs:?}{}", fs::read_to_string(&script)?).as_bytes());
    let turn = File::create(directory.with_extension("lock"))?;
    turn.lock()?;
    let marker = directory.join(stamp.to_string());
    if !marker.exists() {
        // The etcd binaries are the slowest to make, and depend on no input but Go.
        for stale in directory.read_dir_utf8().into_iter().flatten().flatten() {
            match stale.path().is_dir() {
                true if stale.file_name() == "etcd" => {}
                true => fs::remove_dir_all(stale.path())?,
                false => fs::remove_file(stale.path())?,
            }
        }
        fs::create_dir_all(directory)?;
        File::create(marker)?;
    }
    let mut references = Vec::new();
    for version in versions {
        let binaries = Utf8PathBuf::from(format!("{CACHE}/kubernetes-{version}/bin"));
        if !binaries.exists() {
            return Err(format!("{binaries} is missing; run `sudo ./setup`").into());
        }
        let mut fill = Command::new(&script);
        fill.args([directory.as_str(), version])
            .envs(inputs.iter().cloned())
            .env("MODULES", format!("{CHECKOUT}/images/go"))
            .env("KUBERNETES", binaries);
        references.extend(says(fill)?.lines().map(str::to_owned));
    }
    references.sort();
    references.dedup();
    Ok(references)
}

/// The script's variables that name store paths and versions.
fn inputs(image: &NodeImage) -> Result<Vec<(&'static str, String)>> {
    let store = image.root.parent().ok_or("no store")?;
    let closure = image::parts(
        &Lock::current()?.0,
        KubernetesVersion::default(),
        Driver::Lxc,
    )?
    .closure();
    let path = |prefix: &str| {
        let found = closure.iter().find(|part| part.name().starts_with(prefix));
        let path = found.map(|part| store.join(part.path().as_str()).into_string());
        path.ok_or_else(|| format!("the node image has no {prefix}"))
    };
    let release = |prefix: &str| {
        let mut versions = image
            .parts
            .iter()
            .filter_map(|(name, _)| name.strip_prefix(prefix));
        let version = versions.find(|rest| rest.starts_with(|c: char| c.is_ascii_digit()));
        version
            .map(str::to_owned)
            .ok_or_else(|| format!("the node image has no {prefix}"))
    };
    Ok(vec![
        ("NODE_ROOT", image.root.to_string()),
        ("BASE", path("nft-base-")?),
        ("COREDNS", path("coredns-")?),
        ("PAUSE", path("pause-")?),
        ("GO", path("go-1.")? + "/bin/go"),
        ("CONTAINERD", release("containerd-")?),
        ("RUNC", release("runc-")?),
        ("CNI", release("bridge-")?),
    ])
}

/// Answers one request for a file below `root`. Like GitHub, it redirects requests for release assets.
fn answer(root: &Utf8Path, mut stream: &TcpStream) -> Result {
    stream.set_read_timeout(Some(Duration::from_secs(30)))?;
    let lines = BufReader::new(stream).lines().map_while(io::Result::ok);
    let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
    let target = head.first().and_then(|line| line.split(' ').nth(1));
    let target = target.ok_or("no request")?;
    let mut begin = move |status: &str, length: u64| {
        write!(
            stream,
            "HTTP/1.1 {status}\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n"
        )
    };
    if target.starts_with("/github.com/") {
        return Ok(begin(
            &format!("302 Found\r\nLocation: /assets{target}"),
            0,
        )?);
    }
    let path = root.join(target.trim_start_matches("/assets").trim_start_matches('/'));
    if target.contains("..") || !path.is_file() {
        return Ok(begin("404 Not Found", 0)?);
    }
    let mut file = File::open(path)?;
    let size = file.metadata()?.len();
    let from = head.iter().find_map(|line| {
        let line = line.to_ascii_lowercase();
        line.strip_prefix("range: bytes=")?
            .strip_suffix('-')?
            .parse::<u64>()
            .ok()
    });
    match from.filter(|from| *from < size) {
        Some(from) => {
            file.seek(SeekFrom::Start(from))?;
            let range = format!("Content-Range: bytes {from}-{}/{size}", size - 1);
            begin(&format!("206 Partial Content\r\n{range}"), size - from)?;
        }
        None => begin("200 OK", size)?,
    }
    io::copy(&mut file, &mut stream)?;
    Ok(())
}
