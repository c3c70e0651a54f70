//! Finds the cause in the log of a failed kubeadm run, and keeps the whole log.

use std::fs::OpenOptions;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;

use camino::Utf8Path;
use regent_model::text::printable;

/// The most characters of one line that an error shows.
const LINE: usize = 300;

/// The most lines that an error shows of a log without failed preflight checks.
const LINES: usize = 3;

/// The size from which the file of failures is emptied.
const MAX_FILE: u64 = 1 << 20;

/// The beginnings of the names of kubeadm's preflight checks, each with its fix.
const FIXES: [(&str, &str); 5] = [
    (
        "ImagePull",
        "let the node reach the registry, or list an archive of the images under `images` in cluster.yaml",
    ),
    ("Port-", "stop the program that listens on that port"),
    ("FileExisting-", "install that program on the node"),
    ("FileAvailable-", "move that file away"),
    ("DirAvailable-", "move the contents of that directory away"),
];

/// Returns the lines that name the cause: each failed preflight check once with its fix, or else the last error.
pub(super) fn cause(log: &str) -> String {
    let lines = log.lines().map(str::trim);
    let lines: Vec<_> = lines
        .filter(|it| !it.is_empty() && !it.starts_with("To see the stack trace"))
        .collect();
    let mut checks: Vec<(&str, &str, usize)> = Vec::new();
    for (check, message) in lines
        .iter()
        .filter_map(|it| it.strip_prefix("[ERROR ")?.split_once("]: "))
    {
        match checks.iter_mut().find(|(known, ..)| *known == check) {
            Some((.., more)) => *more += 1,
            None => checks.push((check, message, 0)),
        }
    }
    if !checks.is_empty() {
        return checks.into_iter().map(failed_check).collect();
    }
    let error = lines.iter().rposition(|it| it.starts_with("error"));
    let last = lines.iter().enumerate();
    let last = last
        .filter(|(at, _)| Some(*at) == error || (Some(*at) > error && at + LINES >= lines.len()));
    last.map(|(_, line)| printable(line, LINE) + "\n").collect()
}

fn failed_check((check, message, more): (&str, &str, usize)) -> String {
    let mut line = printable(message, LINE);
    if more > 0 {
        line += &format!(" (and {more} more like it)");
    }
    match FIXES.iter().find(|(name, _)| check.starts_with(name)) {
        Some((_, fix)) => format!("{line}\n{fix}, then run `regent up` to resume\n"),
        None => line + "\n",
    }
}

/// Appends a log to the file at `path`, under a heading.
pub(super) fn keep(path: &Utf8Path, heading: &str, log: &str) -> io::Result<()> {
    let mut file = OpenOptions::new()
        .append(true)
        .create(true)
        .mode(0o600)
        .open(path)?;
    if file.metadata()?.len() > MAX_FILE {
        file.set_len(0)?;
    }
    let now = jiff::Timestamp::now();
    file.write_all(format!("== {now:.0} {heading}\n{log}\n").as_bytes())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_check_that_fails_for_many_images_is_named_once_with_its_fix() {
        let noise = "rpc error: code = Unknown ".repeat(30);
        let failed =
            |image| format!("\t[ERROR ImagePull]: failed to pull image {image}: {noise}\n");
        let log = format!(
            "[preflight] Running pre-flight checks\n{}error execution phase preflight\n",
            ["coredns", "pause", "etcd"].map(failed).concat()
        );
        let cause = cause(&log);
        let [problem, fix] = cause.lines().collect::<Vec<_>>()[..] else {
            panic!("{cause}");
        };
        assert!(
            problem.starts_with("failed to pull image coredns"),
            "{problem}"
        );
        assert!(problem.ends_with("… (and 2 more like it)"), "{problem}");
        assert!(fix.contains("under `images`"), "{fix}");
    }

    #[test]
    fn other_failures_show_the_last_error_or_the_last_lines() {
        let log = "error: retrying\n[etcd] Waiting\nerror execution phase etcd: timeout\n\nTo see the stack trace of this error\n";
        assert_eq!(cause(log), "error execution phase etcd: timeout\n");
        assert_eq!(cause("error: a\nb\nc\nd\ne\n"), "error: a\nc\nd\ne\n");
        assert_eq!(cause("a\nb\nc\nd\n"), "b\nc\nd\n");
    }

    #[test]
    fn logs_are_appended_until_the_file_is_large() {
        let scratch = tempfile::tempdir().unwrap();
        let path = Utf8Path::from_path(scratch.path())
            .unwrap()
            .join("failures.log");
        let read = || std::fs::read_to_string(&path).unwrap();
        keep(&path, "m2: kubeadm join", "first").unwrap();
        keep(&path, "m3: kubeadm join", &"x".repeat(1 << 20)).unwrap();
        assert!(read().contains(" m2: kubeadm join\nfirst\n"));
        keep(&path, "w1: kubeadm join", "last").unwrap();
        assert_eq!(read().lines().count(), 2);
    }

    proptest! {
        #![proptest_config(regent_testing::seeded(72))]
        #[test]
        fn a_cause_is_short_and_has_no_control_characters(log in "((error|\\[ERROR A\\]: )?(?s:.){0,500}\n){0,6}") {
            let cause = cause(&log);
            prop_assert!(cause.chars().count() <= (LINES + 1) * (LINE + 1));
            prop_assert!(cause.chars().all(|it| it == '\n' || !it.is_control()));
        }
    }
}
