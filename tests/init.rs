//! `regent init` asks upstream for the newest patch release.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;

use assert_cmd::Command;

/// Runs `regent init` with a mirror at `base`, and returns the file's `kubernetes` line.
fn version_line(base: &str) -> Result<String, Box<dyn std::error::Error>> {
    let scratch = tempfile::tempdir()?;
    let mut init = Command::cargo_bin("regent")?;
    init.env_clear().env("REGENT_KUBERNETES_MIRROR", base);
    init.current_dir(&scratch).arg("init").assert().success();
    let file = std::fs::read_to_string(scratch.path().join("cluster.yaml"))?;
    let line = file.lines().find(|line| line.starts_with("kubernetes:"));
    Ok(line.ok_or("the file names no version")?.to_owned())
}

#[test]
fn init_writes_the_newest_patch_or_else_the_built_in_one() {
    let mirror = TcpListener::bind("127.0.0.1:0").unwrap();
    let base = format!("http://{}", mirror.local_addr().unwrap());
    let server = std::thread::spawn(move || {
        let (mut stream, _) = mirror.accept().unwrap();
        let lines = BufReader::new(&stream).lines().map(Result::unwrap);
        let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
        write!(
            stream,
            "HTTP/1.1 200 OK\r\nContent-Length: 7\r\n\r\nv1.37.9"
        )
        .unwrap();
        head
    });
    assert_eq!(version_line(&base).unwrap(), "kubernetes: 1.37.9");
    assert!(server.join().unwrap()[0].starts_with("GET /release/stable-1.37.txt "));

    // Nothing listens there now.
    assert_eq!(version_line(&base).unwrap(), "kubernetes: 1.37.2");
}
