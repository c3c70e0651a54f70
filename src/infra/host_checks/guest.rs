//! Tests whether KVM works on this host by booting a tiny VM, and caches the result.
//!
//! That `/dev/kvm` opens proves little: a host that is itself a VM may support only specially built kernels, and an
//! ordinary one crashes at once.

use std::fs;
use std::io::{self, BufRead as _, BufReader};
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use camino::{Utf8Path, Utf8PathBuf};
use regent_model::config::{Driver, DriverDecision};
use regent_model::file::{self, ReadError, create_private_directory};
use regent_model::plan::render::libvirt::Accelerator;
use regent_model::program;
use rustix::process::{Pid, Signal, kill_process};
use serde::{Deserialize, Serialize};

use super::facts;
use crate::lab::holder::libvirt_driver;

/// The file in the state directory that caches the last KVM test. If it is missing, the test runs again.
pub const TRIAL: &str = "guest-trial.json";

/// The line that the test VM's init prints before it powers off.
pub(crate) const BOOT_MARKER: &str = "regent: this machine boots guests";

/// In seconds. The test VM reaches init in one or two; the rest is for a busy host.
const BOOT_TIMEOUT: &str = "15";

/// Whether this host can run virtual machines with KVM.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Guests {
    /// A test VM has booted.
    Boot,
    /// KVM does not work, for this reason (a clause without a full stop).
    DoNot(String),
    /// KVM may work, but a program is missing; the clause names it.
    Lacking(String),
    /// KVM has not been tested since the kernel or QEMU changed.
    Untried,
}

/// A cached KVM test, with the versions that its result depends on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Trial {
    /// Linux's release.
    kernel: String,
    /// QEMU's version.
    qemu: String,
    /// The guest's kernel.
    guest: Utf8PathBuf,
    /// Why the guest did not boot; none if it did.
    failure: Option<String>,
}

impl Guests {
    /// The driver that `driver: auto` selects on this host.
    pub fn decision(self) -> DriverDecision {
        let (driver, reason) = match self {
            Self::Boot => (Driver::Qemu, "KVM works".to_owned()),
            Self::DoNot(why) | Self::Lacking(why) => (Driver::Lxc, why),
            Self::Untried => (
                Driver::Lxc,
                "KVM has not been tested yet; `regent up` and `regent doctor` test it".to_owned(),
            ),
        };
        DriverDecision { driver, reason }
    }
}

/// Returns the result of the KVM test that is cached in `state`. Boots nothing.
///
/// # Errors
/// When the cache is damaged.
pub fn guests(state: &Utf8Path) -> Result<Guests, ReadError> {
    match QemuInstall::find() {
        Ok(install) => Ok(match install.remembered(state)? {
            Some(trial) => trial.outcome(),
            None => Guests::Untried,
        }),
        Err(guests) => Ok(guests),
    }
}

/// Boots a tiny VM with this kernel and initrd, unless the result is cached. This takes a few seconds. `regent.probe`
/// on the kernel command line makes the initrd print a marker and power off.
///
/// # Errors
/// When the cache is damaged. Nothing is booted or written then.
pub fn try_guest(
    state: &Utf8Path,
    kernel: &Utf8Path,
    initrd: &Utf8Path,
) -> Result<Guests, ReadError> {
    let install = match QemuInstall::find() {
        Ok(install) => install,
        Err(guests) => return Ok(guests),
    };
    if let Some(trial) = install.remembered(state)?
        && trial.guest == kernel
    {
        return Ok(trial.outcome());
    }
    let trial = Trial {
        kernel: release(),
        failure: install.boot(kernel, initrd).err(),
        qemu: install.version,
        guest: kernel.to_owned(),
    };
    // If the write fails, the test just runs again next time.
    let _ = trial.remember(state);
    Ok(trial.outcome())
}

/// Returns the accelerator for virtual machines on this host.
///
/// # Errors
/// As for [`try_guest`].
pub fn accelerator(
    state: &Utf8Path,
    kernel: &Utf8Path,
    initrd: &Utf8Path,
) -> Result<Accelerator, ReadError> {
    Ok(match try_guest(state, kernel, initrd)? {
        Guests::Boot => Accelerator::Kvm,
        Guests::DoNot(_) | Guests::Lacking(_) | Guests::Untried => Accelerator::Emulated,
    })
}

/// Returns a warning if the installed QEMU is too old for reliable CPU emulation.
pub fn emulation_doubt() -> Option<String> {
    let version = version(&program::find(&qemu())?)?;
    let (major, _) = facts::qemu_version(&version)?;
    (major < 10).then(|| {
        format!("{version} is installed; Linux has panicked under QEMU 7.2's CPU emulation, and works under 10.0")
    })
}

