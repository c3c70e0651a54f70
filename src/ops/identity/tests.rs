use regent_infra::lab::fixture::recorded;
use regent_model::config::Diagnostics;
use regent_model::event::Events;
use regent_testing::{TempDir, assert_contains, write_file};

use super::Mismatch::{AnotherFile, NoCommonServer, OtherRoute};
use super::*;
use crate::{Frontend, LockMode};

const LAB: &str = "apiVersion: regent/v1\nname: demo\n";
const EDIT: &str = "drainTimeout: 9s\n";
const ID: &str = "id: 0123456789abcdef0123456789abcdef\n";
const OTHER_ID: &str = "id: 11111111111111111111111111111111\n";

fn on_servers(machines: &str) -> String {
    format!(
        "{LAB}controlPlane: {{machines: [{machines}]}}\nworkers: {{count: 0}}\nnetwork: {{cidr: 192.0.2.0/24}}\n\
         loadBalancer: {{on: controlPlane, address: 192.0.2.10}}\n"
    )
}

/// A host on which `a/cluster.yaml` was applied.
struct Host(TempDir);

impl Frontend for Host {
    fn file_warnings(&self, _: &Diagnostics) {}
    fn record_events(&self, _: &Utf8Path) {}
    fn flush(&self) {}
    fn twin_events(&self) -> Events {
        Events::none()
    }
    fn ask(&self, _: &str) -> Result<Option<String>, CommandError> {
        Ok(None)
    }
}

impl Host {
    fn new(text: &str) -> Self {
        let host = Self(TempDir::with(&[("a/cluster.yaml", text)]));
        let plan = host
            .session("a/cluster.yaml")
            .read_file_alone()
            .unwrap()
            .plan;
        fs::create_dir_all(host.lab().root()).unwrap();
        file::write_json(&host.lab().record(), &recorded(Some(&plan), None)).unwrap();
        host.apply("a/cluster.yaml");
        host
    }

    fn lab(&self) -> LabPaths {
        LabPaths::new(&self.0.join("state"), &"demo".parse().unwrap())
    }

    fn session(&self, file: &str) -> Session<'_> {
        Session {
            file: self.0.join(file),
            state: self.0.join("state"),
            store: self.0.join("store"),
            twin: false,
            twin_kubernetes: None,
            json: false,
            events: Events::none(),
            interrupt: Default::default(),
            frontend: self,
            checks: Default::default(),
        }
    }

    fn apply(&self, file: &str) {
        self.session(file).note_applied_file(&self.lab()).unwrap();
    }

    /// Writes a file, and returns why a command refuses it.
    fn mismatch(&self, file: &str, text: &str) -> Option<Mismatch> {
        write_file(self.0.join(file), text);
        match self.session(file).cluster_name(LockMode::Look) {
            Ok(_) => None,
            Err(CommandError::OtherCluster(other)) => Some(other.mismatch),
            Err(error) => panic!("{error}"),
        }
    }
}

#[test]
fn a_lab_belongs_to_the_files_with_its_id() {
    let host = Host::new(&[LAB, ID].concat());
    for (file, keys, expected) in [
        ("checkout/cluster.yaml", [ID, EDIT], None),
        ("broken/cluster.yaml", [ID, "workers: [\n"], None),
        ("b/cluster.yaml", [OTHER_ID, ""], Some(AnotherFile)),
        ("b/cluster.yaml", ["", ""], Some(AnotherFile)),
        ("a/other.yaml", ["", ""], Some(AnotherFile)),
        ("a/cluster.yaml", [OTHER_ID, ""], Some(AnotherFile)),
        ("a/cluster.yaml", ["", EDIT], None),
    ] {
        let text = LAB.to_owned() + &keys.concat();
        assert_eq!(host.mismatch(file, &text), expected, "{file}: {keys:?}");
    }
}

