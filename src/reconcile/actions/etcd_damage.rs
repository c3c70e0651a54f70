//! Finds out whether etcd's members can still start, and which of their databases are sound.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use regent_infra::node::{NodeError, script_file};
use regent_infra::site::Site;
use regent_model::event::chain;
use regent_model::name::NodeName;
use serde_json::Value;

use crate::ReconcileError;
use crate::lookup::{left_unchanged_error, session, try_script};
use crate::observe::state::Etcd;
use crate::observe::state::etcd::{Database, MemberDisk};
use crate::operations::adopted;

/// Enough to copy several gigabytes on a slow disk.
const READ_TIMEOUT: Duration = Duration::from_secs(300);

/// Opens a copy of a node's database, and checks every page. The result is never [`Database::Unchecked`].
pub(crate) async fn check_database(
    site: &Site,
    node: &NodeName,
) -> Result<Database, ReconcileError> {
    let script = script_file!("../scripts/check-etcd-database.sh").plain();
    let script = adopted::with_etcdutl(site, node, &script).await?;
    let check = session(site, node)?.script(script).deadline(READ_TIMEOUT);
    let unreadable =
        |why: &str| left_unchanged_error(node, format!("cannot read its etcd data: {why}"));
    let output = check.run().await.map_err(|error| match error {
        NodeError::Unreachable { .. } | NodeError::ConnectDeadline { .. } => error.into(),
        _ => unreadable(&chain(&error)),
    })?;
    parse_database(&output).ok_or_else(|| unreadable("etcdutl reported no revision"))
}

fn parse_database(output: &str) -> Option<Database> {
    Some(match output.trim().split_once('=')? {
        // etcd replaces a missing database with an empty one.
        ("revision", "0") => Database::Damaged("it has no keys".to_owned()),
        ("revision", revision) => Database::Sound(revision.parse().ok()?),
        ("damaged", error) => Database::Damaged(one_line(error)),
        _ => return None,
    })
}

/// How far a member has come since kubelet started it.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Start {
    /// It may yet load its data.
    Pending,
    /// It has loaded its data, so its database has every write that it knows to be committed.
    Loaded,
    /// It exited with this error about its data, and will do so again.
    Crashed(String),
}

impl Start {
    /// Reads the output of `print-etcd-start.sh`. An exit over a port or a certificate may be temporary.
    fn parse(line: &str) -> Self {
        const ABOUT_DATA: [&str; 5] = ["wal", "snap", "database", "backend", "corrupt"];
        let Ok(entry) = serde_json::from_str::<Value>(line) else {
            return match line.trim() {
                "" => Self::Pending,
                "campaigning" => Self::Loaded,
                panic => Self::Crashed(one_line(panic)),
            };
        };
        let parts = ["msg", "error"].map(|key| entry[key].as_str());
        let error = parts.into_iter().flatten().collect::<Vec<_>>().join(": ");
        let lowercase = error.to_lowercase();
        match entry["level"] == "panic" || ABOUT_DATA.iter().any(|word| lowercase.contains(word)) {
            true => Self::Crashed(one_line(&error)),
            false => Self::Pending,
        }
    }
}

/// Fits a node's text into a message.
fn one_line(text: &str) -> String {
    let printable = text.chars().filter(|letter| !letter.is_control());
    printable.take(200).collect()
}

/// The starts of the members on the nodes that have etcd's data.
pub(crate) struct Starts(BTreeMap<NodeName, Start>);

impl Starts {
    /// Reads the logs of the members that do not answer.
    pub(crate) async fn observe(site: &Site, etcd: &Etcd, nodes: &[NodeName]) -> Self {
        let script = script_file!("../scripts/print-etcd-start.sh").plain();
        let starts = nodes.iter().map(async |node| {
            let start = match etcd.progress(node) {
                Some(_) => Start::Loaded,
                None => Start::parse(&try_script(site, node, &script).await.unwrap_or_default()),
            };
            (node.clone(), start)
        });
        Self(join_all(starts).await.into_iter().collect())
    }

