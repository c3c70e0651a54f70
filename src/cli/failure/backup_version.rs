//! The steps that restore a backup of another Kubernetes version than the cluster's.

use camino::Utf8Path;
use regent_infra::node::quoted;
use regent_infra::provider::Capabilities;
use regent_model::config::KubernetesVersion;
use regent_model::plan::Plan;

use regent_ops::backup::{Unbuildable, buildable};

/// A restore that was refused because of its version.
pub(super) struct RestoreSteps<'a> {
    /// The backup's version, such as `v1.36.3`.
    pub(super) version: &'a str,
    pub(super) from: &'a Utf8Path,
    pub(super) identity: &'a Utf8Path,
    pub(super) plan: &'a Plan,
    /// Whether the plan's lab exists. It cannot be downgraded, so it must be removed first.
    pub(super) lab_exists: bool,
}

impl RestoreSteps<'_> {
    /// The hints to print, in order.
    pub(super) fn hints(&self) -> Vec<String> {
        let version = match buildable(self.version) {
            Ok(version) => version,
            Err(reason) => return vec!["nothing was changed".to_owned(), unbuildable_hint(reason)],
        };
        let first = format!(
            "nothing was changed; a backup is restored at its own version. To recreate `{}` at {version}:",
            self.plan.cluster
        );
        let steps = (1..).zip(self.steps(version));
        let steps = steps.map(|(number, step)| format!("{number}. {step}"));
        std::iter::once(first).chain(steps).collect()
    }

    fn steps(&self, version: KubernetesVersion) -> Vec<String> {
        let mut steps = Vec::new();
        if self.lab_exists {
            let consent = match Capabilities::of(self.plan).existing_servers {
                true => format!(" --i-know-this-is {}", self.plan.cluster),
                false => String::new(),
            };
            steps.push(format!(
                "run `regent down{consent}`; this deletes the nodes that regent made, with their volumes and the backups stored on them"
            ));
        }
        let adopted: Vec<_> = self.plan.adopted().map(|node| node.name.as_str()).collect();
        if !adopted.is_empty() {
            steps.push(format!(
                "regent cannot change the version of {} for a restore: run `kubeadm reset` there, remove the entries under `adopted` from \
                 cluster.yaml, and list servers for the new nodes under `machines`",
                adopted.join(", ")
            ));
        }
        steps.push(format!("set `kubernetes: {version}` in cluster.yaml"));
        let (from, identity) = (self.from.as_str(), self.identity.as_str());
        let flags = quoted(["--from", from, "--identity", identity]);
        steps.push(format!("run `regent up {flags}`"));
        let upgrades = upgrades(version, self.plan.kubernetes).into_iter();
        steps.extend(
            upgrades
                .map(|next| format!("to upgrade, set `kubernetes: {next}` and run `regent up`")),
        );
        steps
    }
}

/// How to restore a backup whose version this regent cannot build.
pub(super) fn unbuildable_hint(reason: Unbuildable) -> String {
    match reason {
        Unbuildable::NoRecipe(version) => format!(
            "regent supports Kubernetes {}, not {version}: decrypt the backup with age, and restore etcd.db with `etcdutl snapshot restore`",
            KubernetesVersion::range()
        ),
        Unbuildable::NoVersion => {
            "the backup names no Kubernetes version: decrypt it with age, and restore etcd.db with `etcdutl snapshot restore`".to_owned()
        }
    }
}

/// The versions that lead from `from` to `to`, one minor version at a time. Empty if `to` is not later.
fn upgrades(from: KubernetesVersion, to: KubernetesVersion) -> Vec<KubernetesVersion> {
    let between = (from.minor.saturating_add(1)..to.minor).map(KubernetesVersion::of_minor);
    between.chain((from < to).then_some(to)).collect()
}

#[cfg(test)]
mod tests {
    use regent_model::fixture::planned;

    use super::*;

    fn hints(version: &str, plan: &Plan, lab_exists: bool) -> Vec<String> {
        let steps = RestoreSteps {
            version,
            from: "my backup.age".into(),
            identity: "key.txt".into(),
            plan,
            lab_exists,
        };
        steps.hints().split_off(1)
    }

    fn plan(version: &str) -> Plan {
        planned(|spec| spec.kubernetes = version.parse().unwrap())
    }

    #[test]
    fn the_steps_lead_back_to_the_current_version() {
        let hints = hints("v1.35.4", &plan("1.37.2"), true);
        assert!(hints[0].starts_with("1. run `regent down`; this deletes"));
        assert_eq!(
            hints[1..],
            [
                "2. set `kubernetes: 1.35.4` in cluster.yaml",
                "3. run `regent up --from 'my backup.age' --identity key.txt`",
                "4. to upgrade, set `kubernetes: 1.36.3` and run `regent up`",
                "5. to upgrade, set `kubernetes: 1.37.2` and run `regent up`",
            ]
        );
    }

    #[test]
    fn only_the_steps_that_apply_are_printed() {
        let mut plan = plan("1.35.4");
        let newer = hints("v1.36.3", &plan, false);
        assert_eq!(newer.len(), 2, "{newer:?}");
        assert_eq!(newer[0], "1. set `kubernetes: 1.36.3` in cluster.yaml");

        let patch = hints("v1.35.99", &plan, false);
        assert_eq!(patch[0], "1. set `kubernetes: 1.35.99` in cluster.yaml");

        // Removing the cluster would not help.
        for version in ["v1.30.9", ""] {
            let hints = hints(version, &plan, true).join("\n");
            assert!(!hints.contains("regent down"), "{hints}");
        }

        plan.nodes[1].adopted = true;
        let adopted = hints("v1.34.4", &plan, true);
        assert!(adopted[1].contains(plan.nodes[1].name.as_str()));
        assert!(adopted[1].contains("`kubeadm reset`"), "{adopted:?}");
    }
}
