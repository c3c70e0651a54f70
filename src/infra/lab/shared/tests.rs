//! Operators with their own state directories, and servers that are directories behind a local shell.

use std::fs;
use std::sync::Mutex;

use camino::Utf8PathBuf;
use proptest::prelude::*;
use regent_model::fixture::planned;
use regent_model::wait::Wait;
use regent_testing::{TempDir, assert_contains};

use super::replica::SCRIPT;
use super::*;
use crate::lab::fixture::recorded;
use crate::lab::{Login, RemoteError, Secrets, Shell};
use crate::node::quoted;

fn plan(masters: &[u8]) -> Plan {
    planned(|spec| {
        let server = |last| format!("192.0.2.{last}").parse().unwrap();
        spec.control_plane.machines = masters.iter().map(server).collect();
        (spec.control_plane.count, spec.workers.count) = (masters.len() as u8, 0);
        spec.load_balancer.on = regent_model::config::BalancerNodes::ControlPlane;
    })
}

struct Team(TempDir);

impl Team {
    /// Alice has created a cluster on the servers 1 to 3.
    fn new() -> Self {
        let team = Self(TempDir::new());
        let held = team.hold("alice").unwrap();
        team.create("alice", &[1, 2, 3]);
        drop(held);
        team
    }

    fn server(&self, last: u8) -> Utf8PathBuf {
        self.0.join(format!("192.0.2.{last}"))
    }

    fn set_dead(&self, last: u8, is_dead: bool) {
        let mark = self.server(last).join("dead");
        match is_dead {
            true => fs::write(mark, "").unwrap(),
            false => fs::remove_file(mark).unwrap(),
        }
    }

    fn paths(&self, operator: &str) -> LabPaths {
        LabPaths::new(&self.0.join(operator), &plan(&[1]).cluster)
    }

    fn record(&self, operator: &str) -> Option<Record> {
        Record::read(&self.paths(operator)).unwrap()
    }

    fn create(&self, operator: &str, masters: &[u8]) {
        let (paths, plan) = (self.paths(operator), plan(masters));
        let mut record = recorded(Some(&plan), None);
        record.id = Record::new(&paths, record.connection.clone()).unwrap().id;
        restore_record(&paths, record, &plan, &self.0).unwrap();
    }

    fn edit(&self, operator: &str, edit: impl FnOnce(&mut Record)) {
        let mut record = self.record(operator).unwrap();
        edit(&mut record);
        record.write(&self.paths(operator)).unwrap();
    }

    fn fetch_with(&self, operator: &str, masters: &[u8]) -> Result<Shared, LabError> {
        let root = self.0.to_path_buf();
        let connect: Connect = Arc::new(move |server| {
            let directory = root.join(server.address.to_string());
            fs::create_dir_all(&directory).unwrap();
            let shell = Mutex::new(Shell::local(&Login::from(server)));
            Replica(Box::new(move |doing, words| {
                if directory.join("dead").exists() {
                    let host = directory.to_string();
                    return Err(RemoteError::Endless { host }.into());
                }
                let paths =
                    quoted(["state/record", "lock", "admin.conf"].map(|it| directory.join(it)));
                let script = format!("set -- {paths} {}\n{SCRIPT}", quoted(words));
                let output = shell
                    .lock()
                    .unwrap()
                    .run(doing, &script, Duration::from_secs(60))?;
                Ok(String::from_utf8(output.stdout).unwrap())
            }))
        });
        let (file, store) = (Some(plan(masters)), self.0.join(operator).join("store"));
        Shared::fetch_through(
            connect,
            &self.paths(operator),
            (file, &[]),
            &store,
            &Events::none(),
        )
    }

    fn fetch(&self, operator: &str) -> Shared {
        self.fetch_with(operator, &[1, 2, 3]).unwrap()
    }

    fn hold(&self, operator: &str) -> Result<Held, LabError> {
        self.fetch(operator).hold(true, |why| panic!("{why}"))
    }

    fn keepers(&self) -> Vec<u8> {
        Vec::from_iter((1..=5).filter(|it| self.server(*it).join("state/record").exists()))
    }
}

#[test]
fn a_colleague_gets_the_record_with_keys_and_a_store_of_their_own() {
    let team = Team::new();
    let held = team.hold("alice").unwrap();
    team.edit("alice", |record| {
        let path = Utf8PathBuf::from("/tmp/planted/abc-server-node-1.35.4");
        record.image = Some(regent_store::image::NodeImage {
            root: path.clone(),
            containerd: path,
            machine: None,
            parts: Vec::new(),
        });
    });
    drop(held);
    team.fetch("bob");
    let [alice, bob] = ["alice", "bob"].map(|it| team.record(it).unwrap());
    assert_eq!((&bob.id, &bob.plan), (&alice.id, &alice.plan));
    assert_eq!(
        bob.image.unwrap().root,
        team.0.join("bob/store/abc-server-node-1.35.4")
    );
    let [alice, bob] = ["alice", "bob"].map(|it| Secrets::load(&team.paths(it)).unwrap().unwrap());
    assert!(alice.client != bob.client && bob.hosts.len() == 3);
}

