//! The etcd client. Each request has its own connection, unless the client [keeps](Client::keeping) them. Nothing is
//! retried, so every answer is current.

use std::collections::BTreeMap;
use std::error::Error;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Bytes;
use hyper::client::conn::http1;
use hyper::header::{CONTENT_TYPE, HOST};
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use rustix::net::sockopt;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_util::task::AbortOnDropHandle;

use super::wire;
use super::{Consistency, KeyValue, MemberList, MemberStatus};

/// The limit for a response, in case a member misbehaves. Callers limit the size of a page themselves.
const MAX_ANSWER: usize = 64 << 20;

/// TCP keepalives tell a member that is busy for minutes from one whose node has lost power.
const KEEPALIVE: Duration = Duration::from_secs(5);
const KEEPALIVES: u32 = 3;

/// The client's TLS identity, in PEM: the CA, a certificate and its key. Every control-plane node has its API server's,
/// for stacked and external etcd alike.
#[derive(Clone, derive_more::Debug)]
#[debug("Identity(…)")]
pub struct Identity {
    /// etcd's certificate authority.
    pub authority: Vec<u8>,
    /// The client's certificate.
    pub certificate: Vec<u8>,
    /// Its key.
    pub key: Vec<u8>,
}

impl Identity {
    /// The default paths of the CA, certificate and key on control-plane and external etcd nodes.
    pub const FILES: [&str; 3] = regent_model::config::layout::ETCD_CLIENT_FILES;
}

/// Why a request to a member failed.
#[derive(Debug, thiserror::Error)]
pub enum EtcdError {
    /// A certificate or key is invalid.
    #[error("cannot use etcd's client certificate: {0}")]
    Identity(String),
    /// The request timed out.
    #[error("etcd at {member} did not answer within {limit:?}")]
    Silent {
        /// The member's address.
        member: SocketAddr,
        /// The timeout.
        limit: Duration,
    },
    /// The connection failed or was closed.
    #[error("etcd at {member}: {why}")]
    Connection {
        /// The member's address.
        member: SocketAddr,
        /// What went wrong.
        why: String,
    },
    /// It answered with an error.
    #[error("etcd at {member} refused: {message}")]
    Refused {
        /// The member's address.
        member: SocketAddr,
        /// etcd's message.
        message: String,
    },
    /// The response could not be parsed.
    #[error("etcd at {member} sent an invalid response")]
    Answer {
        /// The member's address.
        member: SocketAddr,
        /// What is wrong with it.
        #[source]
        source: serde_json::Error,
    },
}

type Result<T> = std::result::Result<T, EtcdError>;

/// The idle connections, by member.
type Kept = BTreeMap<SocketAddr, Connection>;

/// A client of the members of one cluster. Cheap to clone.
#[derive(Clone, derive_more::Debug)]
#[debug("etcd::Client")]
pub struct Client {
    tls: Arc<ClientConfig>,
    timeout: Duration,
    kept: Option<Arc<Mutex<Kept>>>,
}

impl Client {
    /// Creates a client that waits up to `timeout` for each response.
    ///
    /// # Errors
    /// When the identity is invalid.
    pub fn new(identity: &Identity, timeout: Duration) -> Result<Self> {
        let pem = |error: rustls::pki_types::pem::Error| EtcdError::Identity(error.to_string());
        let tls = |error: rustls::Error| EtcdError::Identity(error.to_string());
        let mut roots = RootCertStore::empty();
        for certificate in CertificateDer::pem_slice_iter(&identity.authority) {
            roots.add(certificate.map_err(pem)?).map_err(tls)?;
        }
        let chain = CertificateDer::pem_slice_iter(&identity.certificate)
            .collect::<std::result::Result<Vec<_>, _>>()
            .map_err(pem)?;
        let key = PrivateKeyDer::from_pem_slice(&identity.key).map_err(pem)?;
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let mut config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(tls)?
            .with_root_certificates(roots)
            .with_client_auth_cert(chain, key)
            .map_err(tls)?;
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(Self {
            tls: Arc::new(config),
            timeout,
            kept: None,
        })
    }

