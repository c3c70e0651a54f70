//! Tests the binary from outside: exit codes and output streams. Needs neither root nor a lab.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Output, Stdio};
use std::time::Duration;

use assert_cmd::Command;
use rustix::process::{Pid, Signal, kill_process};

/// Runs regent in an empty environment and an empty directory.
fn regent(directory: &Path, args: &[&str]) -> Output {
    Command::cargo_bin("regent")
        .unwrap()
        .env_clear()
        .env("PATH", "/usr/bin:/bin")
        .env("REGENT_SOURCE", "build")
        .env("REGENT_STATE", directory.join("state"))
        .env("REGENT_STORE", directory.join("store"))
        .current_dir(directory)
        .args(args)
        .output()
        .unwrap()
}

fn scratch() -> tempfile::TempDir {
    tempfile::tempdir().unwrap()
}

fn code(output: &Output) -> i32 {
    output.status.code().unwrap()
}

fn stdout(output: &Output) -> &str {
    str::from_utf8(&output.stdout).unwrap()
}

fn stderr(output: &Output) -> &str {
    str::from_utf8(&output.stderr).unwrap()
}

#[test]
fn init_then_plan() {
    let scratch = scratch();
    let init = regent(scratch.path(), &["init"]);
    assert_eq!(code(&init), 0, "{}", stderr(&init));
    let plan = regent(scratch.path(), &["plan"]);
    assert_eq!(code(&plan), 0, "{}", stderr(&plan));
    for row in [
        "kubeadm init",
        "context       regent-demo",
        "default StorageClass",
    ] {
        assert!(stdout(&plan).contains(row), "{}", stdout(&plan));
    }
    assert_eq!(stderr(&plan), "");
}

#[test]
fn a_file_from_a_pipe_refuses_changes_too() {
    let scratch = scratch();
    for command in ["up", "down"] {
        let mut regent = Command::cargo_bin("regent").unwrap();
        regent
            .env("REGENT_SOURCE", "build")
            .env("REGENT_STATE", scratch.path())
            .args(["-f", "/dev/stdin", command]);
        let output = regent
            .write_stdin("apiVersion: regent/v1\nname: a\nchanges: refused\n")
            .output()
            .unwrap();
        assert_eq!(code(&output), 2, "{command}");
        assert!(stderr(&output).contains("`changes: refused`"), "{output:?}");
    }
}

#[test]
fn an_invalid_twin_is_refused_before_any_is_created() {
    let scratch = scratch();
    let small = "apiVersion: regent/v1\nname: a\nhypervisor: {driver: lxc}\ncontrolPlane: {count: 1}\nworkers:\n";
    fs::write(scratch.path().join("cluster.yaml"), small).unwrap();
    for (row, text) in [
        ("twin: {workers.cuont: 1}", "`count`"),
        ("twin: {workers.count: many}", "workers.count"),
        ("twin: {kubernetes.minor: 36}", "kubernetes"),
        ("twin: {name: other}", "named after its cluster"),
        ("twin: {workers.count: 1}", "no node `w2`"),
        ("twin: {}, during: sudo regent up", "`sudo`"),
    ] {
        let row = format!("- {{faults: [kill], targets: [w2], expect: returns, {row}}}");
        fs::write(scratch.path().join("m.yaml"), &row).unwrap();
        let refused = regent(scratch.path(), &["verify", "--matrix", "m.yaml"]);
        let error = stderr(&refused);
        assert!(
            code(&refused) == 2 && error.contains(text),
            "{row}: {error}"
        );
    }
    assert!(!scratch.path().join("evidence").exists());
}

#[test]
fn init_overwrites_only_with_force() {
    let scratch = scratch();
    let file = scratch.path().join("cluster.yaml");
    fs::write(&file, "mine").unwrap();
    let refused = regent(scratch.path(), &["init"]);
    assert_eq!(code(&refused), 2);
    assert!(stderr(&refused).contains("hint: `--force`"));
    assert_eq!(fs::read_to_string(&file).unwrap(), "mine");
    assert_eq!(code(&regent(scratch.path(), &["init", "--force"])), 0);
    assert_ne!(fs::read_to_string(&file).unwrap(), "mine");
}

/// `status`, `doctor --ssh` and verdicts contain output from nodes and servers.
#[test]
fn results_contain_no_terminal_control_codes() {
    let scratch = scratch();
    let init = regent(scratch.path(), &["-f", "a\u{1b}[2Jb.yaml", "init"]);
    assert!(stdout(&init).contains("ab.yaml;"), "{init:?}");
}

#[test]
fn plan_writes_every_file() {
    let scratch = scratch();
    regent(scratch.path(), &["init"]);
    let plan = regent(scratch.path(), &["plan", "--out", "out", "--json"]);
    assert_eq!(code(&plan), 0, "{}", stderr(&plan));
    let text: serde_json::Value = serde_json::from_str(stdout(&plan)).unwrap();
    assert!(text["wrote"].as_u64().unwrap() > 10);
    assert!(scratch.path().join("out/steps.txt").exists());
    assert!(
        scratch
            .path()
            .join("out/nodes/m1/kubeadm-init.yaml")
            .exists()
    );
}

