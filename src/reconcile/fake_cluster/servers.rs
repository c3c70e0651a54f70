//! Stand-ins for etcd's members and the API. They answer over TLS from the nodes' disks and the shared directory.

use std::fs;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use camino::Utf8Path;
use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper::service::service_fn;
use hyper::{Method, Request, Response};
use hyper_util::rt::TokioIo;
use jiff::civil::date;
use jiff::{Timestamp, ToSpan as _, Zoned};
use rcgen::SanType;
use regent_model::name::NodeName;
use regent_model::plan::Plan;
use regent_model::plan::render::kubeadm::sans;
use regent_testing::authority::{Authority, acceptor};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use tokio_util::task::AbortOnDropHandle;

use super::kubelets;
use super::objects::page;
use super::truth::{Member, Truth};

/// Writes what kubeadm would create: one CA, and one certificate that every component uses. Returns the servers' TLS
/// acceptor.
pub(super) fn certificates(plan: &Plan, shared: &Utf8Path) -> TlsAcceptor {
    let authority = Authority::new();
    let addresses = plan.nodes.iter().map(|node| node.address);
    let mut names: Vec<_> = addresses.map(|at| SanType::IpAddress(at.into())).collect();
    let plain = authority.leaf(names.clone(), None);
    for name in sans(plan) {
        names.push(match name.parse() {
            Ok(address) => SanType::IpAddress(address),
            Err(_) => SanType::DnsName(name.try_into().unwrap()),
        });
    }
    let ended = authority.leaf(names.clone(), Some(date(2020, 1, 1)));
    let soon = Zoned::now().date().saturating_add(10.days());
    let ending = authority.leaf(names.clone(), Some(soon));
    let leaf = authority.leaf(names, None);

    let pki = shared.join("pki");
    fs::create_dir_all(pki.join("etcd")).unwrap();
    let write = |name: &str, text: &str| fs::write(pki.join(name), text).unwrap();
    for name in ["ca", "front-proxy-ca", "etcd/ca"] {
        write(&format!("{name}.crt"), &authority.pem());
        write(&format!("{name}.key"), &authority.key());
    }
    for name in crate::observe::state::kubeadm::DERIVED {
        let name = name.trim_start_matches("pki/");
        match name.ends_with(".crt") {
            true => write(name, &leaf.certificate.pem()),
            false => write(name, &leaf.key.serialize_pem()),
        }
    }
    write("sa.key", &leaf.key.serialize_pem());
    fs::write(shared.join("drawn.key"), ended.key.serialize_pem()).unwrap();
    fs::write(shared.join("ended.crt"), ended.certificate.pem()).unwrap();
    fs::write(shared.join("ending.crt"), ending.certificate.pem()).unwrap();
    fs::write(shared.join("ending.key"), ending.key.serialize_pem()).unwrap();
    // The certificate of a cluster without a control plane endpoint.
    fs::write(shared.join("plain.crt"), plain.certificate.pem()).unwrap();
    let kubeconfig = authority.kubeconfig(&plan.endpoint().to_string(), &leaf);
    fs::write(shared.join("admin.conf"), kubeconfig).unwrap();
    authority.acceptor(&leaf, false)
}

/// The component that a server stands in for.
#[derive(Debug, Clone)]
pub(super) enum Component {
    /// Through the load balancer.
    Balanced,
    /// One API server by itself.
    Api(NodeName),
    Etcd(NodeName),
}

/// Serves an address. Requests fail while the component is down.
pub(super) fn serve(
    (address, port): (Ipv4Addr, u16),
    component: Component,
    acceptor: TlsAcceptor,
    truth: Arc<Truth>,
) -> AbortOnDropHandle<()> {
    let listener = std::net::TcpListener::bind(SocketAddr::from((address, port))).unwrap();
    listener.set_nonblocking(true).unwrap();
    let listener = TcpListener::from_std(listener).unwrap();
    AbortOnDropHandle::new(tokio::spawn(async move {
        while let Ok((tcp, _)) = listener.accept().await {
            let _ = tcp.set_nodelay(true);
            if matches!(component, Component::Balanced) {
                truth.traffic.connections.fetch_add(1, Ordering::Relaxed);
            }
            let acceptor = rotated(&component, &truth).unwrap_or_else(|| acceptor.clone());
            let (component, truth) = (component.clone(), Arc::clone(&truth));
            tokio::spawn(async move {
                let Ok(tls) = acceptor.accept(tcp).await else {
                    return;
                };
                let service = service_fn(|request| answer(request, &component, &truth));
                let _ = hyper::server::conn::http1::Builder::new()
                    .serve_connection(TokioIo::new(tls), service)
                    .await;
            });
        }
    }))
}

