//! What became of the long suite's scenarios, each when it last ran: it takes longer than most machines have at a stretch, and so
//! may run in parts.

use std::process::Command;
use std::sync::LazyLock;
use std::time::Duration;

use regent::cli::show::duration;

use crate::runner::Scenario;

/// Where it lands.
const TABLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/long-suite.md");

/// Some of its scenarios leave tables here, too.
pub const README: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/README.md");

/// What stands above its own.
const HEAD: &str = "\
# The long suite

Made by `just soak`, all of it or in parts (`just soak one_becomes_three`): each scenario as it last ran, and of which commit.
A `-` means: not since 2026-12-22, when this table was begun.

| scenario | day | commit | took | seen |
|---|---|---|---|---|
";

/// Sets a scenario's row, if it is of the long suite.
pub fn note(suite: &[Scenario], name: &str, took: Duration, seen: &Result<String, String>) {
    if suite.iter().all(|scenario| scenario.name != name) {
        return;
    }
    let seen = match seen {
        Ok(seen) => seen.clone(),
        Err(why) => format!("**failed**: {}", gist(why)),
    };
    let day = jiff::Zoned::now().date();
    let row = format!(
        "| `{name}` | {day} | {} | {} | {} |",
        commit(),
        duration(took),
        seen.replace('|', "\\|").replace('\n', " ")
    );
    let known = std::fs::read_to_string(TABLE).unwrap_or_default();
    if let Err(error) = std::fs::write(TABLE, table(suite, &known, name, &row)) {
        println!("{TABLE}: {error}");
    }
}

/// The line of a failure that says why: a command's error, after all that it was at. Where the command ran is no reader's business.
fn gist(why: &str) -> String {
    let error = why.lines().find(|line| line.starts_with("error: "));
    let line = error.or_else(|| why.lines().next()).unwrap_or_default();
    let ended = line.find("exit status: ").unwrap_or(0);
    line[ended..].replace(env!("CARGO_MANIFEST_DIR"), ".")
}

/// The table with a scenario's new row, in the suite's order.
fn table(suite: &[Scenario], known: &str, name: &str, row: &str) -> String {
    let rows = suite.iter().map(|scenario| {
        let begins = format!("| `{}` |", scenario.name);
        let old = known.lines().find(|line| line.starts_with(&begins));
        match old {
            _ if scenario.name == name => format!("{row}\n"),
            Some(old) => format!("{old}\n"),
            None => format!("{begins} - | - | - | - |\n"),
        }
    });
    std::iter::once(HEAD.to_owned()).chain(rows).collect()
}

static COMMIT: LazyLock<String> = LazyLock::new(checked_out);

/// Looks at which commit runs: hours later another one may be checked out.
pub fn begin() {
    LazyLock::force(&COMMIT);
}

/// The commit that runs, or `-` where that cannot be told.
pub fn commit() -> &'static str {
    &COMMIT
}

fn checked_out() -> String {
    let git = Command::new("git")
        .args([
            "-C",
            env!("CARGO_MANIFEST_DIR"),
            "rev-parse",
            "--short",
            "HEAD",
        ])
        .output();
    let said = git.ok().filter(|git| git.status.success());
    said.and_then(|git| String::from_utf8(git.stdout).ok())
        .map_or_else(|| "-".to_owned(), |commit| commit.trim().to_owned())
}
