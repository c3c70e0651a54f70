use proptest::prelude::*;
use regent_model::config::{KubernetesVersion, Machine};
use regent_testing::{TempDir, assert_contains, assert_fails, assert_lacks};
use serde_json::json;

use super::*;
use crate::inventory;

const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures/import");

fn fixture(name: &str) -> String {
    let text = std::fs::read_to_string(format!("{FIXTURES}/{name}")).unwrap();
    // kind's paths start at the current directory, which for a test is its crate.
    text.replace("tests/fixtures", "../../tests/fixtures")
}

fn here() -> Utf8PathBuf {
    camino::absolute_utf8(".").unwrap()
}

/// Finishes the draft, and checks that the file is valid.
fn finished(draft: Draft) -> String {
    let (text, _) = draft.finish("a file").unwrap();
    config::load(&text, "cluster.yaml", &Machine::default()).unwrap();
    text
}

fn lab(text: &str) -> Result<String, String> {
    let mut draft = Draft::lab(KubernetesVersion::default(), &here()).unwrap();
    match Input::parse("in.yaml".into(), text).map_err(|it| it.to_string())? {
        Input::Kubeadm(documents) => kubeadm::convert(&mut draft, documents, FIXTURES.into()),
        Input::Kind(document) => kind::convert(&mut draft, document, FIXTURES.into()),
        Input::Inventory => return Err("an inventory".to_owned()),
    }
    Ok(finished(draft))
}

fn servers(list: &str, endpoint: Option<&str>) -> Result<String, String> {
    let inventory = inventory::parse(list.as_bytes()).unwrap();
    let network = (endpoint.map(|it| it.parse().unwrap()), None);
    let nodes = ansible::Nodes::of(&inventory).unwrap();
    let draft = nodes.draft(network, KubernetesVersion::default(), &here());
    draft.map(finished).map_err(|it| it.to_string())
}

fn review(name: &str, text: &str) {
    let _settings = regent_testing::snapshots_in("snapshots/import");
    insta::assert_snapshot!(name, text);
}

#[test]
fn configurations_become_labs() {
    for name in ["kubeadm-v1beta3", "kubeadm-defaults", "kind"] {
        let text = lab(&fixture(&format!("{name}.yaml"))).unwrap();
        assert_lacks(&text, "0123456789abcdef");
        review(name, &text);
    }
}

/// `hosts.json` is what `ansible-inventory --list` prints for `hosts.ini`.
#[test]
fn an_inventory_becomes_a_cluster_on_its_servers() {
    let text = servers(&fixture("hosts.json"), None).unwrap();
    assert_lacks(&text, "hunter2");
    review("inventory", &text);
}

#[test]
fn an_inventory_needs_a_control_plane_and_an_endpoint() {
    let list = |group: &str, hosts: &[&str]| {
        json!({"_meta": {"hostvars": {}}, group: {"hosts": hosts, "children": [group]}}).to_string()
    };
    let two = ["192.0.2.1", "192.0.3.2"];
    let error = servers(&list("web", &two), None).unwrap_err();
    assert!(error.ends_with("its groups are: web"), "{error}");
    assert_fails(servers(&list("k8s-masters", &two), None), "endpoint");
    let text = servers(&list("k8s-masters", &two), Some("192.0.2.9")).unwrap();
    assert_contains(&text, "192.0.2.0/23");
    assert_contains(&text, "schedulable: true");
    let text = servers(&list("control_plane", &two[..1]), None).unwrap();
    assert_contains(&text, "endpoint: none");
}

#[test]
fn both_kubeadm_versions_and_a_configmap_mean_the_same() {
    let document =
        |flags: &str| format!("kind: ClusterConfiguration\nscheduler: {{extraArgs: {flags}}}\n");
    let expected = lab(&document("{v: 4}")).unwrap();
    assert_contains(&expected, "v: \"4\"");
    let listed = document("[{name: v, value: '4'}]");
    let stored =
        json!({"apiVersion": "v1", "kind": "ConfigMap", "data": {"ClusterConfiguration": listed}});
    let from_windows = listed.replace('\n', "\r\n");
    for text in [&listed, &stored.to_string(), &from_windows] {
        assert_eq!(lab(text).unwrap(), expected, "{text}");
    }
}

