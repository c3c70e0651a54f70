//! Builds from a mirror on loopback that has dropped a pinned package.

use regent_testing::http::Server;
use regent_testing::{TempDir, assert_contains, assert_fails};

use super::*;
use crate::fetch::Sources;
use crate::fixture::Messages;
use crate::image::parts::packages;
use crate::image::{LockedPackage, Purpose};
use crate::snapshot::SnapshotArchive;
use crate::{Mirrors, Store};

const PINNED: &str = "1.0-1+b1";
const CURRENT: &str = "1.0-2";
const SHA1: &str = "0123456789abcdef0123456789abcdef01234567";

fn file(version: &str) -> String {
    format!("pool/main/t/tool/tool_{version}_amd64.deb")
}

/// A lock file with one package, whose content is its version.
fn lock(version: &str) -> Lock {
    let package = LockedPackage {
        name: "tool".to_owned(),
        version: format!("2:{version}"),
        architecture: "amd64".to_owned(),
        purposes: [Purpose::Node].into(),
        file: file(version),
        size: version.len() as u64,
        sha256: Sha256::of(version.as_bytes()),
    };
    Lock {
        packages: vec![package],
        ..Lock::built_in().unwrap()
    }
}

/// A snapshot archive that serves `content` for the pinned version.
fn archive(content: &str) -> Server {
    let versions = r#"{"binary":"tool","result":[{"binary_version":"2:1.0-2"},{"binary_version":"2:1.0-1+b1"}]}"#;
    let other = "f".repeat(40);
    let files = format!(
        r#"{{"result":[{{"architecture":"arm64","hash":"{other}"}},{{"architecture":"amd64","hash":"{SHA1}"}}]}}"#
    );
    Server::with(&[
        ("mr/binary/tool/", versions),
        ("mr/binary/tool/2%3A1.0-1%2Bb1/binfiles", &files),
        (&format!("file/{SHA1}"), content),
    ])
}

/// A machine with an empty store, whose mirror has only the current version.
struct Machine {
    directory: TempDir,
    store: Utf8PathBuf,
    built_in: String,
    locked: bool,
    mirrors: Vec<Server>,
    archive: Server,
    /// The version that the mirror's index lists.
    indexed: &'static str,
    messages: Messages,
}

impl Machine {
    fn new(archive: Server) -> Self {
        let directory = TempDir::new();
        Self {
            store: directory.join("store"),
            directory,
            built_in: serde_json::to_string(&lock(PINNED)).unwrap(),
            locked: false,
            mirrors: vec![Server::with(&[(&file(CURRENT), CURRENT)])],
            archive,
            indexed: CURRENT,
            messages: Messages::default(),
        }
    }

    fn selector(&self) -> Selector<'_> {
        Selector {
            directory: &self.directory,
            store: &self.store,
            built_in: &self.built_in,
            locked: self.locked,
        }
    }

    /// Fetches the package into the store and returns its content.
    fn build(&self) -> Result<String, ImageError> {
        let events = self.messages.events();
        let sources = || {
            Ok(Sources {
                mirrors: Mirrors::new(self.mirrors.iter().map(Server::base))?,
                snapshot: SnapshotArchive::parse(self.archive.base()),
            })
        };
        let build = |lock: &Lock| {
            let (store, tops) = (Store::open(&self.store)?, packages(lock, Purpose::Node)?);
            store.realise_from(&tops, sources, &events)?;
            Ok(fs::read_to_string(store.output(tops[0].path())).unwrap())
        };
        let resolve = |_: &Lock| Ok(lock(self.indexed));
        self.selector().build_or_resolve(&events, build, resolve)
    }

    /// Expects a build to fail with `part` in its message, and to record nothing.
    fn assert_fails(&self, part: &str) {
        assert_fails(self.build(), part);
        assert!(!self.selector().record().exists());
    }
}

#[test]
fn a_dropped_package_comes_from_the_snapshot_archive() {
    let mut machine = Machine::new(archive(PINNED));
    machine.locked = true;
    machine.mirrors.push(Server::unavailable());
    assert_eq!(machine.build().unwrap(), PINNED);
    assert!(machine.messages.take().contains("snapshot archive"));
    assert!(!machine.selector().record().exists());
}

#[test]
fn without_the_archive_current_versions_are_recorded_and_reused() {
    for archive in [Server::unavailable(), Server::with(&[])] {
        let mut machine = Machine::new(archive);
        assert_eq!(machine.build().unwrap(), CURRENT);
        let (messages, record) = (machine.messages.take(), machine.selector().record());
        for part in [&file(PINNED), record.as_str(), "--locked"] {
            assert_contains(&messages, part);
        }

        machine.indexed = "1.0-3";
        assert_eq!(machine.build().unwrap(), CURRENT);
        assert!(machine.messages.take().contains(record.as_str()));
        assert_eq!(machine.selector().select().unwrap().path, Some(record));

        machine.locked = true;
        assert_eq!(machine.selector().select().unwrap().lock, lock(PINNED));
        machine.locked = false;
        machine.built_in = serde_json::to_string(&lock("2.0-1")).unwrap();
        assert_eq!(machine.selector().select().unwrap().lock, lock("2.0-1"));
    }
}

#[test]
fn a_lock_file_of_the_user_or_locked_makes_it_an_error() {
    let mut machine = Machine::new(Server::with(&[]));
    machine.locked = true;
    machine.assert_fails("is no longer on any mirror");
    machine.locked = false;
    fs::write(machine.directory.join(NAME), &machine.built_in).unwrap();
    machine.assert_fails("is no longer on any mirror");
}

#[test]
fn the_unchanged_lock_file_of_a_checkout_counts_as_built_in() {
    let machine = Machine::new(Server::with(&[]));
    fs::create_dir(machine.directory.join("images")).unwrap();
    fs::write(machine.directory.join(VERSIONS), "").unwrap();
    let path = machine.directory.join(NAME);
    fs::write(&path, serde_json::to_string(&lock("0.9-1")).unwrap()).unwrap();
    machine.assert_fails("is no longer on any mirror");
    fs::write(&path, &machine.built_in).unwrap();
    assert_eq!(machine.build().unwrap(), CURRENT);
    assert_eq!(fs::read_to_string(path).unwrap(), machine.built_in);
}

#[test]
fn a_wrong_hash_never_leads_to_other_versions() {
    for content in ["1.0-1+b2", "short", "a longer file"] {
        Machine::new(archive(content)).assert_fails("has sha256");
        let mut machine = Machine::new(archive(PINNED));
        let wrong = Server::with(&[(&file(PINNED), content)]);
        machine.mirrors.insert(0, wrong);
        machine.assert_fails("has sha256");
    }
}

#[test]
fn a_mirror_that_is_down_or_syncing_changes_no_version() {
    let mut machine = Machine::new(Server::with(&[]));
    machine.indexed = PINNED;
    machine.assert_fails("is no longer on any mirror");
    machine.indexed = CURRENT;
    machine.mirrors = vec![Server::unavailable()];
    machine.assert_fails("503");
}

#[test]
fn a_damaged_record_is_an_error_with_its_path() {
    let machine = Machine::new(Server::with(&[]));
    machine.build().unwrap();
    let record = machine.selector().record();
    fs::write(&record, "{").unwrap();
    assert_fails(machine.build(), record.as_str());
}
