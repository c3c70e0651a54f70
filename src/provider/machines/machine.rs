//! One machine, worked on by a script that is its whole interface. Everything here blocks.

use std::fs::Permissions;
use std::io::{self, BufRead as _, BufReader, Read};
use std::os::unix::fs::PermissionsExt as _;
use std::process::{ChildStdin, Stdio};
use std::sync::atomic::AtomicBool;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use camino::Utf8Path;

use super::{DomainState, ProviderError};
use crate::host::network;
use crate::lab::{Login, Order, RemoteError, Ssh, as_root, root_shell};
use crate::name::LabId;
use crate::node::{KeyPair, quoted};
use crate::sha256::Sha256;
use crate::spec::MachineAddress;

type Result<T> = std::result::Result<T, ProviderError>;

/// What is done there.
pub(super) const SCRIPT: &str = include_str!("node.sh");

/// Who could not be reached is not tried again so soon.
const PAUSE: Duration = Duration::from_secs(10);

/// A machine that exists.
#[derive(Debug)]
pub(in crate::provider) struct Machine {
    login: Login,
    /// Whether somebody else has set it up as the node.
    pub(super) adopted: bool,
    /// Whether the node that it is has turned out to be another cluster's.
    pub(super) disowned: AtomicBool,
    shell: Mutex<Shell>,
}

/// The shell there.
enum Shell {
    /// Nobody has logged in yet.
    None,
    Open {
        ssh: Ssh,
        /// Who goes by its connection: a login costs both ends a sixth of a second, and one `up` would need four for each machine.
        beside: Box<Login>,
        /// Where it complains, and is found by those.
        _directory: tempfile::TempDir,
    },
    /// Since when, and why not.
    Unreached(Instant, String),
}

impl std::fmt::Debug for Shell {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Shell")
    }
}

/// What there is of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Seen {
    /// Whose it is.
    pub(super) owner: String,
    pub(super) state: DomainState,
    /// What tells this boot from the next.
    pub(super) boot: Option<String>,
}

impl Machine {
    pub(in crate::provider) fn new(address: &MachineAddress, adopted: bool) -> Self {
        Self {
            login: Login::from(address),
            adopted,
            disowned: AtomicBool::new(false),
            shell: Mutex::new(Shell::None),
        }
    }

    /// Calls a function of the script; what it said.
    pub(super) fn call(&self, doing: &'static str, function: &str) -> Result<String> {
        let mut shell = self.shell.lock().unwrap_or_else(PoisonError::into_inner);
        if let Shell::Unreached(since, said) = &*shell
            && since.elapsed() < PAUSE
        {
            let error = RemoteError::Login {
                host: self.login.host().to_owned(),
                said: said.clone(),
                attempt: self.login.attempt(),
            };
            return Err(error.into());
        }
        if !matches!(*shell, Shell::Open { .. }) {
            match self.log_in() {
                Ok(open) => *shell = open,
                Err(error) => {
                    let said = match &error {
                        ProviderError::Remote(RemoteError::Login { said, .. }) => said.clone(),
                        other => other.to_string(),
                    };
                    *shell = Shell::Unreached(Instant::now(), said);
                    return Err(error);
                }
            }
        }
        match &*shell {
            Shell::Open { ssh, .. } => Ok(ssh.run(doing, &format!("set -- {function}\n{SCRIPT}"))?),
            Shell::None | Shell::Unreached(..) => Err(ProviderError::Dropped),
        }
    }

    fn log_in(&self) -> Result<Shell> {
        let host = self.login.host();
        let unmade = || ProviderError::io(&host, "making", "a directory for ssh".into());
        let mut private = tempfile::Builder::new();
        private.permissions(Permissions::from_mode(0o700));
        let directory = private.tempdir().map_err(unmade())?;
        let path = <&Utf8Path>::try_from(directory.path());
        let path = path.map_err(|error| unmade()(error.into_io_error()))?;
        let (login, beside) = self.login.shared(path);
        let order = Order {
            login,
            shell: Some(root_shell()),
            forwards: Vec::new(),
            log: path.join("log"),
        };
        Ok(Shell::Open {
            ssh: Ssh::start(order)?,
            beside: Box::new(beside),
            _directory: directory,
        })
    }

