//! The steps that every node shares: starts it, writes its generated files, and makes them take effect.

use std::time::Duration;

use regent_infra::fault;
use regent_infra::node::{ScriptFile, script_file};
use regent_infra::provider::{Boot, Capabilities, NodeMedia};
use regent_infra::site::Site;
use regent_model::event::{Event, chain};
use regent_model::name::NodeName;
use regent_model::plan::image_cache::{HOSTS_FILE, HOSTS_MARK};
use regent_model::plan::render::backup::TIMER;
use regent_model::plan::render::libvirt::Accelerator;
use regent_model::plan::render::node_proxy::{PROXY, REDIRECT, SOCKET};
use regent_model::plan::{NodeKind, NodePlan, NodeRole, PATCHES};
use regent_model::plan::{PlannedFile, render};
use regent_model::wait;
use regent_store::image::NodeImage;

use crate::actions::load_balancer::RUNS_AS_IT_IS;
use crate::actions::{adopted_services, host, shell};
use crate::diagnosis::why_it_may_hang;
use crate::lookup::{changed_if, node_file, planned, planned_or_leaving, session, unknown_node};
use crate::observe::node::observe_node;
use crate::{ObserveTimeouts, Outcome, ReconcileError, fingerprint};

/// Three times a container's boot time on a busy host. A virtual machine with KVM also boots within it.
const HUNG_TIMEOUT: Duration = Duration::from_secs(20);

/// How long a node may take to answer on SSH. A node that this run has not `started` either hangs, or another process
/// has just started it.
fn ssh_timeout(
    started: bool,
    capabilities: Capabilities,
    accelerator: Option<Accelerator>,
) -> Duration {
    let may_be_emulated = capabilities.own_kernel && accelerator != Some(Accelerator::Kvm);
    match started || may_be_emulated {
        true => capabilities.timeouts.boot,
        false => HUNG_TIMEOUT,
    }
}

/// Waits until a node that already ran can be observed. The planner would otherwise start it again and again.
pub(crate) async fn await_observation(site: &Site, name: &NodeName) -> Result<(), ReconcileError> {
    let (node, session) = (&planned_or_leaving(site, name)?, session(site, name)?);
    let timeouts = ObserveTimeouts::of(&site.plan).for_role(&site.plan, node.role);
    let attempt = async || {
        observe_node(session, node, &site.plan, timeouts)
            .await
            .map(drop)
    };
    let Err(why) = attempt().await else {
        return Ok(());
    };
    let what = format!("{name} runs, but its observation fails: {}", chain(&why));
    site.events.emit(Event::Observed {
        subject: "waiting".to_owned(),
        what,
    });
    let limit = Capabilities::of(&site.plan).timeouts.settle;
    let observed = wait::until(limit, Duration::from_secs(1), attempt).await;
    observed.map_err(|late| {
        let problem = format!("it answers on SSH, but regent still cannot read its state {late}");
        ReconcileError::refused_on(name, problem, why_it_may_hang(name))
    })
}

