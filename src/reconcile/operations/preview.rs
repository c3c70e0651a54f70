//! What `up` would do, without doing it.

use std::fmt;
use std::time::Duration;

use regent_infra::site::Site;
use regent_model::event::by_cause;
use regent_model::name::NodeName;
use regent_model::plan::{Plan, difference};
use regent_model::wait::Wait;
use serde::Serialize;
use serde::ser::{SerializeMap, SerializeSeq, Serializer};

use crate::actions::etcd_damage::Starts;
use crate::actions::{dispatch, etcd_patch, force_new_cluster};
use crate::control_loop::{check_reachable, recorded};
use crate::observe::state::{ObservedState, ReconcileProgress};
use crate::operations::{forecast, reconfiguration, upgrade};
use crate::planner::{self, Refusal, next};
use crate::preflight::{self, Request};
use crate::{Action, ReconcileError};

/// The actions that [`up`](crate::up()) would run, and its refusals.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Preview {
    /// The foreseeable actions, round by round. The actions of one round run concurrently.
    #[serde(serialize_with = "rounds")]
    pub rounds: Vec<Vec<Action>>,
    /// The refusals in the current state.
    #[serde(serialize_with = "words")]
    pub refusals: Vec<Refusal>,
    /// The changes that no action stands for, each as `KEY: NOW → WANTED`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub settings: Vec<String>,
}

impl Preview {
    pub(crate) fn new(rounds: Vec<Vec<Action>>, refusals: Vec<Refusal>) -> Self {
        Self {
            rounds,
            refusals,
            settings: Vec::new(),
        }
    }

    /// The preview of the first `up`: of a new cluster, a restore from a backup, or an adopted cluster.
    pub fn of_first(wanted: &Plan, run: ReconcileProgress) -> Self {
        let observed = ObservedState {
            run,
            ..planner::before_up(wanted)
        };
        let mut preview = forecast::of(wanted, None, &[], &observed);
        // A backup brings the files that flags name.
        if !observed.run.backup {
            preview
                .refusals
                .extend(preflight::check_new_cluster(wanted));
        }
        preview
    }

    /// The replacement of one node of a running cluster.
    pub(crate) fn of_replacement(
        plan: &Plan,
        node: &NodeName,
        mut observed: ObservedState,
    ) -> Self {
        let mut without = plan.clone();
        without.nodes.retain(|kept| kept.name != *node);
        let refusals = next(&without, Some(plan), &observed).refusals;
        let mut rounds = planner::foresee(&without, Some(plan), &mut observed);
        rounds.extend(planner::foresee(plan, Some(plan), &mut observed));
        Self::new(rounds, refusals)
    }

    /// The preview for a cluster whose nodes are all off, as after a reboot of the host. Further actions show only once
    /// they run.
    pub fn of_stopped(wanted: &Plan) -> Self {
        let nodes = wanted.nodes.iter();
        let starts = nodes.map(|node| Action::Start(node.name.clone())).collect();
        Self::new(vec![starts], Vec::new())
    }
}

/// Returns what [`up`](crate::up()) would do for the `wanted` plan, starting with the progress in `run`.
/// Observes the site's nodes, of which `wanted` may have more. Changes nothing.
///
/// # Errors
/// When the running cluster cannot be changed to that plan, or libvirt does not answer.
pub async fn preview(
    site: &Site,
    wanted: &Plan,
    run: ReconcileProgress,
) -> Result<Preview, ReconcileError> {
    check_reachable(site.lab.paths(), wanted)?;
    if run.backup
        && let Some(refusal) = force_new_cluster::refusal(site, true).await
    {
        return Ok(Preview::new(Vec::new(), vec![refusal]));
    }
    let recorded = recorded(site)?;
    let mut observed = ObservedState {
        run,
        ..dispatch::observe_for_preview(site).await?
    };
    Box::pin(foresee_failed_wait(site, &mut observed)).await;
    let pending = reconfiguration::pending(&site.lab.record(), wanted);
    let mut preview = forecast::of(wanted, recorded.as_ref(), &pending, &observed);
    if let Some(now) = &recorded {
        let obstacles = upgrade::obstacles_now(site, now, wanted, observed.run.removed_apis).await;
        preview.refusals.extend(obstacles);
        upgrade::warn_if_cluster_is_newer(site, wanted).await;
        let changes = difference(now, wanted);
        let settings = changes.iter().filter(|it| it.is_applied_without_action());
        preview.settings = settings.map(ToString::to_string).collect();
        etcd_patch::announce(site, now, wanted).await;
    }
    let request = Request {
        lost: observed.run.lost,
        ..Request::to(wanted)
    };
    let report = Box::pin(preflight::check(site, &request)).await?;
    preview.refusals.extend(report.conclude(site));
    Ok(preview)
}