/// How long a failed test stays cached.
const FAILURE_TTL: Duration = Duration::from_secs(3600);

/// The installed QEMU.
struct QemuInstall {
    qemu: Utf8PathBuf,
    version: String,
}

impl QemuInstall {
    /// Finds QEMU, or returns why KVM cannot be tested.
    fn find() -> Result<Self, Guests> {
        let device = Path::new("/dev/kvm");
        if !device.exists() {
            return Err(Guests::DoNot("there is no /dev/kvm".to_owned()));
        }
        let program = qemu();
        let lacking = |what: &str| Guests::Lacking(format!("{what} is not installed"));
        let qemu = program::find(&program).ok_or_else(|| lacking(&program))?;
        program::find("qemu-img").ok_or_else(|| lacking("qemu-img"))?;
        let driver = libvirt_driver("qemu").unwrap_or_default();
        driver.ok_or_else(|| lacking("libvirt's qemu driver"))?;
        let version = version(&qemu)
            .ok_or_else(|| Guests::DoNot(format!("cannot read the version of {program}")))?;
        Ok(Self { qemu, version })
    }

    /// Returns the cached test if it still applies.
    fn remembered(&self, state: &Utf8Path) -> Result<Option<Trial>, ReadError> {
        let path = state.join(TRIAL);
        let trial = file::read_json::<Trial>(&path)?;
        // A failure expires: another hypervisor or a heavy load may have caused it.
        let written = fs::metadata(&path).and_then(|metadata| metadata.modified());
        let age = written.ok().and_then(|written| written.elapsed().ok());
        let counts =
            |trial: &Trial| trial.failure.is_none() || age.is_some_and(|age| age < FAILURE_TTL);
        let same = |trial: &Trial| trial.kernel == release() && trial.qemu == self.version;
        Ok(trial.filter(|trial| same(trial) && counts(trial)))
    }

    /// Boots the test VM, or returns why it did not boot.
    fn boot(&self, kernel: &Utf8Path, initrd: &Utf8Path) -> Result<(), String> {
        fs::File::open("/dev/kvm").map_err(|error| format!("cannot open /dev/kvm: {error}"))?;
        // `timeout` stops QEMU even if regent exits first.
        let qemu = Command::new("timeout")
            .args(["--signal=KILL", BOOT_TIMEOUT])
            .arg(&self.qemu)
            .args(["-accel", "kvm", "-machine", "q35"])
            .args(["-cpu", "host", "-m", "256"])
            .args(["-nodefaults", "-no-user-config", "-no-reboot"])
            .args(["-display", "none", "-serial", "stdio"])
            .args(["-kernel", kernel.as_str(), "-initrd", initrd.as_str()])
            .args(["-append", "console=ttyS0 regent.probe panic=-1"])
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn();
        let output = qemu
            .and_then(run_until_kvm_fails)
            .map_err(|error| format!("cannot start QEMU: {error}"))?;
        verdict(&output)
            .map_err(|why| format!("/dev/kvm opens, but a test VM does not boot: {why}"))
    }
}

impl Trial {
    fn outcome(&self) -> Guests {
        match &self.failure {
            None => Guests::Boot,
            Some(why) => Guests::DoNot(why.clone()),
        }
    }

    fn remember(&self, state: &Utf8Path) -> io::Result<()> {
        // Only root may enter it, as with the labs in it.
        create_private_directory(state)?;
        file::write_json(&state.join(TRIAL), self)
    }
}

/// Waits for QEMU, and ends it at KVM's first error. QEMU itself would only pause the guest.
fn run_until_kvm_fails(mut qemu: Child) -> io::Result<Output> {
    let (process, errors) = (Pid::from_child(&qemu), qemu.stderr.take());
    std::thread::scope(|scope| {
        let watcher = scope.spawn(move || {
            let lines = errors.into_iter().flat_map(|it| BufReader::new(it).lines());
            let lines = lines.map_while(Result::ok).inspect(|line| {
                if line.starts_with("KVM") {
                    let _ = kill_process(process, Signal::TERM);
                }
            });
            Vec::from_iter(lines).join("\n").into_bytes()
        });
        let mut output = qemu.wait_with_output()?;
        output.stderr = watcher.join().unwrap_or_default();
        Ok(output)
    })
}

