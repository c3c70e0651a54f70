//! What the control plane's static pods have that kubeadm's configuration does not: somebody has edited their files, or patched them. Nodes that join
//! are given what stands in that configuration.

use std::collections::BTreeSet;
use std::net::SocketAddrV4;

use serde_json::{Map, Value};

/// The annotation by which kubeadm has an API server's pod say where that is, `ADDRESS:PORT`.
pub(super) const ADVERTISED: &str =
    "kubeadm.kubernetes.io/kube-apiserver.advertise-address.endpoint";

/// Where the API server of a node, and the member of etcd beside it, says that it is.
pub(super) fn server(pods: &[Value], node: &str) -> Option<SocketAddrV4> {
    let mut own = pods.iter().filter(|pod| pod["spec"]["nodeName"] == node);
    own.find_map(|pod| {
        let place = &pod["metadata"]["annotations"][ADVERTISED];
        place.as_str()?.parse().ok()
    })
}

/// Where etcd has its data on every node, as kubeadm has it.
const DATA: &str = "/var/lib/etcd";

/// The nodes on which somebody has etcd keep its data elsewhere, in its pod or on the node's disk, and where.
pub(super) fn data_elsewhere(pods: &[Value]) -> impl Iterator<Item = (&str, &str)> {
    of(pods, "etcd").filter_map(|pod| {
        let spec = &pod["spec"];
        let words = spec["containers"][0]["command"].as_array();
        let told = words.into_iter().flatten().filter_map(Value::as_str);
        let told = told.filter_map(|word| word.strip_prefix("--data-dir="));
        let volumes = spec["volumes"].as_array().into_iter().flatten();
        let volumes = volumes.filter(|volume| volume["name"] == "etcd-data");
        let mounted = volumes.filter_map(|volume| volume["hostPath"]["path"].as_str());
        let mut places = told.chain(mounted);
        let other = places.find(|place| place.trim_end_matches('/') != DATA)?;
        Some((spec["nodeName"].as_str().unwrap_or_default(), other))
    })
}

/// What kubeadm gives those of its flags that decide what a cluster allows and does: servers that differ in one answer the same request differently.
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

/// Who kubeadm has issue the tokens of service accounts, before the cluster's domain.
const ISSUER: &str = "https://kubernetes.default.svc.";

/// The flags of a program that neither kubeadm gives it by itself nor its configuration has, of which these are `told`, or with other values.
pub(super) fn by_hand<'a>(
    pods: &'a [Value],
    program: &str,
    told: &Map<String, Value>,
) -> BTreeSet<&'a str> {
    let pods = of(pods, program);
    let words = pods.filter_map(|pod| pod.pointer("/spec/containers/0/command")?.as_array());
    let flags = words.flatten().filter_map(|word| {
        let flag = word.as_str()?.strip_prefix("--")?;
        Some(flag.split_once('=').unwrap_or((flag, "true")))
    });
    let is_given = |flag: &str, value: &str| {
        let usual = VALUES.iter().find(|(name, _)| *name == flag);
        match (told.get(flag), usual) {
            (Some(told), _) => told == value,
            (None, Some((_, usual))) => *usual == value,
            (None, None) if flag == "service-account-issuer" => value.starts_with(ISSUER),
            (None, None) => kubeadms(program).contains(&flag),
        }
    };
    flags
        .filter_map(|(flag, value)| (!is_given(flag, value)).then_some(flag))
        .collect()
}

/// The volumes that kubeadm gives pods by itself, beside those for the system's certificates (`app/phases/controlplane/volumes.go`).
const VOLUMES: [&str; 7] = [
    "ca-certs",
    "etcd-certs",
    "etcd-data",
    "etc-pki",
    "flexvolume-dir",
    "k8s-certs",
    "kubeconfig",
];

