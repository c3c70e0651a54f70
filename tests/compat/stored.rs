//! Every stored format opens with the content that the released version wrote.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use regent_infra::lab::{Record, Secrets};
use regent_model::config::Connect;
use regent_model::plan::Plan;
use regent_reconcile::{self, Archive, BackupError, OpenedBackup};
use regent_store::image::Lock;
use regent_store::image::Pins;
use regent_verify::{self, Baseline, Evidence, Grade, Matrix, Seen, Verdict};
use serde_json::Value;

use crate::{RELEASES, Scratch, fixture, json_keys, plan, plan_for, text};

/// Reads a released record, and checks that its unchanged `cluster.yaml` asks for the same nodes.
fn record(kind: &str) -> (Record, Plan) {
    let scratch = Scratch::new();
    let paths = scratch.lab("state", kind);
    let record = Record::read(&paths).unwrap().unwrap();
    let written = text(&format!("{kind}/lab.json"));
    assert_eq!(fs::read_to_string(paths.record()).unwrap(), written);
    assert_eq!(
        written.parse::<Value>().unwrap()["id"],
        record.id.to_string()
    );
    let rewritten = serde_json::to_string(&record).unwrap();
    assert_eq!(serde_json::from_str::<Record>(&rewritten).unwrap(), record);

    let recorded = record.plan.clone().unwrap();
    let wanted = plan_for(&format!("{kind}/cluster.yaml"), &record.existing());
    assert_eq!(wanted.timers(), recorded.timers());
    regent_reconcile::check_reachable(&paths, &wanted).unwrap();
    assert_eq!(recorded.kubernetes.tag(), "v1.37.2");
    // A node is recreated if one of these differs.
    let nodes = |plan: &Plan| -> Vec<_> {
        let nodes = plan.nodes.iter();
        nodes
            .map(|node| {
                (
                    node.name.clone(),
                    node.kind(),
                    node.address,
                    node.memory,
                    node.cpus,
                    plan.settings_on(node),
                )
            })
            .collect()
    };
    assert_eq!(nodes(&wanted), nodes(&recorded));

    let secrets: Secrets = serde_json::from_str(&text(&format!("{kind}/secrets.json"))).unwrap();
    assert!(
        recorded
            .nodes
            .iter()
            .all(|node| secrets.hosts.contains_key(&node.name))
    );
    (record, recorded)
}

fn names(plan: &Plan) -> Vec<&str> {
    plan.nodes.iter().map(|node| node.name.as_str()).collect()
}

#[test]
fn the_record_of_a_lab_opens() {
    let (record, plan) = record("lab");
    assert_eq!(names(&plan), ["lb1", "m1", "w1"]);
    assert_eq!(plan.connect, Connect::Private);
    assert_eq!(plan.secrets().to_string(), "secretbox");
    assert!(plan.backup.is_some());
    assert!(
        record
            .image
            .unwrap()
            .root
            .starts_with("/var/lib/regent/store")
    );
}

#[test]
fn the_record_of_a_cluster_on_servers_opens() {
    let (_, plan) = record("servers");
    assert_eq!(names(&plan), ["m1"]);
    assert_eq!(plan.connect, Connect::Machines);
    let machine = plan.nodes[0].machine.as_ref().unwrap();
    assert_eq!(machine.address.to_string(), "198.18.0.22");
    assert_eq!(plan.endpoint().ip().to_string(), "198.18.0.10");
    assert!(!plan.nodes[0].adopted);
}

#[test]
fn the_record_of_an_adopted_cluster_opens() {
    let (_, plan) = record("adopted");
    assert_eq!(names(&plan), ["server1"]);
    assert!(plan.nodes[0].adopted);
    let policy = &plan.extra_args.api_server["audit-policy-file"];
    assert_eq!(policy, "/etc/kubernetes/audit.yaml");
}

#[test]
fn the_record_of_a_cluster_of_host_nodes_opens() {
    let (_, plan) = record("97d9e291/host");
    assert_eq!(names(&plan), ["server1"]);
}

#[test]
fn the_records_of_labs_of_later_releases_open() {
    for lab in ["97d9e291/lab", "221c9aa5/lab"] {
        assert_eq!(names(&record(lab).1), ["lb1", "m1", "w1"]);
    }
}

/// Opens a backup as a restore does. The fixtures are compressed and not encrypted, so gzip stands in for age.
fn backup(name: &str, plan: &Plan) -> Result<OpenedBackup, BackupError> {
    let scratch = Scratch::new();
    let age = scratch.path().join("usr/bin/age");
    fs::create_dir_all(age.parent().unwrap()).unwrap();
    fs::write(&age, "#!/bin/sh\nexec gzip -d\n").unwrap();
    fs::set_permissions(&age, fs::Permissions::from_mode(0o755)).unwrap();
    let archive = Archive::decrypt(&fixture(name), &age, &age)?;
    let opened = OpenedBackup::open(&fixture(name), &archive, plan, None)?;
    opened.check_version(&fixture(name), plan)?;
    Ok(opened)
}

