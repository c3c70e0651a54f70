//! Lists each resource in pages, and then watches it.
//!
//! A watch on a dead API server is as silent as one without news. So each watch asks the server to end it after a few
//! seconds, and resumes on the same connection. If that end does not come, or the server is not ready, it reconnects.

use std::collections::HashSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use http_body_util::{BodyExt as _, Limited};
use hyper::Response;
use hyper::body::{Bytes, Incoming};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use regent_clients::kubernetes::server_message;
use regent_load::{Client, Endpoint, Page, first_page};
use serde::Deserialize;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::line::{Kind, Line, State};
use super::log::Log;
use super::reduce::Object;
use crate::clock::{Clock, Moment};

/// The largest page or event that is read.
const MAX_BYTES: usize = 128 << 20;

/// How long each watch lasts, in seconds. The API server sends a bookmark 2 s before the end.
const WATCH_S: u64 = 3;

/// How late a connection, `/readyz` or the end of a watch may be.
const TOLERANCE: Duration = Duration::from_secs(2);

/// The timeout of one page.
const PAGE_TIMEOUT: Duration = Duration::from_secs(20);

/// How long [`Watches::start`] waits for the first lists. They continue in the background after that.
const FIRST_LISTS: Duration = Duration::from_secs(60);

/// The pause before a new connection.
const RETRY: Duration = Duration::from_millis(500);

/// The watches of all resources, which run until they are dropped.
pub(crate) struct Watches {
    log: SharedLog,
    clock: Clock,
    _tasks: JoinSet<()>,
}

#[derive(Clone, Default)]
struct SharedLog(Arc<Mutex<Log>>);

impl SharedLog {
    fn lock(&self) -> MutexGuard<'_, Log> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Watches {
    /// Starts the watches. Returns when every resource is listed or refused, or `interrupt` is cancelled.
    pub(crate) async fn start(
        endpoint: &Endpoint,
        clock: Clock,
        interrupt: &CancellationToken,
    ) -> Self {
        let (log, mut tasks) = (SharedLog::default(), JoinSet::new());
        let listed = Kind::ALL.map(|kind| {
            let listed = CancellationToken::new();
            let watch = Watch {
                kind,
                endpoint: endpoint.clone(),
                clock,
                log: log.clone(),
                version: None,
                current_at: clock.now(),
                listed: listed.clone(),
                was_allowed: false,
            };
            tasks.spawn(watch.run());
            listed
        });
        let all = async {
            for listed in &listed {
                listed.cancelled().await;
            }
        };
        tokio::select! {
            _ = node_time::timeout(FIRST_LISTS, all) => {}
            () = interrupt.cancelled() => {}
        }
        Self {
            log,
            clock,
            _tasks: tasks,
        }
    }

    /// Returns the recording up to now.
    pub(crate) fn lines(&self) -> Vec<Line> {
        let log = self.log.lock();
        log.until(self.clock.now())
    }

    /// Whether the Service `namespace/name` is known not to exist.
    pub(crate) fn lacks_service(&self, name: &str) -> bool {
        self.log.lock().lacks(Kind::Services, name)
    }
}

/// Why a connection's work ended.
enum Stop {
    /// The connection or the server failed; another may work.
    Broken,
    /// The resource version or the continue token has expired (410 Gone).
    Expired,
    /// The server rejected the request, for this reason.
    Refused(String),
    /// A retry cannot help, for this reason.
    Unreadable(String),
}

#[derive(Deserialize)]
struct Event<T> {
    #[serde(rename = "type")]
    change: String,
    object: T,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Status {
    code: u16,
    message: String,
}

/// The watch of one resource.
struct Watch {
    kind: Kind,
    endpoint: Endpoint,
    clock: Clock,
    log: SharedLog,
    /// The resource version to resume from; None if a list is needed.
    version: Option<String>,
    /// The last moment at which the watch is known to have worked.
    current_at: Moment,
    /// Cancelled after the first list, or when the resource turns out to be unreadable.
    listed: CancellationToken,
    /// Whether a watch has been accepted.
    was_allowed: bool,
}

impl Watch {
    async fn run(mut self) {
        let kind = self.kind;
        loop {
            let Err(stop) = self.connection().await;
            match stop {
                Stop::Broken => {}
                Stop::Expired => self.version = None,
                // An API server that is starting forbids every request until it has read the RBAC rules.
                Stop::Refused(_) if self.was_allowed => {}
                Stop::Refused(why) | Stop::Unreadable(why) => {
                    let state = State::Unreadable { kind, why };
                    self.log.lock().note(state, self.clock.now());
                    return self.listed.cancel();
                }
            }
            self.log.lock().interrupt(kind, self.current_at);
            node_time::sleep(RETRY).await;
        }
    }

    /// Lists if necessary, and watches for as long as one connection works.
    async fn connection(&mut self) -> Result<std::convert::Infallible, Stop> {
        let mut client = within(TOLERANCE, Client::open(&self.endpoint)).await?;
        if self.version.is_none() {
            self.list(&mut client).await?;
        }
        loop {
            // An API server that has lost etcd still serves watches, but they carry no news.
            let ready = within(TOLERANCE, client.get("/readyz")).await?;
            if ready.status().is_server_error() {
                return Err(Stop::Broken);
            }
            within(TOLERANCE, body(ready)).await?;
            let began = self.clock.now();
            self.watch(&mut client).await?;
            if self.clock.now().since(began) < RETRY {
                // A server that is shutting down ends each watch at once.
                node_time::sleep(RETRY).await;
            }
        }
    }