#[test]
fn without_an_id_a_lab_belongs_to_its_directory_and_to_copies_of_its_file() {
    let host = Host::new(LAB);
    for (file, keys, expected) in [
        ("checkout/cluster.yaml", "", None),
        ("b/cluster.yaml", EDIT, Some(AnotherFile)),
        ("b/cluster.yaml", "workers: [\n", Some(AnotherFile)),
        ("b/cluster.yaml", ID, Some(AnotherFile)),
        ("a/variant.yaml", EDIT, None),
        ("a/cluster.yaml", ID, None),
        ("a/cluster.yaml", EDIT, None),
        // A checkout of an edit that has not been applied yet.
        ("checkout/cluster.yaml", EDIT, None),
    ] {
        let text = [LAB, keys].concat();
        assert_eq!(host.mismatch(file, &text), expected, "{file}: {keys}");
    }
}

#[test]
fn a_directory_can_be_moved_or_checked_out_again_and_then_edited() {
    let (host, edited) = (Host::new(LAB), [LAB, EDIT].concat());
    fs::rename(host.0.join("a"), host.0.join("moved")).unwrap();
    assert_eq!(host.mismatch("b/cluster.yaml", &edited), Some(AnotherFile));
    assert_eq!(host.mismatch("moved/cluster.yaml", &edited), None);
    assert_eq!(host.mismatch("a/cluster.yaml", &edited), None);
}

#[test]
fn every_checkout_that_was_applied_keeps_working() {
    let host = Host::new(LAB);
    assert_eq!(host.mismatch("checkout/cluster.yaml", LAB), None);
    host.apply("checkout/cluster.yaml");
    assert_eq!(host.mismatch("a/cluster.yaml", &[LAB, EDIT].concat()), None);
    let edited = format!("{LAB}# edited\n");
    assert_eq!(host.mismatch("checkout/cluster.yaml", &edited), None);
}

#[test]
fn a_cluster_on_servers_belongs_to_the_files_that_list_one_of_them() {
    let host = Host::new(&(on_servers("192.0.2.11, 192.0.2.12") + ID));
    let jump = "ssh: {jump: gate.example}\n";
    for (file, machines, keys, expected) in [
        ("b/cluster.yaml", "192.0.2.12, 192.0.2.13", "", None),
        ("b/cluster.yaml", "admin@192.0.2.11", "", None),
        ("b/cluster.yaml", "192.0.2.11", OTHER_ID, Some(AnotherFile)),
        ("b/cluster.yaml", "192.0.2.11", jump, Some(OtherRoute)),
        ("b/cluster.yaml", "192.0.2.11", &[jump, ID].concat(), None),
        ("a/staging.yaml", "192.0.2.21", ID, Some(NoCommonServer)),
        // Every server is lost, and replaced.
        ("a/cluster.yaml", "192.0.2.21", jump, None),
    ] {
        let text = on_servers(machines) + keys;
        assert_eq!(host.mismatch(file, &text), expected, "{file}: {text}");
    }
}

#[test]
fn a_lab_that_has_noted_no_file_takes_any_without_an_id() {
    let host = Host::new(LAB);
    fs::remove_file(host.lab().applied_files()).unwrap();
    assert_eq!(host.mismatch("b/cluster.yaml", &[LAB, EDIT].concat()), None);
    let with_id = [LAB, ID].concat();
    assert_eq!(host.mismatch("b/cluster.yaml", &with_id), Some(AnotherFile));
}

#[test]
fn a_damaged_note_is_an_error_that_does_not_block_removal_by_name() {
    let host = Host::new(LAB);
    write_file(host.lab().applied_files(), "{");
    let session = host.session("a/cluster.yaml");
    let error = session.cluster_name(LockMode::Look).unwrap_err();
    assert_contains(&error.to_string(), "applied-files.json");
    session.named_cluster("demo".parse().unwrap()).unwrap();
}

#[test]
fn a_clusters_own_file_refuses_changes_by_name_from_any_directory() {
    let host = Host::new(LAB);
    let refusing = format!("{LAB}changes: refused\n");
    write_file(host.0.join("a/cluster.yaml"), &refusing);
    let elsewhere = host.session("b/cluster.yaml");
    let named = elsewhere.named_cluster("demo".parse().unwrap());
    assert!(matches!(named, Err(CommandError::ChangesRefused(_))));
}
