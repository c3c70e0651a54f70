use proptest::prelude::*;
use serde_json::json;

use super::*;

fn words(text: &str) -> Value {
    text.split_whitespace().collect()
}

/// Applies a change, and checks that applying it again, as after an interrupted run, changes nothing.
fn applied(before: &Value, own: &Value, after: &Value) -> Value {
    let once = apply(before, own, after);
    assert_eq!(apply(before, &once, after), once);
    once
}

#[test]
fn changed_flags_win_and_other_edits_stay() {
    for (before, own, after, wanted) in [
        ("--a=1", "--a=1 --own=1", "--a=2", "--a=2 --own=1"),
        ("--a=1", "--a=9 --own=1", "--a=2", "--a=2 --own=1"),
        ("--a=1", "--a=9", "--a=1 --new=1", "--a=9 --new=1"),
        ("--a=1", "--a=1 --new=9", "--a=1 --new=1", "--a=1 --new=1"),
        (
            "--a=1 --b=1",
            "--a=1 --b=9 --own=1",
            "--a=1",
            "--a=1 --own=1",
        ),
        // A flag that the owner removed returns only if it changes.
        ("--a=1 --b=1", "--c=1", "--a=1 --b=2", "--c=1 --b=2"),
    ] {
        let result = applied(&words(before), &words(own), &words(after));
        assert_eq!(result, words(wanted), "{own}");
    }
}

#[test]
fn a_flag_that_is_set_to_the_default_replaces_an_edit() {
    let (mut before, after) = (words("--a=1 --b=1"), words("--a=1 --b=1"));
    let given = [("a".to_owned(), "1".to_owned())].into();
    forget_flags(&mut before, &BTreeMap::new(), &given);
    let result = applied(&before, &words("--a=9 --b=9"), &after);
    assert_eq!(result, words("--a=1 --b=9"));
}

#[test]
fn kubelet_settings_keep_the_fields_of_the_owner() {
    let own = json!({
        "maxPods": 77, "clusterDNS": ["169.254.25.10"], "featureGates": { "Own": true }, "rotateCertificates": false,
    });
    let given = json!({ "clusterDNS": ["10.0.0.2"], "featureGates": { "New": true }, "rotateCertificates": true });
    let defaults = json!({ "clusterDNS": ["10.96.0.10"], "rotateCertificates": true });
    let mut before = defaults.clone();
    forget_fields(&mut before, &Value::Null, &given);
    let result = applied(&before, &own, &given);
    let wanted = json!({
        "maxPods": 77, "clusterDNS": ["10.0.0.2"], "featureGates": { "Own": true, "New": true }, "rotateCertificates": true,
    });
    assert_eq!(result, wanted);
    let undone = applied(&given, &result, &defaults);
    assert_eq!(undone["featureGates"], own["featureGates"]);
    assert_eq!(undone["clusterDNS"], defaults["clusterDNS"]);
}

fn with_volumes(volumes: &[(&str, &str, &str)]) -> Value {
    let mount = |(name, _, at): &(&str, &str, &str)| json!({ "name": name, "mountPath": at });
    let volume = |(name, path, _): &(&str, &str, &str)| json!({ "name": name, "hostPath": { "path": path } });
    json!({ "spec": {
        "containers": [{ "name": "api", "volumeMounts": Value::from_iter(volumes.iter().map(mount)) }],
        "volumes": Value::from_iter(volumes.iter().map(volume)),
    } })
}

/// kubelet rejects a pod with two mounts at one path.
#[test]
fn a_planned_volume_replaces_a_mount_at_its_path() {
    let (pki, by_hand) = (("pki", "/pki", "/pki"), ("audit", "/old", "/audit"));
    let planned = ("regent-audit", "/new", "/audit");
    let own = with_volumes(&[pki, by_hand]);
    let result = pod(&with_volumes(&[pki]), &own, &with_volumes(&[pki, planned]));
    let mounts = |pod: &Value| pod["spec"]["containers"][0]["volumeMounts"].clone();
    assert_eq!(mounts(&result), mounts(&with_volumes(&[pki, planned])));
    let from = |path: &str| host_path(&result, path.into());
    assert_eq!(from("/audit/a.yaml"), Mounted::From("/new/a.yaml".into()));
    assert_eq!(from("/auditor/a.yaml"), Mounted::Not);
}

#[test]
fn only_flags_that_read_a_file_name_one() {
    let named = file_to_read("--audit-policy-file=/a.yaml");
    assert_eq!(named, Some(("--audit-policy-file", "/a.yaml".into())));
    for other in ["--audit-log-path=/a", "--runtime-config=api/all", "--v"] {
        assert_eq!(file_to_read(other), None, "{other}");
    }
}

#[test]
fn kubelet_flags_are_read_as_people_write_them() {
    for file in [
        "KUBELET_KUBEADM_ARGS=\"--v=2 --node-ip=192.0.2.1\"\n",
        "# edited\r\nKUBELET_KUBEADM_ARGS='--v 2  --node-ip=192.0.2.1 '\r\n",
    ] {
        assert_eq!(kubelet_flags(file), words("--v=2 --node-ip=192.0.2.1"));
    }
    assert_eq!(kubelet_flags("KUBELET_KUBEADM_ARGS=\"\""), json!([]));
}

fn flags() -> impl Strategy<Value = Value> {
    let flags = prop::collection::btree_map("[a-e]", "[0-2]", 0..5);
    flags.prop_map(|all| all.iter().map(|(a, b)| format!("--{a}={b}")).collect())
}

fn sorted(flags: Value) -> Value {
    let mut flags: Vec<String> = serde_json::from_value(flags).unwrap();
    flags.sort();
    flags.into()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, ..regent_testing::seeded(62) })]

    /// After an interruption, regent does not know which of two settings a node has, and applies both differences.
    #[test]
    fn a_node_with_either_setting_ends_with_the_planned_one(one in flags(), other in flags(), after in flags()) {
        for own in [&one, &other] {
            let result = apply(&other, &apply(&one, own, &after), &after);
            prop_assert_eq!(sorted(result), after.clone());
        }
    }

    #[test]
    fn kubelet_flags_read_back_as_written(flags in flags(), noise in ".*") {
        prop_assert_eq!(kubelet_flags(&kubelet_flags_file(&flags)), flags);
        let any = kubelet_flags(&(FLAGS_VARIABLE.to_owned() + &noise));
        prop_assert!(any.is_array());
    }
}
