use std::os::unix::fs::MetadataExt as _;
use std::time::Duration;

use regent_model::fixture::planned;
use regent_testing::{TempDir, skipped};

use super::*;
use crate::lab::fixture::{begun, recorded, scratch};
use crate::lab::lock::Lock;
use crate::testing::{Process, image};

/// Files that a node writes are copied. The store's files and the saved memory are shared.
#[test]
fn a_copy_shares_only_what_the_store_has() {
    let root = &TempDir::new();
    let (from, to) = (root.join("from"), root.join("to/lab"));
    let containerd = "nodes/m1/var/containerd";
    let saved = "libvirt/var/lib/libvirt/qemu/save";
    for directory in ["nodes/m1/upper/etc", containerd, saved] {
        fs::create_dir_all(from.join(directory)).unwrap();
    }
    let [own, linked, blob, database, memory] = [
        "nodes/m1/upper/etc/own",
        "nodes/m1/upper/etc/linked",
        "nodes/m1/var/containerd/blob",
        "nodes/m1/var/containerd/meta.db",
        "libvirt/var/lib/libvirt/qemu/save/demo-m1.save",
    ];
    for file in [own, blob, database, memory] {
        fs::write(from.join(file), file).unwrap();
    }
    fs::hard_link(from.join(own), from.join(linked)).unwrap();
    fs::hard_link(from.join(blob), root.join("store")).unwrap();
    copy(&from, &to).unwrap();
    let inode = |path: Utf8PathBuf| fs::metadata(path).unwrap().ino();
    for (file, shared) in [
        (own, false),
        (linked, false),
        (blob, true),
        (database, false),
        (memory, true),
    ] {
        assert_eq!(
            fs::read(to.join(file)).unwrap(),
            fs::read(from.join(file)).unwrap()
        );
        assert_eq!(
            inode(to.join(file)) == inode(from.join(file)),
            shared,
            "{file}"
        );
    }
    // Copy again, over the remains of an interrupted copy.
    fs::write(to.join("half"), "").unwrap();
    copy(&from, &to).unwrap();
    assert!(!to.join("half").exists());
}

#[test]
fn a_copy_may_go_to_another_file_system() {
    let from = TempDir::with(&[("nodes/m1/upper/etc/own", "own")]);
    let other = tempfile::tempdir_in("/dev/shm").unwrap();
    let to = Utf8Path::from_path(other.path()).unwrap().join("lab");
    copy(&from, &to).unwrap();
    assert_eq!(fs::read(to.join("nodes/m1/upper/etc/own")).unwrap(), b"own");
}

/// All copies use one directory, and the lock's holder may be writing to it.
#[test]
fn a_copy_is_kept_while_the_lab_is_locked() {
    let scratch = TempDir::new();
    let (lab, name, _) = kept(&scratch);
    let copied = partial(&lab).join("lab");
    fs::create_dir_all(&copied).unwrap();
    let held = lock(&lab).unwrap();
    for refused in [
        Snapshot::restore_directory(&lab, &name, &Events::none()),
        Snapshot::remove(&lab, &name),
    ] {
        assert!(matches!(refused, Err(LabError::Busy { .. })), "{refused:?}");
        assert!(copied.exists());
    }
    drop(held);
    Snapshot::remove(&lab, &name).unwrap();
    assert!(!copied.exists() && !lab.lock().exists());
}

/// `snapshot rm` must free space even when there is no room for the lock file or its content.
#[test]
fn a_snapshot_goes_from_a_full_disk() {
    if skipped::without_root() {
        return;
    }
    let script = "mount -t tmpfs -o size=1m,nr_inodes=64 full /run && echo ready && read -r end";
    let mut disk = Process::unshare(&["--mount", "sh", "-c", script]);
    assert_eq!(disk.first_line(), "ready");
    let state = Utf8PathBuf::from(format!("/proc/{}/root/run", disk.id().pid));
    let (lab, name, _) = kept(&state);
    let full = |done: io::Result<()>| is_full(&done.unwrap_err());
    assert!(full(fs::write(state.join("full"), vec![0_u8; 2 << 20])));
    let unsigned = Lock::take(&state.join("lock"), Duration::ZERO).unwrap();
    let refused = Lock::take(&state.join("lock"), Duration::ZERO).unwrap_err();
    assert_eq!(refused.to_string(), "held by another process");
    drop(unsigned);
    let mut files = (0..).map(|number| fs::write(state.join(number.to_string()), ""));
    assert!(full(files.find(Result::is_err).unwrap()));
    Snapshot::remove(&lab, &name).unwrap();
    assert!(!Snapshot::path(&lab, &name).exists());
}

/// A snapshot taken during an unfinished operation must still allow `regent rollback`.
#[test]
fn a_snapshot_keeps_the_rollback_plan() {
    let (_scratch, lab) = scratch();
    let (before, target) = (planned(|_| {}), planned(|spec| spec.workers.count = 3));
    crate::lab::fixture::kept(&lab, &before);
    let hold = || Lab::hold(&lab).unwrap().unwrap();
    hold().record_final_plan(&before).unwrap();
    begun(&lab, &target);
    let left = partial(&lab).join("nodes/m1");
    fs::create_dir_all(&left).unwrap();

    let name: SnapshotName = "stuck".parse().unwrap();
    Snapshot::copy(&lab).unwrap();
    assert!(!left.exists());
    Snapshot::keep(&hold(), &name).unwrap();
    let snapshot = LabPaths::new(&Snapshot::path(&lab, &name), lab.cluster());
    let record = Record::read(&snapshot).unwrap().unwrap();
    let ways = (record.before(), record.target());
    assert_eq!(ways, (Some(&before), Some(&target)));
}

#[test]
fn a_lab_lives_on_where_the_snapshot_s_image_is_gone() {
    let scratch = TempDir::new();
    let (lab, name, mut record) = kept(&scratch);
    fs::create_dir_all(lab.root()).unwrap();
    record.image = Some(image("/store/gone"));
    let snapshot = LabPaths::new(&Snapshot::path(&lab, &name), lab.cluster());
    record.write(&snapshot).unwrap();
    let refused = Snapshot::restore_directory(&lab, &name, &Events::none());
    assert!(matches!(refused, Err(LabError::SnapshotImage(_))));
    assert!(lab.root().exists());
}

/// If `cluster.yaml` got `machines:` after the snapshot, a restore must not remove the cluster on those servers.
#[test]
fn nodes_that_are_elsewhere_do_not_go_for_a_snapshot() {
    let scratch = TempDir::new();
    let (lab, name, _) = kept(&scratch);
    crate::lab::fixture::kept(&lab, &planned(|_| {}));
    let refused = Snapshot::restore_directory(&lab, &name, &Events::none());
    let elsewhere = matches!(refused, Err(LabError::SnapshotElsewhere(_)));
    assert!(elsewhere, "{refused:?}");
    assert!(lab.record().exists() && !restoring(&lab).exists());
}

/// A lab's paths, and a snapshot of it that has nothing but its record.
fn kept(state: &Utf8Path) -> (LabPaths, SnapshotName, Record) {
    let record = recorded(Some(&planned(|_| {})), None);
    let lab = LabPaths::new(state, &record.cluster);
    let name: SnapshotName = "then".parse().unwrap();
    let snapshot = LabPaths::new(&Snapshot::path(&lab, &name), lab.cluster());
    fs::create_dir_all(snapshot.root()).unwrap();
    record.write(&snapshot).unwrap();
    (lab, name, record)
}
