//! What `--fix` mends: what ends nothing, starts nothing again and throws nothing away. Of all findings that is one.
//!
//! Not swap, without which memory may run out; no clock, which would jump; no name or identifier, by which others know the machine.

use camino::Utf8Path;
use futures::future::join_all;

use super::{Seen, run};
use crate::event::{Events, chain};

/// Has a machine hand on packets. By a file of its own, and no other is read: that might set what somebody has changed since.
pub(super) const FORWARD: &str = "echo net.ipv4.ip_forward=1 >/etc/sysctl.d/90-ip-forward.conf && sysctl -w net.ipv4.ip_forward=1";

/// Takes that back.
const UNDO: &str = "rm /etc/sysctl.d/90-ip-forward.conf && sysctl -w net.ipv4.ip_forward=0";

/// Mends it on all machines at once, and says what was done and what takes that back; `config` is as for [`look`](super::look()). Returns whether
/// anything was tried. What fails is a warning: the next look names it again.
pub async fn fix(seen: &Seen, config: Option<&Utf8Path>, events: &Events) -> bool {
    let lacking = seen.machines.iter().filter(|machine| !machine.forwards);
    let each = lacking.map(async |machine| {
        let host = &machine.host;
        match run(host, config, FORWARD).await {
            Ok(_) => events.note(format!(
                "{host}: enabled IP forwarding; to undo this, run `{UNDO}`"
            )),
            Err(error) => events.warn(format!("`{FORWARD}` failed: {}", chain(&error))),
        }
    });
    !join_all(each).await.is_empty()
}
