//! Tests whether this host reaches servers, directly or through their jump host.

use std::io::ErrorKind;
use std::net::SocketAddrV4;
use std::time::Duration;

use futures::future::{join, join_all};
use regent_model::config::MachineAddress;
use regent_model::config::layout::ETCD_PORT;
use regent_model::name::{LabId, NodeName};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::ssh_session::run;
use super::{InspectionError, Machine};
use crate::lab::{self, Login};

/// Long enough for one lost packet to be resent.
const ANSWER: Duration = Duration::from_secs(3);

/// Whether this host reaches the ports of etcd and the API. A refusal counts as reached, unless a process listens
/// there.
pub(super) async fn is_reached(machine: &Machine, api_port: u16) -> bool {
    let address = &machine.address;
    let ports = [ETCD_PORT, api_port].map(async |port| match listens(address, port).await {
        Some(false) => !machine.open.contains(&format!("{address} {port}")),
        heard => heard.is_some(),
    });
    join_all(ports).await == [true, true]
}

/// The same test through a jump host, where only the check's own listeners can answer.
pub(super) async fn are_reached(
    jump: Login,
    machines: &[Machine],
    api_port: u16,
) -> Result<Vec<bool>, InspectionError> {
    let listeners = |machine: &Machine| -> Vec<SocketAddrV4> {
        // `192.0.2.11 6443`
        let open = machine.open.iter().map(|open| open.replace(' ', ":"));
        let open = open.filter_map(|open| open.parse().ok());
        open.filter(|to: &SocketAddrV4| [ETCD_PORT, api_port].contains(&to.port()))
            .collect()
    };
    let all: Vec<_> = machines.iter().flat_map(listeners).collect();
    let heard = tokio::task::spawn_blocking(move || lab::heard(jump, &all, ANSWER));
    let heard = heard.await.map_err(std::io::Error::other)??;
    let is_heard = |machine| listeners(machine).iter().all(|to| heard.contains(to));
    Ok(machines.iter().map(is_heard).collect())
}

/// Whether a port accepts connections. `None` if there is no answer.
async fn listens(address: &str, port: u16) -> Option<bool> {
    let connect = TcpStream::connect((address, port));
    match timeout(ANSWER, connect).await {
        Ok(Ok(_)) => Some(true),
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => Some(false),
        Ok(Err(_)) | Err(_) => None,
    }
}

/// Logs in to a server, and checks that it has the expected address.
///
/// # Errors
/// When the login fails, or reaches a different server.
pub async fn check_login(machine: &MachineAddress) -> Result<(), InspectionError> {
    let script = Login::from(machine).guard_by_address("true");
    run(&machine.login, None, &script).await.map(drop)
}

/// Returns the host name that a kubelet on this server would see.
pub async fn host_name(machine: &MachineAddress) -> Result<String, InspectionError> {
    let script = Login::from(machine).guard_by_address("uname -n");
    run(&machine.login, None, &script).await
}

/// Returns the name of the node that the lab with this ID has installed on a server, if it has.
pub async fn installed_node(machine: &MachineAddress, lab: &LabId) -> Option<NodeName> {
    let script = Login::from(machine).guard_by_address("cat /var/lib/regent-node/owner");
    let owner = run(&machine.login, None, &script).await.ok()?;
    let name = owner.trim().strip_prefix(lab.as_str())?.strip_prefix('/')?;
    name.parse().ok()
}

/// Whether a server is alive, even if the login fails: `ssh` works, or an SSH or Kubernetes port answers. Through a
/// jump host a port must send data, which etcd does only for its own clients. If the test itself fails, the server
/// counts as alive.
pub async fn answers(machine: &MachineAddress) -> bool {
    let address = machine.address.to_string();
    let ssh = machine.login.ssh.port.unwrap_or(22);
    if let Some(jump) = lab::jump_host([machine]) {
        let ports = [ssh, 6443, 10250].map(|port| SocketAddrV4::new(machine.address, port));
        let heard = tokio::task::spawn_blocking(move || lab::heard(jump, &ports, ANSWER));
        let (login, heard) = join(check_login(machine), heard).await;
        return login.is_ok() || !matches!(heard, Ok(Ok(heard)) if heard.is_empty());
    }
    let ports = [ssh, 2379, 6443, 10250].map(|port| listens(&address, port));
    let (login, ports) = join(check_login(machine), join_all(ports)).await;
    login.is_ok() || ports.iter().any(Option::is_some)
}
