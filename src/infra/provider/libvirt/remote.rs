//! The driver for virtual machines on a remote host. Its libvirt stores their files, and a shell does the rest.
//! Everything here blocks.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use camino::Utf8PathBuf;
use regent_model::config::RemoteUri;
use regent_model::event::Events;
use regent_model::name::{ClusterName, LabId, NodeName};
use regent_model::plan::render::libvirt::{self as render, Accelerator, MachineFiles, volume};
use regent_model::plan::{NodePlan, Plan};
use regent_model::wait::Wait;
use regent_store::image::MachineImage;

use super::connection::Libvirt;
use super::driver::{Driver, Guest};
use super::storage::Pool;
use super::{DomainState, NodeMedia, ProviderError, Result, console, identity, qemu};
use crate::host::process::{ProcessId, started};
use crate::host_checks;
use crate::lab::{LabLocation, RemoteError, RemoteHost};
use crate::node::script_file;

/// The test VM reaches init in one or two seconds; the rest is for a busy host.
const TRIAL: Duration = Duration::from_secs(15);

/// Virtual machines on another host.
#[derive(Debug)]
pub(super) struct RemoteQemu {
    host: Arc<RemoteHost>,
    /// Locked while files are created on the host: images are uploaded and KVM is tested once for all nodes, and
    /// libvirt cannot refresh a pool while it creates a volume.
    accelerator: Mutex<Option<Accelerator>>,
}

impl RemoteQemu {
    pub(super) fn new(host: &Arc<RemoteHost>) -> Self {
        Self {
            host: Arc::clone(host),
            accelerator: Mutex::new(None),
        }
    }
}

impl Driver for RemoteQemu {
    fn prepare(
        &self,
        guest: &Guest<'_>,
        plan: &Plan,
        node: &NodePlan,
        media: &NodeMedia,
    ) -> Result<String> {
        let image = qemu::image(node, &media.boot)?;
        let (libvirt, host) = (guest.libvirt, &*self.host);
        let mut known = self
            .accelerator
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let pool = Pool::ensure(libvirt, host)?;
        let send = |image| pool.ensure_image(image, &plan.cluster);
        let there = MachineImage {
            kernel: send(&image.kernel)?,
            initrd: send(&image.initrd)?,
            disk: send(&image.disk)?,
        };
        let accelerator = match *known {
            Some(accelerator) => accelerator,
            None => self.find_accelerator(guest, plan, &there)?,
        };
        *known = Some(accelerator);

        let own = |name| volume::of_domain(&node.domain, name);
        pool.ensure_overlay(&own(render::DISK), plan.disk_size(), &there.disk)?;
        for (name, content) in identity::credentials(node, media) {
            pool.write_secret(&own(name), &content)?;
        }
        let machine = render::Machine {
            accelerator,
            kernel: &there.kernel,
            initrd: &there.initrd,
            files: &MachineFiles::volumes(&node.domain),
        };
        qemu::document(&guest.place.id, plan, node, &machine)
    }

    /// Reads libvirt's PID file, and checks that the process is still this domain's QEMU.
    fn find(&self, _: &LabLocation, domain: &str) -> Result<Option<ProcessId>> {
        let script = script_file!("../../scripts/find-qemu.sh").with_arguments([domain]);
        let output = self.host.run("finding a VM's process", &script)?;
        Ok(process(&output, domain))
    }

    fn kill(&self, node: &NodeName, _: &str, process: ProcessId) -> Result<()> {
        let ProcessId { pid, started } = process;
        let arguments = [pid.to_string(), started.to_string()];
        let script = script_file!("../../scripts/kill-qemu.sh").with_arguments(arguments);
        match self.host.run("killing a VM", &script) {
            Ok(_) => Ok(()),
            Err(RemoteError::Refused { .. }) => Err(ProviderError::Unkillable {
                node: node.clone(),
                pid,
            }),
            Err(error) => Err(error.into()),
        }
    }

