//! A virtual machine's disk.

use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::sync::Arc;

use regent_model::config::KubernetesVersion;

use super::boot::{BUSYBOX, Boot};
use super::debian::{Unpacked, program};
use super::embedded;
use super::link::link_tree;
use super::lock::{Lock, Purpose};
use super::node_image::ImageError;
use super::node_root::{apply_recipe, prepare_path};
use super::parts::packages;
use super::recipe::{self, DebianRecipe, NodeRecipe};
use crate::{Build, BuildError, Builder, Derivation, Encoding, at, normalise, remove};

/// The derivations of a virtual machine's kernel, initrd and disk.
#[derive(Debug, Clone)]
pub struct MachineParts {
    /// The kernel, one file.
    pub kernel: Arc<Derivation>,
    /// The initrd, one file.
    pub initrd: Arc<Derivation>,
    /// The disk, one sparse file.
    pub disk: Arc<Derivation>,
}

impl MachineParts {
    /// Derives it from a lock file and the trees that all nodes have.
    pub(super) fn derive(
        lock: &Lock,
        recipe: &DebianRecipe,
        version: KubernetesVersion,
        root: &Arc<Derivation>,
        containerd: &Arc<Derivation>,
    ) -> Result<Self, ImageError> {
        let boot = Boot::derive(lock, recipe)?;
        let tools = Unpacked {
            packages: packages(lock, Purpose::Tools)?,
            strip: vec!["usr/share".into()],
        };
        let tools = Derivation::build(&format!("machine-tools-{}", lock.suite), tools)?;
        let modules = Modules {
            packages: boot.packages,
            tools: Arc::clone(&tools),
            release: boot.release.clone(),
        };
        let disk = Disk {
            root: Arc::clone(root),
            containerd: Arc::clone(containerd),
            modules: Derivation::build(&format!("modules-{}", boot.release), modules)?,
            tools,
            recipe: recipe::machine()?,
        };
        Ok(Self {
            kernel: boot.kernel,
            initrd: boot.initrd,
            disk: Derivation::build(&format!("machine-disk-{version}"), disk)?,
        })
    }
}

/// Prepares the kernel modules, and puts the kernel configuration where kubeadm looks for it.
#[derive(Debug)]
struct Modules {
    packages: Arc<Derivation>,
    tools: Arc<Derivation>,
    release: String,
}

/// Decompresses every module below a directory. Each boot loads dozens, which is slow on an emulated CPU.
const DECOMPRESS: &str = "find \"$2\" -name '*.ko.xz' -exec \"$1\" unxz {} +";

/// The module directory, relative to the root.
const MODULES: &str = "usr/lib/modules";

impl Builder for Modules {
    fn encode(&self, encoding: &mut Encoding) {
        encoding.text("modules/1").text(&self.release);
    }

    fn inputs(&self) -> Vec<Arc<Derivation>> {
        vec![Arc::clone(&self.packages), Arc::clone(&self.tools)]
    }

    fn build(&self, build: &Build<'_>) -> Result<(), BuildError> {
        let packages = build.input(&self.packages);
        let (boot, library) = (build.out.join("boot"), build.out.join("usr/lib"));
        for directory in [&boot, &library] {
            fs::create_dir_all(directory).map_err(at(directory))?;
        }
        let config = format!("config-{}", self.release);
        let config = (packages.join("boot").join(&config), boot.join(&config));
        fs::hard_link(&config.0, &config.1).map_err(at(&config.0))?;
        link_tree(packages.join(MODULES), build.out.join(MODULES))?;
        build
            .command("sh")
            .args(["-euc", DECOMPRESS, "sh"])
            .args([packages.join(BUSYBOX).as_str(), library.as_str()])
            .run()?;
        // depmod looks below /lib, which is a symlink in a real root file system.
        let lib = build.out.join("lib");
        symlink("usr/lib", &lib).map_err(at(&lib))?;
        // An empty directory replaces the host's depmod configuration.
        program(build, &self.tools, "usr/sbin/depmod")
            .args(["-C", build.scratch.as_str()])
            .args(["-b", build.out.as_str(), &self.release])
            .run()?;
        Ok(remove(&lib)?)
    }
}

/// Builds the disk image with a node's root file system and the files of a virtual machine. Each machine writes to its
/// own overlay.
#[derive(Debug)]
struct Disk {
    root: Arc<Derivation>,
    containerd: Arc<Derivation>,
    modules: Arc<Derivation>,
    tools: Arc<Derivation>,
    recipe: NodeRecipe,
}