/// A preview assumes that silent members come back. If too many have crashed, it checks their disks, as the real run
/// does after its wait.
async fn foresee_failed_wait(site: &Site, observed: &mut ObservedState) {
    if observed.etcd.quorum {
        return;
    }
    let has_data = |node: &NodeName| observed.guest(node).is_some_and(|it| it.kubeadm.data);
    let members = site.plan.etcd_nodes().map(|node| node.name.clone());
    let holders: Vec<_> = members.filter(has_data).collect();
    // A crashing member looks as if it were loading for a moment after each restart.
    let wait = Wait::new(Duration::from_secs(5), Duration::from_millis(500));
    let mut starts = Starts::observe(site, &observed.etcd, &holders).await;
    while starts.is_loading() && wait.pause_for_retry().await {
        starts = Starts::observe(site, &observed.etcd, &holders).await;
    }
    if starts.rule_out_quorum() {
        observed.etcd.disks = starts.check_disks(site).await;
        observed.run.waited = true;
    }
}

impl fmt::Display for Preview {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for setting in &self.settings {
            writeln!(f, "  ~  apply {setting}")?;
        }
        for (number, round) in (1..).zip(&self.rounds) {
            for (at, action) in round.iter().enumerate() {
                match at {
                    0 => write!(f, "{number:>3}  ")?,
                    _ => f.write_str("     ")?,
                }
                f.write_str(&action.describe())?;
                match action.destroys() {
                    Some(what) => writeln!(f, "  (destroys {what})")?,
                    None => writeln!(f)?,
                }
            }
        }
        for refusal in by_cause(self.refusals.iter().map(ToString::to_string)) {
            writeln!(f, "  !  {refusal}")?;
        }
        if self.rounds.is_empty() && self.settings.is_empty() && self.refusals.is_empty() {
            writeln!(f, "the cluster matches cluster.yaml; nothing to do")?;
        }
        Ok(())
    }
}

fn rounds<S: Serializer>(rounds: &[Vec<Action>], serializer: S) -> Result<S::Ok, S::Error> {
    let mut list = serializer.serialize_seq(Some(rounds.len()))?;
    for round in rounds {
        let round: Vec<_> = round.iter().map(Described).collect();
        list.serialize_element(&round)?;
    }
    list.end()
}

/// An action in the JSON output.
struct Described<'a>(&'a Action);

impl Serialize for Described<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self(action) = self;
        let mut map = serializer.serialize_map(Some(4))?;
        map.serialize_entry("action", action.name())?;
        map.serialize_entry("node", &action.node())?;
        map.serialize_entry("does", &action.describe())?;
        map.serialize_entry("destroys", &action.destroys())?;
        map.end()
    }
}

fn words<S: Serializer>(refusals: &[Refusal], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(refusals.iter().map(ToString::to_string))
}

#[cfg(test)]
mod tests {
    use regent_clients::kubernetes::KubeadmSettings;
    use regent_infra::lab::fixture;
    use regent_model::config::{Memory, SecretsCipher, UpgradeStrategy};
    use regent_model::fixture::planned;

    use super::*;
    use crate::fixture::{api, assert_contains};
    use crate::operations::upgrade::tests::of;
    use crate::planner::after_up;

    fn plan(workers: u8) -> Plan {
        planned(|spec| spec.workers.count = workers)
    }

    fn foreseen(now: &Plan, wanted: &Plan, observed: &ObservedState) -> Preview {
        let pending = reconfiguration::pending(&fixture::recorded(Some(now), None), wanted);
        forecast::of(wanted, Some(now), &pending, observed)
    }

    /// Asserts that the texts first occur in this order.
    fn assert_in_order(text: &str, order: &[&str]) {
        let at = |what: &&str| {
            text.find(*what)
                .unwrap_or_else(|| panic!("{what} in {text}"))
        };
        assert!(order.iter().map(at).is_sorted(), "{text}");
    }

