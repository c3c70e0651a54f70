use regent_model::fixture::planned;

use super::*;

fn map(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    let owned = |&(key, value): &(&str, &str)| (key.to_owned(), value.to_owned());
    pairs.iter().map(owned).collect()
}

fn settings(labels: &[(&str, &str)], taints: &[&str]) -> LabelsAndTaints {
    LabelsAndTaints {
        labels: map(labels),
        taints: taints.iter().copied().map(str::to_owned).collect(),
        ..LabelsAndTaints::default()
    }
}

/// A Node as it has registered.
fn joined(labels: &[(&str, &str)], taints: &[&str]) -> Node {
    let taints: Vec<_> = taints.iter().filter_map(|words| taint_of(words)).collect();
    let node = json!({ "metadata": { "labels": map(labels) }, "spec": { "taints": taints } });
    serde_json::from_value(node).unwrap()
}

#[test]
fn successor_gets_user_labels_and_taints() {
    let own = "node-role.kubernetes.io/control-plane=:NoSchedule";
    let pairs = [
        ("kubernetes.io/hostname", "m1"),
        (CONTROL_PLANE, ""),
        ("disk", "ssd"),
        ("planned", "no more"),
    ];
    let new = joined(&pairs[..2], &[own]);
    let cordon = "node.kubernetes.io/unschedulable:NoSchedule";
    let old = settings(&pairs, &["gpu=yes:NoSchedule", cordon]);
    let mut plan = planned(|_| {});
    plan.nodes[0]
        .labels
        .insert("planned".to_owned(), "yes".to_owned());
    let planned: Vec<_> = plan.nodes.iter().collect();
    let patch = missing(&old, &new, &planned).unwrap();
    assert_eq!(patch["metadata"]["labels"], json!({ "disk": "ssd" }));
    let taint = json!({ "key": "gpu", "value": "yes", "effect": "NoSchedule" });
    assert_eq!(patch["spec"]["taints"], json!([taint]));
    let old = settings(&[(CONTROL_PLANE, "")], &[own]);
    assert_eq!(missing(&old, &new, &planned), None);
}

#[test]
fn planned_labels_are_present_and_dropped_ones_absent() {
    let node = |labels: &[(&str, &str)], taints: &[&str]| {
        let taint = |key: &&str| Taint {
            key: (*key).to_owned(),
            value: String::new(),
            effect: "NoSchedule".to_owned(),
        };
        let plan = planned(|spec| {
            spec.workers.labels = map(labels);
            spec.workers.taints = taints.iter().map(taint).collect();
        });
        plan.workers().next().unwrap().clone()
    };
    let (plain, disk) = (node(&[], &[]), node(&[("disk", "ssd")], &["batch"]));
    let mut known = NodeStatus::default();
    known.labels.insert("somebody".to_owned(), "s".to_owned());
    assert!(known.has_labels_and_taints(&plain, None) && !known.has_labels_and_taints(&disk, None));
    assert!(known.has_labels_and_taints(&plain, Some(&disk)));
    known.set_labels_and_taints(&disk);
    assert!(
        known.has_labels_and_taints(&disk, Some(&plain))
            && known.has_labels_and_taints(&plain, None)
    );
    assert!(!known.has_labels_and_taints(&plain, Some(&disk)));
    assert!(!known.has_labels_and_taints(&node(&[("disk", "hdd")], &[]), Some(&disk)));
    // A user has set another value.
    known.labels.insert("disk".to_owned(), "tape".to_owned());
    known.taints.clear();
    assert!(known.has_labels_and_taints(&plain, Some(&disk)));
}

/// Copying kubeadm's taint into `cluster.yaml` and removing it again must not untaint the nodes.
#[test]
fn control_plane_nodes_keep_what_kubeadm_gives_them() {
    let taint = |effect: &str| Taint {
        key: CONTROL_PLANE.to_owned(),
        value: String::new(),
        effect: effect.to_owned(),
    };
    let node = |taints: &[Taint]| {
        let plan = planned(|spec| {
            let labels = taints
                .iter()
                .map(|_| (UNBALANCED.to_owned(), String::new()));
            spec.control_plane.labels = labels.collect();
            spec.control_plane.taints = taints.to_vec();
        });
        plan.control_plane().next().unwrap().clone()
    };
    let (plain, copied) = (node(&[]), node(&[taint("NoSchedule")]));
    let more = node(&[taint("NoSchedule"), taint("NoExecute")]);
    let mut known = NodeStatus::default();
    known.set_labels_and_taints(&copied);
    assert!(known.has_labels_and_taints(&plain, Some(&copied)));
    known.set_labels_and_taints(&more);
    assert!(!known.has_labels_and_taints(&copied, Some(&more)));
}

#[test]
fn a_record_of_the_first_release_removes_no_label() {
    let text = format!(r#"{{"labels":{{"{CONTROL_PLANE}":""}},"taints":[]}}"#);
    let old: LabelsAndTaints = serde_json::from_str(&text).unwrap();
    assert_eq!(serde_json::to_string(&old).unwrap(), text);
    let new = json!({ "metadata": { "labels": { CONTROL_PLANE: "", UNBALANCED: "" } } });
    let new = serde_json::from_value(new).unwrap();
    assert_eq!(missing(&old, &new, &[]), None);
}

#[test]
fn edits_to_the_defaults_of_kubeadm_are_kept() {
    let soft = format!("{CONTROL_PLANE}=:PreferNoSchedule");
    let autoscaler = "ToBeDeletedByClusterAutoscaler=1:NoSchedule";
    let old = settings(&[(CONTROL_PLANE, "true")], &[&soft, autoscaler]);
    let own = format!("{CONTROL_PLANE}=:NoSchedule");
    let patch = missing(&old, &joined(&[(CONTROL_PLANE, "")], &[&own]), &[]).unwrap();
    assert_eq!(
        patch["metadata"]["labels"],
        json!({ CONTROL_PLANE: "true" })
    );
    assert_eq!(patch["spec"]["taints"], json!([taint_of(&soft)]));
}

#[test]
fn annotations_with_the_old_address_stay_with_the_old_machine() {
    let overwrite = "flannel.alpha.coreos.com/public-ip-overwrite";
    let annotations = [
        ("exporter", "http://192.0.2.3:9100"),
        (overwrite, "198.51.100.1"),
        ("gateway", "192.0.2.30"),
    ];
    let old = LabelsAndTaints {
        annotations: map(&annotations),
        address: Some("192.0.2.3".to_owned()),
        ..LabelsAndTaints::default()
    };
    assert!(old.invalid_at(Ipv4Addr::new(192, 0, 2, 3)).is_empty());
    assert_eq!(
        old.invalid_at(Ipv4Addr::new(192, 0, 2, 4)),
        ["exporter", overwrite]
    );
}

#[test]
fn one_patch_replaces_the_joining_taint_by_the_cordon_and_taints() {
    let old = LabelsAndTaints {
        taints: vec!["gpu=yes:NoSchedule".to_owned()],
        cordoned: true,
        ..LabelsAndTaints::default()
    };
    let joined = json!({ "spec": { "taints": [{ "key": JOINING, "effect": "NoSchedule" }] } });
    let patch = missing(&old, &serde_json::from_value(joined).unwrap(), &[]).unwrap();
    let taints = json!([{ "key": "gpu", "value": "yes", "effect": "NoSchedule" }]);
    assert_eq!(
        patch["spec"],
        json!({ "taints": taints, "unschedulable": true })
    );
}
