//! Mounts directories of the host into nodes. Everything here blocks.
//!
//! A directory is mounted below the node's root in the lab's mount namespace. libvirt binds that root recursively, so
//! the node has the directory from the first instant of every boot. A running node gets a clone of the mount. For a
//! virtual machine, that root holds nothing else, and virtiofsd shares it.
//!
//! The host's own mount namespace never has these mounts. Whatever deletes or copies a node's directory there finds
//! only empty mount points.

use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd as _, OwnedFd};

use camino::{Utf8Path, Utf8PathBuf};
use regent_model::config::Driver;
use regent_model::plan::render::libvirt::share;
use regent_model::plan::{Mount, NodePlan};
use rustix::fs::{Mode, OFlags, StatVfsMountFlags, fstat, fstatvfs, mkdirat, open, openat};
use rustix::io::Errno;
use rustix::mount::{
    MountFlags, MountPropagationFlags, MoveMountFlags, OpenTreeFlags, UnmountFlags, mount_change,
    mount_remount, move_mount, open_tree, unmount,
};
use rustix::process::fchdir;
use rustix::thread::{LinkNameSpaceType, UnshareFlags, move_into_link_name_space};

use super::ProviderError;
use super::domains::Inner;
use crate::host::process::ProcessId;

const DIRECTORY: OFlags = OFlags::PATH.union(OFlags::DIRECTORY).union(OFlags::CLOEXEC);

impl Inner {
    /// Gives a node exactly its planned mounts, if its root is mounted. Returns whether anything changed.
    pub(super) fn ensure_mounts(&self, node: &NodePlan) -> Result<bool, ProviderError> {
        let Some(holder) = self.place.holder else {
            return Ok(false);
        };
        let root = self.place.node(&node.name).join(share::DIRECTORY);
        let failed = |doing, path: &Utf8Path| ProviderError::io(&node.name, doing, path.to_owned());
        let points = self.place.mounts();
        let points = points.map_err(failed("listing the mounts below", &root))?;
        let below = points.iter().filter_map(|it| it.strip_prefix(&root).ok());
        let below = below.filter(|path| !path.as_str().is_empty());
        let present: Vec<_> = below.map(|path| Utf8Path::new("/").join(path)).collect();
        let (has_root, mounts) = match self.plan.driver {
            Driver::Lxc => (points.contains(&root), node.mounts.clone()),
            Driver::Qemu => {
                let on_host = self.place.paths.node(&node.name).join(share::DIRECTORY);
                (on_host.exists(), share::mounts(node))
            }
        };
        if !has_root || (present.is_empty() && mounts.is_empty()) {
            return Ok(false);
        }
        let init = self.driver.find(&self.place, &node.domain)?;
        let views = Views::open(holder.0, &root, init).map_err(failed("opening", &root))?;
        let mut wanted = Vec::new();
        for mount in &mounts {
            let source = open(mount.host_path.as_str(), DIRECTORY, Mode::empty());
            let source = source.and_then(|source| clone_mount(&source));
            let source = source.map_err(|error| failed("mounting", &mount.host_path)(error.into()));
            wanted.push((mount, source?));
        }
        let work = || {
            own_working_directory().map_err(failed("entering", &root))?;
            let mut changed = false;
            for path in &present {
                let planned = wanted.iter().find(|(mount, _)| mount.node_path == *path);
                let removed = views.remove_unless(path, planned);
                changed |= removed.map_err(failed("unmounting", path))?;
            }
            for (mount, source) in &wanted {
                let what = Utf8PathBuf::from(format!("{} at {}", mount.host_path, mount.node_path));
                changed |= views
                    .add(mount, source)
                    .map_err(failed("mounting", &what))?;
            }
            Ok(changed)
        };
        // The thread ends in another mount namespace, so it must not be reused.
        let done = std::thread::scope(|scope| scope.spawn(work).join());
        done.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }
}

/// A node's root directory in one mount namespace.
struct View {
    namespace: File,
    root: OwnedFd,
}

/// The node's root in the lab's namespace and, while the node runs, in its own.
struct Views {
    lab: View,
    node: Option<View>,
}

impl Views {
    fn open(holder: ProcessId, root: &Utf8Path, init: Option<ProcessId>) -> io::Result<Self> {
        let lab = View::open(holder, root)?;
        // A node that is just stopping needs nothing. One that is just starting still has the host's root directory.
        let node = init.and_then(|init| View::open(init, Utf8Path::new("/")).ok());
        let node = node.filter(|node| is_same(&node.root, &lab.root).unwrap_or(false));
        Ok(Self { lab, node })
    }