    #[test]
    fn a_preview_is_what_is_still_to_do() {
        let (two, three) = (plan(2), plan(3));
        let observed = after_up(&two);
        let nothing = foreseen(&two, &two, &observed);
        assert_eq!(
            nothing.to_string(),
            "the cluster matches cluster.yaml; nothing to do\n"
        );
        let text = foreseen(&two, &three, &observed).to_string();
        assert!(text.starts_with("  1  w3: start\n"), "{text}");
        assert!(text.contains("w3: kubeadm join, as worker"), "{text}");
        assert!(!text.contains("m1: kubeadm"), "{text}");
    }

    /// The number of rounds has no limit.
    #[test]
    fn a_preview_goes_to_the_end_however_many_leave() {
        let (large, small) = (plan(25), plan(2));
        let text = foreseen(&large, &small, &after_up(&large)).to_string();
        assert!(text.contains(" w3: delete the Node"), "{text}");
    }

    #[test]
    fn resized_node_is_recreated() {
        let wanted = planned(|spec| spec.workers.memory = Memory::gib(3));
        let now = plan(2);
        let text = foreseen(&now, &wanted, &after_up(&now)).to_string();
        let order = [
            "w1: cordon",
            "w1: remove",
            "w1: start",
            "w1: kubeadm join",
            "w2: cordon",
            "w2: kubeadm join",
        ];
        assert_in_order(&text, &order);
        assert!(!text.contains("m1: kubeadm"), "{text}");
    }

    /// The lines of a preview, without the rounds' numbers.
    fn lines(preview: &Preview) -> Vec<String> {
        let actions = preview.rounds.iter().flatten();
        actions.map(ToString::to_string).collect()
    }

    /// What a finished `up` leaves, with kubeadm's configuration.
    fn running(plan: &Plan) -> ObservedState {
        let mut observed = after_up(plan);
        api(&mut observed).told = Some(KubeadmSettings::of(plan).unwrap());
        observed
    }

    fn with_quota(masters: u8, bytes: Option<&str>) -> Plan {
        planned(|spec| {
            spec.control_plane.count = masters;
            let quota = bytes.map(|bytes| ("quota-backend-bytes".to_owned(), bytes.to_owned()));
            spec.kubeadm.extra_args.etcd = quota.into_iter().collect();
        })
    }

    #[test]
    fn a_single_master_gets_flags_and_encryption_in_place() {
        let now = with_quota(1, None);
        let wanted = planned(|spec| {
            spec.control_plane.count = 1;
            spec.kubeadm.extra_args.scheduler = [("v".into(), "4".into())].into();
            spec.encryption.secrets = SecretsCipher::Secretbox;
        });
        let preview = foreseen(&now, &wanted, &running(&now));
        assert_eq!(preview.refusals, []);
        let expected = ["configuration", "reconfigure m1", "configuration"];
        assert_eq!(lines(&preview), expected);
    }

    #[test]
    fn a_full_etcd_gets_its_quota_before_anything_is_written() {
        let now = with_quota(2, None);
        let mut observed = running(&now);
        for status in observed.etcd.statuses.values_mut() {
            (status.errors, status.size) = (vec!["alarm:NOSPACE".to_owned()], 3 << 30);
        }
        let preview = |wanted: &Plan| foreseen(&now, wanted, &observed);
        let expected = [
            "reconfigure etcd m1",
            "reconfigure etcd m2",
            "clear alarm",
            "configuration",
            "reconfigure m1",
            "reconfigure m2",
        ];
        assert_eq!(
            lines(&preview(&with_quota(2, Some("4294967296")))),
            expected
        );
        let too_small = preview(&with_quota(2, Some("3000000000")));
        assert_eq!(lines(&too_small), [""; 0]);
        assert_contains(&too_small.to_string(), "does not fit");
    }

    #[test]
    fn an_upgrade_comes_after_new_settings_and_sizes() {
        let mut wanted = planned(|spec| {
            spec.kubernetes = "1.36".parse().unwrap();
            spec.workers.cpus = 4;
            spec.kubeadm.extra_args.scheduler = [("v".into(), "4".into())].into();
        });
        wanted.upgrade = UpgradeStrategy::InPlace;
        let order = [
            "m3: apply the new",
            "w2: remove",
            "m1: cordon, kubeadm upgrade",
        ];
        assert_in_order(&upgraded(&of("1.35"), &wanted), &order);
    }