/// The TLS acceptor of a server whose certificate was reissued by a new CA.
fn rotated(component: &Component, truth: &Truth) -> Option<TlsAcceptor> {
    let first = || Some(&truth.plan.control_plane().next()?.name);
    let (node, file) = match component {
        Component::Balanced => (first()?, "apiserver"),
        Component::Api(node) => (node, "apiserver"),
        Component::Etcd(node) => (node, "etcd/server"),
    };
    let pki = truth
        .disk(node)
        .join(&truth.plan.layout.certificates_dir.as_str()[1..]);
    let read = |kind| fs::read(pki.join(format!("{file}.{kind}"))).ok();
    let shown = read("crt").filter(|pem| CertificateDer::pem_slice_iter(pem).count() > 1)?;
    Some(acceptor(&shown, &read("key")?))
}

async fn answer(
    request: Request<Incoming>,
    component: &Component,
    truth: &Truth,
) -> io::Result<Response<Full<Bytes>>> {
    let (method, uri) = (request.method().clone(), request.uri().clone());
    let sent = request.into_body().collect().await.unwrap().to_bytes();
    let sent: Value = serde_json::from_slice(&sent).unwrap_or_default();
    if matches!(component, Component::Balanced) {
        truth.traffic.requests.fetch_add(1, Ordering::Relaxed);
    }
    let (code, reply) = match component {
        Component::Etcd(node) => etcd(truth, node, uri.path(), &sent),
        // A load balancer without a backend closes the connection.
        Component::Balanced if !truth.ask_balanced() => {
            return Err(io::Error::other("no server is there"));
        }
        Component::Api(node) if !truth.ask_api(node) => {
            return Err(io::Error::other("it is not there"));
        }
        // A starting API server has not loaded its RBAC rules yet.
        Component::Api(node) if truth.shared(&format!("starting-{node}")) => (403, json!({})),
        Component::Balanced | Component::Api(_) if uri.path() == "/readyz" => {
            (if truth.is_full() { 500 } else { 200 }, Value::Null)
        }
        Component::Api(node) if uri.path() == "/metrics" => (200, json!(metrics(truth, node))),
        Component::Api(node) if let Some(answer) = kubelets::pass_on(truth, node, uri.path()) => {
            answer
        }
        Component::Balanced | Component::Api(_) => kubelets::answer(truth, uri.path(), &sent)
            .unwrap_or_else(|| api(truth, &method, uri.path(), uri.query().unwrap_or(""), sent)),
    };
    let text = match &reply {
        Value::Null => "ok".to_owned(),
        Value::String(text) => text.clone(),
        reply => reply.to_string(),
    };
    let mut response = Response::new(Full::new(Bytes::from(text)));
    *response.status_mut() = code.try_into().unwrap();
    Ok(response)
}

/// An API server's metrics. It reloads the encryption configuration at once, and all else only at startup. The requests
/// for deprecated APIs come from a file.
fn metrics(truth: &Truth, node: &NodeName) -> String {
    let now = Timestamp::now().as_second() + 1;
    let (started, requested) = (truth.started(node), truth.read_shared("requested"));
    format!(
        "{requested}process_start_time_seconds {started}\n\
         apiserver_encryption_config_controller_automatic_reload_last_timestamp_seconds{{status=\"success\"}} {now}\n"
    )
}

