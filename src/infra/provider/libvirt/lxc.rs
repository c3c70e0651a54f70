//! The driver for system containers: the work that libvirt does not do for them. Everything here blocks.
//!
//! A node's root is an overlay over the shared, read-only root of the store, mounted where the lab's libvirt
//! runs. Below its directory: `upper`, `work`, `root` (the mount), `var/…` (bind mounts of the real disk).

use std::fs;
use std::io;
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::process::Command;
use std::time::Instant;

use camino::{Utf8Path, Utf8PathBuf};
use regent_model::name::NodeName;
use regent_model::plan::render::libvirt::{self as render, DATA_DIRECTORIES};
use regent_model::plan::{NodePlan, Plan};
use regent_store::image::{DATABASES, link_tree};

use super::driver::{self, Driver, Guest, Plug};
use super::host::{boots, create_once, first_boot, make_directory, remove_if_exists, run};
use super::{Boot, Fault, NodeMedia, ProviderError, Result, Strength, identity};
use crate::host::cgroup;
use crate::host::links::Links;
use crate::host::process::{self, ProcessId};
use crate::lab::LabLocation;
use crate::node::NodeFile;

/// System containers.
#[derive(Debug)]
pub(super) struct Lxc;

impl Driver for Lxc {
    fn prepare(
        &self,
        guest: &Guest<'_>,
        plan: &Plan,
        node: &NodePlan,
        media: &NodeMedia,
    ) -> Result<String> {
        let place = guest.place;
        let directory = place.paths.node(&node.name);
        let boot = first_boot(&node.name, &directory, media)?;
        let Boot::Container { root, containerd } = &boot else {
            return Err(ProviderError::Media {
                node: node.name.clone(),
                wanted: "container root",
            });
        };
        for name in ["work", "root", "var"] {
            make_directory(&node.name, &directory.join(name), 0o755)?;
        }
        create_once(&node.name, &directory.join("upper"), |upper| {
            make_directory(&node.name, upper, 0o755)?;
            identity::files(node, media)
                .iter()
                .try_for_each(|file| write(&node.name, upper, file))
        })?;
        for name in DATA_DIRECTORIES {
            create_once(
                &node.name,
                &directory.join("var").join(name),
                |target| match (containerd, name) {
                    (Some(images), "containerd") => {
                        let images = plan.addons.containerd_directory(images);
                        copy_images(&node.name, images, target)
                    }
                    _ => make_directory(&node.name, target, 0o755),
                },
            )?;
        }
        mount(place, &node.name, root)?;
        render::lxc_domain(Some(&place.id), plan, node, &place.node(&node.name))
            .map_err(ProviderError::xml("writing", &node.domain))
    }

    fn clear(&self, guest: &Guest<'_>) -> Result<()> {
        clear_cgroups(guest)?;
        mount_again(guest.place, guest.node)
    }

    /// The container's PID 1.
    fn find(&self, place: &LabLocation, domain: &str) -> Result<Option<ProcessId>> {
        let namespace = driver::namespace(place);
        Ok(process::all().find_map(|controller| {
            let arguments = controller.arguments();
            let of_domain = arguments.first()?.ends_with("/libvirt_lxc")
                && arguments.windows(2).any(|pair| pair == ["--name", domain]);
            if !of_domain || controller.namespace("pid") != namespace {
                return None;
            }
            // Number 1 in its own namespace, which is the last of the list.
            let is_init = |child: &ProcessId| child.numbers().last() == Some(&1);
            controller.children().into_iter().find(is_init)
        }))
    }

    /// Takes the link down first, or the surviving kernel would notify the peers. Then kills every process at once.
    /// Measured under full load: silent and killed after 0.6 ms, gone after 30 to 100 ms.
    fn cut(&self, guest: &Guest<'_>, process: ProcessId) -> Result<Instant> {
        let Guest { node, domain, .. } = *guest;
        let links = links(guest)?;
        let before = Instant::now();
        links
            .down()
            .map_err(ProviderError::io(node, "switching off", NETWORK))?;
        self.kill(node, domain, process)?;
        Ok(before)
    }

    /// Switches the host's end of the link, because libvirt has no link state for containers.
    fn plug(&self, guest: &Guest<'_>, _: &Plan, state: Plug) -> Result<()> {
        let links = links(guest)?;
        match state {
            Plug::In => links.up(),
            Plug::Out => links.down(),
        }
        .map_err(ProviderError::io(guest.node, "switching", NETWORK))
    }

