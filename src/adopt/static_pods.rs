//! Reads the control plane's static pods: their addresses, versions and directories, and flags that were edited.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};

use regent_model::config::{KubernetesVersion, parse_flag};
use serde_json::{Map, Value};

/// kubeadm's annotation with an API server's `ADDRESS:PORT`.
pub(super) const ADVERTISED: &str =
    "kubeadm.kubernetes.io/kube-apiserver.advertise-address.endpoint";

/// The address and port that an API server's pod advertises.
pub(super) fn advertised(pod: &Value) -> Option<SocketAddr> {
    pod["metadata"]["annotations"][ADVERTISED]
        .as_str()?
        .parse()
        .ok()
}

/// The advertised IPv4 address of a node's API server, which its etcd member shares.
pub(super) fn server(pods: &[Value], node: &str) -> Option<Ipv4Addr> {
    let mut own = pods.iter().filter(|pod| pod["spec"]["nodeName"] == node);
    match own.find_map(advertised)? {
        SocketAddr::V4(server) => Some(*server.ip()),
        SocketAddr::V6(_) => None,
    }
}

/// Each API server's node, and the version in its image's tag.
pub(super) fn api_versions(pods: &[Value]) -> impl Iterator<Item = (&str, KubernetesVersion)> {
    of(pods, "kube-apiserver").filter_map(|pod| {
        let image = pod["spec"]["containers"][0]["image"].as_str()?;
        let (_, tag) = image.split('@').next()?.rsplit_once(':')?;
        let version = KubernetesVersion::release(tag)?;
        Some((pod["spec"]["nodeName"].as_str()?, version))
    })
}

/// The directory on the host that holds an etcd pod's data.
pub(super) fn etcd_data_dir(pod: &Value) -> Option<&str> {
    let list = |list| Value::as_array(list).into_iter().flatten();
    let configured = flags(pod).filter(|(flag, _)| *flag == "data-dir").last();
    let configured = configured.map(|(_, path)| path);
    let mut mounts = list(&pod["spec"]["containers"][0]["volumeMounts"]);
    let name = match mounts.find(|mount| configured.is_some_and(|it| mount["mountPath"] == it)) {
        Some(mount) => mount["name"].as_str()?,
        // The directory is within a volume, which kubeadm mounts at its own path.
        None if configured.is_some() => return configured,
        None => "etcd-data",
    };
    let volume = list(&pod["spec"]["volumes"]).find(|volume| volume["name"] == name);
    volume?["hostPath"]["path"].as_str()
}

/// kubeadm's values of the flags that decide what a cluster allows and does. API servers that differ in one answer the
/// same request differently.
const VALUES: [(&str, &str); 6] = [
    ("allow-privileged", "true"),
    ("authorization-mode", "Node,RBAC"),
    ("controllers", "*,bootstrapsigner,tokencleaner"),
    ("enable-admission-plugins", "NodeRestriction"),
    (
        "kubelet-preferred-address-types",
        "InternalIP,ExternalIP,Hostname",
    ),
    ("requestheader-allowed-names", "front-proxy-client"),
];

/// kubeadm's default issuer of service account tokens, without the cluster domain.
const ISSUER: &str = "https://kubernetes.default.svc.";

/// The flags of a component that differ from kubeadm's defaults and from `configured`, the flags in its configuration.
pub(super) fn by_hand<'a>(
    pods: &'a [Value],
    program: &str,
    configured: &Map<String, Value>,
) -> BTreeSet<&'a str> {
    let is_given = |flag: &str, value: &str| {
        let usual = VALUES.iter().find(|(name, _)| *name == flag);
        match (configured.get(flag), usual) {
            (Some(configured), _) => configured == value,
            (None, Some((_, usual))) => *usual == value,
            (None, None) if flag == "service-account-issuer" => value.starts_with(ISSUER),
            (None, None) => kubeadm_default_flags(program).contains(&flag),
        }
    };
    let all = of(pods, program).flat_map(flags);
    all.filter_map(|(flag, value)| (!is_given(flag, value)).then_some(flag))
        .collect()
}

/// The flags and values of a pod's first container, in order.
pub(super) fn flags(pod: &Value) -> impl Iterator<Item = (&str, &str)> {
    let words = pod["spec"]["containers"][0]["command"].as_array();
    let words = words.into_iter().flatten().filter_map(Value::as_str);
    words.filter_map(parse_flag)
}

