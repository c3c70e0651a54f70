//! An API server for tests: TLS with a client certificate, `ConfigMaps` in memory, a watch, and faults on demand.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::StreamExt;
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Bytes, Frame, Incoming};
use hyper::service::service_fn;
use hyper::{Method, Request, Response};
use hyper_util::rt::TokioIo;
use rcgen::SanType;
use regent_load::{Endpoint, Stored};
use regent_testing::authority::Authority;
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;
use tokio_util::task::AbortOnDropHandle;

type Body = BoxBody<Bytes, Infallible>;

/// How the server behaves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Mode {
    #[default]
    Healthy,
    /// Accepts connections and requests, answers nothing.
    Silent,
    /// Answers every request with this status and does nothing.
    Status(u16),
    /// Stores writes and then answers 500.
    StoresButFails,
    /// Acknowledges writes without storing them.
    Forgets,
    /// Ends every connection, old and new.
    Closes,
    /// Has compacted its history: old watches end with 410.
    Gone,
    /// Takes over the address at the first request: earlier connections are closed when they are next used.
    TakesOver,
    /// Shuts down: answers on earlier connections with 503 and `Retry-After`. Later ones reach another server.
    Defers,
    /// Shuts down: closes earlier connections in order when they are next used, perhaps after it has stored a write.
    HangsUp { stores: bool },
    /// Fails `/readyz` with this text on earlier connections.
    NotReady(&'static str),
    /// An admission policy denies `ConfigMaps` and pods without an `owner` label.
    RequiresOwner,
}

/// The message of [`Mode::RequiresOwner`].
pub(crate) const DENIED: &str =
    "ValidatingAdmissionPolicy 'owner' with binding 'owner' denied request: needs an owner label";

pub(crate) struct Fake {
    pub(crate) address: SocketAddr,
    kubeconfig: String,
    mode: watch::Sender<Mode>,
    store: Arc<Mutex<Store>>,
    _server: AbortOnDropHandle<()>,
    _turn: tokio::sync::SemaphorePermit<'static>,
}

/// The tests measure time: few at a time, or they slow one another down.
static TURN: tokio::sync::Semaphore = tokio::sync::Semaphore::const_new(6);

#[derive(Default)]
struct Store {
    /// The number of connections accepted.
    connections: usize,
    /// The number of connections before the first request.
    early: Option<usize>,
    version: u64,
    objects: Vec<(u64, Value)>,
    /// The watch events, by resource version.
    events: Vec<(u64, Value)>,
}

impl Fake {
    pub(crate) async fn start() -> Self {
        let turn = TURN.acquire().await.unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let authority = Authority::new();
        let server = authority.leaf(vec![SanType::IpAddress(address.ip())], None);
        let admin = SanType::DnsName("admin".try_into().unwrap());
        let client = authority.leaf(vec![admin], None);
        let kubeconfig = authority.kubeconfig(&address.to_string(), &client);
        let acceptor = authority.acceptor(&server, true);
        let (mode, modes) = watch::channel(Mode::Healthy);
        let store = Arc::new(Mutex::new(Store {
            version: 100,
            ..Store::default()
        }));
        let server = tokio::spawn(serve(listener, acceptor, modes, Arc::clone(&store)));
        Self {
            address,
            kubeconfig,
            mode,
            store,
            _server: AbortOnDropHandle::new(server),
            _turn: turn,
        }
    }

    pub(crate) fn set(&self, mode: Mode) {
        self.mode.send_replace(mode);
    }

    pub(crate) fn connections(&self) -> usize {
        self.store.lock().unwrap().connections
    }

    pub(crate) fn endpoint(&self) -> Endpoint {
        regent_clients::kubernetes::load_endpoint(&self.kubeconfig, self.address).unwrap()
    }

    pub(crate) fn stored(&self) -> Vec<Stored> {
        let store = self.store.lock().unwrap();
        let text = |value: &Value| value.as_str().unwrap().to_owned();
        let stored = store.objects.iter().map(|(version, object)| Stored {
            name: text(&object["metadata"]["name"]),
            version: *version,
            content: text(&object["data"]["content"]),
        });
        stored.collect()
    }

    /// Returns the stored objects of a kind.
    pub(crate) fn objects(&self, kind: &str) -> Vec<Value> {
        let store = self.store.lock().unwrap();
        let all = store.objects.iter().map(|(_, object)| object);
        all.filter(|one| one["kind"] == kind).cloned().collect()
    }

