//! `regent report serve`.

use std::io::{BufRead as _, BufReader};
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};

use regent_testing::skipped;

use crate::scratch;

/// The files may be private, and every user can connect to a port on loopback.
#[test]
fn reports_are_served_only_to_their_user() {
    const NOBODY: u32 = 65534;
    if skipped::without_root() {
        return;
    }
    let directory = scratch();
    let mut server = Command::new(env!("CARGO_BIN_EXE_regent"))
        .args(["report", "serve", ".", "--port", "0"])
        .env_clear()
        .current_dir(directory.path())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut printed = BufReader::new(server.stdout.take().unwrap()).lines();
    let url = printed.next().unwrap().unwrap();
    let is_served = [0, NOBODY].map(|user| {
        let mut curl = Command::new("curl");
        curl.args(["--disable", "--noproxy", "*", "--fail", "--max-time", "10"]);
        curl.arg(&url).uid(user).output().unwrap().status.success()
    });
    server.kill().unwrap();
    server.wait().unwrap();
    assert_eq!(is_served, [true, false]);
}
