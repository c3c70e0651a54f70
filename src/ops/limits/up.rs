//! Works out which operations an `up` amounts to, and checks them against the cluster's limits.

use std::collections::BTreeSet;

use regent_adopt::limits::{Limit, LimitKind, Operation};
use regent_infra::lab::{LabPaths, Record};
use regent_infra::site::{Overrides, Site, SkippableCheck};
use regent_model::plan::{ChangeKind, ImageArchive, NodePlan, NodeRole, Plan, difference};
use regent_model::program;
use regent_reconcile::{self as reconcile, Action, Preview, ReconcileProgress, Refusal};

use super::{current, remember};
use crate::{CommandError, LockMode, Session, on_own_thread, pinned_clients};

/// How `up` continues.
#[derive(Debug)]
pub(crate) enum Screened {
    Proceed,
    /// The cluster already matches the file, which is now recorded.
    Unchanged,
    Refused(Vec<Refusal>),
}

/// Checks an `up` on an adopted cluster before anything is downloaded or changed. Before a new endpoint is set up, also
/// warns of the workloads that will not follow it.
pub(crate) fn screen_up(
    session: &Session,
    paths: &LabPaths,
    wanted: &Plan,
    (progress, overrides): (ReconcileProgress, &Overrides),
    dry_run: bool,
) -> Result<Screened, CommandError> {
    let Some(record) = Record::read(paths)? else {
        return Ok(Screened::Proceed);
    };
    let Some(now) = &record.plan else {
        return Ok(Screened::Proceed);
    };
    let moves = now.endpoint != wanted.endpoint && wanted.network.cni.is_provided_by_owner();
    if !record.is_adopted() && !moves {
        return Ok(Screened::Proceed);
    }
    let is_plain = !dry_run && progress == ReconcileProgress::default();
    let may_be_done = is_plain && needs_only_recording(&record, now, wanted);
    let screen = async |site: Site| {
        if moves {
            pinned_clients::warn(&site, now, wanted).await;
        }
        if !record.is_adopted() {
            return Ok(Screened::Proceed);
        }
        let (mut operations, mut planners) = (of_change(now, wanted), Vec::new());
        // `up` itself reports a preview that fails.
        if operations.is_empty()
            && let Ok(preview) = Box::pin(reconcile::preview(&site, wanted, progress)).await
        {
            if may_be_done && preview.rounds.is_empty() && preview.refusals.is_empty() {
                Box::pin(reconcile::confirm(&site)).await?;
                site.lab.record_final_plan(wanted)?;
                return Ok(Screened::Unchanged);
            }
            (operations, planners) = (of_preview(&preview), preview.refusals);
        }
        if operations.is_empty() {
            return Ok(Screened::Proceed);
        }
        let limits = current(&site).await;
        if !dry_run {
            remember(paths, &limits)?;
        }
        let refusals = refusals(
            &limits,
            &operations,
            &Lifted::by(&record, now, wanted, overrides),
        );
        Ok::<_, CommandError>(match refusals.is_empty() {
            true => Screened::Proceed,
            false => Screened::Refused([refusals, planners].concat()),
        })
    };
    let mode = match may_be_done {
        true => LockMode::Change,
        false => LockMode::Look,
    };
    on_own_thread(|| {
        // `up` itself starts a stopped lab, and reports a busy one.
        let Ok(opened) = crate::open(paths, mode) else {
            return Ok(Screened::Proceed);
        };
        session.on_known_nodes(opened, wanted, overrides, screen)?
    })
}

/// The refusals of the steps in the preview of a cluster that has just been adopted.
pub(crate) fn refusals_of(preview: &Preview, limits: &[Limit]) -> Vec<Refusal> {
    refusals(limits, &of_preview(preview), &Lifted::default())
}

/// Whether `up` needs nothing from the store if the cluster is healthy. Then a cluster at any version, even one that
/// regent cannot get, is left as it is.
fn needs_only_recording(record: &Record, now: &Plan, wanted: &Plan) -> bool {
    let changes = difference(now, wanted);
    // Otherwise `up` fetches one for `regent kubectl`.
    let has_kubectl = wanted.kubernetes.is_too_old() || program::find("kubectl").is_some();
    has_kubectl
        && wanted.nodes.iter().all(|node| node.adopted)
        && record.operation.is_none()
        && record.labels_and_taints.is_empty()
        && changes
            .iter()
            .all(|change| change.kind == ChangeKind::Backups)
}

