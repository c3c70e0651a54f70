//! An `ssh` that forwards local Unix sockets to addresses on the remote side.

use std::fs::{File, Permissions};
use std::net::SocketAddrV4;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use camino::Utf8PathBuf;

use super::login::Login;
use super::shell::Session;
use super::ssh::{Ssh, SshOptions};
use super::{RemoteError, descriptor};

/// The running `ssh` and its sockets. Dropping it ends both.
pub(super) struct Tunnel {
    pub(super) ssh: Ssh,
    /// The forwarded addresses and their local sockets.
    pub(super) nodes: Vec<(SocketAddrV4, Utf8PathBuf)>,
    /// The local socket for the remote libvirt.
    pub(super) libvirt: Utf8PathBuf,
    /// The sockets' directory. It stays open because their paths go through its descriptor.
    _opened: File,
    pub(super) sockets: tempfile::TempDir,
}

impl Tunnel {
    /// Logs in, and listens in a new directory below `directory`. `libvirt` is the path of a remote socket. With
    /// [`Session::None`] the tunnel cannot run scripts.
    pub(super) fn start(
        login: Login,
        session: Session,
        reachable: &[SocketAddrV4],
        libvirt: Option<String>,
        directory: &Path,
    ) -> Result<Self, RemoteError> {
        let failed = RemoteError::relay;
        let sockets = tempfile::Builder::new()
            .prefix("ssh-")
            // The user's `StreamLocalBindMask` may open the sockets themselves to everybody.
            .permissions(Permissions::from_mode(0o700))
            .tempdir_in(directory)
            .map_err(failed("creating a directory for SSH's sockets"))?;
        let opened =
            File::open(sockets.path()).map_err(failed("opening the directory of SSH's sockets"))?;
        // Short, since a socket's path has 107 bytes at most.
        let short = Utf8PathBuf::from(descriptor(&opened));
        let to_libvirt = short.join("libvirt");
        let nodes: Vec<_> = reachable
            .iter()
            .map(|to| (*to, short.join(format!("{}-{}", to.ip(), to.port()))))
            .collect();
        let forwards = nodes
            .iter()
            .map(|(to, socket)| (to.to_string(), socket.clone()));
        let ssh = Ssh::start(SshOptions {
            login: login.shared(&short).0,
            session,
            forwards: forwards
                .chain(libvirt.map(|there| (there, to_libvirt.clone())))
                .collect(),
        })?;
        Ok(Self {
            ssh,
            nodes,
            libvirt: to_libvirt,
            _opened: opened,
            sockets,
        })
    }
}