/// Creates and starts the node if needed, and waits for SSH. Waiting for a slow node that was already running is no
/// change.
pub(crate) async fn start(
    site: &Site,
    image: &NodeImage,
    name: &NodeName,
) -> Result<Outcome, ReconcileError> {
    let node = &planned_or_leaving(site, name)?;
    let secrets = site.lab.secrets();
    let host = secrets.hosts.get(name).ok_or_else(|| unknown_node(name))?;
    let media = NodeMedia {
        boot: Boot::of(image, node),
        host: host.clone(),
        authorized: secrets.client.public.clone(),
    };
    let was_off = site.provider.boot_identity(name).await?.is_none();
    let installed =
        was_off && node.kind() == NodeKind::Host && host::install(site, image, node).await?;
    let started = site.provider.ensure_node(node, &media).await? || installed;
    let healed = fault::reverted(site, name, was_off)?;
    let accelerator = site.provider.accelerator(name).await.ok().flatten();
    let timeout = ssh_timeout(started, Capabilities::of(&site.plan), accelerator);
    let session = session(site, name)?;
    let Err(source) = session.wait_reachable(timeout).await else {
        if started {
            // The node may have been frozen in a snapshot for days.
            fault::set_clock(session, site.plan.driver).await?;
        }
        return Ok(changed_if(started || healed));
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

/// The generated files from which systemd takes no unit.
const WITHOUT_UNITS: [&str; 6] = [
    "/etc/cni",
    "/etc/containerd",
    "/etc/hosts",
    "/etc/resolv.conf",
    "/etc/systemd/network",
    PATCHES,
];

/// Whether systemd must reload its units for a node's files. That costs more than the rest of the step.
fn reload(node: &NodePlan) -> &'static str {
    let mut paths = node.files.iter().map(|file| &file.path);
    match paths.all(|path| WITHOUT_UNITS.iter().any(|it| path.starts_with(it))) {
        true => "no-reload",
        false => "reload",
    }
}

/// The script that makes a node's written files take effect, and then records their fingerprint.
fn apply_files(node: &NodePlan, pin_images: &str) -> String {
    let in_image = script_file!("../scripts/apply-node-files.sh");
    let mut script = match node.kind() {
        NodeKind::Lab => in_image.with_arguments(["networkd", reload(node)]),
        NodeKind::ServerContainer => in_image.with_arguments(["pod-routes", "reload"]),
        NodeKind::Host | NodeKind::Adopted => {
            let paths = node.files.iter().map(|file| &file.path);
            script_file!("../scripts/apply-host-files.sh").with_arguments(paths)
        }
    };
    if !node.kind().is_on_server() && !node.has_file(HOSTS_FILE) {
        script += &script_file!("../scripts/remove-marked-file.sh")
            .with_arguments([HOSTS_FILE, HOSTS_MARK]);
    }
    let patches = node.files.iter().map(|file| file.path.as_str());
    let patches = patches.filter(|path| path.starts_with(PATCHES));
    script += &script_file!("../scripts/remove-unplanned-patches.sh")
        .with_arguments([PATCHES].into_iter().chain(patches));
    script += pin_images;
    if node.role == NodeRole::ControlPlane {
        script += &apply_backup_timer(node);
        script += &apply_service(node, &render::renewal::FILES);
        script += &REMOVE_UNIT.with_arguments(EVICTION);
    }
    if node.joins() {
        script += &apply_failover(node);
    } else if node.balances() {
        script += &apply_service(node, &render::step_aside::FILES);
    }
    if node.has_member() {
        script += &apply_service(node, &render::etcd_weight::FILES);
    }
    if render::node_clock::runs_on(node) {
        script += &format!(
            "systemctl enable --quiet --now {}\n",
            render::node_clock::UNIT
        );
    }
    script + &record(node)
}

fn record(node: &NodePlan) -> String {
    script_file!("../scripts/record-node-fingerprint.sh")
        .with_arguments([fingerprint::of_node(node)])
}

const REMOVE_UNIT: ScriptFile = script_file!("../scripts/remove-unit.sh");

/// Release 0.2 installed this service with `tuning: fastest`.
const EVICTION: [&str; 2] = [
    "/etc/systemd/system/regent-evict.service",
    "/etc/regent/evict-api-servers",
];

fn has_backup_timer(node: &NodePlan) -> bool {
    let [_, _, timer] = render::backup::FILES;
    node.has_file(timer)
}

/// The script that starts the backup timer if it is planned, and otherwise removes it.
fn apply_backup_timer(node: &NodePlan) -> String {
    let [script, service, timer] = render::backup::FILES;
    match has_backup_timer(node) {
        true => format!("systemctl enable --quiet {TIMER}\nsystemctl restart {TIMER}\n"),
        false => REMOVE_UNIT.with_arguments([timer, service, script]),
    }
}

/// The same for a service, given the paths of its unit and its scripts. It restarts only if they have changed.
fn apply_service(node: &NodePlan, files: &[&str]) -> String {
    match files.iter().all(|path| node.has_file(path)) {
        true => ensure_service(files),
        false => REMOVE_UNIT.with_arguments(files),
    }
}

/// The same for the node's API proxy, and a master's watch over itself. The redirection starts last, and ends with the socket.
fn apply_failover(node: &NodePlan) -> String {
    let units = [SOCKET.as_slice(), &PROXY, &REDIRECT];
    let proxy = match node.has_proxy() {
        true => units.map(ensure_service),
        false => units.map(|files| REMOVE_UNIT.with_arguments(files)),
    };
    // Otherwise systemctl would warn a server's administrator that every unit has changed.
    let reload = match node.kind().is_host()
        && (node.has_proxy() || node.has_file(render::renewal::FILES[0]))
    {
        true => "systemctl daemon-reload\n",
        false => "",
    };
    apply_service(node, &render::step_aside::FILES) + &proxy.concat() + reload
}

fn ensure_service(files: &[&str]) -> String {
    let ensure = script_file!("../scripts/ensure-unit.sh").with_arguments(files);
    shell::with_prelude(&[RUNS_AS_IT_IS], &ensure)
}

/// Writes the node's planned files and makes them take effect.
pub(crate) async fn configure(
    site: &Site,
    image: &NodeImage,
    name: &NodeName,
) -> Result<(), ReconcileError> {
    let node = planned(site, name)?;
    let session = session(site, name)?;
    let file = |it: &PlannedFile| node_file(&it.path, it.mode, it.content.clone().into());
    let files: Vec<_> = node.files.iter().map(file).collect();
    if node.kind() == NodeKind::Adopted {
        if node.files.is_empty() {
            return adopted_services::remove(site, node).await;
        }
        // The removal script comes first, so that nothing is left without it.
        session.push(&files).await?;
        adopted_services::add_tools(site, image, node).await?;
        let script = format!(
            "systemctl daemon-reload\n{}{}{}",
            apply_service(node, &render::renewal::FILES),
            apply_failover(node),
            record(node)
        );
        return Ok(session.script(script).run().await.map(drop)?);
    } else if node.kind() == NodeKind::Host {
        host::add_tools(site, image, node).await?;
    } else if node.kind().has_regent_image() && has_backup_timer(node) {
        super::in_place::copy_binary_to_node(site, image, name, "age", "/usr/bin/age").await?;
    }
    host::push(site, name, &files).await?;
    let pin = super::server_defaults::pin_images(&site.plan, node);
    session.script(apply_files(node, &pin)).run().await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use regent_model::config::{Driver, Tuning};
    use regent_model::fixture::planned;

    use super::*;

    #[test]
    fn systemd_reloads_only_for_files_that_may_be_units() {
        let plan = planned(|spec| spec.load_balancer.tuning = Tuning::KubeadmDocs);
        let mut worker = plan.workers().next().unwrap().clone();
        assert_eq!(reload(&worker), "no-reload");
        worker.files[0].path = "/etc/systemd/system/kubelet.service.d/own.conf".into();
        assert_eq!(reload(&worker), "reload");
    }

    /// A hung node is given up early, unless it may just be slow.
    #[test]
    fn a_running_node_gets_the_boot_timeout_only_if_it_is_emulated() {
        let timeout = |started, driver, accelerator| {
            let mut plan = planned(|_| {});
            plan.driver = driver;
            ssh_timeout(started, Capabilities::of(&plan), accelerator)
        };
        let (kvm, emulated) = (Some(Accelerator::Kvm), Some(Accelerator::Emulated));
        assert_eq!(timeout(false, Driver::Lxc, None), HUNG_TIMEOUT);
        assert_eq!(timeout(false, Driver::Qemu, kvm), HUNG_TIMEOUT);
        assert_eq!(
            timeout(false, Driver::Qemu, emulated),
            timeout(true, Driver::Qemu, emulated)
        );
        assert_eq!(timeout(true, Driver::Qemu, kvm), Duration::from_secs(240));
    }
}
