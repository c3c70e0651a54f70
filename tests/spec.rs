//! Tests `cluster.yaml` as users see it: valid files, the diagnostics of invalid files, the schema and the reference.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use insta::{Settings, assert_snapshot, glob};
use regent_model::config::{self, ClusterSpec, Loaded, Machine, Memory};
use serde_json::{Value, json};

/// 8 GiB: the smallest machine that the default cluster is meant for.
const MACHINE: Machine = Machine {
    available_memory: Some(Memory::gib(8).0),
};

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn in_snapshots(test: impl FnOnce()) {
    let mut settings = Settings::clone_current();
    settings.set_snapshot_path(root().join("snapshots"));
    settings.set_prepend_module_to_snapshot(false);
    settings.set_omit_expression(true);
    settings.bind(test);
}

/// Each invalid file has a snapshot of its diagnostics.
#[test]
fn every_bad_file_is_explained() {
    in_snapshots(|| {
        glob!("fixtures/bad/*.yaml", |path| {
            let said = match config::load(&read(path), "cluster.yaml", &MACHINE) {
                Err(diagnostics) => diagnostics,
                Ok(Loaded { warnings, .. }) => {
                    let name = path
                        .file_name()
                        .and_then(|name| name.to_str())
                        .unwrap_or_default();
                    assert!(name.starts_with("warn-"), "{name} was accepted");
                    assert!(!warnings.is_empty(), "{name} raised no warning");
                    warnings
                }
            };
            assert_snapshot!("bad", said.to_string());
        });
    });
}

#[test]
fn every_good_file_is_accepted_without_warnings() {
    glob!("fixtures/good/*.yaml", |path| {
        let loaded = config::load(&read(path), "cluster.yaml", &MACHINE)
            .unwrap_or_else(|error| panic!("{error}"));
        assert!(loaded.warnings.is_empty(), "{}", loaded.warnings);
    });
}

#[test]
fn the_examples_are_good() {
    for entry in fs::read_dir(root().join("examples")).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            continue;
        }
        let loaded = config::load(&read(&path), "cluster.yaml", &MACHINE)
            .unwrap_or_else(|error| panic!("{error}"));
        assert!(loaded.warnings.is_empty(), "{}", loaded.warnings);
    }
}

#[test]
fn the_template_differs_from_the_shortest_file_only_in_the_driver_the_add_ons_and_opening_the_lab()
{
    let loaded = config::load(config::TEMPLATE, "cluster.yaml", &MACHINE).unwrap();
    let shortest = "apiVersion: regent/v1\nname: demo\n";
    let mut expected = config::load(shortest, "cluster.yaml", &MACHINE)
        .unwrap()
        .spec;
    assert_eq!(expected, ClusterSpec::new("demo".parse().unwrap()));
    expected.kubeconfig.context = true;
    expected.network.egress = true;
    expected.hypervisor.driver = config::DriverChoice::Fixed(config::Driver::Lxc);
    expected.addons.storage = true;
    expected.addons.load_balancer = true;
    assert_eq!(loaded.spec, expected);
}

/// The template has exactly the keys of the schema. The reader accepts the template, so it knows the same keys.
#[test]
fn the_template_mentions_every_key() {
    let schema = config::json_schema();
    let mut keys = Vec::new();
    for (key, property) in schema["properties"].as_object().unwrap() {
        keys.push(key.clone());
        keys.extend(
            property["properties"]
                .as_object()
                .into_iter()
                .flatten()
                .map(|(key, _)| key.clone()),
        );
    }
    let mut mentioned: Vec<_> = config::TEMPLATE
        .lines()
        .filter_map(|line| line.trim_start().trim_start_matches("# ").split_once(':'))
        .map(|(key, _)| key.to_owned())
        .filter(|key| !key.contains([' ', '.']))
        .collect();
    keys.sort();
    mentioned.sort();
    assert_eq!(mentioned, keys);
}

/// Flattens a document into key paths such as `workers.count` and their values.
fn values(document: &Value) -> BTreeMap<String, Value> {
    let sections = config::json_schema();
    let mut found = BTreeMap::new();
    for (key, value) in document.as_object().into_iter().flatten() {
        match value.as_object() {
            Some(values) if sections["properties"][key]["properties"].is_object() => {
                let inner = values.iter();
                found.extend(inner.map(|(inner, value)| (format!("{key}.{inner}"), value.clone())));
            }
            _ => _ = found.insert(key.clone(), value.clone()),
        }
    }
    found
}