/// Derives the test's result from QEMU's output and exit status.
fn verdict(output: &Output) -> Result<(), String> {
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    let (console, complaint) = (text(&output.stdout), text(&output.stderr));
    if console.contains(BOOT_MARKER) {
        return Ok(());
    }
    let last = |text: &str| {
        let mut lines = text.lines().map(str::trim);
        lines.rfind(|line| !line.is_empty()).map(str::to_owned)
    };
    // The first error line is the cause; a register dump may follow.
    let complaint = complaint
        .lines()
        .map(str::trim)
        .find(|line| !line.is_empty());
    let cause = complaint.map(str::to_owned).or_else(|| last(&console));
    // A timeout shows as SIGKILL, or as a shell's status for it.
    let late = output.status.signal() == Some(9) || output.status.code() == Some(137);
    Err(match (cause, late) {
        (Some(cause), true) => {
            format!("timed out after {BOOT_TIMEOUT} s; its output was `{cause}`")
        }
        (None, true) => format!("no output within {BOOT_TIMEOUT} s"),
        (Some(cause), false) => format!("its output was `{cause}`"),
        (None, false) => "it reset without any output".to_owned(),
    })
}

/// The QEMU binary for the host's architecture.
fn qemu() -> String {
    format!("qemu-system-{}", std::env::consts::ARCH)
}

fn version(qemu: &Utf8Path) -> Option<String> {
    let output = Command::new(qemu).arg("--version").output().ok()?;
    let text = String::from_utf8_lossy(&output.stdout);
    let line = text.lines().next()?;
    let version = line.trim_start_matches("QEMU emulator version").trim();
    (!version.is_empty()).then(|| format!("QEMU {version}"))
}

fn release() -> String {
    rustix::system::uname()
        .release()
        .to_string_lossy()
        .into_owned()
}

#[cfg(test)]
mod tests {
    use regent_testing::TempDir;

    use super::*;
    use std::process::ExitStatus;

    #[test]
    fn the_kvm_test_is_judged_by_qemu_s_output() {
        let after = |code: i32, stdout: &str, stderr: &str| {
            verdict(&Output {
                status: ExitStatus::from_raw(code << 8),
                stdout: stdout.into(),
                stderr: stderr.into(),
            })
        };
        after(0, &format!("[    0.9] init\r\n{BOOT_MARKER}\r\n"), "").unwrap();
        for (code, stdout, stderr, why) in [
            (0, "", "", "it reset without any output"),
            (
                137,
                "",
                "KVM internal error. Suberror: 1\nextra data[0]: 0x0\nRAX=0 RBX=0\n",
                "timed out after 15 s; its output was `KVM internal error. Suberror: 1`",
            ),
            (137, "", "", "no output within 15 s"),
            (
                0,
                "Linux version 6.12\r\nKernel panic - not syncing\r\n\r\n",
                "",
                "its output was `Kernel panic - not syncing`",
            ),
        ] {
            assert_eq!(after(code, stdout, stderr).unwrap_err(), why);
        }
    }

    #[test]
    fn an_error_of_kvm_ends_the_test_before_its_timeout() {
        let qemu = Command::new("timeout")
            .args(["--signal=KILL", "5", "sh", "-c"])
            .arg("echo 'KVM internal error. Suberror: 1' >&2; exec sleep 60")
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn();
        let output = run_until_kvm_fails(qemu.unwrap()).unwrap();
        let why = verdict(&output).unwrap_err();
        assert_eq!(why, "its output was `KVM internal error. Suberror: 1`");
    }

    #[test]
    fn a_trial_is_remembered_until_something_changes() {
        let directory = TempDir::new();
        let state = directory.join("state");
        let install = |version: &str| QemuInstall {
            qemu: "qemu".into(),
            version: version.to_owned(),
        };
        let trial = Trial {
            kernel: release(),
            qemu: "QEMU 10.0.2".to_owned(),
            guest: "/store/kernel".into(),
            failure: Some("it said `no`".to_owned()),
        };
        let remembered = |version: &str| install(version).remembered(&state).unwrap();
        assert_eq!(remembered("QEMU 10.0.2"), None);
        trial.remember(&state).unwrap();
        assert_eq!(remembered("QEMU 10.0.2").as_ref(), Some(&trial));
        assert_eq!(remembered("QEMU 10.0.3"), None);
        let decision = trial.outcome().decision();
        assert_eq!(
            (decision.driver, decision.reason.as_str()),
            (Driver::Lxc, "it said `no`")
        );
        // A damaged cache is an error, not a missing test.
        fs::write(state.join(TRIAL), "{").unwrap();
        let error = install("QEMU 10.0.2").remembered(&state).unwrap_err();
        assert_eq!(error.path(), state.join(TRIAL));
    }
}
