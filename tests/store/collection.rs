//! Tests which paths `store gc` keeps.

use std::fs;
use std::io::Read as _;
use std::process::{Command, Stdio};
use std::sync::Arc;

use regent_model::event::Events;
use regent_store::StorePath;

use crate::{Bench, Then};

#[test]
fn a_collection_keeps_what_is_needed() {
    let bench = Bench::new();
    let all: Vec<_> = ["kept", "used", "unused"]
        .map(|name| bench.derivation(name, Then::Finish, &[]))
        .into();
    let store = bench.store();
    store.realise_all(&all, &Events::none()).unwrap();
    let path = |number: usize| -> StorePath { Arc::clone(&all[number]).path().clone() };
    let (lab, gone) = (bench.path("lab"), bench.path("gone"));
    fs::create_dir(&lab).unwrap();
    store.retain(&lab, &[path(1)]).unwrap();
    store.retain(&gone, &[path(2)]).unwrap();
    // A power cut interrupted the write of another root.
    fs::write(bench.path("store/.roots/.regent-x"), "").unwrap();

    let collected = store.collect(&[path(0)], &Events::none()).unwrap();
    assert_eq!((collected.removed, collected.bytes), (vec![path(2)], 21));
    fs::remove_dir(&lab).unwrap();
    let collected = store.collect(&[path(0)], &Events::none()).unwrap();
    assert_eq!(collected.removed, [path(1)]);
    assert_eq!(bench.outputs(), [path(0).as_str()]);
}

/// The lab's directory was moved, or removed by hand, while its nodes run. Needs root, as labs do.
#[test]
fn a_collection_keeps_what_is_mounted() {
    if regent_testing::skipped::without_root() {
        return;
    }
    let bench = Bench::new();
    let booted = bench.derivation("booted", Then::Finish, &[]);
    let store = bench.store();
    let path = store.realise(&booted, &Events::none()).unwrap();
    let mut node = Command::new("unshare")
        .args([
            "--mount",
            "sh",
            "-c",
            "mount --bind $0 /mnt && echo && exec sleep 60",
        ])
        .arg(&path)
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut mounted = [0];
    let read = node.stdout.take().unwrap().read(&mut mounted).unwrap();
    let while_it_runs = store.collect(&[], &Events::none()).unwrap();
    node.kill().unwrap();
    node.wait().unwrap();
    let afterwards = store.collect(&[], &Events::none()).unwrap();
    assert_eq!(read, 1, "the mount failed");
    assert_eq!(while_it_runs.removed, []);
    assert_eq!(afterwards.removed, [booted.path().clone()]);
}

/// The lab's directory was moved while its machines ran, which have their disk open and nothing mounted.
#[test]
fn a_collection_keeps_all_that_a_machine_boots() {
    let bench = Bench::new();
    let all = ["disk", "kernel"].map(|name| bench.derivation(name, Then::Finish, &[]));
    let store = bench.store();
    store.realise_all(&all, &Events::none()).unwrap();
    let paths = all.map(|derivation| derivation.path().clone());
    store.retain(&bench.path("moved"), &paths).unwrap();
    let disk = fs::File::open(store.output(&paths[0]).join("b")).unwrap();
    let mut machine = Command::new("sleep").arg("60").stdin(disk).spawn().unwrap();
    let while_it_runs = store.collect(&[], &Events::none()).unwrap();
    machine.kill().unwrap();
    machine.wait().unwrap();
    let afterwards = store.collect(&[], &Events::none()).unwrap();
    assert_eq!(while_it_runs.removed, []);
    assert_eq!(afterwards.removed.len(), 2);
}

/// A path has the same name in every store, and another test had its own copy open.
#[test]
fn a_file_that_is_open_in_another_store_keeps_nothing() {
    let [own, other] = [Bench::new(), Bench::new()];
    let twin = own.derivation("twin", Then::Finish, &[]);
    let store = own.store();
    store.realise(&twin, &Events::none()).unwrap();
    store
        .retain(&own.path("gone"), &[twin.path().clone()])
        .unwrap();
    let copy = other.store().realise(&twin, &Events::none()).unwrap();
    let _open = fs::File::open(copy.join("b")).unwrap();
    let collected = store.collect(&[], &Events::none()).unwrap();
    assert_eq!(collected.removed, [twin.path().clone()]);
}
