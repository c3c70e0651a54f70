//! The first commands of a new user: `regent init` and `regent plan`.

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

#[test]
fn plan_names_a_missing_ca_file() {
    let scratch = tempfile::tempdir().unwrap();
    let file = "apiVersion: regent/v1\nname: a\nregistries: {r.example: {ca: nosuch.pem}}\n";
    std::fs::write(scratch.path().join("cluster.yaml"), file).unwrap();
    let mut plan = Command::cargo_bin("regent").unwrap();
    plan.env_clear()
        .env("REGENT_STATE", scratch.path().join("state"));
    let refused = plan.current_dir(&scratch).arg("plan").assert().code(2);
    let said = String::from_utf8_lossy(&refused.get_output().stderr);
    assert!(said.contains("cannot read nosuch.pem"), "{said}");
}
