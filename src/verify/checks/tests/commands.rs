//! The limits on commands, with real processes.

use std::time::Duration;

use regent_model::wait::Wait;

use super::pause;
use crate::checks::command::{Commands, MAX_OUTPUT};
use crate::fixture::TempDir;

fn shell(script: &str) -> Vec<String> {
    ["sh", "-c", script].map(str::to_owned).into()
}

/// Starts a process that outlives the shell, and writes its ID to the file `pid`.
const LEAVES_A_CHILD: &str = "sleep 60 & echo $! >new; mv new pid;";

/// Waits until the process in the file `pid` has ended, and removes the file.
async fn assert_child_ends(directory: &TempDir) {
    let pid = std::fs::read_to_string(directory.join("pid")).unwrap();
    std::fs::remove_file(directory.join("pid")).unwrap();
    let stat = format!("/proc/{}/stat", pid.trim());
    let wait = Wait::new(Duration::from_secs(5), Duration::from_millis(10));
    while std::fs::read_to_string(&stat).is_ok_and(|stat| !stat.contains(") Z ")) {
        assert!(
            wait.pause_for_retry().await,
            "process {pid} is still running"
        );
    }
}

#[tokio::test]
async fn a_command_that_hangs_or_floods_is_cut_off_with_its_children() {
    let directory = TempDir::new();
    let commands = Commands::start(&directory, Vec::new(), None).unwrap();
    for (rest, seconds, outcome, detail) in [
        ("echo stuck; wait", 1, "timeout", "timeout of 1s: stuck"),
        ("yes", 20, "output", "cut off after 1 MiB"),
        ("yes >&2", 20, "output", "cut off after 1 MiB"),
        ("kill -KILL $$", 20, "signal9", "died of signal 9"),
        (
            r"printf 'no\033[2J db://ann:hunter2@db\377\n' >&2; exit 3",
            20,
            "exit3",
            "`sh` exited with status 3: no db://[secret]@db\u{fffd}",
        ),
        (
            "echo token=hunter2; exit 4",
            20,
            "exit4",
            ": token=[secret]",
        ),
        ("exit 0", 20, "good", ""),
    ] {
        let words = shell(&format!("{LEAVES_A_CHILD} {rest}"));
        let limit = Duration::from_secs(seconds);
        match commands.run(&words, &[], limit, MAX_OUTPUT).await {
            Ok(_) => assert_eq!(outcome, "good"),
            Err(failure) => {
                assert_eq!(failure.outcome, outcome, "{failure:?}");
                assert!(failure.detail.contains(detail), "{failure:?}");
            }
        }
        assert_child_ends(&directory).await;
    }
}

#[tokio::test]
async fn arguments_reach_the_program_without_a_shell() {
    let directory = TempDir::new();
    let commands = Commands::start(&directory, Vec::new(), Some("/bin/sh".into())).unwrap();
    let words = ["kubectl", "-c", "echo \"$0\" $PORT", "$(PORT); $(date) *"].map(str::to_owned);
    let variables = [("PORT".to_owned(), "7".to_owned())];
    let limit = Duration::from_secs(20);
    let output = commands.run(&words, &variables, limit, MAX_OUTPUT).await;
    assert_eq!(output.unwrap(), b"7; $(date) * 7\n");
}

/// The variable that makes [`commands_end_with_a_killed_regent`] play regent's part.
const AS_REGENT: &str = "CHECK_TEST_DIRECTORY";

#[tokio::test]
async fn commands_end_with_a_killed_regent() {
    if let Ok(directory) = std::env::var(AS_REGENT) {
        let commands = Commands::start(directory.as_str().into(), Vec::new(), None).unwrap();
        let words = shell(&format!("sleep 0.2; {LEAVES_A_CHILD} wait"));
        let limit = Duration::from_secs(30);
        return drop(commands.run(&words, &[], limit, MAX_OUTPUT).await);
    }
    let directory = TempDir::new();
    let test = "checks::tests::commands::commands_end_with_a_killed_regent";
    let mut regent = tokio::process::Command::new(std::env::current_exe().unwrap())
        .args(["--exact", test])
        .env(AS_REGENT, directory.as_str())
        .stdout(std::process::Stdio::null())
        .spawn()
        .unwrap();
    while !directory.join("pid").exists() {
        assert_eq!(regent.try_wait().unwrap(), None);
        pause(10).await;
    }
    regent.kill().await.unwrap();
    assert_child_ends(&directory).await;
}

#[tokio::test]
async fn a_program_that_regent_finds_starts_even_if_path_lacks_it() {
    let directory = TempDir::new();
    let environment = vec![("PATH".to_owned(), directory.to_string())];
    let commands = Commands::start(&directory, environment, None).unwrap();
    let (words, limit) = (shell("echo ok"), Duration::from_secs(20));
    let output = commands.run(&words, &[], limit, MAX_OUTPUT).await;
    assert_eq!(output.unwrap(), b"ok\n");
}
