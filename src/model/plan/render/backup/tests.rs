use std::fs;
use std::process::{Command, Output};

use camino::Utf8Path;
use regent_testing::{TempDir, assert_contains, write_file};

use super::*;

/// Fake node programs. The node joins a cluster while the script waits, and a rotation of the Secrets key finishes
/// during the snapshot.
const PROGRAMS: &str = include_str!("fake-programs.sh");

/// The name of a backup that was made while the clock was wrong.
const OLD: &str = "demo-e3b0c442-21000101T000000Z.age";

/// A node's disk with every key, and a backup.
fn disk() -> TempDir {
    let root = TempDir::new();
    for directory in [
        "etc/kubernetes/pki/etcd",
        "etc/kubernetes/manifests",
        "var/lib/etcd/member/snap",
        "var/lib/regent",
        "backups",
    ] {
        fs::create_dir_all(root.join(directory)).unwrap();
    }
    for key in REQUIRED_KEYS {
        fs::write(root.join("etc/kubernetes").join(key), "key\n").unwrap();
    }
    fs::write(root.join("backups").join(OLD), "").unwrap();
    root
}

fn write_api_server(root: &Utf8Path, line: &str) {
    let path = root.join("etc/kubernetes/manifests/kube-apiserver.yaml");
    fs::write(path, format!("spec:\n  containers:\n{line}\n")).unwrap();
}

/// Makes a backup and returns its `about.json`.
fn about(root: &Utf8Path, host: &str) -> serde_json::Value {
    let made = shell(root, 2)
        .args(["-", "now"])
        .env("HOST", host)
        .output()
        .unwrap();
    assert!(made.status.success(), "{made:?}");
    let made: serde_json::Value = serde_json::from_slice(&made.stdout).unwrap();
    let mut tar = Command::new("tar");
    tar.args(["-xOf", made["path"].as_str().unwrap(), ABOUT]);
    serde_json::from_slice(&tar.output().unwrap().stdout).unwrap()
}

/// Runs the script as the timer does, on a node whose disk is at `root` and has `free` KiB free.
fn run(root: &Utf8Path, free: &str) -> Output {
    shell(root, 2).env("FREE", free).output().unwrap()
}

fn shell(root: &Utf8Path, keep: u8) -> Command {
    shell_for(&Layout::default(), root, keep)
}

fn shell_for(layout: &Layout, root: &Utf8Path, keep: u8) -> Command {
    let recipient = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p";
    let plan = BackupPlan {
        recipient: recipient.parse().unwrap(),
        every: "1h".parse().unwrap(),
        keep,
        to: root.join("backups"),
        s3: None,
        s3_region: None,
    };
    let mut text = script(layout, &"demo".parse().unwrap(), &plan);
    for directory in ["/etc/kubernetes", "/etc ", "/var/lib/", "/run/regent"] {
        text = text.replace(directory, &format!("{root}{directory}"));
    }
    let mut shell = Command::new("timeout");
    shell.args(["60", "sh", "-c"]);
    shell
        .arg(format!("{PROGRAMS}{text}"))
        .env("FREE", "1048576");
    shell
}

#[test]
fn another_certificate_directory_is_archived_under_the_default_name() {
    let root = disk();
    let layout = Layout {
        certificates_dir: root.join("keys"),
        etcd_data_dir: root.join("data"),
        ..Layout::default()
    };
    let (default, own) = (root.join("etc/kubernetes/pki"), &layout.certificates_dir);
    fs::rename(&default, own).unwrap();
    fs::rename(root.join("var/lib/etcd"), &layout.etcd_data_dir).unwrap();
    write_file(default.join("ca.key"), "stale\n");
    fs::write(own.join("enc.yaml"), "key\n").unwrap();
    write_api_server(
        &root,
        &format!("    - --encryption-provider-config={own}/enc.yaml"),
    );

    let made = shell_for(&layout, &root, 2).output().unwrap();
    assert!(made.status.success(), "{made:?}");
    let made: serde_json::Value = serde_json::from_slice(&made.stdout).unwrap();
    let print = |script: &str| {
        let arguments = ["-c", script, made["path"].as_str().unwrap()];
        Command::new("sh").args(arguments).output().unwrap().stdout
    };
    let key = print("tar -xOf $0 kubernetes.tar | tar -xOf - kubernetes/pki/ca.key");
    assert_eq!(key, b"key\n");
    let about: serde_json::Value =
        serde_json::from_slice(&print("tar -xOf $0 about.json")).unwrap();
    assert_eq!(about["layout"], serde_json::json!(layout));
}

