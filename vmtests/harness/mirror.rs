//! A copy of upstream's download sites and registry, for `source: upstream` and for the rack's existing clusters.
//!
//! | upstream's | stand-in |
//! |---|---|
//! | Kubernetes' binaries, also in its images | conda-forge's builds of the same release; the store's of the default version |
//! | etcd | Debian's if it has the release; else the newest module of its minor version in `images/go`, linked to report it |
//! | CoreDNS, pause, containerd, runc, the CNI plugins, the add-ons | the store's, whatever version is wanted |
//! | crictl | a script that fails |
//! | registry.k8s.io | Debian's `docker-registry` with Docker manifest lists; on loopback also with tokens and redirects |
//!
//! `mirror/fill.sh` writes the files. They and the registry's data are kept between runs.

use std::fs::{self, File};
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::symlink;
use std::process::Command;

use camino::{Utf8Path, Utf8PathBuf};
use regent_model::config::{ClusterSpec, Driver, KubernetesVersion};
use regent_model::event::Events;
use regent_model::plan::derive::{self, ReferencedFiles};
use regent_store::image::{self, Lock, NodeImage};
use regent_store::{Mirrors, Sha256};
use regent_testing::registry::{Options, Registry};

use crate::harness::check::Result;
use crate::harness::outside::{self, Outside, Side};
use crate::harness::process::succeeds;
use crate::harness::store;
use crate::harness::third_party::{self, CACHE};
use crate::harness::web::Web;

const CHECKOUT: &str = env!("CARGO_MANIFEST_DIR");
const FILL: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/vmtests/harness/mirror/fill.sh"
);

const USER: &str = "mirror";
const PASSWORD: &str = "not-a-secret";

/// A running mirror. Dropping it stops it.
pub struct Mirror {
    web: Web,
    registry: Registry,
}

impl Mirror {
    /// Serves these releases of Kubernetes on loopback.
    pub fn start(versions: &[&str]) -> Result<Self> {
        let files = MirrorFiles::open()?;
        let registry = files.registry(Options {
            login: Some((USER, PASSWORD)),
            redirect: true,
            ..Options::default()
        })?;
        for version in versions {
            files.add_release(&registry, version)?;
        }
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let web = Web::start(listener, files.downloads())?;
        Ok(Self { web, registry })
    }

    /// Serves what the file from `init` needs to a simulated host, without a login.
    pub fn for_init(outside: &Outside) -> Result<Self> {
        let mut spec = ClusterSpec::new("mirror".parse()?);
        (spec.addons.storage, spec.addons.load_balancer) = (true, true);
        let plan = derive::plan(&spec, Driver::Lxc, ReferencedFiles::default());
        let addons = image::realise_addons(&store::path(), &plan, &Events::none())?;
        let recipes: serde_json::Value = include_str!("../../images/addons.json").parse()?;

        let files = MirrorFiles::open()?;
        let registry = files.registry(outside.registry(Side::Outside)?)?;
        files.add_release(&registry, &plan.kubernetes.to_string())?;
        for (reference, archive) in addons {
            let upstream = recipes["images"][&reference]["upstream"].as_str();
            let (_, name) = upstream
                .and_then(|it| it.split_once('/'))
                .ok_or(reference)?;
            files.add_archive(&registry, &archive, name)?;
        }
        let listener =
            outside.within(Side::Outside, || TcpListener::bind((outside::ADDRESS, 0)))?;
        let web = Web::start(listener, files.downloads())?;
        Ok(Self { web, registry })
    }

    /// The line of `cluster.yaml` with the registry's login.
    pub fn login(&self) -> String {
        format!(
            "registries: {}\n",
            self.registry.registries::<serde_json::Value>()
        )
    }

    /// The variables that make regent use this mirror and nothing else.
    pub fn environment(&self) -> Vec<(&'static str, String)> {
        environment(&self.web.address().to_string(), &self.registry.host())
    }
}

/// The variables that make regent download only from these two hosts.
pub fn environment(web: &str, registry: &str) -> Vec<(&'static str, String)> {
    vec![
        ("REGENT_SOURCE", "upstream".to_owned()),
        (
            "REGENT_KUBERNETES_MIRROR",
            format!("http://{web}/dl.k8s.io"),
        ),
        ("REGENT_GITHUB_MIRROR", format!("http://{web}/github.com")),
        ("REGENT_REGISTRY_MIRROR", format!("http://{registry}")),
    ]
}