    fn remove(&self, guest: &Guest<'_>) -> Result<()> {
        let own = volume::of_domain(guest.domain, "");
        match Pool::find(guest.libvirt, &self.host)? {
            Some(pool) => pool.remove_all(|name| name.starts_with(&own)),
            None => Ok(()),
        }
    }

    /// libvirt can copy a volume and cannot rename one.
    fn can_set_aside(&self, node: &NodeName) -> Result<()> {
        let why = "regent cannot keep a disk on a remote host; save it there, then remove the domain and its volume with `virsh`";
        Err(ProviderError::cannot("set aside", node, why))
    }

    fn remove_traces(&self, domain: &str) -> Result<()> {
        let script = format!("rm -f /var/log/libvirt/qemu/{domain}.log");
        self.host.run("removing a VM's log", &script)?;
        Ok(())
    }

    fn sweep(&self, libvirt: &Libvirt, cluster: &ClusterName, network: &str) -> Result<()> {
        if let Some(pool) = Pool::find(libvirt, &self.host)? {
            // This lab's domains are gone, so a volume whose domain still exists belongs to another lab.
            let domains = libvirt.names()?;
            let is_taken = |name: &str| {
                let domain = name.split_once('.').map(|(domain, _)| domain);
                domain.is_some_and(|domain| domains.iter().any(|known| known == domain))
            };
            pool.remove_all(|name| volume::is_of_cluster(name, cluster) && !is_taken(name))?;
        }
        let script = format!("cd /run/libvirt/network && rmdir {network}/ports {network} || true");
        self.host
            .run("removing a network's runtime files", &script)?;
        Ok(())
    }

    fn console(&self, guest: &Guest<'_>) -> Option<Vec<u8>> {
        let log = MachineFiles::volumes(guest.domain).console;
        let script = format!("tail -c {} {log}", console::BYTES);
        let output = self.host.run("reading a console", &script).ok()?;
        Some(output.into_bytes())
    }
}

impl RemoteQemu {
    /// Returns the accelerator of the cluster's existing VMs, or else tests KVM.
    fn find_accelerator(
        &self,
        guest: &Guest<'_>,
        plan: &Plan,
        image: &MachineImage,
    ) -> Result<Accelerator> {
        let (libvirt, lab) = (guest.libvirt, &guest.place.id);
        let trial = trial_name();
        for (node, domain, _) in libvirt.of_lab(lab)? {
            if node != trial
                && let Some(accelerator) = libvirt.accelerator(&domain)?
            {
                return Ok(accelerator);
            }
        }
        let boots = match libvirt.offers(Accelerator::Kvm) {
            Ok(()) => self.try_guest((libvirt, lab), plan, &trial, image)?,
            Err(error) => Err(error.message().to_owned()),
        };
        let Err(why) = boots else {
            return Ok(Accelerator::Kvm);
        };
        let host = self.host.uri().host();
        self.host.events().warn(format!(
            "CPUs are emulated on {host}, at a tenth of the speed or less: {why}"
        ));
        Ok(Accelerator::Emulated)
    }

