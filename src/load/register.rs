//! Registers: a few `ConfigMaps` that several clients read and change concurrently, through different API servers.
//! Every call and every list is recorded with its response, so that the history can be checked for linearizability.

mod list;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;
use std::time::Duration;

use hyper::Method;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio_util::task::TaskTracker;

use crate::clock::{Clock, Moment};
use crate::connection::{Answer as Reply, request};
use crate::endpoint::Endpoint;
use crate::history::{Fate, fate};
use crate::kinds::{Clients, Object};
use crate::pool::Pool;
use crate::sample::Outcome;

pub use list::Listing;

/// The number of registers. Each is checked separately, and shorter histories are faster to check.
const REGISTERS: u32 = 3;

/// The number of clients that call the same register at once. Each has at most one call in flight, so a long outage
/// leaves few calls with an unknown outcome.
const CLIENTS: u32 = 3;

/// The number of load periods between two turns of the clients. This gives half a call per sample of a probe.
const PERIODS: u32 = 6;

/// One request in this many lists all registers, alternating between the newest state and any state. The number is
/// coprime with the other constants here, so every client lists and still sends every kind of request to every
/// register.
const LISTS: u32 = 7;

/// The cycle of requests. Its length makes every client send every kind of request to every register.
const ASKS: [Kind; 11] = [
    Kind::Create,
    Kind::Read,
    Kind::Swap,
    Kind::Write,
    Kind::Read,
    Kind::Swap,
    Kind::Read,
    Kind::Create,
    Kind::Write,
    Kind::Swap,
    Kind::Delete,
];

#[derive(Debug, Clone, Copy)]
enum Kind {
    Read,
    Create,
    Write,
    Swap,
    Delete,
}

/// Returns the name of a register's `ConfigMap`.
fn name(number: u32) -> String {
    format!("r-{number}")
}

/// One call of one client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Call {
    /// The `ConfigMap`'s name.
    pub register: String,
    /// The client's number.
    pub client: u32,
    /// When the call started.
    #[serde(rename = "start_us")]
    pub start: Moment,
    /// When the client got the response or gave up.
    #[serde(rename = "end_us")]
    pub end: Moment,
    /// The request.
    pub ask: Ask,
    /// The response.
    pub answer: Answer,
}

/// A request to a register. Every value is written only once.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Ask {
    /// Read the value with a quorum read.
    Read,
    /// Create the register with this value.
    Create(u64),
    /// Write this value unconditionally.
    Write(u64),
    /// Compare and swap: write only if the register is unchanged since it held `from`.
    Swap {
        /// The value that the client last saw.
        from: u64,
        /// The new value.
        to: u64,
    },
    /// Delete the register.
    Delete,
}

/// The response to a call.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Answer {
    /// The register holds this value. A value that the load never wrote is recorded as [`u64::MAX`].
    Holds(u64),
    /// The change was applied.
    Done,
    /// The register does not exist.
    Absent,
    /// The register already exists (create), or has changed (swap).
    Conflict,
    /// The call had no effect: it was rejected for another reason, or never sent.
    Rejected(String),
    /// The call may or may not have taken effect.
    Indeterminate(String),
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "client {} at {:.3} s: ",
            self.client,
            self.start.0 as f64 / 1e6
        )?;
        match self.ask {
            Ask::Read => f.write_str("read")?,
            Ask::Create(value) => write!(f, "create {value}")?,
            Ask::Write(value) => write!(f, "write {value}")?,
            Ask::Swap { from, to } => write!(f, "swap {from} for {to}")?,
            Ask::Delete => f.write_str("delete")?,
        }
        match &self.answer {
            Answer::Holds(value) => write!(f, ", holds {value}"),
            Answer::Done => f.write_str(", done"),
            Answer::Absent => f.write_str(", absent"),
            Answer::Conflict => f.write_str(", conflict"),
            Answer::Rejected(why) | Answer::Indeterminate(why) => write!(f, ", {why}"),
        }
    }
}

/// The state of the registers' clients, owned by the probes' thread.
pub(crate) struct Registers {
    endpoint: Endpoint,
    collection: String,
    run: String,
    pool: Pool,
    clock: Clock,
    timeout: Duration,
    /// The last value that was written.
    value: Cell<u64>,
    /// The last value and resource version seen for each register.
    known: RefCell<BTreeMap<String, (u64, String)>>,
    busy: [Cell<bool>; CLIENTS as usize],
    calls: RefCell<Vec<Call>>,
    lists: RefCell<Vec<Listing>>,
}

impl Registers {
    pub(crate) fn new(clients: &Clients, pool: Pool, clock: Clock, timeout: Duration) -> Self {
        Self {
            endpoint: clients.endpoint.clone(),
            collection: clients.collection.clone(),
            run: clients.run.clone(),
            pool,
            clock,
            timeout,
            value: Cell::default(),
            known: RefCell::default(),
            busy: <[Cell<bool>; CLIENTS as usize]>::default(),
            calls: RefCell::default(),
            lists: RefCell::default(),
        }
    }

    /// Returns the recorded calls, sorted by start time.
    pub(crate) fn calls(&self) -> Vec<Call> {
        let mut calls = self.calls.take();
        calls.sort_by_key(|call| (call.start, call.client));
        calls
    }

