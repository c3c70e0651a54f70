//! libvirt's daemons in a private lab.

use std::os::unix::net::UnixStream;
use std::process::Stdio;
use std::time::Duration;

use regent_model::wait;

use super::LabError;
use super::holder::{Holder, LAB, LEAVE_SESSION, PATH, START, missing};
use crate::provider::{self, ProviderError};

/// The daemons, in the order of their start, and their sockets.
const DAEMONS: [(&str, &str); 2] = [("virtlogd", "virtlogd-sock"), ("libvirtd", "libvirt-sock")];

/// Before a container starts, libvirt closes every possible file descriptor in turn. Docker may allow a billion.
const LIMIT_FILES: &str = r#"[ "$(ulimit -Hn)" -le 1048576 ] || ulimit -n 1048576"#;

impl Holder {
    /// Starts each libvirt daemon that does not answer, and returns their names. `uri` is libvirtd's address.
    pub(super) fn ensure_daemons(self, uri: &str) -> Result<Vec<&'static str>, LabError> {
        // A hung libvirtd still accepts connections.
        if self.libvirtd_answers()
            && matches!(provider::answers(uri), Err(ProviderError::Silent { .. }))
        {
            self.end_libvirtd()?;
        }
        let mut started = Vec::new();
        for (daemon, socket) in DAEMONS {
            if self.answers(socket) {
                continue;
            }
            let script = format!("{LEAVE_SESSION}{LIMIT_FILES}; exec timeout 30 {daemon} --daemon");
            let output = self
                .command("sh")
                .args(["-c", &script])
                .env_clear()
                .env("PATH", PATH)
                .env("LIBVIRT_DRIVER_DIR", format!("{LAB}/libvirt/drivers"))
                .stdin(Stdio::null())
                .output()
                .map_err(missing("nsenter", "util-linux"))?;
            // 127: the program is missing.
            if output.status.code() == Some(127) {
                return Err(LabError::Missing {
                    tool: daemon.to_owned(),
                    package: "libvirt-daemon",
                });
            }
            // The start fails if a daemon that a killed `regent` started holds the PID file, so wait for the socket
            // instead.
            if !self.wait_until(socket, true) {
                let said = String::from_utf8_lossy(&output.stderr).trim().to_owned();
                return Err(LabError::Daemon { daemon, said });
            }
            started.push(daemon);
        }
        Ok(started)
    }

    /// Kills the lab's libvirtd; the nodes keep running. A libvirtd inside a node is not a child of the holder, and
    /// stays.
    fn end_libvirtd(self) -> Result<(), LabError> {
        let mut end = self.command("pkill");
        end.args(["-KILL", "--exact", "--parent", "1", "libvirtd"]);
        end.status().map_err(missing("nsenter", "util-linux"))?;
        self.wait_until("libvirt-sock", false);
        Ok(())
    }

    /// Waits until a daemon accepts connections, or no longer does. Returns false on timeout.
    fn wait_until(self, socket: &str, answers: bool) -> bool {
        // No event reports a new socket.
        let pause = Duration::from_millis(10);
        wait::blocking(START, pause, || self.answers(socket) == answers)
    }

    /// Whether libvirtd accepts connections.
    pub(super) fn libvirtd_answers(self) -> bool {
        self.answers("libvirt-sock")
    }

    fn answers(self, socket: &str) -> bool {
        UnixStream::connect(self.runtime_directory().join(socket)).is_ok()
    }
}
