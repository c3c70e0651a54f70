//! A simulated remote libvirt host, made of a private lab's namespaces, its libvirt and an SSH server.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::time::{Duration, Instant};

use camino::{Utf8Path, Utf8PathBuf};
use regent_infra::lab::{Lab, LabPaths};
use regent_model::event::Events;
use regent_model::plan::Plan;
use regent_store::image::NodeImage;

use crate::harness::bare_lab::{holder, planned_machines};
use crate::harness::check::Result;
use crate::harness::gate::{Gate, inside, make_key, run};
use crate::harness::state::State;

/// Runs SSH commands in libvirt's mount namespace instead of the SSH server's.
const THERE: &str = r#"exec nsenter --target 1 --mount -- /bin/sh -c "$SSH_ORIGINAL_COMMAND""#;

/// A killed daemon exits within milliseconds. The rest of the timeout is for a busy machine.
const DEATH: Duration = Duration::from_secs(10);

/// The simulated host. It exists until it is [ended](OtherHost::end) or dropped.
pub struct OtherHost {
    state: State,
    plan: Plan,
    paths: LabPaths,
    /// The process that holds its namespaces.
    holder: u64,
    /// The directory with the SSH keys and configuration files.
    directory: Utf8PathBuf,
    gate: Gate,
}

impl OtherHost {
    pub fn start(image: &NodeImage) -> Result<Self> {
        let (state, plan) = (State::new()?, planned_machines("elsewhere", 1)?);
        let paths = state.lab(&plan);
        drop(Lab::enter(&paths, &plan, &Events::none())?);
        // A private lab's libvirt has no storage driver, but a remote host needs storage pools.
        let drivers = paths.libvirt().join("drivers");
        let storage = "libvirt_driver_storage.so";
        let installed =
            fs::read_link(drivers.join("libvirt_driver_qemu.so"))?.with_file_name(storage);
        if !installed.exists() {
            return Err("libvirt's storage driver is not installed: apt-get install libvirt-daemon-driver-storage".into());
        }
        symlink(installed, drivers.join(storage))?;
        let holder = holder(&paths)?;
        let pid = fs::read_to_string(paths.libvirt().join("run/libvirtd.pid"))?;
        run(&inside(holder), &["kill", "-9", pid.trim()])?;
        restart(&paths, &plan)?;

        let directory = state.path().join("ssh");
        fs::create_dir(&directory)?;
        make_key(&directory.join("key"))?;
        write_client(&directory)?;
        Ok(Self {
            gate: Gate::open(holder, image, &directory, THERE)?,
            state,
            plan,
            paths,
            holder,
            directory,
        })
    }

    /// The URI of its libvirt.
    pub fn uri(&self) -> String {
        format!(
            "qemu+ssh://root@{}/system?command={}/ssh",
            Gate::ADDRESS,
            self.directory
        )
    }

    /// Adds the host's key to the test client's `known_hosts`.
    pub fn make_known(&self) -> Result {
        let known = self.directory.join("known_hosts");
        Ok(fs::write(known, self.gate.known()?)?)
    }

    /// Returns the sorted names of the volumes in the host's storage pool.
    pub fn volumes(&self) -> Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in self.volume("").read_dir_utf8()? {
            names.push(entry?.file_name().to_owned());
        }
        names.sort();
        Ok(names)
    }

    /// Returns the path of a volume's file on this machine.
    pub fn volume(&self, name: &str) -> Utf8PathBuf {
        self.paths
            .libvirt()
            .join("var/lib/regent/volumes")
            .join(name)
    }

    /// Whether its libvirt has a domain or a network of this name.
    pub fn has_defined(&self, name: &str) -> bool {
        let defined = self.paths.libvirt().join("etc/qemu");
        ["", "networks"]
            .iter()
            .any(|kind| defined.join(kind).join(format!("{name}.xml")).exists())
    }

    /// Returns true if a process with this PID runs in the host's PID namespace. A zombie does not count.
    pub fn runs(&self, pid: &str) -> bool {
        let stat = fs::read_to_string(format!("/proc/{}/root/proc/{pid}/stat", self.holder));
        stat.is_ok_and(|stat| !stat.contains(") Z "))
    }

    /// Returns the PIDs of this machine's SSH clients for the host.
    pub fn logins(&self) -> Vec<u32> {
        let configuration = format!("{}/ssh_config", self.directory);
        let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
        processes
            .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
            .filter(|pid: &u32| {
                let arguments = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
                String::from_utf8_lossy(&arguments).contains(&configuration)
            })
            .collect()
    }

    /// Deletes the host, and fails if anything is left on this machine.
    pub fn end(self) -> Result {
        self.state.down(&self.plan)?;
        self.gate.close()?;
        fs::remove_dir_all(&self.directory)?;
        self.state.nothing_is_left()
    }
}

/// Waits for the killed libvirtd to exit, then starts it again.
fn restart(paths: &LabPaths, plan: &Plan) -> Result {
    let deadline = Instant::now() + DEATH;
    while Lab::find(paths)?.is_some_and(|lab| lab.libvirtd_answers()) {
        if Instant::now() > deadline {
            return Err("the other host's libvirtd does not die".into());
        }
        std::thread::sleep(Duration::from_millis(5));
    }
    drop(Lab::enter(paths, plan, &Events::none())?);
    Ok(())
}

/// Writes an `ssh` wrapper that simulates a user's own configuration. It uses `key` and `known_hosts` in `directory`.
pub fn write_client(directory: &Utf8Path) -> Result {
    let client = format!(
        "UserKnownHostsFile {directory}/known_hosts\nGlobalKnownHostsFile none\nIdentityFile {directory}/key\nIdentitiesOnly yes\n"
    );
    fs::write(directory.join("ssh_config"), client)?;
    let program = directory.join("ssh");
    fs::write(
        &program,
        format!("#!/bin/sh\nexec /usr/bin/ssh -F {directory}/ssh_config \"$@\"\n"),
    )?;
    Ok(fs::set_permissions(
        &program,
        fs::Permissions::from_mode(0o755),
    )?)
}
