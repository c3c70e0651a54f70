use std::fs;
use std::io::Write as _;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{Child, Command, Stdio};

use regent_store as store;
use regent_testing::{TempDir, assert_contains, skipped, write_file};

use super::*;
use crate::node::NodeFile;
use crate::provider::Boot;
use crate::provider::machines::pack::pack;
use crate::testing::eval;

/// The content of an image's file. It exceeds a pipe's buffer, so the receiver has started to unpack when the write
/// returns.
fn file() -> Vec<u8> {
    vec![7; 300_000]
}

/// Starts to receive an image, and writes the first part of its stream.
fn begin(home: &Utf8Path, form: &str, stream: &[u8]) -> Child {
    let receive = format!("home={home}; receive image '{form}'");
    let mut taking = eval(SCRIPT, &receive)
        .stdin(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    // A receiver that rejects the image need not read to the end.
    let _ = taking.stdin.as_mut().unwrap().write_all(stream);
    taking
}

/// Writes the rest, and returns whether the image was installed.
fn is_taken(home: &Utf8Path, mut taking: Child, rest: &[u8]) -> bool {
    let _ = taking.stdin.take().unwrap().write_all(rest);
    let taken = taking.wait().unwrap().success();
    let there = fs::read(home.join("images/image/bin/sh"));
    assert_eq!(taken, there.is_ok_and(|there| there == file()));
    taken
}

/// If `up` is killed during a transfer, the partial image must not count as complete.
#[test]
fn an_image_is_installed_atomically() {
    let scratch: &Utf8Path = &TempDir::new();
    let image = scratch.join("store/image");
    write_file(image.join("bin/sh"), file());
    let taken = |home: &str, form: &str, stream: &[u8]| {
        let home = scratch.join(home);
        is_taken(&home, begin(&home, form, stream), &[])
    };

    let plain = store::archive(&image).output().unwrap().stdout;
    let last = plain.windows(7).position(|name| name == b".whole/");
    let (most, last) = plain.split_at(last.unwrap());
    assert!(!taken("cut", "", most));
    assert!(taken("plain", "", &plain));

    // The next `up` may start before the server notices that the first sender is gone, and must not lose its transfer.
    let home = scratch.join("again");
    let [gone, next] = [(); 2].map(|()| begin(&home, "", most));
    assert!(!is_taken(&home, gone, &[]));
    assert!(is_taken(&home, next, last));
    assert_eq!(fs::read_dir(home.join("images")).unwrap().count(), 1);

    let Ok(packed) = store::packed(&image) else {
        return skipped::because("needs zstd");
    };
    let mut packed = fs::read(packed).unwrap();
    assert!(taken("packed", "packed", &packed));
    // Damage the checksum, which comes last.
    *packed.last_mut().unwrap() ^= 1;
    assert!(!taken("damaged", "packed", &packed));
}

/// `up --renew` needs to know the image of a node on a server.
#[test]
fn a_node_reports_its_image() {
    let home: &Utf8Path = &TempDir::new();
    // Pretend that the server's settings are already saved.
    for name in ["sysctl", "tables", "chains"] {
        fs::write(home.join(name), "").unwrap();
    }
    let call = |function: &str| {
        // Stub the commands that would change this host.
        let own =
            r#"systemctl() { :; }; sync() { :; }; mv() { [ "$1" = unit ] || command mv "$@"; }"#;
        let script = format!("home={home}; node={home}/node; {own}; {function}");
        eval(SCRIPT, &script)
    };
    let boot = Boot::Container {
        root: "/store/root".into(),
        containerd: None,
    };
    let settings = [
        ("images", String::new()),
        ("boot.json", serde_json::to_string(&boot).unwrap()),
    ];
    let unit = NodeFile {
        path: "/etc/systemd/system/any.service".into(),
        mode: 0o644,
        content: Vec::new(),
    };
    let mut making = call("make ''").stdin(Stdio::piped()).spawn().unwrap();
    pack(making.stdin.take().unwrap(), &settings, &[unit]).unwrap();
    assert!(making.wait().unwrap().success());
    let boots = || {
        let output = call("boots").output().unwrap();
        assert!(output.status.success());
        serde_json::from_slice::<Boot>(&output.stdout).ok()
    };
    assert_eq!(boots(), Some(boot));
    // An older node has no such file.
    fs::remove_file(home.join("node/boot.json")).unwrap();
    assert_eq!(boots(), None);
}

/// Calls functions of the script, confined to `home`. Returns their output and the arguments of `systemctl`.
fn calls(home: &Utf8Path, functions: &str) -> String {
    let within = format!(
        "home={home} node={home}/node kubernetes={home}/kubernetes unit=nobodys.service
        systemctl() {{ echo \"$@\"; }}; clear_groups() {{ :; }}; rmdir() {{ :; }}; {functions}"
    );
    let output = eval(SCRIPT, &within).output().unwrap();
    assert!(output.status.success(), "{functions}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// A sweep must also remove set-aside disks, or the server would still count as another cluster's.
#[test]
fn a_sweep_removes_set_aside_disks() {
    let scratch = TempDir::new();
    let home = scratch.join("home");
    fs::create_dir_all(home.join("set-aside-20270101T000000")).unwrap();
    fs::write(home.join("owner"), "other/m1\n").unwrap();
    calls(&home, "remove");
    assert_eq!(calls(&home, "state"), "other/m1 undefined\n");
    let output = calls(&home, "sweep");
    assert!(!home.exists());
    // The unit refuses to stop until its file is removed and reloaded.
    let (_, then) = output.split_once("daemon-reload\n").unwrap();
    assert!(then.starts_with("stop nobodys.service\n"), "{output}");
}

/// A receiver outlives a killed `up`, and would write into the directory that `down` removes.
#[test]
fn a_sweep_ends_a_receiver() {
    let scratch: &Utf8Path = &TempDir::new();
    let (image, home) = (scratch.join("image"), scratch.join("home"));
    write_file(image.join("file"), file());
    let stream = store::archive(&image).output().unwrap().stdout;
    let script = SCRIPT.replace("home=/var/lib/regent-node", &format!("home={home}"));
    let mut receiver = Command::new("sh")
        .args(["-c", &with_arguments(&script, "receive image ''")])
        .stdin(Stdio::piped())
        .stderr(Stdio::null())
        .process_group(0)
        .spawn()
        .unwrap();
    let input = receiver.stdin.as_mut().unwrap();
    input.write_all(&stream[..200_000]).unwrap();

    calls(&home, "sweep");
    assert_eq!(receiver.wait().unwrap().signal(), Some(9));
    assert!(!home.exists());
}

/// An interrupted certificate renewal may have removed `kubelet.conf`. The server is still a node then.
#[test]
fn an_adopted_server_is_a_node_until_it_is_reset() {
    let home: &Utf8Path = &TempDir::new();
    fs::create_dir_all(home.join("kubernetes/pki")).unwrap();
    for left in ["kubernetes/kubelet.conf", "kubernetes/pki/ca.crt"] {
        fs::write(home.join(left), "").unwrap();
        let host = calls(home, "host");
        assert!(host.starts_with("nobody running "), "{left}: {host}");
        fs::remove_file(home.join(left)).unwrap();
    }
    assert_eq!(calls(home, "host"), "nobody undefined\n");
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

/// `regent down` must not hang on a pod whose files are on a lost server.
#[test]
fn an_unkillable_node_times_out() {
    let immortal = "alive() { first=1; }; kill() { :; }; freeze() { :; }; sleep() { :; }; end";
    let ended = Command::new("timeout")
        .args(["30", "sh", "-c", SCRIPT, "sh", "eval", immortal])
        .output()
        .unwrap();
    let stderr = String::from_utf8(ended.stderr).unwrap();
    assert_eq!(ended.status.code(), Some(1), "{stderr}");
    assert_contains(&stderr, "does not end");
}

/// The `br_netfilter` that a node loaded must not keep sending the server's VM traffic through its firewall.
#[test]
fn bridges_are_not_filtered_after_a_node_if_they_were_not_before() {
    let home: &Utf8Path = &TempDir::new();
    let life = "net=$home/net; filters=$net/bridge/bridge-nf-call-iptables
        mkdir -p $net/ipv4; echo 0 >$net/ipv4/ip_forward; settings >$home/sysctl
        mkdir $net/bridge; echo 1 >$filters; restore_settings >/dev/null; cat $filters";
    assert_eq!(calls(home, life), "0\n");
}
