//! `--fix` makes only repairs that stop, restart and delete nothing. The only one is to enable IP forwarding.
//!
//! It leaves swap (memory could run out), the clock (it would jump), and names and identifiers (other systems rely on
//! them).

use camino::Utf8Path;
use regent_model::event::{Events, chain};
use regent_model::fan_out::on_nodes;

use super::{InspectedServers, run};

/// Enables IP forwarding in a file of its own. Other sysctl files are not reloaded, which could undo manual changes.
pub(super) const FORWARD: &str = "echo net.ipv4.ip_forward=1 >/etc/sysctl.d/90-ip-forward.conf && sysctl -w net.ipv4.ip_forward=1";

/// Reverts [`FORWARD`].
const UNDO: &str = "rm /etc/sysctl.d/90-ip-forward.conf && sysctl -w net.ipv4.ip_forward=0";

/// Repairs all servers concurrently, and reports each change with the command that undoes it. `config` is as for
/// [`look`](super::look()). Returns whether anything was attempted. A failure is only a warning, because the next check
/// reports the problem again.
pub async fn fix(servers: &InspectedServers, config: Option<&Utf8Path>, events: &Events) -> bool {
    let lacking = servers.machines.iter().filter(|machine| !machine.forwards);
    let each = lacking.map(async |machine| {
        let host = &machine.host;
        match run(host, config, FORWARD).await {
            Ok(_) => events.note(format!(
                "{host}: enabled IP forwarding; to undo this, run `{UNDO}`"
            )),
            Err(error) => events.warn(format!("`{FORWARD}` failed: {}", chain(&error))),
        }
    });
    !on_nodes(each).await.is_empty()
}