    /// Stores a `ConfigMap` as if it had always been there.
    pub(crate) fn put(&self, name: &str) {
        create(
            &self.store,
            json!({"metadata": {"name": name}, "data": {"content": "x"}}),
        );
    }
}

async fn serve(
    listener: TcpListener,
    acceptor: TlsAcceptor,
    modes: watch::Receiver<Mode>,
    store: Arc<Mutex<Store>>,
) {
    let mut connections = tokio::task::JoinSet::new();
    while let Ok((tcp, _)) = listener.accept().await {
        let number = store.lock().unwrap().connections;
        store.lock().unwrap().connections += 1;
        let (acceptor, store) = (acceptor.clone(), Arc::clone(&store));
        let mut modes = modes.clone();
        connections.spawn(async move {
            let state = modes.clone();
            let work = async move {
                let Ok(mut tls) = acceptor.accept(tcp).await else {
                    return;
                };
                let service = service_fn(|request| {
                    answer(request, number, state.clone(), Arc::clone(&store))
                });
                let _ = hyper::server::conn::http1::Builder::new()
                    .serve_connection(TokioIo::new(&mut tls), service)
                    .await;
                if matches!(*state.borrow(), Mode::HangsUp { .. }) {
                    let _ = tls.shutdown().await;
                }
            };
            tokio::select! {
                () = work => {}
                _ = modes.wait_for(|mode| *mode == Mode::Closes) => {}
            }
        });
    }
}

async fn answer(
    request: Request<Incoming>,
    connection: usize,
    mut modes: watch::Receiver<Mode>,
    store: Arc<Mutex<Store>>,
) -> Result<Response<Body>, &'static str> {
    let mode = *modes.borrow();
    let (method, uri) = (request.method().clone(), request.uri().clone());
    let sent = request.into_body().collect().await.unwrap().to_bytes();
    let query = uri.query().unwrap_or_default();
    let watching = query.contains("watch=1");
    Ok(match mode {
        Mode::Silent => {
            let _ = modes.wait_for(|mode| *mode == Mode::Closes).await;
            status(503)
        }
        Mode::TakesOver if connection < early(&store) => return Err("no such connection"),
        Mode::Defers if connection < early(&store) => {
            let mut response = status(503);
            response.headers_mut().insert("retry-after", 1.into());
            response
        }
        Mode::HangsUp { stores } if connection < early(&store) => {
            let object: Value = serde_json::from_slice(&sent).unwrap_or_default();
            if stores
                && object["metadata"]["name"]
                    .as_str()
                    .is_some_and(|it| it.starts_with("w-"))
            {
                create(&store, object);
            }
            return Err("shutting down");
        }
        Mode::NotReady(checks) if uri.path() == "/readyz" && connection < early(&store) => {
            reply(500, checks)
        }
        Mode::Status(code) => status(code),
        Mode::RequiresOwner if lacks_owner(&sent) => {
            reply(422, json!({"kind": "Status", "message": DENIED}))
        }
        Mode::RequiresOwner if uri.path().ends_with("/events") => reply(200, denied_pods()),
        Mode::Gone if watching => status(410),
        _ if uri.path() == "/readyz" => status(200),
        _ if watching => {
            let from = query
                .split('&')
                .find_map(|p| p.strip_prefix("resourceVersion="));
            watch_from(from.unwrap().parse().unwrap(), modes, store)
        }
        _ if method == Method::PUT || method == Method::DELETE => {
            let name = uri.path().rsplit('/').next().unwrap();
            let object = serde_json::from_slice(&sent).ok();
            change(&store, name, object.filter(|_| method == Method::PUT))
        }
        _ if method == Method::POST => {
            let object: Value = serde_json::from_slice(&sent).unwrap();
            match mode {
                _ if find(&store.lock().unwrap(), &object["metadata"]["name"]).is_some() => {
                    status(409)
                }
                Mode::Forgets => {
                    let mut store = store.lock().unwrap();
                    store.version += 1;
                    reply(201, versioned(object, store.version))
                }
                _ => {
                    let object = create(&store, object);
                    let code = if mode == Mode::StoresButFails {
                        500
                    } else {
                        201
                    };
                    reply(code, object)
                }
            }
        }
        _ => {
            let store = store.lock().unwrap();
            let name = uri.path().rsplit('/').next().unwrap();
            match find(&store, &json!(name)) {
                Some(place) => reply(200, store.objects[place].1.clone()),
                None if name == "configmaps" => reply(200, list(&store)),
                None => status(404),
            }
        }
    })
}

