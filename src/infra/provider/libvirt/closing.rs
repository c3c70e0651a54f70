//! A libvirt connection that closes in the background.

use std::ffi::c_int;
use std::ops::Deref;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use virt::connect::Connect;
use virt::error::Error;

use super::events;

/// The number of round trips that drain a closing connection, and the pause before each.
const DRAIN: (u32, Duration) = (3, Duration::from_millis(20));

/// An open connection. It subscribes to lifecycle events only on demand: libvirtd 9.0 can crash when a client
/// disconnects during an event (a null pointer in its relay, seen once in some hundred commands that pause and resume a
/// node).
#[derive(Debug)]
pub(super) struct Connection {
    /// Taken only by `drop`.
    connect: Option<Connect>,
    listener: Mutex<Option<c_int>>,
}

impl Connection {
    /// Takes a connection over.
    pub(super) fn new(connect: Connect) -> Self {
        Self {
            connect: Some(connect),
            listener: Mutex::default(),
        }
    }

    /// Calls `sink` for every lifecycle event of any domain from now on, unless a sink is already registered.
    pub(super) fn listen(&self, sink: events::Sink) -> Result<(), Error> {
        let mut listener = self.listener.lock().unwrap_or_else(PoisonError::into_inner);
        if listener.is_none() {
            *listener = Some(events::listen(self, sink)?);
        }
        Ok(())
    }
}

impl Deref for Connection {
    type Target = Connect;

    fn deref(&self) -> &Connect {
        #[expect(clippy::expect_used, reason = "it is there until it is dropped")]
        self.connect.as_ref().expect("an open connection")
    }
}

impl Drop for Connection {
    /// Closes the connection on its own thread, because libvirtd or the client library may hang. In libvirt 9.0, an
    /// event that arrives during the close takes a reference to the connection and frees it again, which deadlocks
    /// (virConnectClose → virNetClientSendWithReply → dispatch → unref → close). So pending events are drained first.
    fn drop(&mut self) {
        let Some(connect) = self.connect.take() else {
            return;
        };
        let listener = self
            .listener
            .get_mut()
            .unwrap_or_else(PoisonError::into_inner)
            .take();
        let close = move || {
            let Some(listener) = listener else {
                return drop(connect);
            };
            events::forget(&connect, listener);
            // Events that the daemon has already sent arrive before its next replies.
            let (times, pause) = DRAIN;
            for _ in 0..times {
                std::thread::sleep(pause);
                let _ = connect.lib_version();
            }
            drop(connect);
        };
        // If no thread can be started, the connection is closed right here.
        let _ = std::thread::Builder::new()
            .name("libvirt-close".to_owned())
            .spawn(close);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU32, Ordering};
    use std::time::Instant;

    /// Drops connections while other threads suspend and resume domains.
    #[test]
    fn dropping_a_connection_never_waits() {
        events::start().unwrap();
        // Use a private test driver: `test:///default` is shared by the whole process, and other tests listen to it.
        let scratch = tempfile::tempdir().unwrap();
        let node = scratch.path().join("node.xml");
        let domain = "<domain type='test'><name>busy</name><memory>1024</memory><os><type>hvm</type></os></domain>";
        std::fs::write(&node, format!("<node>{domain}</node>")).unwrap();
        let uri = format!("test://{}", node.display());
        let heard = Arc::new(AtomicU32::new(0));
        let begun = Instant::now();
        for _ in 0..50 {
            let connect = Connect::open(Some(&uri)).unwrap();
            let counter = Arc::clone(&heard);
            let sink = move |_: &str, _, _| {
                counter.fetch_add(1, Ordering::Relaxed);
            };
            let connect = Connection::new(connect);
            connect.listen(Box::new(sink)).unwrap();
            let domain = connect.list_all_domains(0).unwrap().remove(0);
            let busy = std::thread::spawn(move || {
                for _ in 0..5 {
                    let _ = domain.suspend();
                    let _ = domain.resume();
                }
            });
            let dropped = Instant::now();
            drop(connect);
            assert!(dropped.elapsed() < Duration::from_secs(10));
            busy.join().unwrap();
        }
        assert!(begun.elapsed() < Duration::from_secs(30));
        assert!(heard.load(Ordering::Relaxed) > 0);
    }
}
