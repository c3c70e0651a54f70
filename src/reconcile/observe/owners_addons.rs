//! kube-proxy and CoreDNS are optional in an adopted cluster: its owner may have replaced them.

use regent_clients::kubernetes::{Kubernetes, KubernetesError};
use regent_infra::site::Site;

use crate::observe::state::ApiObservation;

/// Takes the objects that the cluster is not meant to have off the list of missing ones.
pub(super) async fn allow_absent(
    site: &Site,
    kubernetes: &Kubernetes,
    api: &mut ApiObservation,
) -> Result<(), KubernetesError> {
    if api.unfounded.is_empty() {
        return Ok(());
    }
    let (plan, is_adopted) = (&site.plan, site.is_adopted());
    if !plan.custom.has_kube_proxy() || (is_adopted && plan.custom.kube_proxy.is_none()) {
        api.allow_no_proxy();
    }
    if !is_adopted || api.unfounded.is_empty() {
        return Ok(());
    }
    if !plan.kubernetes.is_supported() {
        // Its name had the minor version in it until 1.24.
        api.allow("/kubelet-config");
    }
    if kubernetes.cluster_configuration().await?["dns"]["disabled"] == true {
        api.allow_no_coredns();
    } else if kubernetes.has_service("coredns").await? {
        // Kubespray's name for the DNS Service.
        api.allow("/kube-dns");
    }
    Ok(())
}

impl ApiObservation {
    fn allow(&mut self, name: &str) {
        self.unfounded.retain(|object| !object.ends_with(name));
    }

    fn allow_no_proxy(&mut self) {
        let is_absent = |object: &String| object == "DaemonSet kube-system/kube-proxy";
        self.without_proxy = self.unfounded.iter().any(is_absent);
        if self.without_proxy {
            self.allow("/kube-proxy");
        }
    }

    fn allow_no_coredns(&mut self) {
        self.without_coredns = self.dns.is_none();
        self.allow("/coredns");
        self.allow("/kube-dns");
    }
}

#[cfg(test)]
mod tests {
    use regent_model::fixture::planned;

    use super::*;
    use crate::fixture::api;
    use crate::next;
    use crate::observe::health::checks;
    use crate::planner::after_up;

    #[test]
    fn a_cluster_without_kube_proxy_or_coredns_is_not_asked_for_them() {
        let plan = planned(|_| {});
        let mut observed = after_up(&plan);
        let api = api(&mut observed);
        let missing = [
            "Deployment kube-system/coredns",
            "Service kube-system/kube-dns",
            "DaemonSet kube-system/kube-proxy",
            "ConfigMap kube-system/kube-proxy",
        ];
        (api.unfounded, api.endpoint.proxy) = (missing.map(str::to_owned).into(), None);
        api.allow_no_proxy();
        api.allow_no_coredns();
        assert_eq!(next(&plan, Some(&plan), &observed), Default::default());
        let checks = checks(&plan, &observed);
        let mut addons = checks.iter().filter(|check| {
            [crate::CheckKind::Dns, crate::CheckKind::KubeProxy].contains(&check.kind)
        });
        assert!(addons.all(|check| check.ok()), "{checks:?}");
    }

    /// Its pods could not start.
    #[test]
    fn kube_proxy_without_its_config_map_is_still_reported() {
        let missing = vec!["ConfigMap kube-system/kube-proxy".to_owned()];
        let mut api = ApiObservation {
            unfounded: missing.clone(),
            ..ApiObservation::default()
        };
        api.allow_no_proxy();
        assert_eq!((api.unfounded, api.without_proxy), (missing, false));
    }
}
