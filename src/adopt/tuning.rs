//! Timers and limits that somebody has set where `cluster.yaml` has no word for them. They decide how long an outage lasts, so a twin without them would
//! rehearse another cluster; and a number or a time is no secret, and holds on any machine.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::static_pods::{self, flags, kubeadms};

/// Those of kubelet (`KubeletConfiguration`, v1beta1) by which a node starts on any machine, also a smaller one: reserves and thresholds of eviction are not among them.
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

/// What kubelet's configuration has of them. kubeadm writes a zero for what nobody has set.
pub(super) fn of_kubelet(configuration: &Value) -> Map<String, Value> {
    let all = KUBELET.iter().map(|key| (*key, &configuration[key]));
    all.filter(|(_, value)| !value.is_null() && **value != 0 && **value != "0s")
        .map(|(key, value)| (key.to_owned(), value.clone()))
        .collect()
}

/// The flags that were added to every static pod of a program, with the same number or time. None of them takes the place of one that kubeadm gives,
/// by itself or as it is `told`.
pub(super) fn of_pods<'a>(
    pods: &'a [Value],
    program: &str,
    told: &Map<String, Value>,
) -> BTreeMap<&'a str, &'a str> {
    let each = static_pods::of(pods, program).map(|pod| flags(pod).collect::<BTreeMap<_, _>>());
    let common = each.reduce(|mut common, own| {
        common.retain(|flag, value| own.get(flag) == Some(value));
        common
    });
    let mut common = common.unwrap_or_default();
    common.retain(|flag, value| {
        let is_added = !told.contains_key(*flag) && !kubeadms(program).contains(flag);
        is_added && is_amount(value) && !is_place(flag)
    });
    common
}

/// The JSON patch that adds flags to a static pod's program.
pub(super) fn adding(flags: &BTreeMap<&str, &str>) -> Value {
    let words = flags
        .iter()
        .map(|(flag, value)| format!("--{flag}={value}"));
    let add = |word| json!({ "op": "add", "path": "/spec/containers/0/command/-", "value": word });
    words.map(add).collect()
}

/// Whether a value is a number, or a time as Go writes it: `8589934592`, `0.001`, `1m30s`.
fn is_amount(value: &str) -> bool {
    let mut units = value.split(|one: char| one.is_ascii_digit());
    value.starts_with(|one: char| one.is_ascii_digit())
        && value.matches('.').count() < 2
        && units.all(|unit| matches!(unit, "" | "." | "ms" | "s" | "m" | "h"))
}

/// Whether a flag's number says where something is, or what it is called: regent has to know that itself, and does not read patches.
fn is_place(flag: &str) -> bool {
    flag.split('-')
        .any(|word| matches!(word, "cidr" | "id" | "port" | "prefix"))
        || flag.ends_with("-token")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(flags: &[&str]) -> Value {
        json!({
            "metadata": { "labels": { "component": "etcd" } },
            "spec": { "containers": [{ "command": flags }] },
        })
    }

    #[test]
    fn a_number_or_a_time_that_was_added_tunes() {
        let told = Map::from_iter([("max-wals".to_owned(), json!("5"))]);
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
            let pods = [pod(&[flag])];
            assert_eq!(!of_pods(&pods, "etcd", &told).is_empty(), tunes, "{flag}");
        }
    }

    #[test]
    fn what_pods_differ_in_is_left_out() {
        let pods = [
            pod(&["--a=1", "--b=1", "--c=1", "--d=1", "--d=2"]),
            pod(&["--a=1", "--b=2", "--d=2", "--e=1"]),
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
