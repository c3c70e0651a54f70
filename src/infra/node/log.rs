//! The debug log of remote commands, which `--verbose` and `REGENT_LOG` show.
//!
//! A line has the host, a title, the duration and the result. It never has a command's input or output, and
//! [`title`] drops its arguments, because all three may hold tokens, keys or kubeadm's configuration.

use std::fmt::Display;
use std::time::Instant;

/// Programs whose subcommand is part of the title.
const WITH_SUBCOMMAND: [&str; 5] = ["crictl", "etcdctl", "kubeadm", "kubectl", "systemctl"];

/// Times one remote command and logs it on drop, so that a cancelled command is logged too.
pub(crate) struct CommandLog {
    host: String,
    title: String,
    started: Instant,
    result: String,
}

impl CommandLog {
    /// Starts the clock. `title` must hold no secret: pass a fixed phrase, a path, or the result of [`title`].
    pub(crate) fn start(host: &str, title: &str) -> Self {
        Self {
            host: host.to_owned(),
            title: title.to_owned(),
            started: Instant::now(),
            result: "was cancelled".to_owned(),
        }
    }

    /// Logs the exit status.
    pub(crate) fn exited(self, status: u32) {
        self.failed(format_args!("exited with status {status}"));
    }

    /// Logs why there is no exit status. `reason` must not quote the command's output.
    pub(crate) fn failed(mut self, reason: impl Display) {
        self.result = reason.to_string();
    }
}

impl Drop for CommandLog {
    fn drop(&mut self) {
        let seconds = self.started.elapsed().as_secs_f64();
        let (host, title, result) = (&self.host, &self.title, &self.result);
        tracing::debug!("{host}: `{title}` {result} ({seconds:.3} s)");
    }
}

/// Names shell text without its arguments: by its first script file, else by its first program, else as `script`.
pub(crate) fn title(text: &str) -> String {
    let is_plain = |word: &&str| {
        let plain = |c: char| c.is_ascii_alphanumeric() || "-_./".contains(c);
        word.chars().all(plain)
    };
    // `ScriptFile::with` names the file in a no-op command.
    let mut files = text.lines().filter_map(|line| line.strip_prefix(": "));
    if let Some(file) = files.find(|file| file.ends_with(".sh") && is_plain(file)) {
        return file.to_owned();
    }
    let mut lines = text.lines().map(str::trim);
    let line = lines.find(|line| !line.is_empty() && !line.starts_with('#'));
    let mut words = line.unwrap_or_default().split_whitespace();
    let Some(program) = words.next().filter(is_plain) else {
        return "script".to_owned();
    };
    let is_subcommand = |word: &&str| word.chars().all(|c| c.is_ascii_lowercase());
    match words.next().filter(is_subcommand) {
        Some(subcommand) if WITH_SUBCOMMAND.contains(&program) => format!("{program} {subcommand}"),
        _ => program.to_owned(),
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::io::{Read as _, Seek as _};

    use tracing::Dispatch;
    use tracing::subscriber::NoSubscriber;

    use super::*;
    use crate::node::ScriptFile;

    /// Returns the lines that `work` logs on this thread, without their durations.
    pub(crate) async fn logged(work: impl Future<Output = ()>) -> Vec<String> {
        // With a single dispatcher, `tracing` lets a thread without a subscriber disable a call site for all threads.
        let _second = Dispatch::new(NoSubscriber::new());
        let mut file = tempfile::tempfile().unwrap();
        let subscriber = tracing_subscriber::fmt()
            .with_env_filter("regent=debug")
            .with_writer(file.try_clone().unwrap())
            .with_ansi(false)
            .with_level(false)
            .with_target(false)
            .without_time();
        let _default = tracing::subscriber::set_default(subscriber.finish());
        work.await;
        let mut text = String::new();
        file.rewind().unwrap();
        file.read_to_string(&mut text).unwrap();
        let without_duration = |line: &str| {
            let (message, seconds) = line.strip_suffix(" s)").unwrap().rsplit_once(" (").unwrap();
            seconds.parse::<f64>().unwrap();
            message.trim().to_owned()
        };
        text.lines().map(without_duration).collect()
    }

    #[test]
    fn a_title_has_no_arguments() {
        let file = ScriptFile {
            path: "scripts/join.sh",
            text: "true",
        };
        for (text, expected) in [
            (&*file.with_arguments(["secret"]), "join.sh"),
            (&format!("key=secret\n{}", file.plain()), "join.sh"),
            (
                "kubeadm join --token abcdef.0123456789abcdef",
                "kubeadm join",
            ),
            ("kubectl --token=secret get", "kubectl"),
            ("# why\n\n  echo secret", "echo"),
            ("token='a secret word' kubeadm join", "script"),
            ("cat >config <<END\ncertificateKey: secret\nEND", "cat"),
            ("", "script"),
        ] {
            assert_eq!(title(text), expected, "{text}");
        }
    }
}
