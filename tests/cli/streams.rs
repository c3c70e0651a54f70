//! Output streams, terminals and signals.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use assert_cmd::Command;
use rustix::process::{Pid, Signal, kill_process};

use crate::{code, regent, scratch, stderr, stdout};

/// `status`, `doctor --ssh` and verdicts contain output from nodes and servers.
#[test]
fn results_contain_no_terminal_control_codes() {
    let scratch = scratch();
    let init = regent(scratch.path(), &["-f", "a\u{1b}[2Jb.yaml", "init"]);
    assert!(stdout(&init).contains("ab.yaml;"), "{init:?}");
}

#[test]
fn json_errors_are_one_object_on_standard_error() {
    let scratch = scratch();
    for args in [["plan", "--json"], ["frobnicate", "--json"]] {
        let output = regent(scratch.path(), &args);
        assert_eq!(code(&output), 2);
        assert_eq!(stdout(&output), "");
        let error: serde_json::Value = serde_json::from_str(stderr(&output)).unwrap();
        assert_eq!(error["exitCode"], 2);
        assert_eq!(error["kind"], "usage");
    }
}

#[test]
fn a_closed_pipe_is_not_an_error() {
    let scratch = scratch();
    let status = std::process::Command::new("sh")
        .arg("-c")
        // Far more than a pipe holds, for a reader that reads nothing.
        .arg("for _ in 1 2 3 4 5 6 7 8; do \"$1\" completions bash || echo \"$?\" >&2; done | true")
        .args(["sh", env!("CARGO_BIN_EXE_regent")])
        .current_dir(scratch.path())
        .output()
        .unwrap();
    assert_eq!(stderr(&status), "");
}

/// Ctrl-C, Ctrl-\, SIGTERM and a closed pipe all let the command shut down cleanly.
#[test]
fn every_stop_signal_is_handled() {
    let scratch = scratch();
    for signal in [Signal::INT, Signal::QUIT, Signal::TERM, Signal::PIPE] {
        let mut serve = std::process::Command::new(env!("CARGO_BIN_EXE_regent"))
            .args(["report", "serve", ".", "--port", "0"])
            .current_dir(scratch.path())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut text = String::new();
        // The signal handlers are installed before the first line. Read it, then close the pipe.
        let mut reader = BufReader::new(serve.stdout.take().unwrap());
        reader.read_line(&mut text).unwrap();
        drop(reader);
        assert!(text.starts_with("http://localhost:"), "{text}");
        kill_process(Pid::from_child(&serve), signal).unwrap();
        let ended = (0..200).find_map(|_| {
            std::thread::sleep(Duration::from_millis(50));
            if signal == Signal::PIPE {
                // Repeat it, as each write would: another test's child may briefly have inherited the read end.
                let _ = kill_process(Pid::from_child(&serve), signal);
            }
            serve.try_wait().unwrap()
        });
        // This fails if the process has exited, as expected.
        let _ = serve.kill();
        let code = ended.and_then(|ended| ended.code());
        assert_eq!(code, Some(0), "{signal:?}: {ended:?}");
    }
}

/// Runs regent on its own pseudo-terminal, of the type `term`.
fn on_terminal(directory: &Path, term: &str, args: &str) -> std::process::Command {
    let mut script = std::process::Command::new("timeout");
    let command = format!("{} {args}", env!("CARGO_BIN_EXE_regent"));
    script
        .args(["60", "script", "-qec", &command, "/dev/null"])
        .env("TERM", term)
        .env("REGENT_SOURCE", "build")
        .env("REGENT_STORE", directory.join("store"))
        .env_remove("NO_COLOR")
        .current_dir(directory)
        .stdin(Stdio::null());
    script
}

/// A terminal that cannot show bars must still show notes and warnings.
#[test]
fn a_plain_terminal_shows_lines() {
    let scratch = scratch();
    let locks = scratch.path().join("store/.locks");
    fs::create_dir_all(scratch.path().join("store/.registry")).unwrap();
    fs::create_dir(&locks).unwrap();
    let held = fs::File::create(locks.join("store")).unwrap();
    held.lock().unwrap();
    let mut verify = on_terminal(scratch.path(), "dumb", "store verify");
    let mut verify = verify.stdout(Stdio::piped()).spawn().unwrap();
    let mut text = BufReader::new(verify.stdout.take().unwrap()).lines();
    let waits = text.any(|line| line.unwrap().contains("waiting for it"));
    drop(held);
    assert!(verify.wait().unwrap().success());
    assert!(waits, "it says what it waits for");
}

#[test]
fn colours_follow_term_and_no_color() {
    let scratch = scratch();
    fs::write(scratch.path().join("cluster.yaml"), "name: Demo\n").unwrap();
    for (term, refused, coloured) in [
        ("xterm", "", true),
        ("xterm", "1", false),
        ("dumb", "", false),
    ] {
        let mut plan = on_terminal(scratch.path(), term, "plan");
        let output = plan.env("NO_COLOR", refused).output().unwrap();
        let text = stdout(&output);
        assert!(text.contains("Demo"), "{text}");
        let reset = "\x1b[0m";
        assert_eq!(text.contains(reset), coloured, "{term}, {refused}: {text}");
    }
}

#[test]
fn verbose_logs_to_standard_error_unless_regent_log_overrides_it() {
    let scratch = scratch();
    regent(scratch.path(), &["init"]);
    for (flags, filter, is_logged) in [
        (&[][..], "", false),
        (&["-v"], "", true),
        (&["--verbose", "--json"], "", true),
        (&["-v"], "regent=warn", false),
        (&[], "regent_ops=debug", true),
    ] {
        let output = Command::cargo_bin("regent")
            .unwrap()
            .env("REGENT_LOG", filter)
            .env("REGENT_STATE", scratch.path().join("state"))
            .current_dir(scratch.path())
            .arg("status")
            .args(flags)
            .output()
            .unwrap();
        let log = stderr(&output);
        assert_eq!(
            log.contains("DEBUG regent_ops"),
            is_logged,
            "{flags:?} {filter}: {log}"
        );
        assert_eq!(stdout(&output), "");
    }
}