/// The size of the sparse disk, in bytes. The root file system and images take 1.1 GB. A node's overlay is larger, and
/// its file system grows at the first boot.
const SIZE: u64 = 6 << 30;

/// The arguments of mke2fs. The UUID and directory hash seed are fixed to `regent node disk` for reproducibility. The
/// disk is already zeroed, so neither mke2fs nor the guest kernel writes zeros, and mke2fs does not probe the host
/// kernel for that. No blocks are reserved for root, which owns everything on a node.
const LAYOUT: [&str; 10] = [
    "-q",
    "-F",
    "-t",
    "ext4",
    "-m",
    "0",
    "-U",
    "72656765-6e74-206e-6f64-65206469736b",
    "-E",
    "hash_seed=72656765-6e74-206e-6f64-65206469736b,assume_storage_prezeroed=1,lazy_itable_init=0,lazy_journal_init=0,nodiscard",
];

/// The directory below `images/` with the extra files of a virtual machine.
const FILES: &str = "machine";

/// The directory of the pre-imported images.
const CONTAINERD: &str = "var/lib/containerd";

impl Builder for Disk {
    fn encode(&self, encoding: &mut Encoding) {
        encoding
            .text("machine-disk/1")
            .number(SIZE)
            .texts(&LAYOUT.map(str::to_owned));
        encoding.list(embedded::directory(FILES).iter(), |encoding, file| {
            encoding.text(file.path).text(file.content);
        });
        self.recipe.encode(encoding);
    }

    fn inputs(&self) -> Vec<Arc<Derivation>> {
        let Self {
            root,
            containerd,
            modules,
            tools,
            recipe: _,
        } = self;
        // Images come first, so that the slowest builds start earliest.
        [containerd, root, modules, tools].map(Arc::clone).into()
    }

    fn build(&self, build: &Build<'_>) -> Result<(), BuildError> {
        let root = build.scratch.join("root");
        link_tree(build.input(&self.root), &root)?;
        let modules = build.input(&self.modules);
        let trees = [
            (build.input(&self.containerd), CONTAINERD),
            (modules.join("boot"), "boot"),
            (modules.join(MODULES), MODULES),
        ];
        for (from, below) in trees {
            link_tree(&from, prepare_path(&root, below)?)?;
        }
        apply_recipe(&root, &self.recipe, &embedded::directory(FILES))?;
        normalise(root.as_std_path()).map_err(at(&root))?;
        File::create(&build.out)
            .and_then(|disk| disk.set_len(SIZE))
            .map_err(at(&build.out))?;
        let configuration = build.input(&self.tools).join("etc/mke2fs.conf");
        program(build, &self.tools, "usr/sbin/mke2fs")
            .args(LAYOUT)
            .args(["-d", root.as_str(), build.out.as_str()])
            .env("MKE2FS_CONFIG", configuration)
            .run()
    }
}

#[cfg(test)]
mod tests {
    use regent_model::event::Events;
    use regent_testing::{TempDir, skipped};

    use super::*;
    use crate::Store;
    use crate::fixture::stub;

    /// A fake loader and mke2fs that lists the files instead of creating a disk.
    const LOADER: &str = include_str!("../fixtures/mke2fs.sh");

    fn disk() -> Disk {
        let files = &[
            ("boot/README", ""),
            ("etc/haproxy/haproxy.cfg", "Debian's own"),
            ("etc/hosts", "Debian's own"),
            ("etc/machine-id", ""),
            ("usr/bin/kubelet", "ELF"),
        ];
        let root = stub("node-root", files);
        let files = &[
            ("boot/config-6.1", "CONFIG_CGROUPS=y"),
            ("usr/lib/modules/6.1/modules.dep", ""),
        ];
        let modules = stub("modules", files);
        Disk {
            root,
            containerd: stub("containerd", &[("blobs/sha256/0", "blob")]),
            modules,
            tools: stub(
                "tools",
                &[("usr/lib/x86_64-linux-gnu/ld-linux-x86-64.so.2", LOADER)],
            ),
            recipe: recipe::machine().unwrap(),
        }
    }

    #[test]
    fn a_disk_has_the_node_its_images_and_the_kernels_modules() {
        if skipped::without_root() {
            return;
        }
        let disk = Derivation::build("disk", disk()).unwrap();
        let directory = TempDir::new();
        let store = Store::open(&directory).unwrap();
        let path = store.realise(&disk, &Events::none()).unwrap();
        // Every file has the store's fixed timestamp.
        let expected = include_str!("../fixtures/machine-disk.txt");
        assert_eq!(fs::read_to_string(path).unwrap(), expected);
    }
}
