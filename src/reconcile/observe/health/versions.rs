//! The health check of the components' versions.

use std::collections::{BTreeMap, BTreeSet};

use regent_clients::kubernetes::{API_SERVER, Component, Founded, Kubernetes, KubernetesError};
use regent_infra::site::Site;
use regent_model::config::KubernetesVersion;
use regent_model::event::{abridged, chain};
use regent_model::plan::Plan;

use super::{Check, CheckKind, MAX_NAMED, join_problems, listed};
use crate::actions::addons;
use crate::operations::upgrade::how_to_follow;

const KUBELET: &str = "kubelet";

/// Checks the versions against a site's plan.
pub(crate) async fn of_site(site: &Site, kubernetes: &Kubernetes) -> Check {
    let are_owners = site.lab.with_record(|it| it.keeps_versions(&site.plan));
    let problem = match futures::try_join!(components(kubernetes), kubernetes.init_objects()) {
        Ok((components, founded)) => problem(&site.plan, are_owners, &components, &founded),
        Err(error) => Some(chain(&error)),
    };
    CheckKind::Versions.result(problem)
}

/// Checks that the versions of any cluster go together.
pub(crate) async fn of_endpoint(kubernetes: &Kubernetes) -> Check {
    let problem = match components(kubernetes).await {
        Ok(components) => skew(&Vec::from_iter(&components)),
        Err(error) => Some(chain(&error)),
    };
    CheckKind::Versions.result(problem)
}

async fn components(kubernetes: &Kubernetes) -> Result<Vec<Component>, KubernetesError> {
    let mut components = kubernetes.control_plane().await?;
    components.extend(kubernetes.nodes().await?.into_iter().filter_map(|node| {
        Some(Component {
            name: KUBELET,
            version: KubernetesVersion::release(&node.kubelet)?,
            node: node.name,
        })
    }));
    Ok(components)
}

/// Every component must have the plan's version. If the versions `are_owners` choice, they must only be within
/// Kubernetes' skew policy, and the control plane must have reached the plan's minor version.
fn problem(
    plan: &Plan,
    are_owners: bool,
    components: &[Component],
    founded: &Founded,
) -> Option<String> {
    let (planned, nodes) = (plan.kubernetes, plan.indexed());
    let has_hosts = plan.hosts().next().is_some();
    let stored = founded.told.as_ref().and_then(|it| it.version());
    if let Some(stored) = stored.filter(|stored| has_hosts && *stored > planned) {
        let advice = how_to_follow(planned, stored);
        return Some(format!(
            "the cluster has Kubernetes {stored}, and cluster.yaml says {planned}; {advice}"
        ));
    }
    let is_planned = |it: &&Component| nodes.named(&it.node).is_some();
    let own: Vec<_> = components.iter().filter(is_planned).collect();
    let differs = |it: &&Component| match (are_owners, has_hosts) {
        (true, _) => it.name != KUBELET && it.version.minor < planned.minor,
        // A package upgrade may have installed a later patch, and regent never downgrades a server.
        (false, true) => it.version < planned,
        (false, false) => it.version != planned,
    };
    let differing = describe(own.iter().copied().filter(differs)).map(|differing| {
        let advice = match are_owners {
            true => "finish the upgrade with kubeadm, or set `upgrade: {strategy: in-place}` and run `regent up`",
            false => "`regent up` upgrades a node unless a patch sets its images",
        };
        format!("cluster.yaml says {planned}, but the cluster runs {differing}; {advice}")
    });
    // The add-ons follow the last kubelet, also one outside the file, which `status` names.
    let mut kubelets = components.iter().filter(|it| it.name == KUBELET);
    let are_due = !are_owners && kubelets.all(|it| it.version == planned);
    let outdated = addons::outdated(plan, &founded.addons).into_keys();
    let outdated = listed("not upgraded", outdated.filter(|_| are_due));
    join_problems([differing.or_else(|| skew(&own)), outdated])
}

