//! `regent doctor`: checks this host, a cluster, or servers that are to become nodes.

mod health;

use camino::Utf8Path;
use jiff::Timestamp;
use regent_clients::kubernetes::{Access, check_admin_kubeconfig};
use regent_infra::host_checks::{self, Finding};
use regent_infra::lab::Record;
use regent_infra::provider::examine_host;
use regent_infra::server_checks;
use regent_infra::site::Site;
use regent_model::config::Destination;
use regent_model::plan::Plan;
use regent_reconcile::{self as reconcile, ObserveTimeouts};
use regent_verify::availability::{self, ClusterFinding};

use super::{CommandError, LockMode, NOTHING_CHANGED, Session, ownership, servers};

/// The result of checking the hosts that run labs.
#[derive(Debug)]
pub struct HostReport {
    /// The findings about this host.
    pub findings: Vec<Finding>,
    /// If `cluster.yaml` names a remote libvirt host: its description, or why it cannot be used.
    pub remote: Option<Result<String, CommandError>>,
}

/// Checks what labs need on this host, and on the file's remote libvirt host if it has one.
pub fn host(session: &Session) -> Result<HostReport, CommandError> {
    // The file comes first, because the test VM's kernel may be in one of its caches.
    let plan = session.plan().ok();
    if session.require_root().is_ok()
        && let Err(error) = session.probe_virtualisation()
    {
        if error.is_interrupted() {
            return Err(error);
        }
        let why = error.summary();
        session
            .events
            .warn(format!("cannot test hardware virtualisation: {why}"));
    }
    let needs_no_root = |plan| ownership::require_root_for(plan).is_ok();
    let is_user = session.require_root().is_err() && plan.as_ref().is_some_and(needs_no_root);
    let mut findings = match super::store_transfer::is_prebuilt(session, plan.as_ref()) {
        _ if is_user => host_checks::examine_for_servers(&session.store),
        true => host_checks::examine_prebuilt(&session.state, &session.store),
        false => host_checks::examine(&session.state, &session.store),
    };
    findings.extend(plan.iter().flat_map(host_checks::for_planned_machines));
    let uri = plan.and_then(|plan| plan.connect.remote().cloned());
    let remote = uri.map(|uri| Ok(session.blocking(NOTHING_CHANGED, move || examine_host(&uri))??));
    Ok(HostReport { findings, remote })
}

/// Checks how a cluster would cope with the loss of a node.
///
/// If neither `access` nor `KUBECONFIG` names a cluster and the file's cluster is up, checks that one, with its disks.
pub fn cluster(session: &Session, access: Access<'_>) -> Result<Vec<ClusterFinding>, CommandError> {
    let is_named = access.kubeconfig.is_some()
        || access.context.is_some()
        || std::env::var_os("KUBECONFIG").is_some();
    let paths = session.own_paths(LockMode::Look).ok();
    let admin = paths.as_ref().map(|paths| paths.kubeconfig());
    let admin = admin.filter(|path| path.exists());
    if is_named || admin.is_none() {
        let own = Access {
            kubeconfig: admin.as_deref(),
            context: None,
        };
        let is_managed =
            admin.is_some() && session.wait(NOTHING_CHANGED, access.is_same_cluster(own))?;
        let managed = paths.filter(|_| is_managed);
        let record = managed.and_then(|paths| session.readable_record(paths.cluster()));
        let plan = record.as_ref().and_then(Record::running);
        let findings = session.wait(NOTHING_CHANGED, async {
            let mut findings = examine_api(access, plan).await?;
            let checks = reconcile::check_through_endpoint(&access.connect_once().await?).await;
            health::add(&mut findings, checks, health::through_endpoint);
            Ok::<_, CommandError>(findings)
        })??;
        if !is_managed && findings.iter().any(|it| it.prediction.is_some()) {
            session.advise(format!(
                "the commands below act on the cluster of {}; if regent does not manage this cluster yet, run `regent adopt` first",
                session.file
            ));
        }
        return Ok(findings);
    }
    session.on_site(NOTHING_CHANGED, LockMode::Look, async |site| {
        session
            .events
            .note(format!("checking the cluster of {}", session.file));
        examine_site(&site).await
    })
}