    /// Returns the recorded lists, sorted by start time.
    pub(crate) fn lists(&self) -> Vec<Listing> {
        let mut lists = self.lists.take();
        lists.sort_by_key(|list| (list.start, list.client));
        lists
    }

    /// Runs the clients until the future is dropped. In each turn, all idle clients call the same register.
    pub(crate) async fn turns(
        self: &Rc<Self>,
        began: Moment,
        period: Duration,
        tracker: &TaskTracker,
    ) {
        for turn in 0.. {
            let next = began.after(period * PERIODS * turn);
            tokio::time::sleep_until(self.clock.instant(next).into()).await;
            for client in (0..CLIENTS).filter(|&client| !self.busy[client as usize].get()) {
                tracker.spawn_local(Rc::clone(self).ask(turn, client));
            }
        }
    }

    /// Sends a client's request for this turn: a list or a call.
    async fn ask(self: Rc<Self>, turn: u32, client: u32) {
        self.busy[client as usize].set(true);
        let number = turn * CLIENTS + client;
        if (number + 1).is_multiple_of(LISTS) {
            self.list(client, (number / LISTS).is_multiple_of(2)).await;
        } else {
            let kind = ASKS[number as usize % ASKS.len()];
            self.call(name(turn % REGISTERS), client, kind).await;
        }
        self.busy[client as usize].set(false);
    }

    /// Sends one call and records it.
    async fn call(&self, register: String, client: u32, kind: Kind) {
        let (ask, version) = self.question(kind, &register);
        let start = self.clock.now();
        let reply = node_time::timeout(self.timeout, self.send(&register, ask, version)).await;
        let reply = reply.unwrap_or(Err(Outcome::Timeout));
        let answer = self.answer(&register, ask, reply);
        self.calls.borrow_mut().push(Call {
            register,
            client,
            start,
            end: self.clock.now(),
            ask,
            answer,
        });
    }

    /// Builds a request with fresh values, and returns the resource version that a swap depends on. A swap of a
    /// register that was never seen becomes a read.
    fn question(&self, kind: Kind, register: &str) -> (Ask, Option<String>) {
        let fresh = || {
            self.value.set(self.value.get() + 1);
            self.value.get()
        };
        let ask = match kind {
            Kind::Read => Ask::Read,
            Kind::Create => Ask::Create(fresh()),
            Kind::Write => Ask::Write(fresh()),
            Kind::Delete => Ask::Delete,
            Kind::Swap => match self.known.borrow().get(register) {
                Some((from, version)) => {
                    let (from, to) = (*from, fresh());
                    return (Ask::Swap { from, to }, Some(version.clone()));
                }
                None => Ask::Read,
            },
        };
        (ask, None)
    }

    async fn send(
        &self,
        register: &str,
        ask: Ask,
        version: Option<String>,
    ) -> Result<Reply, Outcome> {
        let own = format!("{}/{register}", self.collection);
        let object = |value: u64| {
            let mut metadata = json!({"name": register});
            if let Some(version) = &version {
                metadata["resourceVersion"] = Value::from(version.as_str());
            }
            self.endpoint.labelled(json!({
                "apiVersion": "v1",
                "kind": "ConfigMap",
                "metadata": metadata,
                "data": {"content": format!("{} {value}", self.run)},
            }))
        };
        let (method, path, body) = match ask {
            Ask::Read => (Method::GET, &own, None),
            Ask::Create(value) => (Method::POST, &self.collection, Some(object(value))),
            Ask::Write(value) | Ask::Swap { to: value, .. } => {
                (Method::PUT, &own, Some(object(value)))
            }
            Ask::Delete => (Method::DELETE, &own, None),
        };
        let body = body.map_or_else(Vec::new, |body| body.to_string().into_bytes());
        let asked = || request(method.clone(), path, body.clone());
        self.pool.exchange(&self.endpoint, asked).await
    }

    fn answer(&self, register: &str, ask: Ask, reply: Result<Reply, Outcome>) -> Answer {
        let reply = match reply {
            Ok(reply) => reply,
            Err(outcome) => return unanswered(outcome),
        };
        match (reply.status.as_u16(), ask) {
            (404, Ask::Read | Ask::Write(_) | Ask::Swap { .. } | Ask::Delete) => Answer::Absent,
            (409, Ask::Create(_) | Ask::Swap { .. }) => Answer::Conflict,
            (200, Ask::Delete) => Answer::Done,
            (200 | 201, _) => {
                let Ok(object) = serde_json::from_slice::<Object>(&reply.body) else {
                    return unanswered(Outcome::Body);
                };
                let value = self.value_of(&object.data.content);
                let version = object.metadata.resource_version;
                let mut known = self.known.borrow_mut();
                known.insert(register.to_owned(), (value, version));
                match ask {
                    Ask::Read => Answer::Holds(value),
                    _ => Answer::Done,
                }
            }
            (code, _) => unanswered(Outcome::Status(code)),
        }
    }

    fn value_of(&self, content: &str) -> u64 {
        let own = content.strip_prefix(&self.run);
        let value = own.and_then(|rest| rest.trim_start().parse().ok());
        value.unwrap_or(u64::MAX)
    }
}

fn unanswered(outcome: Outcome) -> Answer {
    match fate(outcome, None) {
        Fate::Rejected(why) => Answer::Rejected(why),
        Fate::Indeterminate(why) => Answer::Indeterminate(why),
        Fate::Acknowledged(_) => Answer::Done,
    }
}
