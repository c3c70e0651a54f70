//! A node's `/var/lib/containerd`, with all images imported and unpacked.

use std::fs;
use std::sync::Arc;

use camino::Utf8PathBuf;

use super::embedded;
use crate::{Build, BuildError, Builder, Derivation, Encoding, at, remove};

/// Imports the images into containerd's data directory once, so that no node has to.
#[derive(Debug)]
pub(super) struct ContainerdImages {
    /// The node's root, which has containerd.
    pub root: Arc<Derivation>,
    /// The binary that rewrites containerd's databases into a reproducible form.
    pub canonical: Arc<Derivation>,
    /// The images, in the order of their import.
    pub images: Vec<Arc<Derivation>>,
}

/// containerd's databases, below its directory: the only files that it writes into. Everything else may be
/// shared as hard links; each node must have a real copy of these.
pub const DATABASES: [&str; 2] = [
    "io.containerd.metadata.v1.bolt/meta.db",
    "io.containerd.snapshotter.v1.overlayfs/metadata.db",
];

const IMPORT: &str = "containerd/import";
const CONFIG: &str = "node/etc/containerd/config.toml";

impl Builder for ContainerdImages {
    fn encode(&self, encoding: &mut Encoding) {
        encoding.text("containerd-images/1");
        for path in [IMPORT, CONFIG] {
            encoding.text(embedded::file(path).unwrap_or_default());
        }
    }

    fn inputs(&self) -> Vec<Arc<Derivation>> {
        // Images come first, so that the slowest builds start earliest.
        let images = self.images.iter();
        images
            .chain([&self.canonical, &self.root])
            .cloned()
            .collect()
    }

    fn build(&self, build: &Build<'_>) -> Result<(), BuildError> {
        fs::create_dir(&build.out).map_err(at(&build.out))?;
        let tools = [&self.root, &self.canonical].map(|tool| build.input(tool));
        let archives: Vec<_> = self.images.iter().map(|image| build.input(image)).collect();
        import(build, tools.each_ref(), &archives, archives.len())
    }
}

/// Imports archives into the build's output, with the containerd of `root`. The output then has `count` images.
pub(super) fn import(
    build: &Build<'_>,
    [root, canonical]: [&Utf8PathBuf; 2],
    archives: &[Utf8PathBuf],
    count: usize,
) -> Result<(), BuildError> {
    for (name, path) in [("import", IMPORT), ("config.toml", CONFIG)] {
        let file = build.scratch.join(name);
        fs::write(&file, embedded::file(path).unwrap_or_default()).map_err(at(&file))?;
    }
    build
        .command("sh")
        .args([
            "import",
            root.as_str(),
            "config.toml",
            build.out.as_str(),
            &count.to_string(),
        ])
        .args(archives.iter().map(|archive| archive.as_str()))
        .run()?;
    // A random identifier, which each containerd must generate itself.
    remove(&build.out.join("io.containerd.grpc.v1.introspection"))?;
    let databases = DATABASES.map(|database| build.out.join(database).into_string());
    build.command(canonical.as_str()).args(databases).run()
}
