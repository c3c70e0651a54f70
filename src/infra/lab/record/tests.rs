//! Tests of `lab.json`.

use regent_model::config::ClusterSpec;
use regent_model::file::ReadError;
use regent_model::plan::derive;

use super::*;
use crate::lab::fixture::scratch;
use crate::testing::image;

fn record(paths: &LabPaths) -> Record {
    let connection = Connection {
        holder: ProcessId::of(std::process::id()),
        reachable: vec!["198.18.0.11:22".parse().unwrap()],
        ..Connection::new(Driver::Lxc)
    };
    let spec = ClusterSpec::new("demo".parse().unwrap());
    let manifests = vec![("a.yaml".to_owned(), "kind: X\n".to_owned())];
    let referenced = derive::ReferencedFiles {
        manifests,
        ..derive::ReferencedFiles::default()
    };
    let plan = derive::plan(&spec, Driver::Lxc, referenced);
    let mut record = Record::new(paths, connection).unwrap();
    record.operation = operation(&plan, None);
    record.plan = Some(plan);
    record.lock_file = Some(LockFile {
        path: None,
        sha256: "ab".repeat(32),
    });
    record.image = Some(NodeImage {
        parts: vec![("node-root".to_owned(), "/store/root".into())],
        ..image("/store/root")
    });
    let node = "m1".parse().unwrap();
    record.faults = vec![ActiveFault::now(node, "pause", "regent node resume m1")];
    record
}

#[test]
fn a_record_round_trips_and_has_a_unique_identifier() {
    let (_directory, paths) = scratch();
    assert_eq!(Record::read(&paths).unwrap(), None);
    let record = record(&paths);
    record.write(&paths).unwrap();
    assert_eq!(Record::read(&paths).unwrap(), Some(record.clone()));
    assert!(record.operation.as_ref().unwrap().is_running());
    assert_ne!(self::record(&paths).id, record.id);
}

/// A record that is truncated, has an unsupported format, or is the only missing file never counts as a missing
/// lab.
#[test]
fn a_damaged_record_is_an_error_and_nothing_is_written() {
    let (_directory, paths) = scratch();
    record(&paths).write(&paths).unwrap();
    let whole = std::fs::read_to_string(paths.record()).unwrap();
    let first = r#"{"holder": {"pid": 1, "started": 2}, "uri": null, "driver": "lxc"}"#;
    let [now, next] = [VERSION, VERSION + 1].map(|version| format!("\"version\": {version}"));
    let later = whole.replace(&now, &next);
    let foreign = whole.replace("\"faults\"", "\"flaws\"");
    for damage in ["", "{", &whole[..whole.len() / 2], first, &later, &foreign] {
        std::fs::write(paths.record(), damage).unwrap();
        let error = Record::read(&paths).unwrap_err();
        assert!(error.to_string().contains(paths.record().as_str()));
        assert_eq!(
            matches!(&error, LabError::File(ReadError::Later { .. })),
            damage == later
        );
        assert_eq!(std::fs::read_to_string(paths.record()).unwrap(), damage);
    }
    std::fs::remove_file(paths.record()).unwrap();
    Secrets::ensure(&paths, [].into_iter()).unwrap();
    let error = Record::read(&paths).unwrap_err();
    assert!(error.to_string().contains(paths.record().as_str()));
}

/// After `cp -a labs/demo labs/demo-old`, taking the copy down must not remove the original's nodes.
#[test]
fn a_record_that_was_copied_is_another_lab_s() {
    let (directory, paths) = scratch();
    let record = record(&paths);
    record.write(&paths).unwrap();
    let identity = Record::identity(&paths).unwrap();
    assert_eq!(identity, Some((record.id, record.connection)));
    let state = Utf8Path::from_path(directory.path()).unwrap();
    let copy = LabPaths::new(state, &"demo-old".parse().unwrap());
    std::fs::create_dir_all(copy.root()).unwrap();
    std::fs::copy(paths.record(), copy.record()).unwrap();
    let results = [
        Record::read(&copy).map(drop),
        Record::identity(&copy).map(drop),
    ];
    for error in results.map(Result::unwrap_err) {
        assert!(matches!(error, LabError::OtherLab { .. }));
        let message = error.to_string();
        let named = message.contains(copy.record().as_str()) && message.contains("`demo`");
        assert!(named, "{message}");
    }
}

/// The record of a released cluster on servers.
const VERSION_3: &str = include_str!("../../../../tests/fixtures/released/servers/lab.json");

#[test]
fn every_plan_of_an_older_record_gets_the_pod_failover_that_it_ran_with() {
    use regent_model::config::PodFailover::{Fast, Stock};
    let mut old: Value = VERSION_3.parse().unwrap();
    let [mut target, mut before] = [(); 2].map(|()| old["plan"].clone());
    target["podFailover"] = "stock".into();
    before["tuning"] = "kubeadm-docs".into();
    old["operation"] = serde_json::json!(operation(&regent_model::fixture::planned(|_| {}), None));
    (old["operation"]["target"], old["operation"]["before"]) = (target, before);
    let record: Record = FORMAT.parse(old.to_string().as_bytes()).unwrap();
    let plans = [record.plan.as_ref(), record.target(), record.before()];
    assert_eq!(
        plans.map(|plan| plan.unwrap().pod_failover),
        [Fast, Stock, Stock]
    );
}

#[test]
fn a_copy_of_an_older_lab_is_recognised_before_and_after_its_record_is_rewritten() {
    let scratch = regent_testing::TempDir::new();
    let cluster = "released-servers".parse().unwrap();
    let [original, copy] = ["a", "b"].map(|state| LabPaths::new(&scratch.join(state), &cluster));
    for paths in [&original, &copy] {
        regent_testing::write_file(paths.record(), VERSION_3);
        file::write_json(&paths.root().join("entered-in.json"), &original.state()).unwrap();
    }
    for _ in ["version 3", "rewritten"] {
        for (paths, is_copy) in [(&original, false), (&copy, true)] {
            let record = Record::read(paths).unwrap().unwrap();
            let refused = matches!(record.refuse_copy(paths), Err(LabError::Copy { .. }));
            assert_eq!(refused, is_copy, "{}", paths.root());
            record.write(paths).unwrap();
            assert!(!paths.root().join("entered-in.json").exists());
        }
    }
}

/// A user debugs a failed scale-up on the node that was being added.
#[test]
fn a_node_that_was_being_added_is_known() {
    let (_directory, paths) = scratch();
    let mut record = record(&paths);
    let mut two = record.plan.clone().unwrap();
    let added = two.nodes.pop().unwrap();
    let target = record.plan.replace(two);
    record.operation = operation(&target.unwrap(), None);
    assert_eq!(record.node(&added.name), Some(&added));
    record.operation = None;
    assert_eq!(record.node(&added.name), None);
}

#[test]
fn the_running_plan_is_the_applied_one_or_else_the_target() {
    let (_directory, paths) = scratch();
    let mut record = record(&paths);
    let mut wanted = record.plan.clone().unwrap();
    wanted.nodes.pop();
    record.operation = None;
    record.begin_operation(&wanted);
    assert_eq!(record.running(), record.plan.as_ref());
    // Resuming an operation keeps its rollback target.
    let first = record.plan.clone();
    record.plan = Some(wanted.clone());
    record.begin_operation(&wanted);
    assert_eq!(record.before(), first.as_ref());
    record.plan = None;
    assert_eq!(record.running(), Some(&wanted));
    record.operation = None;
    assert_eq!(record.running(), None);
}