    /// Boots a tiny VM, because a host that offers KVM may still fail to run one. The inner error says why it did not
    /// boot.
    fn try_guest(
        &self,
        (libvirt, lab): (&Libvirt, &LabId),
        plan: &Plan,
        name: &NodeName,
        image: &MachineImage,
    ) -> Result<Result<(), String>> {
        let domain = format!("{}-{name}", plan.cluster);
        let machine = render::Machine {
            accelerator: Accelerator::Kvm,
            kernel: &image.kernel,
            initrd: &image.initrd,
            files: &MachineFiles::volumes(&domain),
        };
        let document = render::trial_domain(Some(lab), plan, name, &machine)
            .map_err(ProviderError::xml("writing", &domain))?;
        let console = &machine.files.console;
        let forget = || -> Result<()> {
            // Remove a leftover of an earlier lab with this name, but never a domain that regent did not create.
            let owner = libvirt.owner(&domain)?;
            let ours = owner.is_some_and(|owner| owner.cluster == plan.cluster);
            if !ours && libvirt.state(&domain)? != DomainState::Undefined {
                return Err(ProviderError::Foreign {
                    node: name.clone(),
                    domain: domain.clone(),
                });
            }
            if libvirt.state(&domain)?.is_active() {
                libvirt.destroy(&domain)?;
            }
            if libvirt.state(&domain)? != DomainState::Undefined {
                libvirt.undefine(&domain)?;
            }
            let script = format!("rm -f {console} /var/log/libvirt/qemu/{domain}.log");
            self.host.run("removing the test VM's logs", &script)?;
            Ok(())
        };
        // Clean up after an interrupted test.
        forget()?;
        self.host.events().note(format!(
            "booting a small VM on {} to test KVM",
            self.host.uri().host()
        ));
        libvirt.define(&domain, &document)?;
        let started = libvirt.start(&domain);
        // The VM runs for a second or two, so poll ten times a second.
        let wait = Wait::new(TRIAL, Duration::from_millis(100));
        // QEMU pauses a VM whose CPU cannot continue.
        while started.is_ok()
            && libvirt.state(&domain)? == DomainState::Running
            && wait.pause_for_retry_blocking()
        {}
        let script = format!("tail -c {} {console}", console::BYTES);
        let output = self.host.run("reading the test VM's console", &script);
        forget()?;
        Ok(match (started, output) {
            (Err(error), _) => Err(error.to_string()),
            (Ok(()), Ok(output)) if output.contains(host_checks::BOOT_MARKER) => Ok(()),
            _ => Err("the host offers KVM, but a test VM does not boot".to_owned()),
        })
    }
}

/// The node name of the test VM.
fn trial_name() -> NodeName {
    #[expect(clippy::expect_used, reason = "a literal that is a name")]
    "trial".parse().expect("a name")
}

/// Parses a PID, its `/proc/PID/stat` and its arguments, one per line. `None` if the process is dead or not this
/// domain's.
fn process(output: &str, domain: &str) -> Option<ProcessId> {
    let mut lines = output.lines();
    let pid = lines.next()?.parse().ok()?;
    let started = started(lines.next()?)?;
    let arguments: Vec<_> = lines.map(str::to_owned).collect();
    qemu::names(&arguments, domain).then_some(ProcessId { pid, started })
}

/// Checks that a remote host can run virtual machines, without changing it. Returns a summary for the user.
///
/// # Errors
/// When it cannot be reached, or lacks something.
pub fn examine_host(uri: &RemoteUri) -> Result<String> {
    let directory = Utf8PathBuf::try_from(std::env::temp_dir()).unwrap_or_else(|_| "/tmp".into());
    let host = RemoteHost::log_in(uri, &[], &directory, &Events::none())?;
    let libvirt = Libvirt::open_remote(&host)?;
    libvirt
        .offers(Accelerator::Emulated)
        .map_err(|error| ProviderError::NoQemu {
            host: uri.host().to_owned(),
            message: error.message().to_owned(),
        })?;
    let root = "+0:+0";
    if let Some(owner) = libvirt.qemu_owner()?.filter(|owner| owner != root) {
        let host = uri.host().to_owned();
        return Err(ProviderError::QemuOwner { host, owner });
    }
    let images = match Pool::find(&libvirt, &host)? {
        Some(_) => "and regent's storage pool exists",
        None => "and regent's storage pool does not exist yet",
    };
    Ok(format!("libvirt at {uri} runs QEMU, {images}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_there_is_known_by_number_start_and_name() {
        let stat = "(qemu-system-x86) S 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 4711 20";
        let arguments = "/usr/bin/qemu-system-x86_64\n-name\nguest=demo-m1,debug-threads=on\n-S\n";
        let output = format!("12\n12 {stat}\n{arguments}");
        let found = ProcessId {
            pid: 12,
            started: 4711,
        };
        assert_eq!(process(&output, "demo-m1"), Some(found));
        assert_eq!(process(&output, "demo-m11"), None);
        assert_eq!(process(&output.replace(") S", ") Z"), "demo-m1"), None);
        assert_eq!(process("cat: no such file\n", "demo-m1"), None);
        assert_eq!(process("", "demo-m1"), None);
    }
}