fn etcd(truth: &Truth, node: &NodeName, path: &str, sent: &Value) -> (u16, Value) {
    let error = |code, message: &str| (code, json!({ "message": message }));
    let members = truth.members();
    // A member outlives its kubelet, which is stopped before the node goes.
    if path == "/v3/maintenance/transfer-leadership" {
        truth.lead(sent["targetID"].as_str().unwrap());
        return (200, json!({}));
    }
    let Some(own) = truth.ask_etcd(node) else {
        return error(503, "no etcd runs here");
    };
    let revision = if truth.shared("config") { "7" } else { "1" };
    let header =
        json!({ "cluster_id": truth.cluster(), "member_id": own.id, "revision": revision });
    let quorum = truth.quorum();
    let done = (200, json!({ "header": header }));
    match path {
        "/v3/maintenance/status" => {
            let leader = truth.leader().filter(|_| quorum);
            let leader = leader.map_or("0".to_owned(), |leader| leader.id);
            let status = json!({
                "header": header, "version": truth.etcd_version(node), "leader": leader, "raftIndex": "9", "raftTerm": "2",
                "isLearner": own.learner, "errors": Vec::from_iter(truth.is_full().then_some("alarm:NOSPACE ")),
            });
            (200, status)
        }
        "/v3/cluster/member/list" if quorum || sent["linearizable"] == false => {
            let listed = |member: Member| json!({ "ID": member.id, "name": member.node, "peerURLs": [member.peer], "isLearner": member.learner });
            let members: Vec<_> = members.into_iter().map(listed).collect();
            (200, json!({ "header": header, "members": members }))
        }
        "/v3/cluster/member/add" if quorum => {
            match truth.add_learner(sent["peerURLs"][0].as_str().unwrap()) {
                true => etcd(truth, node, "/v3/cluster/member/list", sent),
                false => error(400, "etcdserver: too many learner members"),
            }
        }
        "/v3/cluster/member/promote" if quorum => {
            match truth.promote(sent["ID"].as_str().unwrap()) {
                true => done,
                false => error(
                    412,
                    "etcdserver: can only promote a learner member which is in sync with leader",
                ),
            }
        }
        "/v3/kv/range" if quorum => {
            let value = STANDARD.encode(format!("k8s:enc:secretbox:v1:{}:", truth.sealed()));
            let secret = json!({ "key": "", "value": value, "create_revision": "2", "mod_revision": "2", "version": "1" });
            (
                200,
                json!({ "header": header, "kvs": [secret], "count": "1" }),
            )
        }
        "/v3/maintenance/defragment" => done,
        "/v3/maintenance/alarm" if quorum && truth.is_full() => {
            if sent["action"] == "DEACTIVATE" {
                assert_eq!(sent["alarm"], "NOSPACE");
                truth.disarm();
            }
            let alarms = ["CORRUPT", "NOSPACE"].map(|it| json!({ "memberID": "1", "alarm": it }));
            (200, json!({ "header": header, "alarms": alarms }))
        }
        "/v3/kv/compaction" | "/v3/maintenance/alarm" if quorum => done,
        "/v3/cluster/member/remove" if quorum => {
            truth.remove_member(sent["ID"].as_str().unwrap());
            done
        }
        _ => error(503, "etcdserver: no leader"),
    }
}

/// An error response of the API.
pub(super) fn failure(code: u16, reason: &str, message: &str) -> (u16, Value) {
    let status = json!({ "kind": "Status", "status": "Failure", "code": code, "reason": reason, "message": message });
    (code, status)
}

