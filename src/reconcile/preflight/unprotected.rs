//! Tells what the nodes' proxies leave unprotected, and what they change, when a cluster first gets them.

use regent_model::plan::{NodePlan, Plan};

/// The API server's flags that turn auditing on.
const AUDIT_FLAGS: [&str; 2] = ["audit-log-path", "audit-webhook-config-file"];

const BLIND: &str = "can be blind for 45 s when a master fails";

pub(super) fn warnings(recorded: Option<&Plan>, wanted: &Plan) -> Vec<String> {
    let has_proxies = |plan: &Plan| plan.nodes.iter().any(NodePlan::has_proxy);
    if !has_proxies(wanted) || recorded.is_some_and(has_proxies) {
        return Vec::new();
    }
    let mut warnings = Vec::new();
    if !wanted.custom.has_kube_proxy() {
        warnings.push(format!(
            "a CNI plugin that replaces kube-proxy connects pods to the API servers itself, so their controllers {BLIND}"
        ));
    } else if wanted.network.cni.is_provided_by_owner() {
        warnings.push(format!(
            "pods use their node's API proxy only on the bridge cni0, as with Flannel. With Calico, Cilium or \
             kube-network-policies they connect as before, so NetworkPolicies still apply, and their controllers {BLIND}"
        ));
    }
    let flags = &wanted.extra_args.api_server;
    if AUDIT_FLAGS.iter().any(|flag| flags.contains_key(*flag)) {
        warnings.push(
            "pods will reach the API through their node's proxy, so audit events will have that node as their source \
             address; `user.extra` names the pod"
                .to_owned(),
        );
    }
    warnings
}

#[cfg(test)]
mod tests {
    use regent_model::config::{ClusterSpec, KubeProxyMode, PodNetwork, Tuning};
    use regent_model::fixture::planned;

    use super::*;
    use crate::fixture::assert_contains;

    #[test]
    fn each_limit_is_named_once_when_the_proxies_come() {
        type Change = fn(&mut ClusterSpec);
        let cases: [(Change, &str); 3] = [
            (|spec| spec.network.cni = PodNetwork::None, "Calico"),
            (
                |spec| spec.kubeadm.kube_proxy = Some(KubeProxyMode::None),
                "replaces kube-proxy",
            ),
            (
                |spec| {
                    spec.kubeadm.extra_args.api_server =
                        [("audit-log-path".into(), "-".into())].into();
                },
                "audit events",
            ),
        ];
        for (change, words) in cases {
            let wanted = planned(change);
            let stock = planned(|spec| {
                change(spec);
                spec.load_balancer.tuning = Tuning::KubeadmDocs;
            });
            for recorded in [None, Some(&stock)] {
                assert_contains(&warnings(recorded, &wanted).concat(), words);
            }
            assert_eq!(warnings(Some(&wanted), &wanted), [""; 0]);
            assert_eq!(warnings(None, &stock), [""; 0]);
        }
        assert_eq!(warnings(None, &planned(|_| {})), [""; 0]);
    }
}