    pub(crate) fn crash(&self, node: &NodeName) -> Option<&String> {
        match self.0.get(node)? {
            Start::Crashed(error) => Some(error),
            Start::Pending | Start::Loaded => None,
        }
    }

    /// Whether so many members have crashed that the others are no majority, and none is still loading its data.
    pub(crate) fn rule_out_quorum(&self) -> bool {
        let crashed = self.0.keys().filter_map(|node| self.crash(node)).count();
        crashed > 0 && crashed * 2 >= self.0.len() && !self.is_loading()
    }

    /// Whether a member has neither loaded its data nor crashed yet.
    pub(crate) fn is_loading(&self) -> bool {
        self.0.values().any(|start| *start == Start::Pending)
    }

    /// Checks every member's database.
    pub(crate) async fn check_disks(&self, site: &Site) -> BTreeMap<NodeName, MemberDisk> {
        let disks = self.0.keys().map(async |node| {
            let checked = check_database(site, node).await;
            let disk = MemberDisk {
                database: checked.unwrap_or_else(|error| Database::Unchecked(chain(&error))),
                crash: self.crash(node).cloned(),
            };
            (node.clone(), disk)
        });
        join_all(disks).await.into_iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// The lines are those of etcd 3.7.0.
    #[test]
    fn only_an_exit_over_the_data_is_a_crash() {
        let fatal = |error: &str| {
            let line = format!(
                r#"{{"level":"fatal","msg":"discovery failed","error":"{error}","stacktrace":"storage/wal"}}"#
            );
            Start::parse(&line)
        };
        assert_eq!(
            fatal("walpb: crc mismatch"),
            Start::Crashed("discovery failed: walpb: crc mismatch".to_owned())
        );
        assert_eq!(fatal("bind: address already in use"), Start::Pending);
        let panic = "panic: assertion failed: Page expected to be: 2, but self identifies as 0";
        assert_eq!(Start::parse(panic), Start::Crashed(panic.to_owned()));
        assert_eq!(Start::parse("campaigning\n"), Start::Loaded);
        assert_eq!(Start::parse(""), Start::Pending);
    }

    #[test]
    fn the_wait_goes_on_while_a_majority_may_start_or_a_member_loads_its_data() {
        use Start::{Loaded, Pending};
        let rule_out_quorum = |starts: &[Start]| {
            let names = (1..).map(|number| format!("m{number}").parse().unwrap());
            Starts(names.zip(starts.iter().cloned()).collect()).rule_out_quorum()
        };
        let crashed = || Start::Crashed(String::new());
        assert!(rule_out_quorum(&[crashed(), crashed(), Loaded]));
        assert!(!rule_out_quorum(&[crashed(), crashed(), Pending]));
        assert!(!rule_out_quorum(&[crashed(), Loaded, Loaded]));
        assert!(!rule_out_quorum(&[]));
    }

    #[test]
    fn a_database_without_keys_is_not_sound() {
        assert_eq!(parse_database("revision=7\n"), Some(Database::Sound(7)));
        let empty = parse_database("revision=0\n");
        assert!(matches!(empty, Some(Database::Damaged(_))));
        assert_eq!(parse_database(""), None);
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 64, ..regent_testing::seeded(64) })]

        #[test]
        fn a_nodes_text_becomes_one_short_line(text in "(?s).{0,400}") {
            let is_one_line = |error: &str| error.chars().count() <= 200 && !error.contains(char::is_control);
            if let Start::Crashed(error) = Start::parse(&text) {
                prop_assert!(is_one_line(&error));
            }
            let damaged = parse_database(&format!("damaged={text}"));
            prop_assert!(matches!(damaged, Some(Database::Damaged(error)) if is_one_line(&error)));
        }
    }
}
