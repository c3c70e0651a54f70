use std::process::Command;

use proptest::collection::vec;
use proptest::prelude::*;
use regent_model::program;
use regent_testing::skipped;

use super::*;
use crate::node::quoted;

fn stdout_of(received: &str) -> (Option<u32>, String) {
    let marker = "mark".to_owned();
    let mut stream = Frame { marker }.capture().stdout;
    stream.feed(received.as_bytes());
    (stream.status, String::from_utf8(stream.bytes).unwrap())
}

#[test]
fn output_is_complete_only_with_its_end_marker() {
    let after_start = |rest: &str| stdout_of(&format!("noise\nmark start\n{rest}"));
    assert_eq!(
        after_start("one\ntwo\n\nmark end 0\n"),
        (Some(0), "one\ntwo\n".to_owned())
    );
    assert_eq!(after_start("\nmark end 3\n"), (Some(3), String::new()));
    assert_eq!(after_start("one\nmark").0, None);
    assert_eq!(after_start("one\nmark end 1").0, None);
    assert_eq!(after_start("one\nmark end 0 \ntwo\n").0, None);
    assert_eq!(stdout_of("\nmark end 0\n").0, None);
}

#[test]
fn endless_login_output_takes_bounded_memory() {
    let (_, kept) = stdout_of(&"noise".repeat(100_000));
    assert_eq!(kept.len(), NOISE_KEPT);
}

#[test]
fn a_reason_keeps_causes_and_drops_banners_and_escape_codes() {
    let stderr = "Welcome\r\nLoad key \"k\": invalid format\n\x1b[1;31mdenied\x1b[0m\x07\n\n";
    assert_eq!(
        reason(stderr.as_bytes()).unwrap(),
        "Load key \"k\": invalid format denied"
    );
    assert_eq!(reason(b"\n\x1b[0m"), None);
}

#[test]
fn every_shell_passes_every_character_on() {
    let text: String = ('\x01'..='\u{17f}').collect();
    let text = format!(r"{text} \\ \' '' !! !$ \0101 \c %s ~ {{a,b}} $(id) …");
    let line = for_login_shell(&quoted(["printf", "%s", &text]));
    let home = tempfile::tempdir().unwrap();
    for shell in ["sh", "bash", "zsh", "fish", "tcsh"] {
        let Some(path) = program::find(shell) else {
            skipped::because(&format!("needs {shell}"));
            continue;
        };
        let mut command = Command::new(path);
        let output = command.args(["-c", &line]).env("HOME", home.path());
        let output = output.output().unwrap();
        assert_eq!(output.stdout, text.as_bytes(), "{shell}: {output:?}");
    }
}

fn bytes() -> impl Strategy<Value = Vec<u8>> {
    vec(prop_oneof![Just(b'\n'), any::<u8>()], 0..200)
}

proptest! {
    #![proptest_config(regent_testing::seeded(32))]

    #[test]
    fn output_survives_any_noise_and_any_chunking(
        before in bytes(), output in bytes(), after in bytes(), status in 0..256_u32, chunk in 1..64_usize,
    ) {
        let frame = Frame::new();
        let start = format!("\n{}\n", frame.start_line()).into_bytes();
        let end = format!("\n{} end {status}\n", frame.marker).into_bytes();
        let mut stream = frame.capture().stdout;
        for chunk in [before, start, output.clone(), end, after].concat().chunks(chunk) {
            stream.feed(chunk);
        }
        prop_assert_eq!((stream.status, stream.bytes), (Some(status), output));
    }

    #[test]
    fn output_can_be_taken_while_it_arrives(noise in bytes(), lines in vec(bytes(), 0..12), chunk in 1..400_usize) {
        let (frame, output) = (Frame::new(), lines.concat());
        let start = format!("\n{}\n", frame.start_line()).into_bytes();
        let end = format!("\n{} end 0\n", frame.marker).into_bytes();
        let (mut stream, mut taken) = (frame.capture().stdout, Vec::new());
        for chunk in [noise.repeat(3), start, output.clone(), end].concat().chunks(chunk) {
            stream.feed(chunk);
            taken.extend(stream.take_settled());
        }
        prop_assert!(stream.bytes.len() <= 256);
        prop_assert_eq!((stream.status, [taken, stream.bytes].concat()), (Some(0), output));
    }

    #[test]
    fn a_reason_has_no_control_characters(stream in bytes()) {
        let reason = reason(&stream).unwrap_or_default();
        prop_assert!(reason.chars().all(|c| c == '\t' || !c.is_control()));
    }
}
