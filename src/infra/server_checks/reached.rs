//! Whether machines are reached from here, by this machine itself or through the jump host by which `ssh` gets there.

use std::io::ErrorKind;
use std::net::SocketAddrV4;
use std::time::Duration;

use futures::future::{join, join_all};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::ssh_session::run;
use super::{LookError, Machine};
use crate::config::MachineAddress;
use crate::infra::lab::{self, Login};

/// One lost packet is forgiven.
const ANSWER: Duration = Duration::from_secs(3);

/// Where etcd and the API will answer.
const ASKED: [u16; 2] = [2379, 6443];

/// Whether etcd and the API can be asked from here. That nobody listens is an answer too, unless somebody does.
pub(super) async fn is_reached(machine: &Machine) -> bool {
    let address = &machine.address;
    let ports = ASKED.map(async |port| match listens(address, port).await {
        Some(false) => !machine.open.contains(&format!("{address} {port}")),
        heard => heard.is_some(),
    });
    join_all(ports).await == [true, true]
}

/// The same of machines that are behind a jump host, where only what listens for the look says a word.
pub(super) async fn are_reached(jump: Login, machines: &[Machine]) -> Result<Vec<bool>, LookError> {
    let asked = |machine: &Machine| -> Vec<SocketAddrV4> {
        // `192.0.2.11 6443`
        let open = machine.open.iter().map(|open| open.replace(' ', ":"));
        let open = open.filter_map(|open| open.parse().ok());
        open.filter(|to: &SocketAddrV4| ASKED.contains(&to.port()))
            .collect()
    };
    let all: Vec<_> = machines.iter().flat_map(asked).collect();
    let heard = tokio::task::spawn_blocking(move || lab::heard(jump, &all, ANSWER));
    let heard = heard.await.map_err(std::io::Error::other)??;
    let is_heard = |machine| asked(machine).iter().all(|to| heard.contains(to));
    Ok(machines.iter().map(is_heard).collect())
}

/// Whether somebody listens on a port; none where nothing is said.
async fn listens(address: &str, port: u16) -> Option<bool> {
    let connect = TcpStream::connect((address, port));
    match timeout(ANSWER, connect).await {
        Ok(Ok(_)) => Some(true),
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => Some(false),
        Ok(Err(_)) | Err(_) => None,
    }
}

/// Logs in to a machine, and sees that it is that one.
///
/// # Errors
/// When it lets nobody in, or `ssh` comes to another one.
pub async fn lets_in(machine: &MachineAddress) -> Result<(), LookError> {
    let script = Login::from(machine).only_there("true");
    run(&machine.login, None, &script).await.map(drop)
}

/// Whether a machine is there, even if it lets nobody in: by `ssh`, or by a port of Kubernetes' or of SSH's. Behind a jump host a word has to come
/// from there, and etcd has none for whoever is no client of its own. Where that cannot be found out it counts as there.
pub async fn answers(machine: &MachineAddress) -> bool {
    let address = machine.address.to_string();
    let ssh = machine.login.ssh.port.unwrap_or(22);
    if let Some(jump) = lab::jump_host([machine]) {
        let ports = [ssh, 6443, 10250].map(|port| SocketAddrV4::new(machine.address, port));
        let heard = tokio::task::spawn_blocking(move || lab::heard(jump, &ports, ANSWER));
        let (login, heard) = join(lets_in(machine), heard).await;
        return login.is_ok() || !matches!(heard, Ok(Ok(heard)) if heard.is_empty());
    }
    let ports = [ssh, 2379, 6443, 10250].map(|port| listens(&address, port));
    let (login, ports) = join(lets_in(machine), join_all(ports)).await;
    login.is_ok() || ports.iter().any(Option::is_some)
}