    #[test]
    fn node_that_cannot_be_recreated_is_named() {
        let plan =
            |cpus| planned(|spec| (spec.control_plane.count, spec.control_plane.cpus) = (1, cpus));
        let (now, wanted) = (plan(2), plan(4));
        let text = foreseen(&now, &wanted, &after_up(&now)).to_string();
        assert!(text.starts_with("  !  m1: "), "{text}");
        assert!(text.contains("the only copy"), "{text}");
    }

    /// The preview for a cluster that differs from its plan only in the version.
    fn upgraded(now: &Plan, wanted: &Plan) -> String {
        let mut observed = after_up(now);
        let api = api(&mut observed);
        api.told = Some(KubeadmSettings::of(now).unwrap());
        let proxy = format!("registry.k8s.io/kube-proxy:v{}", now.kubernetes);
        api.addons = [("kube-proxy".to_owned(), proxy)].into();
        foreseen(now, wanted, &observed).to_string()
    }

    #[test]
    fn another_version_comes_node_by_node_and_last_to_the_addons() {
        let text = upgraded(&of("1.35"), &of("1.36"));
        let order = [
            "update kubeadm's configuration from cluster.yaml",
            "m1: remove",
            "m1: kubeadm join",
            "m2: remove",
            "m3: kubeadm join",
            "w1: cordon",
            "w2: kubeadm join",
            "roll out CoreDNS and kube-proxy",
        ];
        assert_in_order(&text, &order);
        assert!(!text.contains("lb1"), "{text}");
    }

    #[test]
    fn in_place_upgrade_uncordons_each_node_before_the_next() {
        let mut wanted = of("1.36");
        (wanted.upgrade, wanted.workers_at_once) = (UpgradeStrategy::InPlace, 2);
        let text = upgraded(&of("1.35"), &wanted);
        let lines: Vec<_> = text.lines().map(str::trim_start).collect();
        let upgrade = |node: &str| format!("{node}: cordon, kubeadm upgrade, replace the kubelet");
        let expected = [
            "1  update kubeadm's configuration from cluster.yaml, for joining nodes".to_owned(),
            format!("2  {}", upgrade("m1")),
            "3  m1: uncordon".to_owned(),
            format!("4  {}", upgrade("m2")),
            "5  m2: uncordon".to_owned(),
            format!("6  {}", upgrade("m3")),
            "7  m3: uncordon".to_owned(),
            format!("8  {}", upgrade("w1")),
            upgrade("w2"),
            "9  w1: uncordon".to_owned(),
            "w2: uncordon".to_owned(),
            "10  roll out CoreDNS and kube-proxy, one pod at a time".to_owned(),
        ];
        assert_eq!(lines, expected);
        // kubeadm cannot downgrade in place.
        (wanted.kubernetes, wanted.upgrade) = (of("1.35").kubernetes, UpgradeStrategy::InPlace);
        let text = upgraded(&of("1.36"), &wanted);
        assert!(
            !text.contains("kubeadm upgrade") && text.contains("m1: remove"),
            "{text}"
        );
    }

    /// With no node left, the keys and data come from the backup and everything else is derived from them.
    #[test]
    fn first_cluster_can_come_from_a_backup() {
        let run = ReconcileProgress {
            backup: true,
            ..ReconcileProgress::default()
        };
        let text = Preview::of_first(&plan(1), run).to_string();
        assert_contains(&text, "the keys and etcd's data from the backup");
        assert!(!text.contains("create the cluster's CA"), "{text}");
    }

    #[test]
    fn nodes_with_disks_are_only_started() {
        let text = Preview::of_stopped(&plan(1)).to_string();
        assert_contains(&text, "m1: start");
        assert_contains(&text, "w1: start");
        assert!(!text.contains("kubeadm"), "{text}");
    }

    #[test]
    fn json_lists_each_action() {
        let first = serde_json::to_value(Preview::of_first(&plan(0), ReconcileProgress::default()))
            .unwrap();
        assert_eq!(first["rounds"][0][0]["action"], "start");
        assert_eq!(first["rounds"][0][0]["node"], "lb1");
        assert_eq!(first["rounds"][0][0]["destroys"], serde_json::Value::Null);
        assert_eq!(first["refusals"], serde_json::json!([]));
    }
}