    /// A copy of the client with another timeout.
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self {
            timeout,
            ..self.clone()
        }
    }

    /// A copy of the client that reuses its connections. A TLS handshake costs both sides more than many requests.
    pub fn with_connection_reuse(&self) -> Self {
        Self {
            kept: Some(Arc::default()),
            ..self.clone()
        }
    }

    fn open_connections(&self) -> Option<MutexGuard<'_, Kept>> {
        self.kept.as_ref()?.lock().ok()
    }

    /// Lists the members.
    ///
    /// # Errors
    /// When the member does not answer, or has no quorum for [`Consistency::Linearizable`].
    pub async fn members(&self, at: SocketAddr, how: Consistency) -> Result<MemberList> {
        let body = json!({ "linearizable": how == Consistency::Linearizable });
        self.ask(at, "/v3/cluster/member/list", body, wire::members)
            .await
    }

    /// Asks a member for its status.
    ///
    /// # Errors
    /// When the member does not answer.
    pub async fn status(&self, at: SocketAddr) -> Result<MemberStatus> {
        self.ask(at, "/v3/maintenance/status", json!({}), wire::status)
            .await
    }

    /// Returns a member's status and its serializable and linearizable member lists, over one connection. A failed
    /// request gives no list.
    pub async fn account(&self, at: SocketAddr) -> (Result<MemberStatus>, [Option<MemberList>; 2]) {
        let (own, mut lists) = (self.with_connection_reuse(), [None, None]);
        let status = own.status(at).await;
        let ways = [Consistency::Serializable, Consistency::Linearizable];
        for (list, how) in lists.iter_mut().zip(ways) {
            // After a timeout the connection is gone, and the member is not asked again.
            if own
                .open_connections()
                .is_some_and(|kept| kept.contains_key(&at))
            {
                *list = own.members(at, how).await.ok();
            }
        }
        (status, lists)
    }

    /// Removes a member from the cluster.
    ///
    /// # Errors
    /// When the cluster refuses, or has no quorum.
    pub async fn remove(&self, at: SocketAddr, member: u64) -> Result<()> {
        // The gateway takes 64-bit numbers as text.
        let body = json!({ "ID": member.to_string() });
        self.ask(at, "/v3/cluster/member/remove", body, |_| Ok(()))
            .await
    }

    /// Adds a learner, and returns the new member list.
    ///
    /// # Errors
    /// When the cluster refuses: it takes one at a time, and only while it is healthy.
    pub async fn add_learner(&self, at: SocketAddr, peer: &str) -> Result<MemberList> {
        let body = json!({ "peerURLs": [peer], "isLearner": true });
        self.ask(at, "/v3/cluster/member/add", body, wire::members)
            .await
    }

    /// Promotes a learner to a voting member.
    ///
    /// # Errors
    /// When it has not caught up with the leader yet, or the cluster has no quorum.
    pub async fn promote(&self, at: SocketAddr, member: u64) -> Result<()> {
        let body = json!({ "ID": member.to_string() });
        self.ask(at, "/v3/cluster/member/promote", body, |_| Ok(()))
            .await
    }

    /// Transfers leadership from the member at `at` to the member `to`.
    ///
    /// # Errors
    /// When that member does not lead, or the other one cannot.
    pub async fn move_leader(&self, at: SocketAddr, to: u64) -> Result<()> {
        let body = json!({ "targetID": to.to_string() });
        self.ask(at, "/v3/maintenance/transfer-leadership", body, |_| Ok(()))
            .await
    }

    /// Compacts the history before this revision. An already compacted revision is not an error.
    ///
    /// # Errors
    /// When the cluster refuses, or has no quorum.
    pub async fn compact(&self, at: SocketAddr, revision: u64) -> Result<()> {
        let body = json!({ "revision": revision.to_string(), "physical": true });
        match self.ask(at, "/v3/kv/compaction", body, |_| Ok(())).await {
            Err(EtcdError::Refused { message, .. }) if message.contains("has been compacted") => {
                Ok(())
            }
            result => result,
        }
    }

    /// Defragments a member's database. The member serves no requests meanwhile.
    ///
    /// # Errors
    /// When the request fails.
    pub async fn defragment(&self, at: SocketAddr) -> Result<()> {
        self.ask(at, "/v3/maintenance/defragment", json!({}), |_| Ok(()))
            .await
    }

    /// Disarms the NOSPACE alarm of every member, and returns their number. An alarm for corrupt data stays.
    ///
    /// # Errors
    /// When the cluster refuses, or has no quorum.
    pub async fn disarm_no_space(&self, at: SocketAddr) -> Result<usize> {
        let path = "/v3/maintenance/alarm";
        let mut alarms = self
            .ask(at, path, json!({ "action": "GET" }), wire::alarms)
            .await?;
        alarms.retain(|(_, alarm)| alarm == super::NO_SPACE);
        for (member, alarm) in &alarms {
            let body =
                json!({ "action": "DEACTIVATE", "memberID": member.to_string(), "alarm": alarm });
            self.ask(at, path, body, |_| Ok(())).await?;
        }
        Ok(alarms.len())
    }

    /// Reads up to `limit` keys (0: all) from `from` (inclusive) to `to` (exclusive), at a revision (0: the newest).
    /// Also returns the revision in the response's header.
    ///
    /// # Errors
    /// When the member does not answer.
    pub async fn range(
        &self,
        at: SocketAddr,
        (from, to): (&[u8], &[u8]),
        how: Consistency,
        revision: u64,
        limit: u64,
    ) -> Result<(u64, Vec<KeyValue>)> {
        let body = json!({
            "key": STANDARD.encode(from),
            "range_end": STANDARD.encode(to),
            "serializable": how == Consistency::Serializable,
            "revision": revision.to_string(),
            "limit": limit.to_string(),
        });
        self.ask(at, "/v3/kv/range", body, wire::range).await
    }

    async fn ask<T>(
        &self,
        member: SocketAddr,
        path: &'static str,
        body: Value,
        read: impl FnOnce(&[u8]) -> serde_json::Result<T>,
    ) -> Result<T> {
        let limit = self.timeout;
        let exchange = async {
            // The member may have closed the connection after its last response.
            let known = match self
                .open_connections()
                .and_then(|mut kept| kept.remove(&member))
            {
                Some(mut known) => known.sender.ready().await.is_ok().then_some(known),
                None => None,
            };
            let mut connection = match known {
                Some(known) => known,
                None => self.connect(member).await?,
            };
            let answer = connection.exchange(member, path, body).await?;
            if let Some(mut kept) = self.open_connections() {
                kept.insert(member, connection);
            }
            Ok::<_, Failure>(answer)
        };
        let answer = node_time::timeout(limit, exchange).await;
        let answer = answer.map_err(|_| EtcdError::Silent { member, limit })?;
        let (status, body) = answer.map_err(|error| EtcdError::Connection {
            member,
            why: error.to_string(),
        })?;
        if status == StatusCode::OK {
            return read(&body).map_err(|source| EtcdError::Answer { member, source });
        }
        Err(EtcdError::Refused {
            member,
            message: wire::message(&body),
        })
    }

    async fn connect(&self, member: SocketAddr) -> std::result::Result<Connection, Failure> {
        let tcp = TcpStream::connect(regent_load::forwards::route(member)).await?;
        tcp.set_nodelay(true)?;
        sockopt::set_tcp_keepidle(&tcp, KEEPALIVE)?;
        sockopt::set_tcp_keepintvl(&tcp, KEEPALIVE)?;
        sockopt::set_tcp_keepcnt(&tcp, KEEPALIVES)?;
        sockopt::set_socket_keepalive(&tcp, true)?;
        let tls = TlsConnector::from(Arc::clone(&self.tls))
            .connect(ServerName::IpAddress(member.ip().into()), tcp)
            .await?;
        let (sender, connection) = http1::handshake(TokioIo::new(tls)).await?;
        let driver = AbortOnDropHandle::new(tokio::spawn(async move {
            // An error here also fails the pending request.
            let _ = connection.await;
        }));
        Ok(Connection {
            sender,
            _driver: driver,
        })
    }
}

type Failure = Box<dyn Error + Send + Sync>;

/// A reusable connection to a member.
struct Connection {
    sender: http1::SendRequest<Full<Bytes>>,
    _driver: AbortOnDropHandle<()>,
}

impl Connection {
    async fn exchange(
        &mut self,
        member: SocketAddr,
        path: &'static str,
        body: Value,
    ) -> std::result::Result<(StatusCode, Bytes), Failure> {
        let request = Request::post(path)
            .header(HOST, member.to_string())
            .header(CONTENT_TYPE, "application/json")
            .body(Full::new(Bytes::from(body.to_string())))?;
        let response = self.sender.send_request(request).await?;
        let status = response.status();
        let body = Limited::new(response.into_body(), MAX_ANSWER)
            .collect()
            .await?;
        Ok((status, body.to_bytes()))
    }
}