#[test]
fn a_backup_is_labelled_with_a_node_name() {
    let root = disk();
    for (host, node) in [
        ("M1", "m1"),
        ("CP-1.Example.ORG", "cp-1.example.org"),
        ("k8s_master", "unknown"),
        (r#"a"b"#, "unknown"),
        (&"a".repeat(64), "unknown"),
    ] {
        assert_eq!(about(&root, host)["node"], node);
    }
}

#[test]
fn a_backup_has_the_version_of_the_control_plane() {
    let root = disk();
    for (image, version) in [
        ("registry.k8s.io/kube-apiserver:v1.35.4", "v1.35.4"),
        ("'r.test:5000/kube-apiserver:v1.35.4@sha256:00'", "v1.35.4"),
        ("r.test/kube-apiserver-amd64:1.35.4_vendor.1", "v1.35.4"),
        ("r.test/kube-apiserver@sha256:00", "v1.34.4"),
    ] {
        write_api_server(&root, &format!("    image: {image}"));
        assert_eq!(about(&root, "m1")["kubernetes"], version, "{image}");
    }
}

#[test]
fn a_backup_that_cannot_be_restored_fails_and_replaces_no_other() {
    let fails = |root: &Utf8Path, lacking: &str| {
        let made = shell(root, 1).output().unwrap();
        let stderr = String::from_utf8_lossy(&made.stderr);
        assert!(
            !made.status.success() && stderr.contains(lacking),
            "{stderr}"
        );
        let kept = root.join("backups").read_dir_utf8().unwrap();
        let mut kept: Vec<_> = kept
            .map(|one| one.unwrap().file_name().to_owned())
            .collect();
        kept.sort();
        assert_eq!(kept, [OLD, "demo.rejected.age"]);
    };
    let root = disk();
    fs::write(root.join("etc/kubernetes/pki/sa.key"), "").unwrap();
    fails(&root, "pki/sa.key");

    let root = disk();
    write_api_server(&root, "    - --encryption-provider-config=/srv/enc.yaml");
    fails(&root, "/srv/enc.yaml");

    write_api_server(
        &root,
        "    - --encryption-provider-config=/etc/kubernetes/enc.yaml",
    );
    fs::write(root.join("etc/kubernetes/enc.yaml"), "key").unwrap();
    // The stand-in for etcdctl wrote this, and it would take precedence.
    fs::remove_file(root.join("etc/kubernetes/pki/secrets.key")).unwrap();
    assert_eq!(about(&root, "m1")["revision"], 7);
}

#[test]
fn a_backup_for_regent_to_check_is_printed_and_replaces_no_other() {
    let root = disk();
    let made = shell(&root, 1)
        .args(["-", "now", "check"])
        .output()
        .unwrap();
    assert!(
        made.stdout.starts_with(ABOUT.as_bytes()),
        "{:?}",
        made.status
    );
    assert!(root.join("backups").join(OLD).exists());
}

#[test]
fn a_backup_waits_for_a_second_that_no_other_is_named_after() {
    let root = disk();
    assert_ne!(about(&root, "m1")["at"], about(&root, "m1")["at"]);
}

/// With three writers, `keep` backups would cover a third of the time.
#[test]
fn one_node_writes_to_a_shared_directory_until_it_is_overdue() {
    let root = &disk();
    let makes_one = |host: &str| {
        let made = shell(root, 9).env("HOST", host).output().unwrap();
        assert!(made.status.success(), "{made:?}");
        made.stdout.starts_with(b"{")
    };
    assert!(makes_one("m1") && !makes_one("m2") && makes_one("m1"));
    // Two hours pass.
    fs::write(
        root.join("etc/kubernetes/pki/etcd/slept"),
        "\n".repeat(7200),
    )
    .unwrap();
    assert!(makes_one("m2") && !makes_one("m1"));
}

#[test]
fn a_backup_can_be_read_and_stays() {
    let root = &disk();
    let pki = "etc/kubernetes/pki";
    fs::write(root.join(pki).join("secrets.key"), "the old key\n").unwrap();
    // Made while the clock was wrong.
    for day in ["21000101", "21000102"] {
        let name = format!("demo-e3b0c442-{day}T000000Z.age");
        fs::write(root.join("backups").join(name), "").unwrap();
    }
    let kept = || -> Vec<_> {
        let entries = root.join("backups").read_dir_utf8().unwrap();
        let paths = entries.map(|entry| entry.unwrap().into_path());
        paths
            .filter(|path| path.extension() == Some("age"))
            .collect()
    };
    let is_new = |path: &Utf8Path| !path.as_str().contains("-2100");
    // Filling the disk would stop etcd.
    let refused = run(root, "1024");
    let stderr = String::from_utf8_lossy(&refused.stderr);
    assert_contains(&stderr, "no room");
    assert!(!kept().iter().any(|path| is_new(path)));

    let made = run(root, "1048576");
    assert!(made.status.success(), "{made:?}");
    let kept = kept();
    assert_eq!(kept.len(), 2, "{kept:?}");
    let new = kept.iter().find(|path| is_new(path)).unwrap();
    // The snapshot is encrypted with the previous key.
    let content = fs::read(new).unwrap();
    assert!(String::from_utf8_lossy(&content).contains("the old key"));
}

/// The copies that upgrades leave would exceed the size limit for files read from a node.
#[test]
fn pack_follows_symlinks_and_omits_upgrade_leftovers() {
    let etc = tempfile::tempdir().unwrap();
    let lived = "mkdir -p kubernetes/tmp/kubeadm-backup-etcd; cd kubernetes
            echo data >tmp/kubeadm-backup-etcd/db; echo line >audit.log; echo key >../key; ln -s ../key ../gone .; cd ..";
    let script = format!("{lived}\n{} | tar -xOf -", pack().replace("/etc", "."));
    let mut shell = Command::new("sh");
    let packed = shell
        .args(["-ec", &script])
        .current_dir(&etc)
        .output()
        .unwrap();
    assert_eq!(packed.stdout, b"key\n", "{packed:?}");
}
