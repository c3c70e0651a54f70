use std::fs;
use std::io::Write as _;
use std::process::{Child, Command, Stdio};

use super::*;
use crate::infra::node::NodeFile;
use crate::infra::provider::Boot;
use crate::infra::provider::machines::pack::pack;
use crate::{skipped, store};

/// A file of an image: more than a pipe holds, so who was given it has begun to unpack.
fn file() -> Vec<u8> {
    vec![7; 300_000]
}

/// Has a machine take an image, and gives it what comes first.
fn begin(home: &Utf8Path, form: &str, stream: &[u8]) -> Child {
    let receive = format!("home={home}; receive image '{form}'");
    let mut taking = Command::new("sh")
        .args(["-c", SCRIPT, "sh", "eval", &receive])
        .stdin(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    // Who refuses it need not read to the end.
    let _ = taking.stdin.as_mut().unwrap().write_all(stream);
    taking
}

/// Gives it the rest; whether it has the image then.
fn is_taken(home: &Utf8Path, mut taking: Child, rest: &[u8]) -> bool {
    let _ = taking.stdin.take().unwrap().write_all(rest);
    let taken = taking.wait().unwrap().success();
    let there = fs::read(home.join("images/image/bin/sh"));
    assert_eq!(taken, there.is_ok_and(|there| there == file()));
    taken
}

/// Where `up` was killed as it sent an image, what had come by then could be taken for all of it.
#[test]
fn an_image_is_taken_whole_or_not_at_all() {
    let scratch = tempfile::tempdir().unwrap();
    let scratch = Utf8Path::from_path(scratch.path()).unwrap();
    let image = scratch.join("store/image");
    fs::create_dir_all(image.join("bin")).unwrap();
    fs::write(image.join("bin/sh"), file()).unwrap();
    let taken = |home: &str, form: &str, stream: &[u8]| {
        let home = scratch.join(home);
        is_taken(&home, begin(&home, form, stream), &[])
    };

    let plain = store::archive(&image).output().unwrap().stdout;
    let last = plain.windows(7).position(|name| name == b".whole/");
    let (most, last) = plain.split_at(last.unwrap());
    assert!(!taken("cut", "", most));
    assert!(taken("plain", "", &plain));

    // The next `up` came before the machine knew that the sender was gone, and lost what it had sent by then.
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
    // In its checksum, which comes behind all else.
    *packed.last_mut().unwrap() ^= 1;
    assert!(!taken("damaged", "packed", &packed));
}

/// Nobody knew it of a node on a server, and `up --renew` did nothing there.
#[test]
fn a_node_is_known_by_what_it_was_made_of() {
    let scratch = tempfile::tempdir().unwrap();
    let home = Utf8Path::from_path(scratch.path()).unwrap();
    // Noted of the machine already.
    for name in ["sysctl", "tables", "chains"] {
        fs::write(home.join(name), "").unwrap();
    }
    let call = |function: &str| {
        // What is the machine's own stays as it is.
        let own =
            r#"systemctl() { :; }; sync() { :; }; mv() { [ "$1" = unit ] || command mv "$@"; }"#;
        let script = format!("home={home}; node={home}/node; {own}; {function}");
        let mut shell = Command::new("sh");
        shell.args(["-c", SCRIPT, "sh", "eval", &script]);
        shell
    };
    let boot = Boot::Container {
        root: "/store/root".into(),
        containerd: None,
    };
    let told = [
        ("images", String::new()),
        ("boot.json", serde_json::to_string(&boot).unwrap()),
    ];
    let unit = NodeFile {
        path: "/etc/systemd/system/any.service".into(),
        mode: 0o644,
        content: Vec::new(),
    };
    let mut making = call("make ''").stdin(Stdio::piped()).spawn().unwrap();
    pack(making.stdin.take().unwrap(), &told, &[unit]).unwrap();
    assert!(making.wait().unwrap().success());
    let boots = || {
        let said = call("boots").output().unwrap();
        assert!(said.status.success());
        serde_json::from_slice::<Boot>(&said.stdout).ok()
    };
    assert_eq!(boots(), Some(boot));
    // One that was made before that was noted.
    fs::remove_file(home.join("node/boot.json")).unwrap();
    assert_eq!(boots(), None);
}

/// Calls functions of the script, which have nothing within reach but what is in `home`; what they and `systemctl` are told.
fn calls(home: &Utf8Path, functions: &str) -> String {
    let within = format!(
        "home={home} node={home}/node kubernetes={home}/kubernetes unit=nobodys.service
        systemctl() {{ echo \"$@\"; }}; clear_groups() {{ :; }}; rmdir() {{ :; }}; {functions}"
    );
    let mut shell = Command::new("sh");
    let output = shell.args(["-c", SCRIPT, "sh", "eval", &within]).output();
    let output = output.unwrap();
    assert!(output.status.success(), "{functions}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Somebody was told to remove another cluster's node, did so, and was told it again: what was set aside of it was still there.
#[test]
fn what_was_set_aside_goes_with_all_else() {
    let scratch = tempfile::tempdir().unwrap();
    let home = Utf8Path::from_path(scratch.path()).unwrap().join("home");
    fs::create_dir_all(home.join("set-aside-20270101T000000")).unwrap();
    fs::write(home.join("owner"), "other/m1\n").unwrap();
    calls(&home, "remove");
    assert_eq!(calls(&home, "state"), "other/m1 undefined\n");
    let told = calls(&home, "sweep");
    assert!(!home.exists());
    // The unit refuses to be stopped for as long as its file says so.
    let (_, then) = told.split_once("daemon-reload\n").unwrap();
    assert!(then.starts_with("stop nobodys.service\n"), "{told}");
}

/// Who was killed as he renewed its certificates had taken the first of these files away, and `up` found the node in no cluster any more.
#[test]
fn a_node_of_somebody_s_is_one_until_it_is_reset() {
    let scratch = tempfile::tempdir().unwrap();
    let home = Utf8Path::from_path(scratch.path()).unwrap();
    fs::create_dir_all(home.join("kubernetes/pki")).unwrap();
    for left in ["kubernetes/kubelet.conf", "kubernetes/pki/ca.crt"] {
        fs::write(home.join(left), "").unwrap();
        let host = calls(home, "host");
        assert!(host.starts_with("nobody running "), "{left}: {host}");
        fs::remove_file(home.join(left)).unwrap();
    }
    assert_eq!(calls(home, "host"), "nobody undefined\n");
}

/// A server whose disk was full had `up` fail with thousands of lines.
#[test]
fn of_many_complaints_the_first_are_told() {
    let all = "tar: ./a: Cannot write: No space left on device\n".repeat(5000);
    let mut stderr = all.as_bytes();
    assert_eq!(first_error_lines(&mut stderr).lines().count(), 10);
    assert!(stderr.is_empty());
    assert_eq!(first_error_lines(&b"one\ntwo\n"[..]), "one\ntwo");
}

/// `regent down` waited for ever where a pod's files were on a machine that was gone.
#[test]
fn who_cannot_die_is_not_waited_for_for_ever() {
    let immortal = "alive() { first=1; }; kill() { :; }; freeze() { :; }; sleep() { :; }; end";
    let ended = Command::new("timeout")
        .args(["30", "sh", "-c", SCRIPT, "sh", "eval", immortal])
        .output()
        .unwrap();
    let said = String::from_utf8(ended.stderr).unwrap();
    assert_eq!(ended.status.code(), Some(1), "{said}");
    assert!(said.contains("does not end"), "{said}");
}

/// The module that the node had loaded went on handing a server's virtual machines to its firewall.
#[test]
fn bridges_are_not_filtered_after_a_node_if_they_were_not_before() {
    let scratch = tempfile::tempdir().unwrap();
    let home = Utf8Path::from_path(scratch.path()).unwrap();
    let life = "net=$home/net; filters=$net/bridge/bridge-nf-call-iptables
        mkdir -p $net/ipv4; echo 0 >$net/ipv4/ip_forward; settings >$home/sysctl
        mkdir $net/bridge; echo 1 >$filters; restore_settings >/dev/null; cat $filters";
    assert_eq!(calls(home, life), "0\n");
}
