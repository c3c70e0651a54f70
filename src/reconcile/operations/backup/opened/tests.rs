use regent_model::fixture::planned;
use regent_model::plan::render::backup::{SNAPSHOT, SUMS};
use regent_model::sha256::Sha256;
use regent_testing::authority::Authority;

use super::*;
use crate::observe::state::kubeadm::KEYS;

fn tar_of(members: Vec<(&str, Vec<u8>)>) -> io::Result<Vec<u8>> {
    let spooled = |(name, content): (_, Vec<u8>)| (name, Spooled::of(&content));
    crate::assembled::tar_of(members.into_iter().map(spooled).collect())?.to_vec()
}

/// The keys of a cluster whose Secrets are not encrypted.
const OWN: &[&str] = KEYS.split_last().unwrap().1;

type Files = Vec<(&'static str, Vec<u8>)>;

fn backup(about: &str, keys: &[&str], spoil: impl FnOnce(&mut Files)) -> Vec<u8> {
    backup_of(b"key", about, keys, spoil)
}

/// A backup as the script writes it, with `content` in every key, after `spoil` has changed its files.
fn backup_of(
    content: &[u8],
    about: &str,
    keys: &[&str],
    spoil: impl FnOnce(&mut Files),
) -> Vec<u8> {
    let paths: Vec<_> = keys.iter().map(|key| format!("kubernetes/{key}")).collect();
    let keys = paths.iter().map(|path| (path.as_str(), content.to_vec()));
    let mut files = vec![
        (ABOUT, about.as_bytes().to_vec()),
        (SNAPSHOT, b"snapshot".to_vec()),
        (FILES_OF_KUBEADM, tar_of(keys.collect()).unwrap()),
    ];
    let sums = files
        .iter()
        .map(|(name, content)| format!("{}  {name}\n", Sha256::of(content)));
    let sums: String = sums.collect();
    files.push((SUMS, sums.into_bytes()));
    spoil(&mut files);
    tar_of(files).unwrap()
}

fn about(cluster: &str, kubernetes: &str) -> String {
    format!(
        r#"{{"version":1,"cluster":"{cluster}","node":"m2","at":"20261127T120000Z","kubernetes":"{kubernetes}","revision":7,"ca":"00"}}"#
    )
}

fn read(archive: &[u8]) -> Result<OpenedBackup, String> {
    read_by(archive, None)
}

fn read_by(archive: &[u8], trusted: Option<&[u8]>) -> Result<OpenedBackup, String> {
    let plan = planned(|spec| spec.kubernetes = "1.35.4".parse().unwrap());
    let opened = OpenedBackup::read("b.age".into(), archive, &plan, trusted);
    opened.map_err(|error| error.to_string())
}

#[test]
fn valid_backup_is_read() {
    let opened = read(&backup(&about("demo", "v1.35.4"), OWN, |_| {})).unwrap();
    assert_eq!(
        (opened.about.node.as_str(), opened.about.revision),
        ("m2", 7)
    );
    assert_eq!(opened.snapshot.to_vec().unwrap(), b"snapshot");
    let modes: Vec<_> = opened
        .keys
        .iter()
        .map(|file| (file.path.as_str(), file.mode))
        .collect();
    assert_eq!(modes[0], ("/etc/kubernetes/pki/ca.crt", 0o644));
    assert_eq!(modes[1], ("/etc/kubernetes/pki/ca.key", 0o600));
}

/// The restored cluster's own configuration tells joining nodes its port and directories.
#[test]
fn a_backup_is_restored_with_its_own_layout_only() {
    let plan = planned(|spec| {
        regent_model::fixture::unusual(spec);
        spec.kubernetes = "1.35.4".parse().unwrap();
    });
    let layout = format!(r#"{{"layout":{},"#, json!(plan.layout));
    let made = backup(&about("demo", "v1.35.4").replace('{', &layout), OWN, |_| {});
    for plan in [&plan, &regent_model::plan::derive::twin(&plan).unwrap()] {
        let opened = OpenedBackup::read("b.age".into(), &made, plan, None).unwrap();
        assert_eq!(opened.keys[1].path, "/etc/cluster/keys/ca.key");
    }
    let refused = read(&made).err().unwrap();
    assert!(
        refused.ends_with("`kubeadm.bindPort` is 8443, not 6443"),
        "{refused}"
    );
}

/// A recreated cluster shares only its name with the earlier one.
#[test]
fn backup_with_another_ca_is_refused() {
    let authority = Authority::new();
    let ca = authority.pem();
    let both = format!("{ca}{}", authority.key());
    let made = backup_of(both.as_bytes(), &about("demo", "v1.35.4"), OWN, |_| {});
    assert!(read_by(&made, Some(ca.as_bytes())).is_ok());
    // The certificate is public, so it proves nothing alone.
    let forged = format!("{ca}{}", Authority::new().key());
    let forged = backup_of(forged.as_bytes(), &about("demo", "v1.35.4"), OWN, |_| {});
    assert!(read_by(&forged, Some(ca.as_bytes())).is_err());
    let other_cluster = Authority::new().pem();
    let refused = read_by(&made, Some(other_cluster.as_bytes()))
        .err()
        .unwrap();
    assert!(
        refused.starts_with("b.age is from an earlier cluster named demo"),
        "{refused}"
    );
}

#[test]
fn damaged_or_foreign_backup_is_refused() {
    let own = || about("demo", "v1.35.4");
    for (archive, wanted) in [
        (b"".to_vec(), "b.age is damaged: SHA256SUMS is missing"),
        (
            backup(&own(), OWN, |files| files[1].1.push(b'!')),
            "b.age is damaged: etcd.db does not match SHA256SUMS",
        ),
        (
            backup(&own(), OWN, |files| drop(files.remove(1))),
            "b.age is damaged: etcd.db is missing",
        ),
        (
            backup(&own(), OWN, |files| files[3].1.clear()),
            "b.age is damaged: SHA256SUMS has no checksum for about.json",
        ),
        (
            backup(&own(), &OWN[1..], |_| {}),
            "b.age is damaged: kubernetes.tar has no pki/ca.crt",
        ),
        (
            backup(&own(), &KEYS, |_| {}),
            "b.age is a backup from a cluster whose Secrets are encrypted, but cluster.yaml has no `encryption` \
             section",
        ),
        (
            backup(&about("other", "v1.35.4"), OWN, |_| {}),
            "b.age is a backup from the cluster other, not demo",
        ),
        (
            backup(&about("demo", "v1.34.0"), OWN, |_| {}),
            "b.age is a backup from Kubernetes v1.34.0, not v1.35.4",
        ),
        (
            backup(
                &own().replace(r#""version":1"#, r#""version":2"#),
                OWN,
                |_| {},
            ),
            "b.age is a backup from a newer regent (format 2)",
        ),
    ] {
        assert_eq!(read(&archive).err().as_deref(), Some(wanted));
    }
    let cut = backup(&own(), OWN, |_| {});
    assert!(read(&cut[..cut.len() / 2]).is_err());
}

#[test]
fn a_backup_opens_whatever_the_host_name() {
    for (host, node) in [
        ("M1", "m1"),
        ("CP-1.Example.ORG", "cp-1.example.org"),
        ("k8s_master", "unknown"),
        ("(none)", "unknown"),
        ("", "unknown"),
    ] {
        let about = about("demo", "v1.35.4").replace("m2", host);
        let opened = read(&backup(&about, OWN, |_| {})).unwrap();
        assert_eq!(opened.about.node.as_str(), node);
    }
}

#[test]
fn the_script_requires_the_keys_that_a_restore_does() {
    assert_eq!(regent_model::plan::render::backup::REQUIRED_KEYS, OWN);
}

#[test]
fn a_snapshot_that_etcdutl_would_refuse_is_damaged() {
    let with = |snapshot: Vec<u8>| {
        read(&backup(&about("demo", "v1.35.4"), OWN, |files| {
            let [old, new] = [&files[1].1, &snapshot].map(|one| Sha256::of(one).to_string());
            let sums = String::from_utf8_lossy(&files[3].1).replace(&old, &new);
            (files[1].1, files[3].1) = (snapshot, sums.into());
        }))
    };
    let database = [7; 4096];
    let sum = ring::digest::digest(&ring::digest::SHA256, &database);
    assert!(with([&database[..], sum.as_ref()].concat()).is_ok());
    assert_eq!(
        with(vec![7; 4096 + 32]).err().as_deref(),
        Some("b.age is damaged: etcd.db does not match etcd's checksum")
    );
}