/// The events of a DaemonSet whose pods are denied, after the usual wait for the namespace's ServiceAccount.
fn denied_pods() -> Value {
    let events = ["error looking up service account test/default", DENIED].map(|message| {
        json!({
            "metadata": {},
            "involvedObject": {"kind": "DaemonSet", "namespace": "test", "name": "inside"},
            "message": format!("Error creating: {message}"),
        })
    });
    json!({"metadata": {}, "items": events})
}

fn lacks_owner(sent: &[u8]) -> bool {
    let object: Value = serde_json::from_slice(sent).unwrap_or_default();
    object["kind"] == "ConfigMap" && object["metadata"]["labels"]["owner"].is_null()
}

fn early(store: &Mutex<Store>) -> usize {
    let store = &mut *store.lock().unwrap();
    *store.early.get_or_insert(store.connections)
}

fn find(store: &Store, name: &Value) -> Option<usize> {
    let mut objects = store.objects.iter();
    objects.position(|(_, object)| object["metadata"]["name"] == *name)
}

/// Replaces the named object with `object`, or deletes it.
fn change(store: &Mutex<Store>, name: &str, object: Option<Value>) -> Response<Body> {
    let mut locked = store.lock().unwrap();
    let Some(place) = find(&locked, &json!(name)) else {
        return status(404);
    };
    let known = object
        .as_ref()
        .map(|object| &object["metadata"]["resourceVersion"]);
    let known = known.and_then(Value::as_str);
    if known.is_some_and(|known| known != locked.objects[place].0.to_string()) {
        return status(409);
    }
    let (_, old) = locked.objects.remove(place);
    if object.is_none() {
        locked.version += 1;
        let version = locked.version;
        let event = json!({"type": "DELETED", "object": versioned(old, version)});
        locked.events.push((version, event));
    }
    drop(locked);
    reply(
        200,
        object.map_or(json!({}), |object| create(store, object)),
    )
}

fn create(store: &Mutex<Store>, object: Value) -> Value {
    let mut store = store.lock().unwrap();
    store.version += 1;
    let version = store.version;
    let object = versioned(object, version);
    store.objects.push((version, object.clone()));
    let event = json!({"type": "ADDED", "object": object});
    store.events.push((version, event));
    object
}

fn versioned(mut object: Value, version: u64) -> Value {
    object["metadata"]["resourceVersion"] = json!(version.to_string());
    object
}

fn list(store: &Store) -> Value {
    let items: Vec<_> = store.objects.iter().map(|(_, object)| object).collect();
    json!({"metadata": {"resourceVersion": store.version.to_string()}, "items": items})
}

/// Streams the events after `from`, polling every 5 ms.
fn watch_from(from: u64, modes: watch::Receiver<Mode>, store: Arc<Mutex<Store>>) -> Response<Body> {
    let events = futures::stream::unfold(from, move |mut known| {
        let (modes, store) = (modes.clone(), Arc::clone(&store));
        async move {
            loop {
                if *modes.borrow() == Mode::Gone {
                    let gone = json!({"type": "ERROR", "object": {"code": 410}});
                    return Some((gone.to_string() + "\n", known));
                }
                let next = {
                    let store = store.lock().unwrap();
                    let mut events = store.events.iter();
                    events.find(|(version, _)| *version > known).cloned()
                };
                if let Some((version, event)) = next.filter(|_| *modes.borrow() != Mode::Silent) {
                    known = version;
                    return Some((event.to_string() + "\n", known));
                }
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        }
    });
    let frames = events.map(|line| Ok(Frame::data(Bytes::from(line))));
    Response::new(BodyExt::boxed(StreamBody::new(frames)))
}

fn status(code: u16) -> Response<Body> {
    reply(code, json!({}))
}

fn reply(code: u16, value: impl ToString) -> Response<Body> {
    let mut response = Response::new(Full::new(Bytes::from(value.to_string())).boxed());
    *response.status_mut() = code.try_into().unwrap();
    response
}