/// The pods of a component.
pub(super) fn of<'a>(pods: &'a [Value], program: &str) -> impl Iterator<Item = &'a Value> {
    let is_its = move |pod: &&Value| pod["metadata"]["labels"]["component"] == program;
    pods.iter().filter(is_its)
}

/// The default flags of kubeadm 1.31 to 1.37 (`app/phases/controlplane/manifests.go` and `app/phases/etcd/local.go`).
pub(super) fn kubeadm_default_flags(program: &str) -> &'static [&'static str] {
    match program {
        "kube-apiserver" => &[
            "advertise-address",
            "allow-privileged",
            "authorization-mode",
            "client-ca-file",
            "enable-admission-plugins",
            "enable-bootstrap-token-auth",
            "etcd-cafile",
            "etcd-certfile",
            "etcd-keyfile",
            "etcd-servers",
            "kubelet-client-certificate",
            "kubelet-client-key",
            "kubelet-preferred-address-types",
            "proxy-client-cert-file",
            "proxy-client-key-file",
            "requestheader-allowed-names",
            "requestheader-client-ca-file",
            "requestheader-extra-headers-prefix",
            "requestheader-group-headers",
            "requestheader-username-headers",
            "secure-port",
            "service-account-issuer",
            "service-account-key-file",
            "service-account-signing-key-file",
            "service-cluster-ip-range",
            "tls-cert-file",
            "tls-private-key-file",
        ],
        "kube-controller-manager" => &[
            "allocate-node-cidrs",
            "authentication-kubeconfig",
            "authorization-kubeconfig",
            "bind-address",
            "client-ca-file",
            "cluster-cidr",
            "cluster-name",
            "cluster-signing-cert-file",
            "cluster-signing-key-file",
            "controllers",
            "kubeconfig",
            "leader-elect",
            "requestheader-client-ca-file",
            "root-ca-file",
            "service-account-private-key-file",
            "service-cluster-ip-range",
            "use-service-account-credentials",
        ],
        "kube-scheduler" => &[
            "authentication-kubeconfig",
            "authorization-kubeconfig",
            "bind-address",
            "kubeconfig",
            "leader-elect",
        ],
        _ => &[
            "advertise-client-urls",
            "cert-file",
            "client-cert-auth",
            "data-dir",
            "experimental-initial-corrupt-check",
            "experimental-watch-progress-notify-interval",
            "feature-gates",
            "initial-advertise-peer-urls",
            "initial-cluster",
            "initial-cluster-state",
            "key-file",
            "listen-client-urls",
            "listen-metrics-urls",
            "listen-peer-urls",
            "name",
            "peer-cert-file",
            "peer-client-cert-auth",
            "peer-key-file",
            "peer-trusted-ca-file",
            "snapshot-count",
            "trusted-ca-file",
            "watch-progress-notify-interval",
        ],
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::recorded::static_pod;

    /// New API servers would otherwise admit requests that the first one rejects.
    #[test]
    fn a_value_that_was_edited_is_found() {
        let configured = Map::from_iter([("v".to_owned(), json!("2"))]);
        for (flag, edited) in [
            ("--enable-admission-plugins=NodeRestriction", false),
            (
                "--enable-admission-plugins=NodeRestriction,AlwaysPullImages",
                true,
            ),
            (
                "--service-account-issuer=https://kubernetes.default.svc.example",
                false,
            ),
            ("--service-account-issuer=https://example.org", true),
            ("--allow-privileged", false),
            ("--v=2", false),
            ("--v=4", true),
        ] {
            let pods = [static_pod("kube-apiserver", &[flag])];
            let found = by_hand(&pods, "kube-apiserver", &configured);
            assert_eq!(!found.is_empty(), edited, "{flag}");
        }
    }

    /// New API servers would otherwise be unable to read the Secrets that the first one encrypted.
    #[test]
    fn flags_that_nodes_which_join_would_lack_are_found() {
        let command = [
            "kube-apiserver",
            "--advertise-address=192.0.2.11",
            "--audit-log-path=-",
            "--encryption-provider-config=/etc/kubernetes/enc.yaml",
        ];
        let pod = static_pod("kube-apiserver", &command);
        let configured = Map::from_iter([("audit-log-path".to_owned(), json!("-"))]);
        let pods = [pod.clone(), pod];
        let found = |program| by_hand(&pods, program, &configured);
        assert_eq!(
            found("kube-apiserver"),
            ["encryption-provider-config"].into()
        );
        assert!(found("etcd").is_empty());
    }
}
