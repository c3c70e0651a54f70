//! Injects faults through libvirt, and waits for the domain's state to follow.

use std::time::{Duration, Instant};

use regent_model::name::NodeName;
use regent_model::wait::Wait;

use super::{DomainState, Fault, Hypervisor, ProviderError, Result};

/// libvirt reports a node's end within milliseconds, but later on a host that is busy starting other nodes.
const STATE_TIMEOUT: Duration = Duration::from_secs(15);

/// A state query takes about a millisecond.
const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// systemd gives a unit 90 s to stop, and an emulated machine with a dozen containers has needed more than that.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(200);

impl Hypervisor {
    pub(super) async fn impose(&self, node: &NodeName, fault: Fault) -> Result<Instant> {
        let injected = self.on_node(node, move |inner, node| inner.inject(node, fault));
        let before = injected.await?;
        match fault {
            // A power cut returns at once, and libvirt notices it by itself. The others do not change the state.
            Fault::PowerCut | Fault::LinkDown | Fault::Reset | Fault::SlowDisk => {}
            Fault::Kill => self.await_domain_off(node).await?,
            Fault::Stop => {
                self.settle(node, DomainState::Off, SHUTDOWN_TIMEOUT)
                    .await?;
            }
            Fault::Pause => {
                self.settle(node, DomainState::Paused, STATE_TIMEOUT)
                    .await?;
            }
        }
        Ok(before)
    }

    /// Waits until libvirt has noticed that a dead node is off, because it refuses to start the node before that.
    /// Destroys the domain if libvirt does not notice. About once in several hundred power cuts, it reports a
    /// container as running minutes after its processes are gone.
    pub(super) async fn await_domain_off(&self, node: &NodeName) -> Result<()> {
        let unnoticed = self.on_node(node, |inner, node| {
            let domain = inner.domain(node);
            let state = inner.state(&domain)?;
            Ok(state.is_active() && inner.driver.find(&inner.place, &domain)?.is_none())
        });
        if !unnoticed.await? {
            return Ok(());
        }
        match self.settle(node, DomainState::Off, STATE_TIMEOUT).await {
            Err(ProviderError::Deadline { .. }) => {
                let destroyed = self.on_node(node, |inner, node| {
                    inner.libvirt.destroy(&inner.domain(node))
                });
                destroyed.await?;
                self.settle(node, DomainState::Off, STATE_TIMEOUT).await
            }
            result => result,
        }
    }

    /// Waits for a node's domain to reach a state.
    async fn settle(&self, node: &NodeName, wanted: DomainState, timeout: Duration) -> Result<()> {
        let wait = Wait::new(timeout, POLL_INTERVAL);
        loop {
            let state = self.on_node(node, |inner, node| inner.state(&inner.domain(node)));
            let last = state.await?;
            if last == wanted {
                return Ok(());
            }
            if !wait.pause_for_retry().await {
                return Err(ProviderError::Deadline {
                    node: node.clone(),
                    wanted,
                    last,
                    waited: timeout,
                });
            }
        }
    }
}
