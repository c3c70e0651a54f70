//! Limits how many nodes keep an SSH connection open.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use regent_model::fan_out::NODES_AT_ONCE;

use super::Node;
use super::link::Link;

/// A node's connection, if it is open.
pub(super) type Slot = tokio::sync::Mutex<Option<Arc<Link>>>;

/// The number of workers that never lose their connection to another.
pub const ALWAYS_CONNECTED: usize = 32;

/// The open connections of the nodes that share [`NODES_AT_ONCE`] of them, oldest first.
#[derive(Default)]
pub(super) struct Pool(Mutex<VecDeque<Weak<Slot>>>);

/// Makes all but the first [`ALWAYS_CONNECTED`] of these nodes share a bounded number of connections.
pub fn share_connections<'a>(nodes: impl Iterator<Item = &'a Node>) {
    let pool = Arc::new(Pool::default());
    for node in nodes.skip(ALWAYS_CONNECTED) {
        node.join_pool(&pool);
    }
}

impl Pool {
    /// Adds a new connection, and gives up the oldest ones beyond the limit. Those close when their commands have ended,
    /// and their nodes reconnect on the next use.
    pub(super) fn add(&self, new: &Arc<Slot>) {
        let mut open = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let new = Arc::downgrade(new);
        open.retain(|slot| !slot.ptr_eq(&new));
        open.push_back(new);
        let mut surplus = open.len().saturating_sub(NODES_AT_ONCE);
        open.retain(|slot| {
            let is_given_up = surplus > 0 && slot.upgrade().is_none_or(|slot| try_clear(&slot));
            surplus -= usize::from(is_given_up);
            !is_given_up
        });
    }
}

/// Drops a connection, unless its node is connecting right now.
fn try_clear(slot: &Slot) -> bool {
    slot.try_lock().map(|mut link| *link = None).is_ok()
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, SocketAddrV4};

    use futures::FutureExt as _;
    use regent_testing::sshd::{Output, Shell, Sshd, Work};
    use tokio::net::TcpListener;
    use tokio::sync::watch;

    use super::*;
    use crate::node::KeyPair;

    #[tokio::test]
    async fn a_command_outlives_its_place_in_the_pool() {
        let keys = KeyPair::generate("test").unwrap();
        let (release, released) = watch::channel(false);
        let shell: Shell = Arc::new(move |line: &str| {
            let (is_slow, mut released) = (line.contains("slow"), released.clone());
            Some(Work::Whole(Box::new(move |_| {
                async move {
                    let _ = released.wait_for(|it| *it || !is_slow).await;
                    Output {
                        status: 0,
                        stdout: b"done".to_vec(),
                        stderr: Vec::new(),
                    }
                }
                .boxed()
            })))
        });
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let address = SocketAddrV4::new(Ipv4Addr::LOCALHOST, listener.local_addr().unwrap().port());
        let (count, mut commands) = watch::channel(0);
        let _sshd = Sshd::serve(
            listener,
            &keys.private,
            &keys.public,
            shell,
            Arc::new(count),
        );
        let pool = Arc::new(Pool::default());
        let node = || {
            let node = Node::at(&"w1".parse().unwrap(), address, &keys, &keys).unwrap();
            node.join_pool(&pool);
            node
        };
        let (first, others) = (node(), [(); NODES_AT_ONCE].map(|()| node()));

        let displace = async {
            commands.wait_for(|count| *count == 1).await.unwrap();
            let oldest = pool.0.lock().unwrap()[0].upgrade().unwrap();
            for other in &others {
                other.command(["quick"]).run().await.unwrap();
            }
            assert!(oldest.lock().await.is_none());
            release.send(true).unwrap();
        };
        let (slow, ()) = tokio::join!(first.command(["slow"]).run(), displace);
        assert_eq!(slow.unwrap(), "done");
        assert_eq!(first.command(["quick"]).run().await.unwrap(), "done");
        assert_eq!(pool.0.lock().unwrap().len(), NODES_AT_ONCE);
    }
}