    async fn list(&mut self, client: &mut Client) -> Result<(), Stop> {
        let (kind, mut names) = (self.kind, HashSet::new());
        let mut path = first_page(kind.path());
        self.version = loop {
            let response = accepted(within(PAGE_TIMEOUT, client.get(&path)).await?).await?;
            let bytes = within(PAGE_TIMEOUT, body(response)).await?;
            let page: Page<Option<Vec<Object>>> =
                serde_json::from_slice(&bytes).map_err(malformed)?;
            let next = page.next(kind.path());
            for object in page.items.into_iter().flatten() {
                names.insert(object.name());
                self.apply(object)?;
            }
            match next {
                Some(next) => path = next,
                None => break Some(page.metadata.resource_version),
            }
        };
        self.current_at = self.clock.now();
        let mut log = self.log.lock();
        log.keep_only(kind, &names, self.current_at);
        log.resume(kind, self.current_at);
        if !self.listed.is_cancelled() {
            log.note(State::Listed(kind), self.current_at);
            self.listed.cancel();
        }
        Ok(())
    }

    /// Watches until the server ends the watch.
    async fn watch(&mut self, client: &mut Client) -> Result<(), Stop> {
        let version = self.version.as_deref().unwrap_or_default();
        let path = format!(
            "{}?watch=1&allowWatchBookmarks=true&timeoutSeconds={WATCH_S}&resourceVersion={}",
            self.kind.path(),
            utf8_percent_encode(version, NON_ALPHANUMERIC),
        );
        let response = accepted(within(TOLERANCE, client.get(&path)).await?).await?;
        let opened = self.clock.now();
        (self.current_at, self.was_allowed) = (opened, true);
        self.log.lock().resume(self.kind, opened);
        let (mut stream, mut pending) = (response.into_body(), Vec::new());
        loop {
            let rest = Duration::from_secs(WATCH_S).saturating_sub(self.clock.now().since(opened));
            let frame = node_time::timeout(rest + TOLERANCE, stream.frame()).await;
            let Some(frame) = frame.map_err(|_| Stop::Broken)? else {
                self.current_at = self.clock.now();
                return Ok(());
            };
            let Ok(data) = frame.map_err(|_| Stop::Broken)?.into_data() else {
                continue;
            };
            self.current_at = self.clock.now();
            for part in data.split_inclusive(|byte| *byte == b'\n') {
                pending.extend_from_slice(part);
                if part.ends_with(b"\n") {
                    self.event(&pending)?;
                    pending.clear();
                }
            }
            if pending.len() > MAX_BYTES {
                return Err(Stop::Broken);
            }
        }
    }

    fn event(&mut self, line: &[u8]) -> Result<(), Stop> {
        let event = match serde_json::from_slice::<Event<Object>>(line) {
            Ok(event) if event.change != "ERROR" => event,
            parsed => {
                let status = serde_json::from_slice::<Event<Status>>(line).ok();
                let status = status.filter(|event| event.change == "ERROR");
                return Err(match (status, parsed) {
                    (Some(event), _) => refusal(event.object.code, &event.object.message),
                    (None, Err(error)) => malformed(error),
                    (None, Ok(_)) => Stop::Broken,
                });
            }
        };
        self.version = Some(event.object.metadata.resource_version.clone());
        match event.change.as_str() {
            "BOOKMARK" => {}
            "DELETED" => {
                let name = event.object.name();
                self.log.lock().delete(self.kind, name, self.clock.now());
            }
            _ => self.apply(event.object)?,
        }
        Ok(())
    }

    fn apply(&self, object: Object) -> Result<(), Stop> {
        let mut log = self.log.lock();
        if log.is_full() {
            let why = "the cluster changed more often than regent can record";
            return Err(Stop::Unreadable(why.to_owned()));
        }
        log.apply(self.kind, object, &self.clock);
        Ok(())
    }
}

async fn within<T, E>(
    limit: Duration,
    step: impl Future<Output = Result<T, E>>,
) -> Result<T, Stop> {
    match node_time::timeout(limit, step).await {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(_)) | Err(_) => Err(Stop::Broken),
    }
}

async fn body(response: Response<Incoming>) -> Result<Bytes, Stop> {
    let collected = Limited::new(response.into_body(), MAX_BYTES).collect();
    Ok(collected.await.map_err(|_| Stop::Broken)?.to_bytes())
}

/// Returns a successful response as it is.
async fn accepted(response: Response<Incoming>) -> Result<Response<Incoming>, Stop> {
    let code = response.status().as_u16();
    if code == 200 {
        return Ok(response);
    }
    let bytes = within(TOLERANCE, body(response)).await?;
    let status: Status = serde_json::from_slice(&bytes).unwrap_or_default();
    Err(refusal(code, &status.message))
}

fn refusal(code: u16, message: &str) -> Stop {
    match code {
        410 => Stop::Expired,
        400 | 403..=405 => Stop::Refused(server_message(code, message)),
        _ => Stop::Broken,
    }
}

fn malformed(error: serde_json::Error) -> Stop {
    Stop::Unreadable(format!("the API server's response is malformed: {error}"))
}