/// The containers, volumes, variables and limits of a program's pods that neither kubeadm gives them nor the section of its configuration that is `told`.
/// Only their names: values may be secret.
pub(super) fn patched(pods: &[Value], program: &str, told: &Value) -> BTreeSet<String> {
    fn names(list: &Value) -> impl Iterator<Item = &str> {
        let all = list.as_array().into_iter().flatten();
        all.filter_map(|one| one["name"].as_str())
    }
    let is_kubeadms = |name: &str| {
        name.ends_with("ca-certificates") || VOLUMES.iter().any(|own| name.starts_with(own))
    };
    let mut found = BTreeSet::new();
    for pod in of(pods, program) {
        let (spec, own) = (&pod["spec"], &pod["spec"]["containers"][0]);
        let is_told = |key: &str, name| names(&told[key]).any(|told| told == name);
        let containers = names(&spec["containers"]).filter(|name| *name != program);
        let volumes = names(&spec["volumes"])
            .filter(|name| !is_kubeadms(name) && !is_told("extraVolumes", *name));
        let variables = names(&own["env"]).filter(|name| !is_told("extraEnvs", *name));
        let limits = own["resources"]["limits"].as_object().into_iter().flatten();
        found.extend(containers.map(|name| format!("{program}: the container {name}")));
        found.extend(volumes.map(|name| format!("{program}: the volume {name}")));
        found.extend(variables.map(|name| format!("{program}: the variable {name}")));
        found.extend(limits.map(|(name, _)| format!("{program}: a limit of {name}")));
    }
    found
}

/// The pods of a program.
fn of<'a>(pods: &'a [Value], program: &str) -> impl Iterator<Item = &'a Value> {
    let is_its = move |pod: &&Value| pod["metadata"]["labels"]["component"] == program;
    pods.iter().filter(is_its)
}

/// The flags that kubeadm 1.34 to 1.37 gives a program by itself (`app/phases/controlplane/manifests.go` and `app/phases/etcd/local.go`).
fn kubeadms(program: &str) -> &'static [&'static str] {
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

    #[test]
    fn what_only_a_patch_has_brought_is_named() {
        let named =
            |names: &[&str]| Value::from_iter(names.iter().map(|name| json!({ "name": name })));
        let own = json!({ "name": "etcd", "env": named(&["TOLD", "GOGC"]), "resources": { "limits": { "memory": "1Gi" } } });
        let volumes = named(&["etcd-data", "usr-share-ca-certificates", "told", "backups"]);
        let pod = json!({
            "metadata": { "labels": { "component": "etcd" } },
            "spec": { "containers": [own, { "name": "agent" }], "volumes": volumes },
        });
        let told = json!({ "extraEnvs": named(&["TOLD"]), "extraVolumes": named(&["told"]) });
        let wanted = [
            "a limit of memory",
            "the container agent",
            "the variable GOGC",
            "the volume backups",
        ];
        let wanted = wanted.map(|what| format!("etcd: {what}"));
        assert_eq!(patched(&[pod], "etcd", &told), wanted.into());
    }

    /// Two of three API servers would have let in what the first refuses.
    #[test]
    fn so_is_a_value_that_was_edited() {
        let told = Map::from_iter([("v".to_owned(), json!("2"))]);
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
            let pods = [json!({
                "metadata": { "labels": { "component": "kube-apiserver" } },
                "spec": { "containers": [{ "command": [flag] }] },
            })];
            let found = by_hand(&pods, "kube-apiserver", &told);
            assert_eq!(!found.is_empty(), edited, "{flag}");
        }
    }

    /// Of three API servers two could not read the Secrets that the first had encrypted.
    #[test]
    fn flags_that_nodes_which_join_would_lack_are_found() {
        let command = [
            "kube-apiserver",
            "--advertise-address=192.0.2.11",
            "--audit-log-path=-",
            "--encryption-provider-config=/etc/kubernetes/enc.yaml",
        ];
        let pod = json!({
            "metadata": { "labels": { "component": "kube-apiserver" } },
            "spec": { "containers": [{ "command": command }] },
        });
        let told = Map::from_iter([("audit-log-path".to_owned(), json!("-"))]);
        let pods = [pod.clone(), pod];
        let found = |program| by_hand(&pods, program, &told);
        assert_eq!(
            found("kube-apiserver"),
            ["encryption-provider-config"].into()
        );
        assert!(found("etcd").is_empty());
    }
}
