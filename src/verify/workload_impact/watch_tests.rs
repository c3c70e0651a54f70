//! The watches against a mock API server on loopback.

use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::{Bytes, Frame, Incoming};
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use rcgen::SanType;
use regent_testing::authority::Authority;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::line::{Kind, Line, State};
use super::reduce::Object;
use super::{Watches, of_probe};
use crate::clock::Clock;

/// A status and a body. Without a body the response never ends, as on a server that has died.
type Reply = (u16, Option<String>);

const SILENCE: Reply = (200, None);

/// Watches of a server that answers requests for pods, and has no other objects.
struct Mock {
    watches: Watches,
    /// The query of each request for pods.
    queries: Arc<Mutex<Vec<String>>>,
    _server: AbortOnDropHandle<()>,
}

impl Mock {
    /// `pods` gets a request's query, and the number of earlier requests.
    async fn start(pods: impl Fn(&str, usize) -> Reply + Send + Sync + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, authority) = (listener.local_addr().unwrap(), Authority::new());
        let leaf = authority.leaf(vec![SanType::IpAddress(address.ip())], None);
        let config = authority.kubeconfig(&address.to_string(), &leaf);
        let acceptor = authority.acceptor(&leaf, false);
        let queries = Arc::<Mutex<Vec<String>>>::default();
        let received = Arc::clone(&queries);
        let reply = Arc::new(move |path: &str, query: &str| match path {
            "/api/v1/pods" => {
                let mut received = received.lock().unwrap();
                received.push(query.to_owned());
                pods(query, received.len() - 1)
            }
            _ if query.contains("watch=1") => SILENCE,
            _ => page(&[], ""),
        });
        let server = tokio::spawn(async move {
            let mut connections = tokio::task::JoinSet::new();
            while let Ok((tcp, _)) = listener.accept().await {
                let (acceptor, reply) = (acceptor.clone(), Arc::clone(&reply));
                let service = service_fn(move |request: Request<Incoming>| {
                    let uri = request.uri();
                    let (status, text) = reply(uri.path(), uri.query().unwrap_or_default());
                    let silence = futures::stream::pending::<Result<Frame<Bytes>, Infallible>>();
                    let body = match text {
                        Some(text) => Full::new(Bytes::from(text)).boxed(),
                        None => StreamBody::new(silence).boxed(),
                    };
                    std::future::ready(Response::builder().status(status).body(body))
                });
                connections.spawn(async move {
                    if let Ok(tls) = acceptor.accept(tcp).await {
                        let http = hyper::server::conn::http1::Builder::new();
                        let _ = http.serve_connection(TokioIo::new(tls), service).await;
                    }
                });
            }
        });
        let endpoint = regent_clients::kubernetes::load_endpoint(&config, address).unwrap();
        Self {
            watches: Watches::start(&endpoint, Clock::start(), &CancellationToken::new()).await,
            queries,
            _server: AbortOnDropHandle::new(server),
        }
    }

    /// Gives these replies in turn, and then falls silent.
    async fn replying<const N: usize>(replies: [Reply; N]) -> Self {
        Self::start(move |_, number| replies.get(number).cloned().unwrap_or(SILENCE)).await
    }

    /// Waits until the recording has a line that `wanted` accepts, and returns it.
    async fn until(&self, wanted: impl Fn(&Line) -> bool) -> Vec<Line> {
        for _ in 0..1500 {
            let lines = self.watches.lines();
            if lines.iter().any(&wanted) {
                return lines;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        panic!("{:?}", self.watches.lines());
    }
}

fn pod(name: &str, version: &str) -> Value {
    json!({
        "metadata": {
            "name": name, "namespace": "default", "uid": name, "resourceVersion": version,
            "annotations": {"large": "x".repeat(1000)},
        },
        "spec": {"nodeName": "w1"},
        "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]},
    })
}

fn page(items: &[Value], next: &str) -> Reply {
    let list = json!({"metadata": {"resourceVersion": "7", "continue": next}, "items": items});
    (200, Some(list.to_string()))
}

fn event(change: &str, object: &Value) -> Reply {
    (
        200,
        Some(format!("{}\n", json!({"type": change, "object": object}))),
    )
}

#[tokio::test]
async fn requests_and_memory_grow_in_proportion_to_the_pods() {
    let mut bytes = Vec::new();
    for count in [500_usize, 5000] {
        let mock = Mock::start(move |query, _| {
            let Some(token) = query.strip_prefix("limit=500&continue=") else {
                return SILENCE;
            };
            let first: usize = token.parse().unwrap_or(0);
            let pods = (first..first + 500).map(|number| pod(&format!("p{number:04}"), "1"));
            let next = (first + 500 < count).then(|| (first + 500).to_string());
            page(&pods.collect::<Vec<_>>(), &next.unwrap_or_default())
        })
        .await;
        let mut lines = mock.watches.lines();
        assert_eq!(
            of_probe(&lines, lines.last().unwrap().at).watched.pods,
            count
        );
        let queries = mock.queries.lock().unwrap().clone();
        let pages = queries.iter().filter(|query| query.starts_with("limit="));
        assert_eq!(pages.count(), count / 500);
        lines.retain(|line| matches!(line.state, State::Pod(_)));
        assert_eq!(lines.len(), count);
        let size = |line: &Line| serde_json::to_string(&line.state).unwrap().len();
        bytes.push(lines.iter().map(size).sum::<usize>());
    }
    assert_eq!(bytes[1], 10 * bytes[0]);
    assert!(bytes[1] < 5000 * 100, "{bytes:?}");
}

#[tokio::test]
async fn an_expired_watch_lists_again_and_notices_deletions() {
    let expired = json!({"kind": "Status", "status": "Failure", "code": 410});
    let mock = Mock::replying([
        page(&[pod("a", "1"), pod("b", "2")], ""),
        // Only fields that are not recorded have changed.
        event("MODIFIED", &pod("a", "8")),
        event("ERROR", &expired),
        page(&[pod("a", "8")], ""),
    ])
    .await;
    let lines = mock
        .until(|line| line.state == State::Deleted(Kind::Pods))
        .await;
    let names = lines.iter().map(|line| line.name.as_str());
    let names: Vec<_> = names.filter(|name| !name.is_empty()).collect();
    assert_eq!(names, ["default/a", "default/b", "default/b"]);
    assert!(mock.queries.lock().unwrap()[2].ends_with("resourceVersion=8"));
}

#[tokio::test]
async fn a_watch_on_a_dead_server_resumes_and_records_its_gap() {
    let mock = Mock::replying([page(&[], ""), SILENCE, event("ADDED", &pod("a", "8"))]).await;
    let lines = mock.until(|line| line.name == "default/a").await;
    let is_gap = |line: &Line| matches!(line.state, State::Gap { kind, .. } if kind == Kind::Pods);
    assert!(lines.iter().any(is_gap), "{lines:?}");
    assert!(mock.queries.lock().unwrap()[2].ends_with("resourceVersion=7"));
}

#[tokio::test]
async fn a_refused_list_is_reported_and_not_retried() {
    let status = json!({"message": "pods is forbidden at the cluster scope"}).to_string();
    let mock = Mock::start(move |_, _| (403, Some(status.clone()))).await;
    let lines = mock.watches.lines();
    let impact = of_probe(&lines, lines.last().unwrap().at);
    let expected = "cannot watch pods: pods is forbidden at the cluster scope (HTTP 403)";
    assert_eq!(impact.unreadable, [expected]);
    assert!(impact.section(false, "").contains(expected));
    assert_eq!(mock.queries.lock().unwrap().len(), 1);
}

#[tokio::test]
async fn a_refusal_ends_a_watch_only_if_it_never_worked() {
    let forbidden = || (403, Some("{}".to_owned()));
    let is_refusal = |line: &Line| matches!(line.state, State::Unreadable { .. });
    let restarted = Mock::replying([
        page(&[], ""),
        event("ADDED", &pod("a", "8")),
        forbidden(),
        event("ADDED", &pod("b", "9")),
    ])
    .await;
    let lines = restarted.until(|line| line.name == "default/b").await;
    assert!(!lines.iter().any(is_refusal), "{lines:?}");

    let only_lists = Mock::start(move |_, number| match number {
        0 => page(&[], ""),
        _ => forbidden(),
    })
    .await;
    only_lists.until(is_refusal).await;
    assert_eq!(only_lists.queries.lock().unwrap().len(), 2);
}

#[test]
fn objects_are_reduced_or_ignored() {
    let reduced = |kind, object: Value| {
        let object: Object = serde_json::from_value(object).unwrap();
        json!(object.reduce(kind))
    };
    let identity = json!({"labels": {"apiserver.kubernetes.io/identity": "kube-apiserver"}});
    for (kind, ignored) in [
        (
            Kind::Pods,
            json!({"metadata": {"namespace": "regent-verify-1"}}),
        ),
        (Kind::Services, json!({"spec": {"type": "ExternalName"}})),
        (Kind::Leases, json!({"metadata": identity})),
        (
            Kind::PersistentVolumes,
            json!({"status": {"phase": "Available"}}),
        ),
        (Kind::EndpointSlices, json!({"endpoints": null})),
    ] {
        assert_eq!(reduced(kind, ignored), Value::Null, "{kind:?}");
    }
    let endpoint = |name: &str, conditions: Value| json!({"conditions": conditions, "targetRef": {"kind": "Pod", "name": name}});
    let slice = json!({
        "metadata": {"namespace": "n", "labels": {"kubernetes.io/service-name": "shop"}},
        "endpoints": [
            endpoint("a", json!({})),
            endpoint("b", json!({"ready": false, "serving": true, "terminating": true})),
            endpoint("c", json!({"ready": false, "serving": false})),
        ],
    });
    let kept = json!([{"pod": "n/a", "node": "", "ready": true}, {"pod": "n/b", "node": "", "ready": false}]);
    assert_eq!(
        reduced(Kind::EndpointSlices, slice)["slice"]["endpoints"],
        kept
    );
    let owner = json!({"kind": "ReplicaSet", "name": "shop-5d9", "controller": true});
    let pod =
        json!({"metadata": {"labels": {"pod-template-hash": "5d9"}, "ownerReferences": [owner]}});
    assert_eq!(reduced(Kind::Pods, pod)["pod"]["owner"], "Deployment/shop");
}