/// The mirror's directory, locked against other writers.
pub struct MirrorFiles {
    directory: Utf8PathBuf,
    inputs: Vec<(&'static str, String)>,
    _lock: File,
}

impl MirrorFiles {
    /// Locks the directory, and empties it if it was made from other inputs.
    pub fn open() -> Result<Self> {
        let directory = Utf8Path::new(CACHE).join("mirror");
        let inputs = inputs(store::node_image()?)?;
        let stamp = Sha256::of(format!("{inputs:?}{}", fs::read_to_string(FILL)?).as_bytes());
        fs::create_dir_all(&directory)?;
        let lock = File::create(directory.with_extension("lock"))?;
        lock.lock()?;
        let marker = directory.join(stamp.to_string());
        if !marker.exists() {
            // The etcd binaries are the slowest to make, and depend on no input but Go.
            for stale in directory.read_dir_utf8()?.flatten() {
                match stale.path().is_dir() {
                    true if stale.file_name() == "etcd" => {}
                    true => fs::remove_dir_all(stale.path())?,
                    false => fs::remove_file(stale.path())?,
                }
            }
            for name in ["pushed", "registry"] {
                fs::create_dir(directory.join(name))?;
            }
            File::create(marker)?;
        }
        Ok(Self {
            directory,
            inputs,
            _lock: lock,
        })
    }

    /// The directory with `dl.k8s.io` and `github.com`.
    pub fn downloads(&self) -> Utf8PathBuf {
        self.directory.join("www")
    }

    /// Starts a registry that has every image that was ever added.
    pub fn registry(&self, options: Options) -> Result<Registry> {
        let data = Some(self.directory.join("registry").into());
        Registry::start(Options { data, ..options })
    }

    /// Adds the downloads and images of a Kubernetes release. Returns the path of its etcd binary.
    pub fn add_release(&self, registry: &Registry, version: &str) -> Result<Utf8PathBuf> {
        let mirrors = Mirrors::of_this_machine()?;
        let mut fill = Command::new(FILL);
        fill.args([self.directory.as_str(), version])
            .envs(self.inputs.iter().cloned())
            .env("DEBIAN", mirrors.bases().next().ok_or("no Debian mirror")?)
            .env("MODULES", format!("{CHECKOUT}/images/go"))
            .env("KUBERNETES", self.binaries(version)?);
        let mut etcd = self.directory.join("debian/etcd/etcd");
        for reference in succeeds(fill)?.lines() {
            let layout = self.directory.join("images");
            let layout = layout.join(reference.replace(':', "/"));
            // With another `imageRepository`, kubeadm asks for `coredns` instead of `coredns/coredns`.
            for name in [reference, reference.trim_start_matches("coredns/")] {
                self.once(name, || registry.push_layout(layout.as_std_path(), name))?;
            }
            if let Some(tag) = reference.strip_prefix("etcd:") {
                let built = format!("etcd/{}/etcd", tag.trim_end_matches("-0"));
                let built = Some(self.directory.join(built));
                etcd = built.filter(|built| built.exists()).unwrap_or(etcd);
            }
        }
        Ok(etcd)
    }

    /// Returns the directory with a release's binaries. conda-forge lacks the default version.
    fn binaries(&self, version: &str) -> Result<Utf8PathBuf> {
        if version != KubernetesVersion::default().to_string() {
            return third_party::kubernetes(version);
        }
        let directory = self.directory.join("built");
        fs::create_dir_all(&directory)?;
        for (name, path) in &store::node_image()?.parts {
            let link = directory.join(name.trim_end_matches(&format!("-{version}")));
            if !link.is_symlink() {
                symlink(path, link)?;
            }
        }
        Ok(directory)
    }

    /// Adds an image archive of the store as `REPOSITORY:TAG`.
    pub fn add_archive(&self, registry: &Registry, archive: &Utf8Path, name: &str) -> Result {
        let file = archive.file_name().ok_or("an archive without a name")?;
        self.once(&format!("{file}-{name}"), || {
            registry.push_archive(archive.as_std_path(), name)
        })
    }

    fn once(&self, key: &str, push: impl FnOnce() -> Result<String>) -> Result {
        let marker = self.directory.join("pushed").join(key.replace('/', "_"));
        if !marker.exists() {
            fs::write(marker, push()?)?;
        }
        Ok(())
    }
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
        ("COREDNS", path("coredns-")?),
        ("PAUSE", path("pause-")?),
        ("GO", path("go-1.")? + "/bin/go"),
        ("CONTAINERD", release("containerd-")?),
        ("RUNC", release("runc-")?),
        ("CNI", release("bridge-")?),
    ])
}
