//! The servers of the tests, all on loopback.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::sync::Arc;

use regent_infra::node::{KeyPair, Node};
use regent_model::event::Events;
use regent_model::fixture::planned;
use regent_testing::sshd::Sshd;
use rustls::ServerConfig;
use rustls::pki_types::PrivateKeyDer;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;
use tokio_util::task::AbortOnDropHandle;

use crate::checks::route::Stream;
use crate::checks::{Checks, Running, Surroundings};
use crate::clock::Clock;
use crate::observe::Recorder;

/// The names that the DNS server knows. All have the address 127.0.0.1.
const NAMES: [&str; 2] = [
    "shop.default.svc.cluster.local",
    "db-0.db.data.svc.cluster.local",
];

/// Serves each connection to a new port with `handle`, until the handle that it returns is dropped.
async fn serve<F: Future<Output = std::io::Result<()>> + Send + 'static>(
    handle: impl Fn(TcpStream) -> F + Send + 'static,
) -> (u16, AbortOnDropHandle<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let accepting = tokio::spawn(async move {
        let mut connections = JoinSet::new();
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            stream.set_nodelay(true).unwrap();
            connections.spawn(handle(stream));
        }
    });
    (port, AbortOnDropHandle::new(accepting))
}

/// Three nodes, preferred in the order w1, w2, m1, and the cluster's DNS. It carries connections to the nodes' SSH
/// servers, so that it can cut them.
pub(super) struct Cluster {
    pub(super) recorder: Recorder,
    /// A port that refuses connections.
    pub(super) closed_port: u16,
    nodes: Vec<Node>,
    links: BTreeMap<&'static str, (Sshd, AbortOnDropHandle<()>)>,
    dns: (u16, AbortOnDropHandle<()>),
    _reserved: TcpSocket,
}

impl Cluster {
    pub(super) async fn new() -> Self {
        let [client, host] = ["client", "host"].map(|name| KeyPair::generate(name).unwrap());
        let (mut nodes, mut links) = (Vec::new(), BTreeMap::new());
        for name in ["w1", "w2", "m1"] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let inner = listener.local_addr().unwrap();
            let commands = Arc::new(watch::channel(0).0);
            let sshd = Sshd::serve(
                listener,
                &host.private,
                &client.public,
                Arc::new(|_| None),
                commands,
            );
            let (port, link) = serve(move |mut outer| async move {
                let mut inner = TcpStream::connect(inner).await?;
                inner.set_nodelay(true)?;
                let copied = tokio::io::copy_bidirectional(&mut outer, &mut inner).await;
                copied.map(drop)
            })
            .await;
            let address = SocketAddrV4::new(Ipv4Addr::LOCALHOST, port);
            nodes.push(Node::at(&name.parse().unwrap(), address, &client, &host).unwrap());
            links.insert(name, (sshd, link));
        }
        let reserved = TcpSocket::new_v4().unwrap();
        reserved.bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
        Self {
            recorder: Recorder::new(Clock::start(), Events::none()),
            closed_port: reserved.local_addr().unwrap().port(),
            nodes,
            links,
            dns: serve(answer_queries).await,
            _reserved: reserved,
        }
    }

    pub(super) fn start(&self, checks: &Checks) -> Running {
        let plan = planned(|_| {});
        let surroundings = Surroundings {
            plan: &plan,
            nodes: self.nodes.clone(),
            dns: SocketAddr::from((Ipv4Addr::LOCALHOST, self.dns.0)),
            has_own_network: false,
            kubeconfig: "/admin.conf".into(),
            kubectl: None,
            recorder: self.recorder.clone(),
        };
        Running::start(checks, surroundings).unwrap()
    }

    pub(super) fn lose(&mut self, node: &str) {
        self.links.remove(node);
    }
}

async fn answer_queries(mut stream: TcpStream) -> std::io::Result<()> {
    loop {
        let mut message = vec![0; usize::from(stream.read_u16().await?)];
        stream.read_exact(&mut message).await?;
        let name = message[13..message.len() - 5].iter();
        let name = name.map(|byte| if *byte < b' ' { '.' } else { char::from(*byte) });
        let is_known = NAMES.contains(&name.collect::<String>().as_str());
        message[2..4].copy_from_slice(&[0x81, if is_known { 0x80 } else { 0x83 }]);
        if is_known {
            message[7] = 1;
            message.extend([0xc0_u8, 12, 0, 1, 0, 1, 0, 0, 0, 30, 0, 4, 127, 0, 0, 1]);
        }
        let length = (message.len() as u16).to_be_bytes();
        stream
            .write_all(&[&length[..], &message[..]].concat())
            .await?;
    }
}

/// Starts an HTTP server, with TLS if it gets a certificate. It echoes the request, with the status that the path names.
pub(super) async fn web(
    certified: Option<&rcgen::CertifiedKey<rcgen::KeyPair>>,
) -> (u16, AbortOnDropHandle<()>) {
    let tls = certified.map(|certified| {
        let key = PrivateKeyDer::try_from(certified.signing_key.serialize_der()).unwrap();
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![certified.cert.der().clone()], key);
        TlsAcceptor::from(Arc::new(config.unwrap()))
    });
    serve(move |stream| respond(stream, tls.clone())).await
}

async fn respond(stream: TcpStream, tls: Option<TlsAcceptor>) -> std::io::Result<()> {
    let mut stream: Stream = match tls {
        Some(tls) => Box::new(tls.accept(stream).await?),
        None => Box::new(stream),
    };
    let mut request = String::new();
    while !request.ends_with("\r\n\r\n") {
        request.push(char::from(stream.read_u8().await?));
    }
    let path = request.split([' ', '?']).nth(1).unwrap().to_owned();
    let (status, body) = match path.as_str() {
        "/hang" => return std::future::pending().await,
        "/flood" => ("200", "x".repeat(2 << 20)),
        "/" => ("200", request),
        other => (&other[1..], request),
    };
    let length = body.len();
    let response = format!("HTTP/1.1 {status} X\r\ncontent-length: {length}\r\n\r\n{body}");
    stream.write_all(response.as_bytes()).await?;
    stream.shutdown().await
}
