use std::fs;

use regent_testing::TempDir;

use super::*;
use crate::testing::eval;

/// An interrupted certificate renewal may have removed `kubelet.conf`. The server is still a node then.
#[test]
fn an_adopted_server_is_a_node_until_it_is_reset() {
    let home: &Utf8Path = &TempDir::new();
    let state = || {
        let state = format!("kubernetes={home}/kubernetes; state");
        String::from_utf8(eval(ADOPTED, &state).output().unwrap().stdout).unwrap()
    };
    fs::create_dir_all(home.join("kubernetes/pki")).unwrap();
    for left in ["kubernetes/kubelet.conf", "kubernetes/pki/ca.crt"] {
        fs::write(home.join(left), "").unwrap();
        let host = state();
        assert!(host.starts_with("nobody running "), "{left}: {host}");
        fs::remove_file(home.join(left)).unwrap();
    }
    assert_eq!(state(), "nobody undefined\n");
}

/// A full disk must not make `up` print thousands of lines.
#[test]
fn only_the_first_error_lines_are_kept() {
    let all = "tar: ./a: Cannot write: No space left on device\n".repeat(5000);
    let mut stderr = all.as_bytes();
    assert_eq!(first_error_lines(&mut stderr).lines().count(), 10);
    assert!(stderr.is_empty());
    assert_eq!(first_error_lines(&b"one\ntwo\n"[..]), "one\ntwo");
}