    /// Bypasses libvirt, which sends SIGTERM and, 1.6 s later, SIGKILL (`virCgroupKillPainfully`). That would be a
    /// partly clean shutdown.
    fn destroy(&self, guest: &Guest<'_>, process: ProcessId) -> Result<()> {
        self.kill(guest.node, guest.domain, process)
    }

    /// With PID 1 the kernel ends all others. A suspended node cannot die before it is thawed.
    fn kill(&self, node: &NodeName, domain: &str, process: ProcessId) -> Result<()> {
        driver::kill(node, process, || {
            cgroup::thaw(&cgroup::of_container(domain, Some(process))?)
        })
    }

    /// SIGRTMIN+4, which systemd(1) defines for containers.
    fn stop(&self, guest: &Guest<'_>, process: ProcessId) -> Result<()> {
        // 34: glibc keeps the first two real-time signals for itself.
        run(
            guest.node,
            Command::new("kill").args(["-38", &process.pid.to_string()]),
        )
    }

    fn end(&self, guest: &Guest<'_>) -> Result<()> {
        let (place, node, domain) = (guest.place, guest.node, guest.domain);
        cgroups(guest)
            .and_then(|directories| cgroup::kill(&directories))
            .map_err(ProviderError::io(node, "stopping the processes of", domain))?;
        clear_cgroups(guest)?;
        let root = place.node(node).join("root");
        if is_mounted(place, node)? {
            run(
                node,
                place.command("umount").args(["--lazy", root.as_str()]),
            )?;
        }
        Ok(())
    }

    /// Removes empty directories, a socket and a log. A private lab removes them with its directory.
    fn remove_traces(&self, domain: &str) -> Result<()> {
        let runtime = |suffix| Utf8PathBuf::from(format!("/run/libvirt/lxc/{domain}.{suffix}"));
        for directory in ["dev", "devpts", "fuse"].map(runtime) {
            remove_if_exists(domain, fs::remove_dir, &directory)?;
        }
        remove_if_exists(domain, fs::remove_file, &runtime("sock"))?;
        let log = Utf8PathBuf::from(format!("/var/log/libvirt/lxc/{domain}.log"));
        remove_if_exists(domain, fs::remove_file, &log)
    }

    fn strength(&self, fault: Fault) -> Strength {
        strength(fault)
    }

    /// systemd writes to its journal.
    fn console(&self, _: &Guest<'_>) -> Option<Vec<u8>> {
        None
    }
}

/// How fully a container supports a fault.
pub(crate) fn strength(fault: Fault) -> Strength {
    match fault {
        Fault::PowerCut => Strength::Weaker(
            "the node shares the host's kernel: its page cache survives the cut, so writes that were not synced are not lost",
        ),
        Fault::Kill => Strength::Weaker(
            "the node's processes are killed, and its peers get FIN or RST; its page cache survives",
        ),
        Fault::Stop | Fault::LinkDown => Strength::Full,
        Fault::Pause => Strength::Weaker(
            "the node's processes are frozen, but the host's kernel still acknowledges packets on their sockets",
        ),
        Fault::Reset => {
            Strength::Missing("a container has no reset button; cut its power and start it instead")
        }
        Fault::SlowDisk => {
            Strength::Missing("containers share the host's disk; this needs virtual machines")
        }
    }
}

/// A node's cgroups. In an external libvirt, no other container has its name.
fn cgroups(guest: &Guest<'_>) -> io::Result<Vec<Utf8PathBuf>> {
    let holder = guest.place.holder.map(|holder| holder.0);
    cgroup::of_container(guest.domain, holder)
}

/// Removes the cgroups of dead containers, each of which would delay the kubelet by seconds.
fn clear_cgroups(guest: &Guest<'_>) -> Result<()> {
    let Guest { node, domain, .. } = *guest;
    cgroups(guest)
        .and_then(|directories| cgroup::remove(&directories))
        .map_err(ProviderError::io(node, "removing the cgroups of", domain))
}

/// The host's ends of a running node's cables.
fn links(guest: &Guest<'_>) -> Result<Links> {
    let names = guest.libvirt.interfaces(guest.domain)?;
    let holder = guest.place.holder.map(|holder| holder.0);
    Links::find(holder, &names).map_err(ProviderError::io(guest.node, "looking for", NETWORK))
}

/// The name of a node's interfaces in errors.
const NETWORK: &str = "the network";