fn api(truth: &Truth, method: &Method, path: &str, query: &str, sent: Value) -> (u16, Value) {
    if let Some(answer) = truth.answer_from_objects(path, query) {
        return answer;
    }
    if *method != Method::GET && truth.is_full() {
        return failure(
            500,
            "InternalError",
            "etcdserver: mvcc: database space exceeded",
        );
    }
    if *method == Method::PATCH {
        return (200, truth.patch(path, sent));
    }
    if *method == Method::PUT && path.contains("/secrets/") {
        truth.seal();
        return (200, sent);
    }
    let list = |items: Vec<Value>| (200, page(&items, query));
    let per_node = |of: &dyn Fn(&NodeName) -> Value| list(truth.nodes().iter().map(of).collect());
    let made = |by: &str| match truth.shared(by) {
        true => (200, truth.object(path)),
        false => failure(404, "NotFound", path),
    };
    // What kubeadm wrote, until it is patched.
    let named = |by: &str, key: &str| {
        let mut answer = made(by);
        if answer.1["data"][key].is_null() && answer.0 == 200 {
            answer.1["data"] = json!({ key: truth.read_shared(by) });
        }
        answer
    };
    let name = path.rsplit('/').next().unwrap_or_default();
    match name {
        "nodes" => per_node(&|node| api_node(truth, node)),
        "persistentvolumes" if truth.shared("forbidden") => failure(403, "Forbidden", path),
        "persistentvolumes" => list(Vec::new()),
        "networkpolicies" => list(vec![json!({}); usize::from(truth.shared("policy"))]),
        "servicecidrs" => list(vec![json!({ "metadata": {
            "name": "spare", "managedFields": [{ "apiVersion": "networking.k8s.io/v1beta1", "manager": "kubectl-create" }],
        } })]),
        // There are no token Secrets.
        "secrets" if query.contains("fieldSelector=type") => list(Vec::new()),
        "secrets" => list(vec![
            json!({ "metadata": { "name": "sealed", "namespace": "default" } }),
        ]),
        "leases" => {
            let now = Timestamp::now().to_string();
            let lease = |node: &NodeName| json!({ "metadata": { "name": node }, "spec": { "renewTime": now, "leaseDurationSeconds": 40 } });
            list(truth.ask_leases().iter().map(lease).collect())
        }
        "eviction" => {
            let node = path.rsplit('/').nth(1).unwrap().trim_start_matches("app-");
            match truth.evict(node) {
                true => (201, json!({ "kind": "Status", "status": "Success" })),
                false => failure(
                    429,
                    "TooManyRequests",
                    "Cannot evict pod as it would violate the pod's disruption budget.",
                ),
            }
        }
        "pods" if path == "/api/v1/pods" => {
            let node = query.rsplit("%3D").next().unwrap_or_default();
            let owner = json!({ "apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "app", "uid": "1", "controller": true });
            let pod = json!({ "metadata": { "name": format!("app-{node}"), "namespace": "default", "ownerReferences": [owner] } });
            let mut pods = vec![pod; truth.pods(node)];
            // A pod without a controller.
            if truth.read_shared("alone") == node {
                pods.push(json!({ "metadata": { "name": "alone", "namespace": "default" } }));
            }
            list(pods)
        }
        "pods" if query.contains("component") => {
            let nodes = truth.nodes();
            let controllers = ["kube-controller-manager", "kube-scheduler"];
            let pods = nodes
                .iter()
                .flat_map(|node| controllers.map(|kind| api_pod(truth, node, kind)));
            list(pods.collect())
        }
        "pods" if query.contains("kube-proxy") => per_node(&|node| api_pod(truth, node, "proxy")),
        "pods" => per_node(&|node| api_pod(truth, node, "dns")),
        "kubeadm-config" => named("config", "ClusterConfiguration"),
        "cluster-info" => named("server", "kubeconfig"),
        "kube-proxy" if path.contains("/configmaps/") => named("server", "kubeconfig.conf"),
        "kubelet-config" => made("config"),
        "coredns" if path.contains("/deployments/") && truth.shared("addons") => {
            let mut deployment = truth.object(path);
            let ready = truth.live_nodes().len();
            let wanted = deployment["spec"]["replicas"].as_u64().unwrap_or(1);
            let ready = wanted.min(ready as u64);
            deployment["metadata"] = json!({ "name": name, "generation": 1 });
            deployment["spec"]["selector"] = json!({});
            deployment["spec"]["template"] = json!({});
            deployment["status"] = json!({ "observedGeneration": 1, "updatedReplicas": ready, "availableReplicas": ready });
            (200, deployment)
        }
        "coredns" | "kube-proxy" => made("addons"),
        "kube-dns" => made("kube-dns"),
        "regent" | "kube-controller-manager" | "kube-scheduler" => (200, truth.object(path)),
        _ if *method == Method::DELETE => {
            truth.delete_node(name);
            (200, json!({ "kind": "Status", "status": "Success" }))
        }
        _ => match truth.nodes().iter().find(|node| node.as_str() == name) {
            Some(node) => (200, api_node(truth, node)),
            None => made("nothing"),
        },
    }
}

fn api_node(truth: &Truth, node: &NodeName) -> Value {
    kubelets::mark(truth, node);
    let mut object = truth.object(&format!("/api/v1/nodes/{node}"));
    let ready = if truth.kubelet_lives(node) {
        "True"
    } else {
        "Unknown"
    };
    object["metadata"]["name"] = json!(node);
    if truth.is_marked(node) {
        object["metadata"]["labels"]["node-role.kubernetes.io/control-plane"] = json!("");
    }
    object["status"] = json!({
        "conditions": [{ "type": "Ready", "status": ready, "lastTransitionTime": null }],
        "nodeInfo": {
            "kubeletVersion": truth.reported(node), "architecture": "", "bootID": "", "containerRuntimeVersion": "", "kernelVersion": "",
            "kubeProxyVersion": "", "machineID": "", "operatingSystem": "", "osImage": "", "systemUUID": "",
        },
    });
    object
}

fn api_pod(truth: &Truth, node: &NodeName, kind: &str) -> Value {
    let lives = truth.kubelet_lives(node);
    let name = format!("{kind}-{node}");
    // A copy of a worker runs that worker's containers.
    let model = truth.disk(node).read_link_utf8();
    let container = model.map_or_else(|_| name.clone(), |model| format!("{kind}-{model}"));
    json!({
        "metadata": { "name": name, "uid": name },
        "spec": {
            "nodeName": node,
            "containers": [{ "name": kind, "readinessProbe": { "httpGet": { "port": 8181, "path": "/ready" } } }],
        },
        "status": {
            "conditions": [{ "type": "Ready", "status": if lives { "True" } else { "False" } }],
            "containerStatuses": [{
                "name": kind, "image": "", "imageID": "", "ready": lives, "restartCount": 0,
                "containerID": format!("containerd://{container}"), "state": { "running": {} },
            }],
        },
    })
}