/// No component may have a later minor version than the oldest API server
/// (<https://kubernetes.io/releases/version-skew-policy/>).
fn skew(components: &[&Component]) -> Option<String> {
    let servers = components.iter().filter(|it| it.name == API_SERVER);
    let oldest = servers.map(|it| it.version).min()?;
    let is_ahead = |it: &&Component| it.name != API_SERVER && it.version.minor > oldest.minor;
    let ahead = describe(components.iter().copied().filter(is_ahead))?;
    Some(format!(
        "an API server has {oldest}, and does not support the newer {ahead}; upgrade the control plane"
    ))
}

/// Formats components as `kubelet 1.37.2 on m1, w1`, or returns `None` if there are none.
fn describe<'a>(components: impl Iterator<Item = &'a Component>) -> Option<String> {
    let mut nodes: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for component in components {
        let same = nodes.entry((component.name, component.version));
        same.or_default().insert(component.node.clone());
    }
    let groups = nodes.into_iter().map(|((name, version), nodes)| {
        let nodes = abridged(&Vec::from_iter(nodes), MAX_NAMED);
        format!("{name} {version} on {nodes}")
    });
    groups.reduce(|all, next| format!("{all} and {next}"))
}

#[cfg(test)]
mod tests {
    use regent_clients::kubernetes::KubeadmSettings;

    use super::*;
    use crate::fixture::assert_contains;
    use crate::operations::upgrade::tests::of;

    #[derive(Clone, Copy, PartialEq)]
    enum Cluster {
        Lab,
        UpgradedByRegent,
        Owners,
    }
    use Cluster::{Lab, Owners, UpgradedByRegent};

    /// The problem of a cluster whose file says 1.36.3.
    fn found(cluster: Cluster, server: &str, kubelet: &str, founded: &Founded) -> Option<String> {
        let mut plan = of("1.36.3");
        for node in &mut plan.nodes {
            node.adopted = cluster != Lab;
        }
        let components = [(API_SERVER, "m1", server), (KUBELET, "w1", kubelet)];
        let components = components.map(|(name, node, version)| Component {
            name,
            node: node.to_owned(),
            version: KubernetesVersion::any(version).unwrap(),
        });
        problem(&plan, cluster == Owners, &components, founded)
    }

    #[test]
    fn components_have_the_files_version_unless_their_owner_chose_a_supported_one() {
        let skew = "an API server has 1.36.3, and does not support the newer kubelet 1.37.2 on w1";
        for (cluster, server, kubelet, expected) in [
            (Lab, "1.36.3", "1.36.3", None),
            (Lab, "1.36.3", "1.36.4", Some("kubelet 1.36.4 on w1")),
            (Lab, "1.35.4", "1.36.3", Some("kube-apiserver 1.35.4 on m1")),
            (UpgradedByRegent, "1.36.3", "1.36.4", None),
            (UpgradedByRegent, "1.36.3", "1.35.4", Some("kubelet 1.35.4")),
            (UpgradedByRegent, "1.36.2", "1.36.3", Some("1.36.2 on m1")),
            (Owners, "1.36.1", "1.34.4", None),
            (Owners, "1.36.3", "1.36.7", None),
            (Owners, "1.35.4", "1.35.4", Some("strategy: in-place")),
            (Owners, "1.36.3", "1.37.2", Some(skew)),
        ] {
            let problem = found(cluster, server, kubelet, &Founded::default());
            match expected {
                None => assert_eq!(problem, None),
                Some(part) => assert_contains(&problem.expect(part), part),
            }
        }
    }

    #[test]
    fn a_file_that_is_behind_its_cluster_is_named() {
        let founded = Founded {
            told: KubeadmSettings::of(&of("1.37.2")).ok(),
            ..Founded::default()
        };
        let problem = found(Owners, "1.37.2", "1.37.2", &founded).unwrap();
        assert_contains(&problem, "set `kubernetes: 1.37.2`");
    }

    #[test]
    fn kube_proxy_is_outdated_once_every_kubelet_is_upgraded() {
        let image = "registry.k8s.io/kube-proxy:v1.35.4".to_owned();
        let founded = Founded {
            addons: [("kube-proxy".to_owned(), image)].into(),
            ..Founded::default()
        };
        let problem = found(Lab, "1.36.3", "1.36.3", &founded);
        assert_eq!(problem.as_deref(), Some("not upgraded: kube-proxy"));
        assert_eq!(found(Owners, "1.36.3", "1.36.3", &founded), None);
    }
}