/// Remounts an existing node's root. After a host reboot, an external libvirt still knows the node, and would start it
/// on an empty directory.
fn mount_again(place: &LabLocation, node: &NodeName) -> Result<()> {
    match boots(&place.paths.node(node))? {
        Some(Boot::Container { root, .. }) => mount(place, node, &root),
        Some(Boot::Machine(_)) | None => Ok(()),
    }
}

fn mount(place: &LabLocation, node: &NodeName, root: &Utf8Path) -> Result<()> {
    if is_mounted(place, node)? {
        return Ok(());
    }
    let (lower, directory) = (place.host(root), place.node(node));
    let options = format!("lowerdir={lower},upperdir={directory}/upper,workdir={directory}/work");
    let point = format!("{directory}/root");
    run(
        node,
        place
            .command("mount")
            .args(["-t", "overlay", "-o", &options, "overlay", &point]),
    )
}

fn is_mounted(place: &LabLocation, node: &NodeName) -> Result<bool> {
    let point = place.node(node).join("root");
    let mounts =
        place
            .mounts()
            .map_err(ProviderError::io(node, "looking for the mount of", &point))?;
    // The mount table has paths with symbolic links resolved.
    let point = point.canonicalize_utf8().unwrap_or(point);
    Ok(mounts.contains(&point))
}

/// Writes a file of the node below `root`.
fn write(node: &NodeName, root: &Utf8Path, file: &NodeFile) -> Result<()> {
    let path = root.join(file.path.as_str().trim_start_matches('/'));
    if let Some(parent) = path.parent() {
        fs::create_dir_all(parent).map_err(ProviderError::io(node, "creating", parent))?;
    }
    if file.path.starts_with("/root") {
        // An upper directory hides the mode of the one below it, and sshd insists on these.
        for private in ["root", "root/.ssh"] {
            make_directory(node, &root.join(private), 0o700)?;
        }
    }
    let mut open = fs::OpenOptions::new();
    open.write(true).create_new(true).mode(file.mode);
    open.open(&path)
        .and_then(|mut target| io::Write::write_all(&mut target, &file.content))
        // The mode of a new file is subject to the umask.
        .and_then(|()| fs::set_permissions(&path, fs::Permissions::from_mode(file.mode)))
        .and_then(|()| sync(&path))
        .map_err(ProviderError::io(node, "writing", &path))
}

/// Syncs a file, which could otherwise be empty after the host loses power.
fn sync(path: &Utf8Path) -> io::Result<()> {
    fs::File::open(path)?.sync_all()
}

/// Copies containerd's directory by hard links, its databases for real: 0.2 s instead of some for every node.
fn copy_images(node: &NodeName, from: &Utf8Path, to: &Utf8Path) -> Result<()> {
    match link_tree(from, to) {
        Ok(()) => {}
        // Links cannot cross file systems, nor mounts of the same one.
        Err(error) if error.source.kind() == io::ErrorKind::CrossesDevices => {
            remove_if_exists(node.as_str(), fs::remove_dir_all, to)?;
            let arguments = ["--archive", "--", from.as_str(), to.as_str()];
            return run(node, Command::new("cp").args(arguments));
        }
        Err(source) => {
            return Err(ProviderError::Copy {
                node: node.clone(),
                source,
            });
        }
    }
    for database in DATABASES {
        let (from, to) = (from.join(database), to.join(database));
        fs::remove_file(&to)
            .and_then(|()| fs::copy(&from, &to))
            .and_then(|_| sync(&to))
            .map_err(ProviderError::io(node, "copying", &from))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use regent_model::file::write_json;
    use regent_model::fixture::planned;

    use super::*;
    use crate::lab::Lab;
    use crate::lab::fixture::{kept, scratch};

    /// After a host reboot, a start must not give libvirt an empty root directory.
    #[test]
    fn a_node_that_is_started_has_its_root() {
        let (_scratch, paths) = scratch();
        kept(&paths, &planned(|_| {}));
        let lab = Lab::hold(&paths).unwrap().unwrap();
        let node: NodeName = "m1".parse().unwrap();
        let directory = paths.node(&node);
        fs::create_dir_all(&directory).unwrap();
        let boot = Boot::Container {
            root: "/store/gone".into(),
            containerd: None,
        };
        write_json(&directory.join("boot.json"), &boot).unwrap();
        // The image is missing, so the error proves that the mount was attempted.
        let message = mount_again(lab.place(), &node).unwrap_err().to_string();
        assert!(message.contains("lowerdir=/store/gone"), "{message}");
    }
}
