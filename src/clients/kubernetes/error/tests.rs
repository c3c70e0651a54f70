//! Errors as users read them, from a stand-in API server that gives one answer to every request.

use std::convert::Infallible;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use camino::Utf8Path;
use http_body_util::Full;
use hyper::body::Bytes;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use jiff::civil::{Date, date};
use rcgen::SanType;
use regent_model::event::chain;
use regent_testing::authority::Authority;
use tempfile::NamedTempFile;
use tokio::net::TcpListener;
use tokio_util::task::AbortOnDropHandle;

use crate::kubernetes::{Access, Kubernetes, check_admin_kubeconfig};

const EXPIRED: Option<Date> = Some(date(2020, 3, 4));

const UNAUTHORIZED: &str = r#"{"kind":"Status","status":"Failure","message":"Unauthorized","reason":"Unauthorized","code":401}"#;

struct Server {
    kubeconfig: NamedTempFile,
    _task: AbortOnDropHandle<()>,
}

impl Server {
    /// `until`: when the server's and the client's certificate expire.
    async fn start(code: u16, body: &'static str, until: [Option<Date>; 2]) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let authority = Authority::new();
        let server = authority.leaf(vec![SanType::IpAddress(address.ip())], until[0]);
        let client = authority.leaf(Vec::new(), until[1]);
        let kubeconfig = NamedTempFile::new().unwrap();
        let text = authority.kubeconfig(&address.to_string(), &client);
        std::fs::write(kubeconfig.path(), text).unwrap();
        let acceptor = authority.acceptor(&server, false);
        let task = tokio::spawn(async move {
            while let Ok((tcp, _)) = listener.accept().await {
                let Ok(tls) = acceptor.accept(tcp).await else {
                    continue;
                };
                let answer = service_fn(move |_| async move {
                    let response = hyper::Response::builder().status(code);
                    Ok::<_, Infallible>(response.body(Full::new(Bytes::from(body))).unwrap())
                });
                let http = hyper::server::conn::http1::Builder::new();
                tokio::spawn(http.serve_connection(TokioIo::new(tls), answer));
            }
        });
        Self {
            kubeconfig,
            _task: AbortOnDropHandle::new(task),
        }
    }

    fn path(&self) -> &Utf8Path {
        Utf8Path::from_path(self.kubeconfig.path()).unwrap()
    }

    fn access(&self) -> Access<'_> {
        Access {
            kubeconfig: Some(self.path()),
            context: None,
        }
    }

    async fn admin_error(&self) -> String {
        let client = Kubernetes::connect(self.path()).await.unwrap();
        chain(&client.nodes().await.unwrap_err())
    }
}

/// After a year without `up` the server's certificate has expired too.
#[tokio::test]
async fn an_expired_admin_kubeconfig_is_reported_with_its_date() {
    for server_until in [None, EXPIRED] {
        let server = Server::start(401, UNAUTHORIZED, [server_until, EXPIRED]).await;
        assert_eq!(
            server.admin_error().await,
            "the admin kubeconfig expired on 2020-03-04; run `regent up`"
        );
        let up_front = check_admin_kubeconfig(server.path()).unwrap_err();
        assert_eq!(chain(&up_front), server.admin_error().await);
    }
}

/// `regent up` does not renew a user's own kubeconfig.
#[tokio::test]
async fn another_expired_kubeconfig_is_reported_without_regent_up() {
    let server = Server::start(401, UNAUTHORIZED, [None, EXPIRED]).await;
    let expected = "the kubeconfig's client certificate expired on 2020-03-04";
    let client = server.access().connect().await.unwrap();
    assert_eq!(chain(&client.nodes().await.unwrap_err()), expected);
    let refused = server.access().endpoint_for_load().await.unwrap_err();
    assert_eq!(chain(&refused), expected);
}

/// The API server's clock decides, not this host's.
#[tokio::test]
async fn an_expired_certificate_that_the_server_accepts_is_used() {
    let server = Server::start(200, r#"{"metadata":{},"items":[]}"#, [None, EXPIRED]).await;
    let client = Kubernetes::connect(server.path()).await.unwrap();
    assert_eq!(client.nodes().await.unwrap(), []);
}

#[tokio::test]
async fn an_error_carries_the_server_s_message_once() {
    let forbidden = r#"{"kind":"Status","message":"nodes is forbidden: User \"ada\" cannot list","reason":"Forbidden","code":403}"#;
    for (code, body, expected) in [
        (401, UNAUTHORIZED, "Unauthorized (HTTP 401)"),
        (
            403,
            forbidden,
            "nodes is forbidden: User \"ada\" cannot list (HTTP 403)",
        ),
        (
            502,
            "<p>\n  no backend\n</p>",
            "<p> no backend </p> (HTTP 502)",
        ),
        (502, "", "Bad Gateway (HTTP 502)"),
    ] {
        let server = Server::start(code, body, [None, None]).await;
        let expected = format!("the API server did not list the nodes: {expected}");
        assert_eq!(server.admin_error().await, expected);
    }
}

#[tokio::test]
async fn a_connection_error_names_no_rust_type() {
    let server = Server::start(200, "", [EXPIRED, None]).await;
    let error = server.admin_error().await;
    assert!(error.contains("certificate expired"), "{error}");
    assert!(!error.contains("ServiceError"), "{error}");
}

/// A credential plugin's standard output may hold a token.
#[tokio::test]
async fn a_failed_credential_plugin_shows_its_standard_error_only() {
    let file = NamedTempFile::new().unwrap();
    let text = include_str!("../fixtures/failing-plugin.yaml");
    std::fs::write(file.path(), text).unwrap();
    let access = Access {
        kubeconfig: Utf8Path::from_path(file.path()),
        context: None,
    };
    let error = chain(&access.connect().await.unwrap_err());
    let expected = "credential plugin failed (exit status: 3): please log in";
    assert!(error.ends_with(expected), "{error}");
    assert!(!error.contains("42token"), "{error}");
}

#[tokio::test]
async fn an_unusable_kubeconfig_is_described_in_words() {
    let authority = Authority::new();
    let file = NamedTempFile::new().unwrap();
    let path = Utf8Path::from_path(file.path()).unwrap();
    for (until, expected) in [
        (None, "its client certificate is not X.509 version 3"),
        (EXPIRED, "expired on 2020-03-04; run `regent up`"),
    ] {
        let client = authority.leaf(Vec::new(), until);
        let mut der = client.certificate.der().to_vec();
        let version = der.windows(5).position(|bytes| bytes == [0xa0, 3, 2, 1, 2]);
        der[version.unwrap() + 4] = 0;
        let version_1 = format!(
            "-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n",
            STANDARD.encode(der)
        );
        let [old, new] = [client.certificate.pem(), version_1].map(|pem| STANDARD.encode(pem));
        let text = authority.kubeconfig("127.0.0.1:1", &client);
        std::fs::write(path, text.replace(&old, &new)).unwrap();
        let error = chain(&Kubernetes::connect(path).await.unwrap_err());
        assert!(error.ends_with(expected), "{error}");
    }
    let missing = path.with_extension("missing");
    assert_eq!(
        chain(&Kubernetes::connect(&missing).await.unwrap_err()),
        format!("cannot read the kubeconfig {missing}: No such file or directory (os error 2)")
    );
}