    /// Calls a function of the script that reads what `input` writes. It takes as long as that.
    pub(super) fn send(
        &self,
        doing: &'static str,
        function: &[&str],
        input: impl FnOnce(ChildStdin) -> io::Result<()>,
    ) -> Result<()> {
        let call = as_root(&format!(r#"sh -c "$script" sh {}"#, quoted(function)));
        let there = format!("script={}; {call}", quoted([SCRIPT]));
        let failed = |said: String| {
            let host = self.login.host().to_owned();
            ProviderError::from(RemoteError::Refused { host, doing, said })
        };
        let mut command = match &*self.shell.lock().unwrap_or_else(PoisonError::into_inner) {
            Shell::Open { beside, .. } => beside.command(&[], &there),
            Shell::None | Shell::Unreached(..) => self.login.command(&[], &there),
        };
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::piped());
        // In the lab's network its machine may be reached, but no jump host.
        let begun = network::outside(|| command.spawn());
        let mut child = begun.map_err(|error| failed(error.to_string()))?;
        let (stdin, stderr) = (child.stdin.take(), child.stderr.take());
        let (fed, said) = std::thread::scope(|scope| {
            // Meanwhile: who is not heard reads no more.
            let said = scope.spawn(|| stderr.map(complaint).unwrap_or_default());
            let fed = stdin.map_or(Ok(()), input);
            (fed, said.join().unwrap_or_default())
        });
        let ended = child.wait().map_err(|error| failed(error.to_string()))?;
        match (ended.success(), fed) {
            (true, Ok(())) => Ok(()),
            (true, Err(error)) => Err(failed(error.to_string())),
            (false, _) => Err(failed(said.trim().to_owned())),
        }
    }

    /// Looks at what there is of a node.
    pub(super) fn look(&self) -> Result<Seen> {
        let function = if self.adopted { "host" } else { "state" };
        let said = self.call("looking at its node", function)?;
        let mut words = said.split_whitespace();
        let owner = words.next().unwrap_or_default().to_owned();
        let state = match words.next() {
            Some("undefined") => DomainState::Undefined,
            Some("off") => DomainState::Off,
            Some("paused") => DomainState::Paused,
            Some("running") => DomainState::Running,
            _ => {
                return Err(RemoteError::Refused {
                    host: self.login.host().to_owned(),
                    doing: "looking at its node",
                    said: said.trim().to_owned(),
                }
                .into());
            }
        };
        let boot = words.next().map(str::to_owned);
        Ok(Seen { owner, state, boot })
    }
}

/// The first lines of what a machine complains of, which is read to its end: whose disk is full does so for each file of an image.
fn complaint(stderr: impl Read) -> String {
    let mut lines = BufReader::new(stderr).lines().map_while(io::Result::ok);
    let first: Vec<_> = lines.by_ref().take(10).collect();
    lines.for_each(drop);
    first.join("\n")
}

/// What a machine says of its owner that has nothing of regent's.
pub(super) const NOBODY: &str = "nobody";

/// The owner that a node's machine has on record.
pub(super) fn owner(lab: &LabId, node: &crate::name::NodeName) -> String {
    format!("{}/{node}", lab.as_str())
}

/// The words of a command whose standard input and output are an SSH server's in the node on a machine.
pub(crate) fn way_in(machine: &MachineAddress) -> Vec<String> {
    let there = as_root("sh /var/lib/regent-node/node/node.sh enter");
    Login::from(machine).words(&[], &there)
}

/// What begins an SSH server for one connection on a machine, with keys that are told it first, which are gone with the next boot.
const SERVE: &str = r#"umask 077
keys=/run/regent/ssh-$1
mkdir -p $keys /run/sshd
new=$(mktemp -d $keys/XXXXXX)
head -c "$2" >$new/host
head -c "$3" >$new/authorized
mv -f $new/host $new/authorized $keys
rmdir $new
exec /usr/sbin/sshd -i -f /dev/null -h $keys/host -o AuthorizedKeysFile=$keys/authorized -o StrictModes=no -o PermitRootLogin=yes \
    -o UsePAM=yes -o UseDNS=no -o PidFile=none"#;

/// The same of a machine that somebody else has set up as the node, and what that command is told before the connection begins: the key by
/// which it is known, and whom it lets in.
pub(crate) fn way_to_host(
    machine: &MachineAddress,
    host: &KeyPair,
    client: &KeyPair,
) -> (Vec<String>, Vec<u8>) {
    let [private, public] = [&host.private, &client.public].map(|key| format!("{}\n", key.trim()));
    // Whoever else works on this cluster has other keys.
    let whose = &Sha256::of(public.as_bytes()).to_string()[..16];
    let (private_length, public_length) = (private.len().to_string(), public.len().to_string());
    let words = [
        "sh",
        "-c",
        SERVE,
        "sh",
        whose,
        &private_length,
        &public_length,
    ];
    let words = Login::from(machine).words(&[], &as_root(&quoted(words)));
    (words, [private, public].concat().into_bytes())
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::io::Write as _;
    use std::process::{Child, Command};

    use super::*;
    use crate::node::NodeFile;
    use crate::provider::Boot;
    use crate::provider::machines::pack::pack;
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
            let own = r#"systemctl() { :; }; sync() { :; }; mv() { [ "$1" = unit ] || command mv "$@"; }"#;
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
        assert_eq!(complaint(&mut stderr).lines().count(), 10);
        assert!(stderr.is_empty());
        assert_eq!(complaint(&b"one\ntwo\n"[..]), "one\ntwo");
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
}