#[test]
fn other_files_are_refused_with_their_cause() {
    for (text, cause) in [
        ("# nothing\n", "is empty"),
        ("kind: Cluster\nnodes: [\n", "not YAML"),
        ("{\"kind\": \"Cluster\",", "not YAML"),
        (
            "apiVersion: v1\nkind: Pod\n",
            "`apiVersion: v1` and `kind: Pod`",
        ),
        ("```yaml\nkind: Cluster\n```\n", "code fence"),
        ("[masters]\nm1\n", "an inventory"),
    ] {
        let error = lab(text).unwrap_err();
        assert!(error.contains(cause), "{text}: {error}");
    }
}

/// Converts an audit policy flag with nested volumes, next to a file `audit.yaml` of this size.
fn with_audit_policy(bytes: usize) -> String {
    const INPUT: &str = "kind: ClusterConfiguration
apiServer:
  extraArgs: {audit-policy-file: /mnt/audit/audit.yaml}
  extraVolumes:
  - {name: outer, hostPath: /srv/outer, mountPath: /mnt}
  - {name: inner, hostPath: /srv/inner, mountPath: /mnt/audit}
";
    let directory = &*TempDir::new();
    std::fs::write(directory.join("audit.yaml"), "#".repeat(bytes)).unwrap();
    let mut draft = Draft::lab(KubernetesVersion::default(), directory).unwrap();
    let Input::Kubeadm(documents) = Input::parse("in.yaml".into(), INPUT).unwrap() else {
        panic!("not kubeadm's configuration");
    };
    kubeadm::convert(&mut draft, documents, directory);
    finished(draft)
}

#[test]
fn a_file_goes_into_the_volume_that_is_mounted_deepest() {
    let text = with_audit_policy(1 << 20);
    assert_contains(&text, "path: /srv/inner/audit.yaml");
}

#[test]
fn a_file_that_up_would_refuse_is_not_carried_over() {
    let text = with_audit_policy((1 << 20) + 1);
    assert_contains(&text, "the file is larger than 1 MiB");
    assert_lacks(&text, "from: audit.yaml");
}

#[test]
fn a_key_cannot_escape_from_the_comment() {
    let text = lab("kind: ClusterConfiguration\n\"a\\nmanifests: evil\\n#\": 1\n").unwrap();
    assert_contains(&text, "manifests: evil");
    assert_lacks(&text, "\nmanifests");
}

fn any_value() -> impl Strategy<Value = Value> {
    let keys = "nodes|role|labels|networking|podSubnet|apiServer|extraArgs|extraVolumes|name|value\
                |nodeRegistration|taints|extraMounts|kubeadmConfigPatches|featureGates|mode|maxPods";
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<u8>().prop_map(Value::from),
        r"worker|none|/a|10\.0\.0\.0/8|kind: x|".prop_map(Value::from),
    ];
    leaf.prop_recursive(4, 24, 4, move |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..3).prop_map(Value::from),
            prop::collection::btree_map(keys, inner, 0..4).prop_map(|it| json!(it)),
        ]
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 128, ..regent_testing::seeded(1) })]

    #[test]
    fn any_document_gives_a_valid_file(
        mut document in any_value().prop_filter("a map", Value::is_object),
        kind in "Cluster|(Cluster|Init|Join|Kubelet|KubeProxy)Configuration",
    ) {
        document["apiVersion"] = json!("kind.x-k8s.io/v1alpha4");
        document["kind"] = json!(kind);
        prop_assert!(lab(&document.to_string()).unwrap().contains("apiVersion: regent/v1"));
    }
}