/// Examines the file's cluster through its API and on its nodes.
async fn examine_site(site: &Site) -> Result<Vec<ClusterFinding>, CommandError> {
    let kubeconfig = site.kubeconfig();
    let access = Access {
        kubeconfig: Some(&kubeconfig),
        context: None,
    };
    // If the API does not answer, the nodes' disks may show why.
    let examined = examine_api(access, Some(&site.plan)).await;
    let (mut findings, failure) = match examined {
        Ok(findings) => (findings, None),
        Err(error) => (Vec::new(), Some(error)),
    };
    // The API shows neither a variable of etcd nor an external member.
    let unsynced = availability::members_without_fsync(site).await;
    if let Some(fsync) = availability::examine_fsync(&unsynced) {
        findings.retain(|it| it.finding.subject != fsync.subject);
        findings.push(fsync.into());
    }
    let api = access.connect().await.ok();
    let timeouts = ObserveTimeouts::of(&site.plan);
    let mut observed = reconcile::observe(site, api.as_ref(), timeouts).await?;
    reconcile::add_end_to_end_checks(site, api.as_ref(), &mut observed).await;
    // The check of the API reports its silence itself.
    let failure = failure.filter(|_| observed.api.observation().is_some());
    let expired = check_admin_kubeconfig(&kubeconfig).err();
    if let Some(error) = expired.map(CommandError::from).or(failure) {
        let remedy = "`regent status` says what to do first";
        let state = host_checks::missing(error.summary(), remedy);
        findings.insert(0, host_checks::finding("API", state).into());
    }
    let disks = reconcile::examine_disks(&site.plan, &observed);
    let timers = availability::examine_etcd_timers(site).await;
    let timers = timers
        .into_iter()
        .chain(availability::examine_failover(&site.plan));
    findings.extend(disks.into_iter().chain(timers).map(ClusterFinding::from));
    health::add_diagnosed(&mut findings, site, observed).await;
    Ok(findings)
}

/// Examines a cluster through its API. `plan` is the running one, if regent manages the cluster.
async fn examine_api(
    access: Access<'_>,
    plan: Option<&Plan>,
) -> Result<Vec<ClusterFinding>, CommandError> {
    let (kubernetes, endpoint) = (access.connect().await?, access.endpoint().await?);
    let mut observed = availability::observe_cluster(&kubernetes, &endpoint).await?;
    let balancers = plan.into_iter().flat_map(Plan::load_balancers);
    observed.balancers = balancers.map(|node| node.name.to_string()).collect();
    let findings =
        availability::examine_as(&observed, Timestamp::now(), plan.is_some()).into_iter();
    let predictions = availability::predict(&kubernetes).await;
    Ok(findings
        .map(ClusterFinding::from)
        .chain(predictions)
        .collect())
}

/// The options of `regent doctor --ssh`.
#[derive(Debug)]
pub struct ServerOptions<'a> {
    pub hosts: &'a [Destination],
    pub interface: Option<&'a str>,
    pub ssh_config: Option<&'a Utf8Path>,
    /// Whether to enable IP forwarding where it is off.
    pub fix: bool,
}

/// Checks whether servers are ready to become nodes.
pub fn servers(session: &Session, options: &ServerOptions) -> Result<Vec<Finding>, CommandError> {
    let inspect =
        || server_checks::inspect_servers(options.hosts, options.interface, options.ssh_config);
    let mut observed = session.wait(NOTHING_CHANGED, inspect())??;
    if options.fix {
        observed = session.wait("fixes that were applied stay in effect", async {
            match server_checks::fix(&observed, options.ssh_config, &session.events).await {
                true => inspect().await,
                false => Ok(observed),
            }
        })??;
    }
    servers::note_interfaces(session, &observed);
    Ok(server_checks::examine(&observed))
}