/// A diff of two plans must show that a node was removed.
#[test]
fn plan_removes_the_files_of_removed_nodes() {
    let scratch = scratch();
    let plan = |workers: u8, out: &str| {
        let file = format!("apiVersion: regent/v1\nname: demo\nworkers: {{count: {workers}}}\n");
        fs::write(scratch.path().join("cluster.yaml"), file).unwrap();
        let plan = regent(scratch.path(), &["plan", "--out", out]);
        assert_eq!(code(&plan), 0, "{}", stderr(&plan));
    };
    let there = |path: &str| scratch.path().join(path).exists();
    plan(2, "out");
    assert!(there("out/libvirt/w2.xml") && there("out/nodes/w2"));
    plan(1, "out");
    assert!(!there("out/libvirt/w2.xml") && !there("out/nodes/w2"));
    assert!(there("out/libvirt/w1.xml") && there("out/nodes/w1"));
    // The user's own files stay.
    fs::create_dir_all(scratch.path().join("own/nodes/mine")).unwrap();
    plan(1, "own");
    plan(1, "own");
    assert!(there("own/nodes/mine"));
}

#[test]
fn an_invalid_file_is_a_usage_error_with_every_diagnostic() {
    let scratch = scratch();
    let file = scratch.path().join("cluster.yaml");
    fs::write(&file, "apiVersion: regent/v1\nname: Demo\nmemry: 1\n").unwrap();
    for command in ["plan", "up", "down", "status", "verify", "kubeconfig"] {
        let output = regent(scratch.path(), &[command]);
        assert_eq!(code(&output), 2, "{command}");
        assert!(stderr(&output).contains("cluster.yaml:2:7"), "{command}");
        assert!(stderr(&output).contains("cluster.yaml:3:1"), "{command}");
    }
    assert!(
        !scratch.path().join("state").exists(),
        "nothing may be touched"
    );
}

#[test]
fn a_missing_file_suggests_init() {
    let scratch = scratch();
    let output = regent(scratch.path(), &["plan"]);
    assert_eq!(code(&output), 2);
    assert!(stderr(&output).contains("`regent init`"));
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
fn a_missing_lab_suggests_up() {
    let scratch = scratch();
    regent(scratch.path(), &["init"]);
    for args in [
        &["status"][..],
        &["exec", "--", "true"],
        &["kubectl", "get", "nodes"],
        &["ssh", "m1"],
        &["logs", "m1"],
        &["node", "cut", "m1"],
        &["verify"],
    ] {
        let output = regent(scratch.path(), args);
        assert_eq!(code(&output), 4, "{args:?}: {}", stderr(&output));
        assert!(
            stderr(&output).contains("no lab or cluster `demo` is running"),
            "{args:?}"
        );
        assert!(
            stderr(&output).contains("hint: run `regent up` to start it\n"),
            "{args:?}"
        );
    }
}

#[test]
fn completions_and_schema_need_no_file() {
    let scratch = scratch();
    for shell in ["bash", "zsh", "fish"] {
        let output = regent(scratch.path(), &["completions", shell]);
        assert_eq!(code(&output), 0);
        assert!(stdout(&output).contains("regent"));
    }
    let schema = regent(scratch.path(), &["schema"]);
    let schema: serde_json::Value = serde_json::from_str(stdout(&schema)).unwrap();
    assert!(schema["properties"]["controlPlane"].is_object());
}

#[test]
fn a_void_verdict_says_what_to_do_next() {
    let scratch = scratch();
    let archive = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/tests/fixtures/released/evidence.tar.gz"
    );
    let archive = flate2::read::GzDecoder::new(fs::File::open(archive).unwrap());
    tar::Archive::new(archive).unpack(scratch.path()).unwrap();
    let judge = || regent(scratch.path(), &["verify", "--judge", "."]);
    assert!(!stdout(&judge()).contains("hint:"));

    let file = scratch.path().join("run.json");
    let mut run: serde_json::Value = fs::read_to_string(&file).unwrap().parse().unwrap();
    run["run"]["phases"]["fault_us"] = serde_json::Value::Null;
    fs::write(file, run.to_string()).unwrap();
    let void = judge();
    let text = stdout(&void);
    assert!(
        text.starts_with("VOID ") && text.contains("run it again"),
        "{text}"
    );
}

/// For example, the parent directory of all runs.
#[test]
fn a_directory_without_a_run_is_not_judged() {
    let scratch = scratch();
    let refused = regent(scratch.path(), &["verify", "--judge", "."]);
    assert_eq!(code(&refused), 2, "{}", stderr(&refused));
    assert!(
        stderr(&refused).contains("of one run"),
        "{}",
        stderr(&refused)
    );
}

