//! The same set-up on every machine: start it, write its files, make them take effect.

use std::time::Duration;

use crate::config::Driver;
use crate::infra::fault;
use crate::infra::node::NodeFile;
use crate::infra::provider::{Boot, NodeMedia};
use crate::infra::site::Site;
use crate::name::NodeName;
use crate::plan::render;
use crate::plan::render::backup::TIMER;
use crate::plan::render::libvirt::Accelerator;
use crate::plan::{NodePlan, NodeRole};
use crate::reconcile::lookup::{known, no_such, planned, session};
use crate::reconcile::{Outcome, ReconcileError, fingerprint};
use crate::store::image::NodeImage;

/// An emulated virtual machine answers after 26 s alone, about a minute where several boot at once on two cores, and after
/// 115 s was the slowest seen, beside other work.
const MACHINE: Duration = Duration::from_secs(240);

/// A container answers after 2 to 6 s.
const CONTAINER: Duration = Duration::from_secs(90);

/// Three times what a container takes to boot on a busy machine; a virtual machine whose processors are real boots within it as well.
const SILENT: Duration = Duration::from_secs(20);

/// How long a node may take until it answers. One that ran before may have been started a moment ago by somebody who did not wait; or it
/// hangs.
fn patience(started: bool, driver: Driver, accelerator: Option<Accelerator>) -> Duration {
    match (started, driver) {
        (false, Driver::Lxc) => SILENT,
        (false, Driver::Qemu) if accelerator == Some(Accelerator::Kvm) => SILENT,
        (true, Driver::Lxc) => CONTAINER,
        (_, Driver::Qemu) => MACHINE,
    }
}

/// Makes the node's domain exist and run, and waits until it answers. A busy one that answers late was only waited for.
pub(in crate::reconcile) async fn start(
    site: &Site,
    image: &NodeImage,
    name: &NodeName,
) -> Result<Outcome, ReconcileError> {
    let node = &known(site, name)?;
    let secrets = site.lab.secrets();
    let host = secrets.hosts.get(name).ok_or_else(|| no_such(name))?;
    let media = NodeMedia {
        boot: Boot::of(image, node),
        host: host.clone(),
        authorized: secrets.client.public.clone(),
    };
    let was_off = site.provider.boot_identity(name).await?.is_none();
    let started = site.provider.ensure_node(node, &media).await?;
    let healed = fault::reverted(site, name, was_off)?;
    let accelerator = site.provider.accelerator(name).await.ok().flatten();
    let patience = patience(started, site.plan.driver, accelerator);
    let session = session(site, name)?;
    let Err(source) = session.wait_reachable(patience).await else {
        if started {
            // It may have stood still for days, in a snapshot.
            fault::set_clock(session, site.plan.driver).await?;
        }
        return Ok(match started || healed {
            true => Outcome::Changed,
            false => Outcome::Unchanged,
        });
    };
    let console = site.provider.console(name).await;
    Err(match console {
        console if !started => ReconcileError::Silent {
            node: name.clone(),
            console,
            source: Box::new(source),
        },
        Some(console) => ReconcileError::Boot {
            node: name.clone(),
            console,
            source: Box::new(source),
        },
        None => source.into(),
    })
}

/// Makes written files take effect; each part does nothing where nothing changed.
const APPLY: &str = r"
systemctl daemon-reload
sysctl --quiet --system >/dev/null 2>&1 || true
";

/// The same of the network: networkd's, or on a machine that exists what regent adds to it.
fn network(node: &NodePlan) -> &'static str {
    match node.machine {
        None => "networkctl reload\n",
        Some(_) => {
            "systemctl enable --quiet --no-reload pod-routes\nsystemctl restart pod-routes\n"
        }
    }
}

/// The backups' timer runs where it is planned, and nothing of it is left where it is not.
fn backups(node: &NodePlan) -> String {
    let [script, service, timer] = render::backup::FILES;
    let planned = node.files.iter().any(|file| file.path == timer);
    match planned {
        true => {
            format!("systemctl enable --quiet --no-reload {TIMER}\nsystemctl restart {TIMER}\n")
        }
        false => format!(
            "[ ! -e {timer} ] || systemctl disable --quiet --now {TIMER}\n\
             rm -f {script} {service} {timer}\n"
        ),
    }
}

/// Writes the node's planned files and makes them take effect.
pub(in crate::reconcile) async fn configure(
    site: &Site,
    name: &NodeName,
) -> Result<(), ReconcileError> {
    let node = planned(site, name)?;
    let session = session(site, name)?;
    let files: Vec<_> = node
        .files
        .iter()
        .map(|file| NodeFile {
            path: file.path.clone(),
            mode: file.mode,
            content: file.content.clone().into_bytes(),
        })
        .collect();
    session.push(&files).await?;
    let mut apply = format!("{APPLY}{}", network(node));
    if node.role == NodeRole::ControlPlane {
        apply.push_str(&backups(node));
    }
    apply.push_str(&mark(node));
    session.script(apply).run().await?;
    Ok(())
}

/// Notes what the node was configured with. A note that is cut short is that of no plan.
fn mark(node: &NodePlan) -> String {
    let (mark, path) = (fingerprint::of_node(node), "/var/lib/regent/configured");
    format!(
        "[ -d /var/lib/regent ] || mkdir -p /var/lib/regent\necho {mark} >{path}\nsync {path}\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Who hangs is given up soon, unless it may be slow.
    #[test]
    fn only_an_emulated_machine_that_ran_before_is_waited_for_as_one_that_boots() {
        let before = |driver, accelerator| patience(false, driver, accelerator);
        assert_eq!(before(Driver::Lxc, None), SILENT);
        assert_eq!(before(Driver::Qemu, Some(Accelerator::Kvm)), SILENT);
        assert_eq!(
            before(Driver::Qemu, Some(Accelerator::Emulated)),
            patience(true, Driver::Qemu, Some(Accelerator::Emulated))
        );
        assert_eq!(
            patience(true, Driver::Qemu, Some(Accelerator::Kvm)),
            MACHINE
        );
    }
}
