//! What `regent verify` refuses or judges without a cluster.

use std::fs;

use crate::{code, regent, scratch, stderr, stdout};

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

#[test]
fn what_regent_writes_for_the_user_has_the_user_s_umask() {
    let scratch = scratch();
    let archive = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/tests/fixtures/released/evidence.tar.gz"
    );
    let script = format!(
        "umask 077; mkdir run; tar -xf '{archive}' -C run; chmod -R go= run
        $0 init; $0 plan --out a/b; $0 report compare run run --page page.html
        ! find . -perm /077 ! -path './state*' ! -path './store*' ! -name . | grep ."
    );
    let mut shell = assert_cmd::Command::new("sh");
    shell.args(["-ec", &script, env!("CARGO_BIN_EXE_regent")]);
    shell.env_clear().env("PATH", "/usr/bin:/bin");
    shell.envs([
        ("REGENT_SOURCE", "build"),
        ("REGENT_STATE", "state"),
        ("REGENT_STORE", "store"),
    ]);
    shell.current_dir(&scratch).assert().success();
}

#[test]
fn a_shard_without_a_cell_is_refused() {
    let scratch = scratch();
    let row = "- {faults: [kill], targets: [m1], expect: returns}";
    fs::write(scratch.path().join("m.yaml"), row).unwrap();
    assert_eq!(code(&regent(scratch.path(), &["init"])), 0);
    let refused = regent(
        scratch.path(),
        &["verify", "--matrix=m.yaml", "--shard=2/2"],
    );
    let error = stderr(&refused);
    assert!(code(&refused) == 2 && error.contains("no cell"), "{error}");
}
