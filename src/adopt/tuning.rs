//! Finds timers and limits that `cluster.yaml` has no keys for. They decide how long an outage lasts, so a twin needs
//! them. A number or a duration is not secret, and is valid on any server.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::static_pods::{self, flags, kubeadm_default_flags};

/// The `KubeletConfiguration` (v1beta1) keys that are safe on any server, even a smaller one. Reservations and eviction
/// thresholds are not.
const KUBELET: [&str; 8] = [
    "fileCheckFrequency",
    "kubeAPIBurst",
    "kubeAPIQPS",
    "maxPods",
    "nodeLeaseDurationSeconds",
    "nodeStatusReportFrequency",
    "nodeStatusUpdateFrequency",
    "syncFrequency",
];

/// The values of [`KUBELET`] that are set. kubeadm writes a zero for an unset value.
pub(super) fn of_kubelet(configuration: &Value) -> Map<String, Value> {
    let all = KUBELET.iter().map(|key| (*key, &configuration[key]));
    all.filter(|(_, value)| !value.is_null() && **value != 0 && **value != "0s")
        .map(|(key, value)| (key.to_owned(), value.clone()))
        .collect()
}

/// The flags with a number or a duration that all static pods of a component share. kubeadm's default flags, and those
/// in `configured`, are left out.
pub(super) fn of_pods<'a>(
    pods: &'a [Value],
    program: &str,
    configured: &Map<String, Value>,
) -> BTreeMap<&'a str, &'a str> {
    let each = static_pods::of(pods, program).map(|pod| flags(pod).collect::<BTreeMap<_, _>>());
    let common = each.reduce(|mut common, own| {
        common.retain(|flag, value| own.get(flag) == Some(value));
        common
    });
    let mut common = common.unwrap_or_default();
    common.retain(|flag, value| {
        let is_added =
            !configured.contains_key(*flag) && !kubeadm_default_flags(program).contains(flag);
        is_added && is_amount(value) && !is_place(flag)
    });
    common
}

/// The JSON patch that adds flags to a static pod's command.
pub(super) fn adding(flags: &BTreeMap<&str, &str>) -> Value {
    let words = flags
        .iter()
        .map(|(flag, value)| format!("--{flag}={value}"));
    let add = |word| json!({ "op": "add", "path": "/spec/containers/0/command/-", "value": word });
    words.map(add).collect()
}

/// True for a number or a Go duration: `8589934592`, `0.001`, `1m30s`.
fn is_amount(value: &str) -> bool {
    let mut units = value.split(|one: char| one.is_ascii_digit());
    value.starts_with(|one: char| one.is_ascii_digit())
        && value.matches('.').count() < 2
        && units.all(|unit| matches!(unit, "" | "." | "ms" | "s" | "m" | "h"))
}

/// True if a flag's number is an address or an identifier. regent must know those itself, and does not read patches.
fn is_place(flag: &str) -> bool {
    flag.split('-')
        .any(|word| matches!(word, "cidr" | "id" | "port" | "prefix"))
        || flag.ends_with("-token")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::recorded::static_pod;

    #[test]
    fn a_number_or_a_time_that_was_added_tunes() {
        let configured = Map::from_iter([("max-wals".to_owned(), json!("5"))]);
        for (flag, tunes) in [
            ("--election-timeout=2500", true),
            ("--grpc-keepalive-interval=1m30s", true),
            ("--goaway-chance=0.001", true),
            ("--max-wals=10", false),
            ("--snapshot-count=5000", false),
            ("--enable-pprof", false),
            ("--log-outputs=/var/log/etcd.log", false),
            ("--external-hostname=192.0.2.11", false),
            ("--discovery-password=1secret", false),
            ("--initial-cluster-token=7", false),
            ("--secure-port=10258", false),
            ("--node-cidr-mask-size=26", false),
        ] {
            let pods = [static_pod("etcd", &[flag])];
            assert_eq!(
                !of_pods(&pods, "etcd", &configured).is_empty(),
                tunes,
                "{flag}"
            );
        }
    }

    #[test]
    fn what_pods_differ_in_is_left_out() {
        let pods = [
            static_pod("etcd", &["--a=1", "--b=1", "--c=1", "--d=1", "--d=2"]),
            static_pod("etcd", &["--a=1", "--b=2", "--d=2", "--e=1"]),
        ];
        let found = of_pods(&pods, "etcd", &Map::new());
        assert_eq!(found, [("a", "1"), ("d", "2")].into());
        assert!(of_pods(&pods, "kube-scheduler", &Map::new()).is_empty());
    }

    #[test]
    fn unset_kubelet_settings_are_left_out() {
        let configuration = json!({
            "healthzPort": 10248,
            "kubeAPIQPS": 0,
            "maxPods": 250,
            "nodeStatusUpdateFrequency": "4s",
            "syncFrequency": "0s",
        });
        let wanted = json!({ "maxPods": 250, "nodeStatusUpdateFrequency": "4s" });
        assert_eq!(Value::from(of_kubelet(&configuration)), wanted);
        assert!(of_kubelet(&Value::Null).is_empty());
    }
}