/// Every key that takes a value, with its section, sorted.
fn every_key() -> Vec<String> {
    let schema = config::json_schema();
    let mut keys = Vec::new();
    for (key, property) in schema["properties"].as_object().into_iter().flatten() {
        match property["properties"].as_object() {
            Some(inner) => keys.extend(inner.keys().map(|inner| format!("{key}.{inner}"))),
            None => keys.push(key.clone()),
        }
    }
    keys.sort();
    keys
}

/// The values of the spec that a file is read as.
fn read_as(document: &Value) -> BTreeMap<String, Value> {
    let loaded = config::load(&document.to_string(), "cluster.yaml", &MACHINE)
        .unwrap_or_else(|error| panic!("{error}"));
    values(&json!(loaded.spec))
}

/// A key that is given alone changes the value of that name in the spec, and nothing else.
#[test]
fn every_key_sets_only_its_own_value() {
    let least = json!({"apiVersion": "regent/v1", "name": "demo"});
    let by_default = read_as(&least);
    let others: Value =
        regent_model::config::yaml::from_str(&read(&root().join("tests/fixtures/every-key.yaml")))
            .unwrap();
    let others = values(&others);
    for (path, other) in &others {
        let mut document = least.clone();
        match path.split_once('.') {
            Some((section, key)) => document[section] = json!({key: other}),
            None => document[path] = other.clone(),
        }
        let mut by_default = by_default.clone();
        // Only one control-plane node can be without an endpoint.
        if path == "controlPlane.endpoint" {
            document["controlPlane"]["count"] = json!(1);
            by_default.insert("controlPlane.count".to_owned(), json!(1));
        }
        // Only virtual machines can be slowed, and they get no short timers.
        if path == "hypervisor.slowdown" {
            document["hypervisor"]["driver"] = json!("qemu");
            by_default.insert("hypervisor.driver".to_owned(), json!("qemu"));
            by_default.insert("loadBalancer.tuning".to_owned(), json!("fast"));
        }
        // A port without the context is refused.
        if path == "kubeconfig.port" {
            document["kubeconfig"]["context"] = json!(true);
            by_default.insert("kubeconfig.context".to_owned(), json!(true));
        }
        // A schedule without a recipient is refused.
        if path.starts_with("backup.") {
            let recipient = &others["backup.recipient"];
            document["backup"]["recipient"] = recipient.clone();
            let with = json!({"backup": {"recipient": recipient}, "apiVersion": "regent/v1", "name": "demo"});
            by_default = read_as(&with);
            if path == "backup.recipient" {
                by_default.remove(path);
            }
        }
        let read = read_as(&document);
        let mut changed: Vec<_> = read.keys().chain(by_default.keys()).collect();
        changed.sort();
        changed.dedup();
        changed.retain(|path| read.get(*path) != by_default.get(*path));
        // The budgets that the file does not give follow the timers.
        if path == "loadBalancer.tuning" || path == "podFailover" {
            changed.retain(|path| !path.starts_with("budgets."));
        }
        // A single control-plane node gets a single load balancer.
        if path == "controlPlane.count" || path == "controlPlane.endpoint" {
            changed.retain(|path| *path != "loadBalancer.count");
        }
        assert_eq!(changed, [path]);
        if other.is_string() || other.is_number() {
            assert_eq!(&read[path], other, "{path}");
        }
    }
    let mut keys = every_key();
    keys.retain(|key| {
        !matches!(
            key.as_str(),
            "apiVersion" | "kubernetes" | "loadBalancer.count"
        )
    });
    // Machines come all together, or not at all.
    let of_machines = [
        ".machines",
        ".adopted",
        "joining",
        "changes",
        "install",
        "loadBalancer.address",
        "loadBalancer.external",
        "loadBalancer.name",
        "kubeadm.imageRepository",
    ];
    keys.retain(|key| !key.starts_with("ssh."));
    keys.retain(|key| !of_machines.iter().any(|end| key.ends_with(end)));
    assert_eq!(others.into_keys().collect::<Vec<_>>(), keys);
}

