//! Records the latest result of each scenario in the long suite. The suite takes longer than most machines are
//! available, so it can run in parts.

use std::process::Command;
use std::sync::LazyLock;
use std::time::Duration;

use regent::cli::show::duration;

use crate::harness::reports;
use crate::harness::runner::Scenario;

/// The report's file name.
const TABLE: &str = "long-suite.md";

/// The text above the report's rows.
const HEAD: &str = "\
# The long suite

Made by `just soak`, all of it or in parts (`just soak one_becomes_three`): each scenario as it last ran, and of which commit.
A `-` means that it has not run in this checkout. `just soak --since=COMMIT` goes on with a run of all of it: it leaves out what has
passed on that commit or a later one.

| scenario | day | commit | took | seen |
|---|---|---|---|---|
";

const FAILED: &str = "**failed**";

/// Updates a scenario's row, if the scenario is in the long suite.
pub fn note(suite: &[Scenario], name: &str, took: Duration, seen: &Result<String, String>) {
    if suite.iter().all(|scenario| scenario.name != name) {
        return;
    }
    let seen = match seen {
        Ok(seen) => seen.clone(),
        Err(why) => format!("{FAILED}: {}", gist(why)),
    };
    let day = jiff::Zoned::now().date();
    let row = format!(
        "| `{name}` | {day} | {} | {} | {} |",
        commit(),
        duration(took),
        seen.replace('|', "\\|").replace('\n', " ")
    );
    let known = reports::read(TABLE);
    if let Err(error) = reports::write(TABLE, &table(suite, &known, name, &row)) {
        println!("{TABLE}: {error}");
    }
}

/// Returns true if the report shows that the scenario passed on the commit `since` or a later one.
pub fn has_passed_since(name: &str, since: &str) -> bool {
    let known = reports::read(TABLE);
    let passed = row_of(&known, name).filter(|row| !row.contains(FAILED));
    let commit = passed.and_then(|row| row.split(" | ").nth(2));
    commit.is_some_and(|commit| git(&["merge-base", "--is-ancestor", since, commit]).is_some())
}

fn row_of<'a>(table: &'a str, name: &str) -> Option<&'a str> {
    let begins = format!("| `{name}` |");
    table.lines().find(|line| line.starts_with(&begins))
}

/// Extracts the cause from a failure: the command's `error:` line, or else the first line. Removes the command line and
/// the checkout's path.
fn gist(why: &str) -> String {
    let error = why.lines().find(|line| line.starts_with("error: "));
    let line = error.or_else(|| why.lines().next()).unwrap_or_default();
    let ended = line.find("exit status: ").unwrap_or(0);
    line[ended..].replace(env!("CARGO_MANIFEST_DIR"), ".")
}

/// Returns the table with a scenario's row replaced, in the suite's order.
fn table(suite: &[Scenario], known: &str, name: &str, row: &str) -> String {
    let rows = suite
        .iter()
        .map(|scenario| match row_of(known, scenario.name) {
            _ if scenario.name == name => format!("{row}\n"),
            Some(old) => format!("{old}\n"),
            None => format!("| `{}` | - | - | - | - |\n", scenario.name),
        });
    std::iter::once(HEAD.to_owned()).chain(rows).collect()
}

static COMMIT: LazyLock<String> = LazyLock::new(checked_out);

/// Records the commit under test now, because another one may be checked out hours later.
pub fn begin() {
    LazyLock::force(&COMMIT);
}

/// Returns the commit under test, or `-` if it is unknown.
pub fn commit() -> &'static str {
    &COMMIT
}

fn checked_out() -> String {
    git(&["rev-parse", "--short", "HEAD"]).unwrap_or_else(|| "-".to_owned())
}

/// Runs git in this repository. Returns its output, or `None` if it fails.
fn git(args: &[&str]) -> Option<String> {
    let mut git = Command::new("git");
    let git = git.args(["-C", env!("CARGO_MANIFEST_DIR")]).args(args);
    let said = git.output().ok().filter(|git| git.status.success())?;
    Some(String::from_utf8_lossy(&said.stdout).trim().to_owned())
}