/// The limits that do not apply to one `up`.
#[derive(Debug, Default)]
struct Lifted {
    skippable: bool,
    /// regent's own upgrade is the unfinished one.
    own_upgrade: bool,
    /// An upgrade would only bring nodes to the cluster's version.
    same_version: bool,
}

impl Lifted {
    fn by(record: &Record, now: &Plan, wanted: &Plan, overrides: &Overrides) -> Self {
        let nodes_join = joining(now, wanted).next().is_some();
        Self {
            skippable: overrides.skip.contains(&SkippableCheck::Peers) || !nodes_join,
            own_upgrade: !record.earlier.is_empty(),
            same_version: now.kubernetes == wanted.kubernetes,
        }
    }
}

fn refusals(limits: &[Limit], operations: &BTreeSet<Operation>, lifted: &Lifted) -> Vec<Refusal> {
    let refusal = |limit: &Limit| match limit.kind {
        LimitKind::Skippable if lifted.skippable => None,
        LimitKind::UnfinishedUpgrade if lifted.own_upgrade => None,
        LimitKind::UnfinishedUpgrade if lifted.same_version => {
            limit.refusal(&(operations - &BTreeSet::from([Operation::Upgrade])))
        }
        _ => limit.refusal(operations),
    };
    limits.iter().filter_map(refusal).collect()
}

fn joining<'a>(now: &Plan, wanted: &'a Plan) -> impl Iterator<Item = &'a NodePlan> {
    let nodes = wanted
        .nodes
        .iter()
        .filter(|node| node.joins() && node.kind().is_installed_by_regent());
    nodes.filter(|node| now.node(&node.name).is_none())
}

/// The operations that the user's edits to `cluster.yaml` ask for.
fn of_change(now: &Plan, wanted: &Plan) -> BTreeSet<Operation> {
    let joins = joining(now, wanted).map(|node| match node.role {
        NodeRole::ControlPlane => Operation::JoinControlPlane,
        _ => Operation::JoinWorker,
    });
    // A node whose server the user has declared lost has no machine, and nothing runs on it.
    let nodes = now
        .nodes
        .iter()
        .filter(|it| it.joins() && it.machine.is_some());
    let removals = nodes
        .filter(|node| wanted.node(&node.name).is_none())
        .map(|node| match node.role {
            NodeRole::ControlPlane => Operation::RemoveControlPlane,
            _ => Operation::RemoveWorker,
        });
    let settings = [
        ChangeKind::ComponentSettings,
        ChangeKind::Encryption,
        ChangeKind::CertificateNames,
    ];
    let reconfigures = wanted.changes_timers_of(now)
        || difference(now, wanted)
            .iter()
            .any(|it| settings.contains(&it.kind));
    let is_new = |archive: &ImageArchive| now.images.iter().all(|it| it.sha256 != archive.sha256);
    let others = [
        (Operation::Upgrade, now.kubernetes != wanted.kubernetes),
        (Operation::MoveEndpoint, now.endpoint != wanted.endpoint),
        (Operation::Reconfigure, reconfigures),
        (Operation::LoadImages, wanted.images.iter().any(is_new)),
    ];
    let others = others.into_iter().filter(|(_, is_asked)| *is_asked);
    let others = others.map(|(operation, _)| operation);
    joins.chain(removals).chain(others).collect()
}

/// The operations behind the steps that `up` would take on its own. The planner refuses only where it would repair.
fn of_preview(preview: &Preview) -> BTreeSet<Operation> {
    let operations = preview.rounds.iter().flatten().filter_map(|action| {
        Some(match action {
            Action::JoinWorker(_) => Operation::JoinWorker,
            Action::JoinControlPlane(_) => Operation::JoinControlPlane,
            Action::Endpoint | Action::Repoint(_) | Action::Save(_) => Operation::MoveEndpoint,
            Action::Upgrade(_) | Action::Addons => Operation::Upgrade,
            Action::Configuration | Action::Certify(_) => Operation::Reconfigure,
            Action::Load(_) => Operation::LoadImages,
            Action::Renew(_) => Operation::Renew,
            Action::Restore(_) | Action::Kubelet(_) | Action::Reset(_) | Action::Forget { .. } => {
                Operation::Repair
            }
            Action::KubeletAccess => Operation::Repair,
            Action::Trust => Operation::Rotate,
            Action::Revive(_) | Action::Recover(_) | Action::SetAside(_) => Operation::Restore,
            _ => return None,
        })
    });
    let refused = (!preview.refusals.is_empty()).then_some(Operation::Repair);
    operations.chain(refused).collect()
}