/// A run that does nothing would pass.
#[test]
fn counts_and_durations_of_zero_are_refused() {
    let scratch = scratch();
    for nothing in [
        &["verify", "--times", "0"][..],
        &["verify", "--fault", "packet-delay", "--milliseconds", "0"],
        &["verify", "--fault", "clock-ahead", "--seconds", "0"],
        &["verify", "--fault", "clock-behind", "--seconds", "0"],
        &["node", "delay-packets", "m1", "--milliseconds", "0"],
        &["node", "jump-clock", "m1", "--seconds", "0"],
        &["probe", "--for", "0s"],
        &["probe", "--for", "999ms"],
    ] {
        let refused = regent(scratch.path(), nothing);
        assert_eq!(code(&refused), 2, "{}", stderr(&refused));
        let flag = nothing[nothing.len() - 2];
        assert!(stderr(&refused).contains(flag), "{}", stderr(&refused));
    }
}

/// A hold that overflows the clock must be refused before the fault is injected.
#[test]
fn impossible_holds_and_series_are_refused() {
    let scratch = scratch();
    let longest = i64::MAX.to_string();
    for (wrong, named) in [
        (&["--hold", &longest][..], "--hold"),
        (&["--hold", "14401"], "four hours"),
        (&["--no-heal", "--times", "3"], "--no-heal"),
        (&["--no-heal", "--save", "base.json"], "--no-heal"),
        (&["--no-heal", "--against", "base.json"], "--no-heal"),
    ] {
        let refused = regent(scratch.path(), &[&["verify"], wrong].concat());
        assert_eq!(code(&refused), 2, "{}", stderr(&refused));
        assert!(stderr(&refused).contains(named), "{}", stderr(&refused));
    }
}

/// Otherwise the result would be lost after the work, or a device would be replaced by a file.
#[test]
fn an_unwritable_output_file_is_refused_first() {
    let scratch = scratch();
    for command in [["backup", "--out"], ["verify", "--save"]] {
        for wrong in ["/dev/null", ".", "none/file", ""] {
            let refused = regent(scratch.path(), &[&command[..], &[wrong]].concat());
            assert_eq!(code(&refused), 2, "{wrong}: {}", stderr(&refused));
            assert!(stderr(&refused).contains(command[1]), "{wrong}");
        }
    }
}

#[test]
fn during_conflicts_with_fault_options() {
    let scratch = scratch();
    let during = ["verify", "--during", "true"];
    let wrong: [&[&str]; 9] = [
        &["--fault", "kill"],
        &["--target", "m1"],
        &["--percent", "5"],
        &["--hold", "9"],
        &["--no-heal"],
        &["--times", "2"],
        &["--judge", "evidence/run"],
        &["--budget", "soon"],
        &["--timeout", "1"],
    ];
    for more in wrong {
        let refused = regent(scratch.path(), &[&during, more].concat());
        assert_eq!(code(&refused), 2, "{more:?}: {}", stderr(&refused));
        assert!(stderr(&refused).contains(more[0]), "{}", stderr(&refused));
    }
    for wrong in [["--budget", "0s"], ["--timeout", "1m"], ["--during", ""]] {
        let refused = regent(scratch.path(), &[&["verify"], &wrong[..]].concat());
        assert_eq!(code(&refused), 2, "{wrong:?}: {}", stderr(&refused));
        assert!(
            stderr(&refused).contains("--during"),
            "{}",
            stderr(&refused)
        );
    }
}

/// Each command gets past its flags, and stops at the missing `cluster.yaml`.
#[test]
fn flags_take_go_durations() {
    let scratch = scratch();
    for args in [
        &["verify", "--hold", "1m30s"][..],
        &["verify", "--hold", "90"],
        &[
            "verify",
            "--during=true",
            "--budget=1.5s",
            "--timeout=1h30m",
        ],
        &["kubeconfig", "--user", "ada", "--ttl", "24h0m0s"],
    ] {
        let error = stderr(&regent(scratch.path(), args)).to_owned();
        assert!(error.contains("`regent init`"), "{args:?}: {error}");
    }
}

/// `-v` and `--verbose` after these subcommands belong to the other program, as in `kubectl -v=6`.
#[test]
fn verbose_after_a_wrapping_command_is_passed_on() {
    use clap::Parser as _;
    use regent::cli::args::Cli;

    for command in [&["kubectl"][..], &["exec"], &["exec", "ls"], &["ssh", "m1"]] {
        for flag in ["-v", "-v=6", "-v6", "--verbose", "--v=6"] {
            for own in [&[][..], &["-v"], &["--verbose"]] {
                let args = [&["regent"], own, command, &[flag, "last"]].concat();
                let cli = Cli::try_parse_from(&args).unwrap();
                let parsed = format!("{:?}", cli.command);
                assert!(
                    parsed.contains(&format!("\"{flag}\", \"last\"]")),
                    "{args:?}: {parsed}"
                );
                assert_eq!(cli.global.verbose, !own.is_empty(), "{args:?}");
            }
        }
    }
    assert!(
        Cli::try_parse_from(["regent", "up", "-v"])
            .unwrap()
            .global
            .verbose
    );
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
        (&[], "regent::ops=debug", true),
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
            log.contains("DEBUG regent::ops"),
            is_logged,
            "{flags:?} {filter}: {log}"
        );
        assert_eq!(stdout(&output), "");
    }
}
