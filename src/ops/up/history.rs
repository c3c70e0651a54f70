//! Notices a `cluster.yaml` that is older than its cluster, because another operator has applied one since (ADR 69).

use std::process::{Command, Stdio};

use camino::Utf8Path;
use jiff::Timestamp;
use regent_infra::lab::{AppliedFile, Lab, LabPaths, Record, shared};
use regent_model::file;
use regent_model::plan::{ChangeKind, Plan, difference};
use regent_model::sha256::Sha256;

use super::UpError;
use crate::{CommandError, Session, cluster_file, identity};

/// Runs git beside the file, with the file's name as its last argument. `None` without git, or outside a repository.
fn git(path: &Utf8Path, arguments: &[&str]) -> Option<String> {
    let mut git = Command::new("git");
    // Under sudo, the repository is another user's. Nothing here runs a program that it configures.
    git.args([
        "-c",
        "safe.directory=*",
        "-c",
        "core.fsmonitor=false",
        "-C",
        file::directory(path).as_str(),
    ]);
    git.args(arguments).args(["--", path.file_name()?]);
    let output = git.stdin(Stdio::null()).output().ok()?;
    let printed = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    output.status.success().then_some(printed)
}

/// Whether the current branch has ever had this version of the file.
fn is_in_history(path: &Utf8Path, blob: &str) -> bool {
    let arguments = [
        "log",
        "--format=",
        "--raw",
        "--no-abbrev",
        "--no-show-signature",
        "-m",
        "--full-history",
    ];
    git(path, &arguments).is_some_and(|log| log.split_whitespace().any(|word| word == blob))
}

/// Records that the session's file is being applied to a cluster on servers.
pub(super) fn record(session: &Session, paths: &LabPaths) -> Result<(), CommandError> {
    let bytes = cluster_file::bytes(&session.file)?;
    let hash = || git(&session.file, &["hash-object", "--no-filters"]);
    let applied = AppliedFile {
        text: regent_model::text::decode_lossy(&bytes),
        sha256: Sha256::of(&bytes).to_string(),
        blob: session.file.is_file().then(hash).flatten(),
        by: shared::operator(),
        at: Timestamp::now(),
    };
    Ok(Lab::record_applied_file(paths, applied)?)
}

/// What `wanted` would take from a cluster that has `now`: every change but more nodes.
fn undone(now: &Plan, wanted: &Plan) -> Vec<String> {
    let mut nodes = now.nodes.iter().filter(|node| node.machine.is_some());
    let keeps_nodes = nodes.all(|node| wanted.nodes.iter().any(|it| it.address == node.address));
    let mut changes = difference(now, wanted);
    changes.retain(|it| {
        !(keeps_nodes && matches!(it.kind, ChangeKind::NodeCount | ChangeKind::Server))
    });
    changes.iter().map(ToString::to_string).collect()
}

/// Refuses a file that could undo the last one, unless that was applied from here or is in the file's history.
pub(super) fn require_current_file(
    session: &Session,
    paths: &LabPaths,
    wanted: &Plan,
) -> Result<(), CommandError> {
    let Some(record) = Record::read(paths)? else {
        return Ok(());
    };
    let (Some(last), Some(now)) = (&record.applied, record.target().or(record.running())) else {
        return Ok(());
    };
    let own = Sha256::of(&cluster_file::bytes(&session.file)?).to_string();
    let changes = undone(now, wanted);
    let is_current = changes.is_empty()
        || [Some(own), identity::last_applied_hash(paths)].contains(&Some(last.sha256.clone()))
        || last
            .blob
            .as_ref()
            .is_some_and(|blob| is_in_history(&session.file, blob));
    match is_current {
        true => Ok(()),
        false => Err(UpError::OldFile {
            file: session.file.clone(),
            by: last.by.clone(),
            at: last.at,
            changes,
        }
        .into()),
    }
}

#[cfg(test)]
mod tests {
    use regent_model::fixture::planned;
    use regent_testing::{TempDir, write_file};

    use super::*;

    #[test]
    fn a_file_descends_only_from_the_versions_on_its_branch() {
        let root = TempDir::new();
        let path = root.join("cluster.yaml");
        let run = |line: &str| {
            let mut git = Command::new("git");
            git.args([
                "-c",
                "user.name=a",
                "-c",
                "user.email=a@example.org",
                "-C",
                root.as_str(),
            ]);
            assert!(
                git.args(line.split(' ')).output().unwrap().status.success(),
                "{line}"
            );
        };
        run("init");
        let blobs = ["one", "two", "three"].map(|text| {
            write_file(&path, text);
            run("add .");
            run("commit --no-gpg-sign -m change");
            git(&path, &["hash-object"]).unwrap()
        });
        run("reset --hard HEAD~1");
        assert_eq!(
            blobs.map(|blob| is_in_history(&path, &blob)),
            [true, true, false]
        );
    }

    #[test]
    fn only_more_nodes_undo_nothing() {
        let plan = |workers: &[&str], max_pods: Option<&str>| {
            planned(|spec| {
                spec.control_plane.machines = vec!["192.0.2.1".parse().unwrap()];
                spec.workers.machines = workers.iter().map(|it| it.parse().unwrap()).collect();
                (spec.control_plane.count, spec.workers.count) = (1, workers.len() as u8);
                spec.kubeadm
                    .extra_args
                    .kubelet
                    .extend(max_pods.map(|it| ("max-pods".into(), it.into())));
            })
        };
        let now = plan(&["192.0.2.2"], Some("50"));
        assert_eq!(
            undone(&now, &plan(&["192.0.2.2", "192.0.2.3"], Some("50"))),
            [""; 0]
        );
        for older in [
            plan(&[], Some("50")),
            plan(&["192.0.2.3"], Some("50")),
            plan(&["192.0.2.2"], None),
        ] {
            assert_ne!(undone(&now, &older), [""; 0]);
        }
    }
}