/// The documented `kubeadm-docs` budgets are that tuning's defaults, and an explicit budget overrides them.
#[test]
fn budget_defaults_follow_the_tuning() {
    let page = config::reference_markdown();
    let (_, stock) = page
        .split_once("With `tuning: kubeadm-docs` and `podFailover: stock` the defaults are ")
        .unwrap();
    let mut stock: BTreeMap<_, _> = stock
        .trim_end()
        .trim_end_matches('.')
        .split(", ")
        .map(|both| both.trim_matches('`').split_once(": ").unwrap())
        .collect();
    stock.insert("watchGap", "7s");
    let read = read_as(&json!({
        "apiVersion": "regent/v1",
        "name": "demo",
        "loadBalancer": {"tuning": "kubeadm-docs"},
        "podFailover": "stock",
        "budgets": {"watchGap": "7s"},
    }));
    assert_eq!(stock.len(), 12);
    for (key, value) in stock {
        assert_eq!(read[&format!("budgets.{key}")], value, "{key}");
    }
}

#[test]
fn pod_failover_decides_only_the_budgets_of_nodes_and_pods() {
    for (tuning, pods, write_outage, pods_elsewhere) in [
        ("fast", "stock", "3s", "6m"),
        ("kubeadm-docs", "fast", "20s", "40s"),
    ] {
        let read = read_as(&json!({
            "apiVersion": "regent/v1",
            "name": "demo",
            "loadBalancer": {"tuning": tuning},
            "podFailover": pods,
        }));
        assert_eq!(read["budgets.writeOutage"], write_outage);
        assert_eq!(read["budgets.podsElsewhere"], pods_elsewhere);
    }
}

/// `just schema` regenerates both files by running this test with `REGENT_BLESS=1`.
#[test]
fn schema_and_reference_are_committed() {
    let schema = serde_json::to_string_pretty(&config::json_schema()).unwrap() + "\n";
    for (file, generated) in [
        ("docs/cluster.schema.json", schema),
        ("docs/cluster-yaml.md", config::reference_markdown()),
    ] {
        let path = root().join(file);
        if std::env::var_os("REGENT_BLESS").is_some() {
            fs::write(&path, &generated).unwrap();
        }
        let committed = fs::read_to_string(&path).unwrap_or_default();
        assert!(
            committed == generated,
            "{file} is out of date: run `just schema`"
        );
    }
}

/// The schema must accept unquoted numbers and booleans, and sections with only comments as in the template. Otherwise
/// editors mark valid files as wrong.
#[test]
fn the_schema_accepts_what_regent_accepts() {
    let text =
        "apiVersion: regent/v1\nname: demo\nkubernetes: 1.36\nworkers: {labels: {spare: true}}\n";
    config::load(text, "cluster.yaml", &MACHINE).unwrap();
    let schema = &config::json_schema()["properties"];
    let versions = &schema["kubernetes"];
    assert_eq!(versions["type"], json!(["string", "number"]));
    let bound = |name: &str| versions[name].as_f64().unwrap();
    assert!((bound("minimum")..bound("exclusiveMaximum")).contains(&1.36));
    let labels = &schema["workers"]["properties"]["labels"];
    let words = &labels["additionalProperties"]["type"];
    assert_eq!(words, &json!(["string", "number", "boolean"]));
    let template: Value = regent_model::config::yaml::from_str(config::TEMPLATE).unwrap();
    let template = template.as_object().unwrap().iter();
    let emptied: Vec<_> = template.filter(|(_, value)| value.is_null()).collect();
    assert!(!emptied.is_empty());
    for (section, _) in emptied {
        assert_eq!(schema[section]["type"], json!(["object", "null"]));
    }
    assert_eq!(schema["backup"]["properties"]["every"]["default"], "6h");
}

#[test]
fn diagnostics_serialize_as_json() {
    let error = config::load(
        "apiVersion: regent/v1\nname: demo\nworkers: {count: two}\n",
        "a.yaml",
        &MACHINE,
    )
    .unwrap_err();
    let json = serde_json::to_value(&error).unwrap();
    assert_eq!(
        json,
        json!([{
            "severity": "error",
            "file": "a.yaml",
            "line": 3,
            "column": 18,
            "message": "workers.count: `two` is not a whole number",
            "hint": "write a whole number from 0 to 224",
        }])
    );
}