#[cfg(test)]
mod tests {
    use regent_infra::lab::fixture::recorded;
    use regent_model::config::{BalancerNodes, ClusterSpec, Endpoint, PodNetwork};
    use regent_model::fixture::adopted_server;

    use super::*;

    fn plan(change: impl FnOnce(&mut ClusterSpec)) -> Plan {
        adopted_server(|spec| {
            spec.network.cni = PodNetwork::None;
            spec.kubernetes = "1.36.3".parse().unwrap();
            change(spec);
        })
    }

    fn with_a_worker(spec: &mut ClusterSpec) {
        (spec.workers.count, spec.workers.machines) = (1, vec!["192.0.2.21".parse().unwrap()]);
    }

    #[test]
    fn each_edit_is_one_kind_of_operation() {
        use Operation::*;
        let asked =
            |change: fn(&mut ClusterSpec)| Vec::from_iter(of_change(&plan(|_| {}), &plan(change)));
        assert_eq!(asked(|_| {}), []);
        assert_eq!(asked(with_a_worker), [JoinWorker]);
        assert_eq!(
            asked(|spec| spec.kubernetes = "1.37.2".parse().unwrap()),
            [Upgrade]
        );
        assert_eq!(
            asked(|spec| spec.network.extra_sans = vec!["a".to_owned()]),
            [Reconfigure]
        );
        let migration = asked(|spec| {
            let own = &mut spec.control_plane;
            (own.count, own.endpoint) = (2, Endpoint::LoadBalancer);
            own.machines = vec!["192.0.2.12".parse().unwrap()];
            spec.load_balancer.on = BalancerNodes::ControlPlane;
        });
        assert_eq!(migration, [JoinControlPlane, MoveEndpoint]);
        let mut with_image = plan(|_| {});
        with_image.images.push(ImageArchive {
            file: "web.tar".into(),
            source: "web.tar".into(),
            sha256: "00ff".to_owned(),
            names: BTreeSet::new(),
            versioned: false,
        });
        assert_eq!(of_change(&plan(|_| {}), &with_image), [LoadImages].into());
        let mut now = plan(with_a_worker);
        assert_eq!(of_change(&now, &plan(|_| {})), [RemoveWorker].into());
        now.nodes[1].machine = None;
        assert_eq!(of_change(&now, &plan(|_| {})), [].into());
    }

    #[test]
    fn a_limit_refuses_only_its_operations_and_only_until_it_is_lifted() {
        let now = plan(|_| {});
        let refused = |kind, wanted: &Plan, skip: &[SkippableCheck]| {
            let limit = Limit {
                operations: [Operation::JoinWorker].into(),
                cause: "why".to_owned(),
                way_out: "how".to_owned(),
                kind,
            };
            let overrides = Overrides {
                skip: skip.iter().copied().collect(),
                ..Overrides::default()
            };
            let lifted = Lifted::by(&recorded(Some(&now), None), &now, wanted, &overrides);
            let refusals = refusals(&[limit], &of_change(&now, wanted), &lifted);
            refusals.first().map(ToString::to_string)
        };
        let (host, skip) = (plan(with_a_worker), [SkippableCheck::Peers]);
        let expected = Some("cannot add workers: why; how".to_owned());
        assert_eq!(refused(LimitKind::Fixed, &host, &skip), expected);
        assert_eq!(refused(LimitKind::Skippable, &host, &[]), expected);
        assert_eq!(refused(LimitKind::Skippable, &host, &skip), None);
        let upgrade = plan(|spec| spec.kubernetes = "1.37.2".parse().unwrap());
        assert_eq!(refused(LimitKind::Fixed, &upgrade, &[]), None);
    }
}
