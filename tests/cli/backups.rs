//! Commands that read a backup.

use std::fs;

use crate::{code, regent, scratch, stderr};

/// The store is empty, so neither run may need an image to find that out.
#[test]
fn a_dry_run_refuses_the_backups_that_the_real_run_refuses() {
    let scratch = scratch();
    let write = |name: &str, text: &str| fs::write(scratch.path().join(name), text).unwrap();
    write("cluster.yaml", "apiVersion: regent/v1\nname: a\n");
    write("key.txt", "");
    for junk in ["hello\n", ""] {
        write("b.age", junk);
        for command in [&["up", "--dry-run"][..], &["up"]] {
            let from = ["--from", "b.age", "--identity", "key.txt"];
            let refused = regent(scratch.path(), &[command, &from].concat());
            let error = stderr(&refused);
            assert_eq!(code(&refused), 4, "{command:?}: {error}");
            assert!(
                error.contains("b.age is damaged: it is not an age file"),
                "{error}"
            );
        }
    }
}
