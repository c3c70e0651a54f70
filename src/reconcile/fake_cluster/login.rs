//! The long-running shell that executes an in-memory node's commands. It forks for each one, because entering the
//! node's namespaces and starting a new shell would cost more than most commands do.

use std::collections::BTreeMap;
use std::fs;
use std::process::Stdio;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::SystemTime;

use camino::Utf8PathBuf;
use regent_testing::sshd::Output;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{ChildStdin, Command};
use tokio::sync::{Mutex, watch};

/// A node's shell. It exits when this is dropped, and commands that it has started keep running.
pub(super) struct Login {
    numbers: Mutex<ChildStdin>,
    /// The exit statuses of finished commands, by command number.
    ended: watch::Receiver<BTreeMap<usize, u32>>,
    /// The node's `/tmp`.
    files: Utf8PathBuf,
}

impl Login {
    /// Spawns `shell`, which must run `programs/login` in the node.
    pub(super) fn new(mut shell: Command, files: Utf8PathBuf) -> Self {
        let shell = shell.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut shell = shell.stderr(Stdio::null()).spawn().unwrap();
        let numbers = Mutex::new(shell.stdin.take().unwrap());
        let mut lines = BufReader::new(shell.stdout.take().unwrap()).lines();
        let (sender, ended) = watch::channel(BTreeMap::new());
        tokio::spawn(async move {
            while let Ok(Some(line)) = lines.next_line().await {
                let (number, status) = line.split_once(' ').unwrap();
                sender.send_modify(|ended: &mut BTreeMap<usize, u32>| {
                    ended.insert(number.parse().unwrap(), status.parse().unwrap());
                });
            }
            let _ = shell.wait().await;
        });
        Self {
            numbers,
            ended,
            files,
        }
    }

    /// Runs a command line and waits for it.
    pub(super) async fn run(&self, line: &str, input: Vec<u8>) -> Output {
        static COMMANDS: AtomicUsize = AtomicUsize::new(0);
        let number = COMMANDS.fetch_add(1, Ordering::Relaxed);
        let file = self.files.join(number.to_string());
        let [read, stdout, errors] = ["in", "out", "err"].map(|kind| file.with_extension(kind));
        let (script, input) = match (line, line.strip_prefix("sh -eu -c ")) {
            ("sh -eu", _) => (input, Vec::new()),
            // This gets a process of its own, because such a script may rely on its process ID.
            (_, Some(words)) => (format!("exec sh -eu /opt/given {words}").into(), input),
            _ => (format!("exec {line}").into(), input),
        };
        let text = String::from_utf8_lossy(&script);
        let plain = match text.contains("exec ") || text.contains("trap ") {
            true => "",
            false => "plain",
        };
        fs::write(&file, &script).unwrap();
        fs::write(&read, input).unwrap();
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
        let now = now.unwrap();
        let (seconds, rest) = (now.as_secs(), now.subsec_nanos());
        let request = format!("{number} {seconds}.{rest:09} {plain}\n");
        let mut numbers = self.numbers.lock().await;
        numbers.write_all(request.as_bytes()).await.unwrap();
        drop(numbers);
        let mut ended = self.ended.clone();
        let status = ended.wait_for(|ended| ended.contains_key(&number)).await;
        let status = status.unwrap()[&number];
        let output = Output {
            status,
            stdout: fs::read(&stdout).unwrap(),
            stderr: fs::read(&errors).unwrap(),
        };
        for file in [file, read, stdout, errors] {
            fs::remove_file(file).unwrap();
        }
        output
    }
}
