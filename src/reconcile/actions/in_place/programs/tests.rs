use std::fs;
use std::os::unix::fs::symlink;
use std::process::Command;

use camino::{Utf8Path, Utf8PathBuf};
use regent_infra::os;
use regent_model::program;

use super::{ACTIVATE, STAGE, TRY, kubelet_rejection};

const PROGRAMS: [&str; 3] = ["kubeadm", "kubectl", "kubelet"];

/// A directory with a `PATH` that has coreutils and Kubernetes' binaries, each of which holds only its version.
struct Server {
    root: Utf8PathBuf,
    _scratch: tempfile::TempDir,
}

impl Server {
    fn new(system: &str) -> Self {
        let scratch = tempfile::tempdir().unwrap();
        let root = Utf8Path::from_path(scratch.path()).unwrap().to_owned();
        for directory in ["bin", "lent"] {
            fs::create_dir(root.join(directory)).unwrap();
        }
        for tool in ["cp", "grep", "mv", "rm", "sed", "sha256sum", "sync"] {
            symlink(program::find(tool).unwrap(), root.join("bin").join(tool)).unwrap();
        }
        fs::write(root.join("os-release"), format!("ID={system}\n")).unwrap();
        let server = Self {
            root,
            _scratch: scratch,
        };
        server.install("bin", "old");
        server
    }

    fn install(&self, directory: &str, version: &str) {
        let directory = self.root.join(directory);
        regent_testing::write_scripts(&PROGRAMS.map(|it| (directory.join(it), version.to_owned())));
    }

    fn upgrade_to(&self, version: &str) {
        self.install("lent", version);
        let arguments = ["lent", "hashes"].map(|it| self.root.join(it));
        let script = os::SCRIPT.to_owned() + &STAGE.with_arguments(arguments) + &ACTIVATE.plain();
        let output = self.run(&script);
        assert!(output.status.success(), "{output:?}");
    }

    fn run(&self, script: &str) -> std::process::Output {
        let mut shell = Command::new("/bin/sh");
        shell.args(["-euc", script]).current_dir(&self.root);
        shell.env("OS_RELEASE", self.root.join("os-release"));
        shell.env("PATH", self.root.join("bin")).output().unwrap()
    }

    /// The versions of kubelet and of its kept original.
    fn kubelets(&self) -> [String; 2] {
        let read = |name| fs::read_to_string(self.root.join("bin").join(name)).unwrap();
        ["kubelet", "kubelet.before-regent"].map(read)
    }
}

/// Runs the real scripts without dpkg, as on the RHEL family.
#[test]
fn binaries_are_replaced_without_dpkg() {
    let server = Server::new("rocky");
    server.upgrade_to("new");
    assert_eq!(server.kubelets(), ["new", "old"]);
    server.upgrade_to("newer");
    assert_eq!(server.kubelets(), ["newer", "old"]);
    // The owner installs a version between two of regent's upgrades.
    server.install("bin", "the owner's");
    server.upgrade_to("newest");
    assert_eq!(server.kubelets(), ["newest", "the owner's"]);
}

/// With a diversion, the package that kubeadm's guide installs next would not reach /usr/bin.
#[test]
fn packages_are_held_and_not_diverted() {
    let server = Server::new("debian");
    let logs = |name: &str| {
        let text = format!("#!/bin/sh\necho \"{name} $*\" >>log\n");
        (server.root.join("bin").join(name), text)
    };
    let query = "#!/bin/sh\ncase $1 in --search) echo \"${2##*/}: $2\" ;; *) echo \"$4=1.36.3-1.1\" ;; esac\n";
    let query = (server.root.join("bin/dpkg-query"), query.to_owned());
    regent_testing::write_scripts(&[logs("apt-mark"), logs("dpkg-divert"), query]);
    server.upgrade_to("new");
    let log = fs::read_to_string(server.root.join("log")).unwrap();
    for program in PROGRAMS {
        assert!(log.contains(&format!("apt-mark hold {program}\n")), "{log}");
    }
    assert!(log.contains("--remove") && !log.contains("--add"), "{log}");
}

/// A saved copy would come back after its package is removed, and keep the server from being installed again.
#[test]
fn binaries_of_regents_own_packages_are_not_saved() {
    let server = Server::new("rocky");
    server.install("lent", "new");
    let record = r#"sh() { case $2 in has_entry) [ "$3 $4" != 'package kubectl' ] ;; *) echo "$2 ${3##*/}" ;; esac; }"#;
    let script = format!(
        "{}{record}\n{}",
        os::SCRIPT,
        STAGE.with_arguments(["lent", "recorded"])
    );
    let output = server.run(&script);
    assert_eq!(output.stdout, b"claim kubectl\n", "{output:?}");
}

#[test]
fn a_kubelet_that_only_misses_its_kubeconfig_would_start() {
    let output = |why: &str| {
        format!(
            "Flag --v is deprecated\nE1227 13:20:17 run.go:72] \"command failed\" err=\"{why}\"\n"
        )
    };
    let healthy = output("failed to run Kubelet: stat /dev/null/none: not a directory");
    assert_eq!(kubelet_rejection(&healthy), None);
    let why = "failed to validate kubelet configuration, error: kubelet is configured to not run on a host using cgroup v1";
    assert_eq!(kubelet_rejection(&output(why)).as_deref(), Some(why));
    let panicked = "panic: unrecognized feature gate: Ended\n\ngoroutine 1 [running]:\n";
    assert_eq!(
        kubelet_rejection(panicked).as_deref(),
        Some("unrecognized feature gate: Ended")
    );
    assert!(kubelet_rejection("").is_some());
}

/// The trial comes before `kubeadm upgrade node`, which removes the flag.
#[test]
fn a_trial_kubelet_lacks_the_flag_that_the_upgrade_removes() {
    const SYSTEMD: &str = r#"systemctl() { [ "$3" != EnvironmentFiles ] || echo "$PWD/flags (ignore_errors=yes)"; }
        systemd-run() { for word; do case $word in *EnvironmentFile=*) cat "${word#*=-}" ;; esac; done; }"#;
    const FLAGS: &str = "ARGS=\"--v=2 --pod-infra-container-image=pause:3.10\"\n";
    let scratch = tempfile::tempdir().unwrap();
    let root = scratch.path().canonicalize().unwrap();
    let flags = root.join("flags");
    fs::write(&flags, FLAGS).unwrap();
    let trial = TRY.with_arguments(["kubelet", "none", flags.to_str().unwrap()]);
    // dash allows no hyphen in a function's name.
    let mut shell = Command::new("bash");
    shell.args(["-euc", &format!("{SYSTEMD}\n{trial}")]);
    let output = shell.current_dir(&root).output().unwrap();
    assert_eq!(output.stdout, b"ARGS=\"--v=2\"\n", "{output:?}");
    assert_eq!(fs::read_to_string(flags).unwrap(), FLAGS);
    assert_eq!(fs::read_dir(root).unwrap().count(), 1);
}
