//! Tests of the client against a fake member.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use http_body_util::{BodyExt as _, Full};
use hyper::body::{Bytes, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use rcgen::SanType;
use regent_testing::authority::Authority;
use tokio::net::TcpListener;

use super::{Client, Identity};

/// A member may close the connection after each response.
#[tokio::test]
async fn account_reuses_a_kept_alive_connection() {
    for (keeps, taken) in [(true, 1), (false, 3)] {
        let authority = Authority::new();
        let leaf = authority.leaf(vec![SanType::IpAddress(Ipv4Addr::LOCALHOST.into())], None);
        let acceptor = authority.acceptor(&leaf, true);
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let at = listener.local_addr().unwrap();
        let connections = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&connections);
        let member = tokio::spawn(async move {
            while let Ok((tcp, _)) = listener.accept().await {
                counted.fetch_add(1, Ordering::Relaxed);
                let tls = acceptor.accept(tcp).await.unwrap();
                let answer = service_fn(|request: Request<Incoming>| async move {
                    request.into_body().collect().await?;
                    let body = Full::new(Bytes::from_static(b"{\"header\":{}}"));
                    Ok::<_, hyper::Error>(Response::new(body))
                });
                let mut server = http1::Builder::new();
                let server = server.keep_alive(keeps);
                let _ = server.serve_connection(TokioIo::new(tls), answer).await;
            }
        });
        let identity = Identity {
            authority: authority.pem().into_bytes(),
            certificate: leaf.certificate.pem().into_bytes(),
            key: leaf.key.serialize_pem().into_bytes(),
        };
        let client = Client::new(&identity, Duration::from_secs(30)).unwrap();
        let (status, lists) = client.account(at).await;
        assert!(status.is_ok() && lists.iter().all(Option::is_some));
        assert_eq!(connections.load(Ordering::Relaxed), taken);
        member.abort();
    }
}
