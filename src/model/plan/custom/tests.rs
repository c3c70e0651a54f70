use proptest::prelude::*;

use super::*;
use crate::plan::render::kubeadm::{InitSecrets, init};
use crate::plan::{Plan, difference};
use crate::testing::{assert_refused, load_keys, plan_of, spec};

fn plan(keys: &str) -> Plan {
    plan_of(&spec(keys))
}

fn audited(level: &str) -> Plan {
    let rest = format!(
        "kubeadm:
  kubeProxy: iptables
  extraArgs:
    apiServer: {{audit-policy-file: /etc/kubernetes/audit.yaml, audit-log-path: /logs/audit.log}}
  extraVolumes:
    apiServer: [{{name: logs, hostPath: /var/log/audit/, mountPath: /logs, pathType: DirectoryOrCreate}}]
  files:
  - {{path: /etc/kubernetes/audit.yaml, content: 'level: {level}', nodes: controlPlane, mode: 600}}"
    );
    plan(&rest)
}

/// The nodes whose kubeadm settings differ.
fn restarted(now: &Plan, wanted: &Plan) -> String {
    let nodes = now.nodes.iter().zip(&wanted.nodes);
    let changed = nodes.filter(|(now, wanted)| now.settings != wanted.settings);
    Vec::from_iter(changed.map(|(node, _)| node.name.as_str())).join(" ")
}

#[test]
fn a_file_that_a_flag_names_is_written_and_mounted() {
    let plan = audited("None");
    let has_it = |node: &&NodePlan| node.files.iter().any(|it| it.mode == 0o600);
    let nodes = Vec::from_iter(plan.nodes.iter().filter(has_it).map(|it| it.name.as_str()));
    assert_eq!(nodes, ["m1", "m2", "m3"]);
    assert_eq!(
        plan.custom.host_path("apiServer", "/logs/audit.log".into()),
        Some("/var/log/audit/audit.log".into())
    );
    let first = plan.control_plane().next().unwrap();
    let config = init(&plan, first, &InitSecrets::placeholder()).unwrap();
    let _settings = regent_testing::snapshots_in("snapshots");
    insta::assert_snapshot!("kubeadm-init-with-volumes", config);
}

#[test]
fn a_changed_file_restarts_only_the_pods_that_mount_it() {
    let (now, wanted) = (audited("None"), audited("Metadata"));
    assert_eq!(restarted(&now, &wanted), "m1 m2 m3");
    let changes = Vec::from_iter(difference(&now, &wanted).into_iter().map(|it| it.key));
    assert_eq!(changes, ["kubeadm.files"]);
    let unmounted = plan("kubeadm: {files: [{path: /etc/motd, content: hello}]}");
    assert_eq!(restarted(&plan(""), &unmounted), "");
}

#[test]
fn the_kubelet_configuration_becomes_a_typed_patch() {
    let wanted = plan(
        "kubeadm:
  kubeletConfig:
    kind: KubeletConfiguration
    maxPods: '200'
    serializeImagePulls: no
    systemReserved: {cpu: 1}
    logging: {verbosity: 2, format: json}",
    );
    let now = plan("");
    let patch: serde_json::Value = wanted.patches[0].1.parse().unwrap();
    let expected = json!({
        "maxPods": 200,
        "serializeImagePulls": false,
        "systemReserved": {"cpu": "1"},
        "logging": {"verbosity": 2, "format": "json"},
    });
    assert_eq!(patch, expected);
    assert_eq!(restarted(&now, &wanted), "m1 m2 m3 w1 w2");
    assert_eq!(difference(&now, &wanted)[0].key, "kubeadm.kubeletConfig");
}

#[test]
fn a_node_gets_its_own_labels_over_those_of_its_role() {
    let rest = "workers: {labels: {disk: hdd, a: b}, nodeLabels: {w2: {disk: ssd}}}";
    let plan = plan(rest);
    let labels = Vec::from_iter(plan.workers().map(|it| &it.labels));
    let expected = json!([{"a": "b", "disk": "hdd"}, {"a": "b", "disk": "ssd"}]);
    assert_eq!(json!(labels), expected);
}

#[test]
fn bad_settings_are_refused_with_their_cause() {
    let volume = |keys: &str| format!("kubeadm: {{extraVolumes: {{scheduler: [{keys}]}}}}");
    let file = |keys: &str| format!("kubeadm: {{files: [{keys}]}}");
    let kubelet = |keys: &str| format!("kubeadm: {{kubeletConfig: {{{keys}}}}}");
    for (rest, cause) in [
        (volume("{name: a, hostPath: /a}"), "`mountPath` is missing"),
        (
            volume("{name: A, hostPath: /a, mountPath: /a}"),
            "volume name",
        ),
        (volume("{name: a, hostPath: a, mountPath: /a}"), "absolute"),
        (
            volume("{name: a, hostPath: /a, mountPath: /etc/ssl/certs/}"),
            "kubeadm mounts",
        ),
        (file("{path: /a}"), "either `from` or `content`"),
        (file("{path: /a, content: a, mode: 999}"), "not a file mode"),
        (
            file("{path: /etc//kubernetes/pki/ca.crt, content: a}"),
            "cannot be written",
        ),
        (
            file("{path: /a, content: '-----BEGIN PRIVATE KEY-----'}"),
            "a key or a token",
        ),
        (
            file("{path: /a, content: a}, {path: /a, content: b, nodes: workers}"),
            "twice",
        ),
        (kubelet("maxPod: 1"), "did you mean `maxPods`?"),
        (kubelet("maxPods: many"), "maxPods: must be a whole number"),
        (kubelet("syncFrequency: 10"), "must be a duration"),
        (kubelet("staticPodPath: /a"), "cannot be set"),
        ("kubeadm: {kubeProxy: none}".to_owned(), "`cni: none`"),
        ("workers: {nodeLabels: {w3: {a: b}}}".to_owned(), "w1 to w2"),
    ] {
        assert_refused(&rest, cause);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..regent_testing::seeded(1) })]

    #[test]
    fn no_spelling_reaches_a_managed_path(path in r"(/|/\.|/\.\.|/etc|/hosts|/a){1,5}") {
        if let Ok(loaded) = load_keys(&format!("kubeadm: {{files: [{{path: {path}, content: a}}]}}")) {
            let plan = plan_of(&loaded.spec);
            let written = plan.custom.files[0].1.path.as_str();
            prop_assert!(!written.starts_with("/etc/hosts"));
            prop_assert!(written.split('/').skip(1).all(|part| !["", ".", ".."].contains(&part)));
        }
    }
}