    /// Unmounts what the lab has at a path, unless it is the planned directory in the planned mode.
    fn remove_unless(
        &self,
        path: &Utf8Path,
        planned: Option<&(&Mount, OwnedFd)>,
    ) -> io::Result<bool> {
        let mounted = self.lab.directory(path)?;
        if let Some((mount, source)) = planned
            && is_same(&mounted, source)?
            && is_read_only(&mounted)? == (mount.read_only || is_read_only(source)?)
        {
            return Ok(false);
        }
        // The lab's mount goes last, because it is how an interrupted removal is found again.
        for view in self.node.iter().chain([&self.lab]) {
            let directory = view.directory(path)?;
            if is_same(&directory, &mounted)? {
                view.enter(&directory)?;
                unmount(".", UnmountFlags::DETACH)?;
            }
        }
        Ok(true)
    }

    /// Mounts `source` where it is missing.
    fn add(&self, mount: &Mount, source: &OwnedFd) -> io::Result<bool> {
        let path = &mount.node_path;
        let mut changed = self.lab.attach(path, source)?;
        if changed {
            // Otherwise what a node mounts below the directory would appear on the host.
            self.lab.enter(source)?;
            mount_change(".", MountPropagationFlags::PRIVATE)?;
            if mount.read_only {
                let restricted = MountFlags::RDONLY | MountFlags::NOSUID | MountFlags::NODEV;
                mount_remount(".", MountFlags::BIND | restricted, "")?;
            }
        }
        if let Some(node) = &self.node {
            let mounted = self.lab.directory(path)?;
            self.lab.enter(&mounted)?;
            changed |= node.attach(path, &clone_mount(&mounted)?)?;
        }
        Ok(changed)
    }
}

impl View {
    fn open(process: ProcessId, root: &Utf8Path) -> io::Result<Self> {
        let pid = process.pid;
        Ok(Self {
            namespace: File::open(format!("/proc/{pid}/ns/mnt"))?,
            root: open(format!("/proc/{pid}/root{root}"), DIRECTORY, Mode::empty())?,
        })
    }

    /// Moves this thread into the namespace, and into one of its directories.
    fn enter(&self, directory: &OwnedFd) -> io::Result<()> {
        move_into_link_name_space(self.namespace.as_fd(), Some(LinkNameSpaceType::Mount))?;
        Ok(fchdir(directory)?)
    }

    /// Opens a directory of the node, and creates it if needed. A symbolic link could lead out of the node, and is
    /// refused.
    fn directory(&self, path: &Utf8Path) -> io::Result<OwnedFd> {
        let mut directory = self.root.try_clone()?;
        for name in path.iter().skip(1) {
            match mkdirat(&directory, name, Mode::from_raw_mode(0o755)) {
                Ok(()) | Err(Errno::EXIST) => {}
                Err(error) => return Err(error.into()),
            }
            directory = openat(directory, name, DIRECTORY | OFlags::NOFOLLOW, Mode::empty())?;
        }
        Ok(directory)
    }

    /// Attaches a detached mount at a path. Returns false if that directory is there already.
    fn attach(&self, path: &Utf8Path, mount: &OwnedFd) -> io::Result<bool> {
        let target = self.directory(path)?;
        if is_same(&target, mount)? {
            return Ok(false);
        }
        self.enter(&target)?;
        if has_files(".".as_ref())? {
            return Err(io::Error::other(format!(
                "the mount would hide files that the node has in {path}; move them away, or choose another node path"
            )));
        }
        let by_descriptor =
            MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH | MoveMountFlags::MOVE_MOUNT_T_EMPTY_PATH;
        move_mount(mount, "", &target, "", by_descriptor)?;
        Ok(true)
    }
}

/// Returns a detached bind mount of a directory of this thread's namespace, without the mounts below it.
fn clone_mount(directory: &OwnedFd) -> rustix::io::Result<OwnedFd> {
    let flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC;
    open_tree(directory, "", flags | OpenTreeFlags::AT_EMPTY_PATH)
}

/// Lets this thread change its working directory and its mount namespace without affecting the others.
#[expect(unsafe_code, reason = "unshare(2) can separate descriptor tables")]
fn own_working_directory() -> io::Result<()> {
    // SAFETY: only `UnshareFlags::FILES` makes descriptors invalid in other threads.
    Ok(unsafe { rustix::thread::unshare_unsafe(UnshareFlags::FS) }?)
}

fn is_same(one: &OwnedFd, other: &OwnedFd) -> io::Result<bool> {
    let (one, other) = (fstat(one)?, fstat(other)?);
    Ok((one.st_dev, one.st_ino) == (other.st_dev, other.st_ino))
}

fn is_read_only(directory: &OwnedFd) -> io::Result<bool> {
    let flags = fstatvfs(directory)?.f_flag;
    Ok(flags.contains(StatVfsMountFlags::RDONLY))
}

/// Whether a directory holds anything but empty directories, such as earlier mount points.
fn has_files(directory: &std::path::Path) -> io::Result<bool> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if !entry.file_type()?.is_dir() || has_files(&entry.path())? {
            return Ok(true);
        }
    }
    Ok(false)
}