#[test]
fn a_second_operator_is_told_who_holds_the_lock() {
    let team = Team::new();
    let held = team.hold("alice").unwrap();
    team.set_dead(1, true);
    let refused = team.hold("bob").unwrap_err().to_string();
    assert_contains(
        &refused,
        &format!("locked by {}, process {}", operator(), std::process::id()),
    );
    assert!(team.fetch("bob").holder().is_some());
    drop(held);
    team.hold("bob").unwrap();
}

#[test]
fn a_holder_that_was_killed_or_is_silent_blocks_nobody() {
    let team = Team::new();
    let uptime = fs::read_to_string("/proc/uptime").unwrap();
    let uptime: i64 = uptime.split('.').next().unwrap().parse().unwrap();
    let alive = std::process::id();
    for (shell, age, is_free) in [(alive, 0, false), (alive, 61, true), (u32::MAX, 0, true)] {
        let lock = format!("token {shell} {} carol\n", uptime - age);
        fs::write(team.server(2).join("lock"), lock).unwrap();
        assert_eq!(team.hold("bob").is_ok(), is_free, "{shell} {age}");
        assert!(!team.server(1).join("lock").exists());
    }
}

#[test]
fn a_server_that_was_down_neither_hides_a_change_nor_keeps_missing_it() {
    let team = Team::new();
    team.set_dead(1, true);
    let held = team.hold("bob").unwrap();
    team.edit("bob", |record| record.regent = "changed".to_owned());
    drop(held);
    team.set_dead(1, false);
    team.set_dead(2, true);
    drop(team.hold("alice").unwrap());
    team.set_dead(3, true);
    team.fetch("carol");
    for operator in ["alice", "carol"] {
        assert_eq!(team.record(operator).unwrap().regent, "changed");
    }
}

#[test]
fn the_record_follows_the_control_plane_and_ends_with_the_cluster() {
    let team = Team::new();
    let held = team.hold("alice").unwrap();
    team.edit("alice", |record| record.plan = Some(plan(&[3, 4, 5])));
    drop(held);
    assert_eq!(team.keepers(), [3, 4, 5]);
    // Bob's file still has the old servers.
    let held = team.hold("bob").unwrap();
    assert!(team.server(5).join("lock").exists());
    regent_model::file::remove_directory(team.paths("bob").root()).unwrap();
    drop(held);
    assert_eq!(team.keepers(), [0; 0]);
}

#[test]
fn a_change_that_a_killed_command_did_not_copy_is_copied_by_the_next() {
    let team = Team::new();
    team.edit("alice", |record| record.regent = "changed".to_owned());
    drop(team.hold("alice").unwrap());
    team.fetch("bob");
    assert_eq!(team.record("bob").unwrap().regent, "changed");
}

#[test]
fn a_damaged_cache_or_copy_is_replaced() {
    let team = Team::new();
    let id = team.record("alice").unwrap().id;
    fs::write(team.paths("alice").record(), "{").unwrap();
    fs::write(team.server(1).join("state/record"), "9999999999999\n{").unwrap();
    drop(team.hold("alice").unwrap());
    team.set_dead(2, true);
    team.set_dead(3, true);
    team.fetch("bob");
    assert_eq!(
        ["alice", "bob"].map(|it| team.record(it).unwrap().id),
        [id.clone(), id]
    );
}

#[test]
fn another_cluster_of_the_same_name_is_neither_taken_nor_overwritten() {
    let team = Team::new();
    let held = team.fetch_with("carol", &[4]).unwrap().hold(true, |_| {});
    team.create("carol", &[4]);
    drop(held);
    let id = team.record("alice").unwrap().id;
    drop(
        team.fetch_with("alice", &[1, 2, 3, 4])
            .unwrap()
            .hold(true, |_| {}),
    );
    assert_eq!(
        (team.record("alice").unwrap().id, team.keepers()),
        (id, vec![1, 2, 3, 4])
    );
    let mixed = team.fetch_with("bob", &[1, 4]);
    assert!(matches!(mixed, Err(LabError::TwoClusters { .. })));
}

/// As after a laptop has slept.
#[test]
fn a_holder_whose_lock_lapsed_stops_and_overwrites_nothing() {
    let team = Team::new();
    let (sender, lost) = mpsc::channel();
    let on_loss = move |why: &str| sender.send(why.to_owned()).unwrap();
    let asleep = team.fetch("alice").hold(true, on_loss).unwrap();
    let wait = Wait::new(Duration::from_secs(60), Duration::from_millis(10));
    let held = loop {
        (1..=3).for_each(|it| drop(fs::remove_file(team.server(it).join("lock"))));
        match team.hold("bob") {
            Err(_) if wait.pause_for_retry_blocking() => {}
            held => break held.unwrap(),
        }
    };
    team.edit("bob", |record| record.regent = "bob's".to_owned());
    drop(held);
    team.edit("alice", |record| record.regent = "alice's".to_owned());
    drop(asleep);
    lost.try_recv().unwrap();
    for operator in ["alice", "carol"] {
        team.fetch(operator);
        assert_eq!(team.record(operator).unwrap().regent, "bob's");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..regent_testing::seeded(69) })]

    #[test]
    fn a_garbled_answer_has_no_copy(lines in prop::collection::vec("[0-9{}\"a-z=+-]{0,24}", 0..7)) {
        prop_assert!(replica::parse(&lines.join("\n"), 0).copy.is_none());
    }
}