#[test]
fn a_backup_opens() {
    let about = backup("lab/backup.tar.gz", &plan("lab/cluster.yaml"))
        .unwrap()
        .about;
    assert_eq!(
        (about.cluster.as_str(), about.node.as_str()),
        ("released", "m1")
    );
    assert_eq!(about.kubernetes, "v1.37.2");
    assert_eq!(about.revision, 521);
}

#[test]
fn a_backup_of_release_0_2_opens() {
    let plan = plan("221c9aa5/lab/cluster.yaml");
    let about = backup("221c9aa5/lab/backup.tar.gz", &plan).unwrap().about;
    assert_eq!(
        (about.cluster.as_str(), about.node.as_str()),
        ("released", "m1")
    );
}

#[test]
fn a_backup_with_an_uppercase_host_name_opens() {
    let opened = backup("lab/backup-uppercase.tar.gz", &plan("lab/cluster.yaml"));
    assert_eq!(opened.unwrap().about.node.as_str(), "m1");
}

#[test]
fn a_backup_has_its_clusters_version_not_kubeadms() {
    let name = "adopted/backup-newer-kubeadm.tar.gz";
    let mut plan = plan("adopted/cluster.yaml");
    assert_eq!(backup(name, &plan).unwrap().about.kubernetes, "v1.37.2");
    plan.kubernetes.minor += 1;
    plan.kubernetes.patch = 0;
    let refused = backup(name, &plan).err().unwrap().to_string();
    assert!(
        refused.ends_with("Kubernetes v1.37.2, not v1.38.0"),
        "{refused}"
    );
}

#[test]
fn a_lock_file_opens() {
    let lock = Lock::parse(&text("regent.lock"), "regent.lock".into()).unwrap();
    assert_eq!((lock.suite.as_str(), lock.packages.len()), ("trixie", 183));
    let haproxy = lock
        .packages
        .iter()
        .find(|package| package.name == "haproxy");
    assert!(haproxy.unwrap().version.starts_with("3.0."));
}

#[test]
fn a_lock_file_keeps_its_pins() {
    let written: Value = text("97d9e291/regent.lock").parse().unwrap();
    assert_eq!(written["version"], 3);
    let pins = Pins::of(&fixture("97d9e291")).unwrap();
    assert_eq!(serde_json::to_value(pins).unwrap(), written["pins"]);
}

#[test]
fn evidence_gets_the_verdict_that_it_got_then() {
    RELEASES.into_iter().for_each(is_judged_as_before);
}

fn is_judged_as_before(release: &str) {
    let scratch = Scratch::new();
    let run = scratch.evidence(release);
    let evidence = Evidence::read(&run).unwrap();
    assert_eq!(evidence.run.cluster.as_str(), "released");
    let samples = fs::read_to_string(run.join("samples.jsonl")).unwrap();
    assert_eq!(evidence.samples.len(), samples.lines().count());

    let then: Verdict =
        serde_json::from_slice(&fs::read(run.join("verdict.json")).unwrap()).unwrap();
    let now = regent_verify::judge(&evidence);
    assert_eq!((now.verdict, &now.ledger), (then.verdict, &then.ledger));
    assert_eq!(
        regent_verify::headline(&now),
        regent_verify::headline(&then)
    );
}

#[test]
fn a_baseline_opens() {
    for file in ["baseline.json", "221c9aa5/baseline.json"] {
        let written: Value = text(file).parse().unwrap();
        let scenario = written["scenario"].as_str().unwrap();
        let baseline = Baseline::read(&fixture(file), scenario, 4000).unwrap();
        assert_eq!(baseline.rate_hz.map(u64::from), written["rate_hz"].as_u64());
        assert_eq!(
            serde_json::to_value(baseline).unwrap()["figures"],
            written["figures"]
        );
    }
}

#[test]
fn a_matrix_opens() {
    ["", "221c9aa5/"].into_iter().for_each(matrix_opens);
}

fn matrix_opens(release: &str) {
    let wanted = Matrix::wanted(
        &text(&format!("{release}matrix.yaml")),
        "matrix.yaml".into(),
    )
    .unwrap();
    let done = Matrix::begun(&fixture(release)).unwrap();
    assert_eq!(done.cluster.as_ref().unwrap().as_str(), "released");
    json_keys::check("verify-matrix", &serde_json::to_string(&done).unwrap()).unwrap();
    for matrix in [&wanted, &done] {
        let cell = &matrix.cells[0];
        assert_eq!(
            (cell.fault.as_str(), cell.expect),
            ("restart", Grade::Returns)
        );
    }
    assert!(matches!(done.cells[0].seen, Some(Seen::Grade { .. })));
}
