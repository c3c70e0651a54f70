//! Downloads from servers on loopback that misbehave.

use std::cell::RefCell;
use std::net::TcpListener;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use regent_model::event::chain;
use regent_testing::authority::acceptor;
use regent_testing::http::{Reply, Request, Server};
use regent_testing::{TempDir, assert_contains, assert_fails};

use super::request::retry_after;
use super::*;

const BODY: &str = "0123456789";

const FAST: Retries = Retries {
    attempts: 3,
    pause: Duration::from_millis(20),
    ..Retries::PATIENT
};

struct Bench {
    _scratch: TempDir,
    part: Utf8PathBuf,
    http: Http,
}

impl Bench {
    fn new() -> Self {
        let scratch = TempDir::new();
        Self {
            part: scratch.join("part"),
            _scratch: scratch,
            http: Http::new(FAST, None).unwrap(),
        }
    }

    fn get(&self, base: &str) -> Result<(), DownloadError> {
        let expected = Expected {
            sha256: Sha256::of(BODY.as_bytes()),
            limit: 100,
        };
        let url = format!("{base}/file");
        self.http.file(&url, expected, &self.part, &|_, _| ())
    }

    fn content(&self) -> Option<String> {
        fs::read_to_string(&self.part).ok()
    }
}

/// Serves the requested range, but closes the connection after `most` bytes.
fn ranged(request: &Request, most: usize) -> Reply {
    let range = request.header("range");
    let start = range.map(|range| range[6..range.len() - 1].parse::<usize>().unwrap());
    let rest = BODY.get(start.unwrap_or(0)..).unwrap_or_default();
    let sent = &rest[..most.min(rest.len())];
    match start {
        None => Reply::new(200, sent),
        Some(_) if rest.is_empty() => Reply::new(416, ""),
        Some(start) => Reply::new(206, sent).with("Content-Range", format!("bytes {start}-9/10")),
    }
    .with("Content-Length", rest.len())
}

fn ranges(server: &Server) -> Vec<String> {
    let range = |request: &Request| request.header("range").unwrap_or("all").to_owned();
    server.requests().iter().map(range).collect()
}

#[test]
fn a_download_resumes_as_long_as_it_advances() {
    let (bench, server) = (Bench::new(), Server::answering(|it| ranged(it, 2)));
    bench.get(server.base()).unwrap();
    assert_eq!(bench.content().unwrap(), BODY);
    let expected = ["all", "bytes=2-", "bytes=4-", "bytes=6-", "bytes=8-"];
    assert_eq!(ranges(&server), expected);
}

#[test]
fn a_truncated_file_is_an_error_and_the_next_run_resumes_it() {
    let bench = Bench::new();
    let short = Server::answering(|_| Reply::new(200, "0123").with("Content-Length", 10));
    let error = bench.get(short.base()).unwrap_err();
    assert!(!error.is_unreachable());
    let text = error.to_string();
    assert_contains(&text, "truncated: it ended after 4 of 10");

    let good = Server::answering(|it| ranged(it, 10));
    bench.get(good.base()).unwrap();
    assert_eq!(ranges(&good), ["bytes=4-"]);
}

#[test]
fn a_stale_or_complete_start_does_no_harm() {
    for (start, expected) in [
        ("xxxx", &["bytes=4-", "all"][..]),
        ("0123456789 and more", &["bytes=19-", "all"]),
        (BODY, &["bytes=10-"]),
    ] {
        let (bench, server) = (Bench::new(), Server::answering(|it| ranged(it, 10)));
        fs::write(&bench.part, start).unwrap();
        bench.get(server.base()).unwrap();
        assert_eq!(bench.content().unwrap(), BODY);
        assert_eq!(ranges(&server), expected);
    }
    let (bench, without_ranges) = (Bench::new(), Server::with(&[("file", BODY)]));
    fs::write(&bench.part, "0123").unwrap();
    bench.get(without_ranges.base()).unwrap();
    assert_eq!(without_ranges.requests().len(), 1);
}

#[test]
fn a_busy_server_gets_the_time_that_it_asks_for() {
    let server = Server::answering(|request| match request.number {
        0 => Reply::new(429, "").with("Retry-After", 1),
        1 => Reply::new(502, ""),
        _ => Reply::new(200, BODY),
    });
    let begun = Instant::now();
    Bench::new().get(server.base()).unwrap();
    assert!(begun.elapsed() >= Duration::from_secs(1));

    let later = Server::answering(|_| Reply::new(429, "").with("Retry-After", 3600));
    assert_fails(Bench::new().get(later.base()), "retry after 3600 s");
    assert_eq!(later.requests().len(), 1);
    assert!(retry_after("Fri, 31 Dec 2100 23:59:59 GMT").unwrap() > FAST.longest_pause);
    assert_eq!(retry_after("soon"), None);
}

#[test]
fn a_rate_limit_is_waited_out() {
    let server = Server::answering(|request| match request.number {
        ..5 => Reply::new(429, ""),
        _ => Reply::new(200, BODY),
    });
    Bench::new().get(server.base()).unwrap();
}

#[test]
fn retries_back_off_and_end() {
    let (bench, server) = (Bench::new(), Server::unavailable());
    let begun = Instant::now();
    assert!(bench.get(server.base()).unwrap_err().is_unreachable());
    assert!(begun.elapsed() >= FAST.pause * 3);
    assert_eq!(server.requests().len(), 3);
}

#[test]
fn bad_answers_fail_at_once_and_leave_no_file() {
    type Answer = fn(&Request) -> Reply;
    let endless: Answer = |_| {
        let chunk = format!("c8\r\n{}\r\n0\r\n\r\n", "x".repeat(200));
        Reply::new(200, chunk).with("Transfer-Encoding", "chunked")
    };
    let cases: [(Answer, &str); 6] = [
        (|_| Reply::new(200, "9876543210"), "has sha256"),
        (|_| Reply::new(200, "01234"), "has sha256"),
        (
            |_| Reply::new(200, "").with("Content-Length", 1_u64 << 50),
            "too large",
        ),
        (endless, "too large"),
        (|_| Reply::new(404, ""), "does not exist"),
        (|_| Reply::new(401, ""), "rejected the login"),
    ];
    for (answer, cause) in cases {
        let (bench, server) = (Bench::new(), Server::answering(answer));
        let base = server.base().replace("://", "://ada:secret@");
        let error = bench.get(&base).unwrap_err();
        let text = format!("{} {error:?}", chain(&error));
        assert!(text.contains(cause) && !text.contains("secret"), "{text}");
        assert!(!error.is_unreachable(), "{text}");
        assert_eq!((server.requests().len(), bench.content()), (1, None));
    }
}

#[test]
fn a_login_follows_redirects_only_within_its_origin() {
    for in_url in [true, false] {
        let storage = Server::answering(|request| match request.path.as_str() {
            "/signed" => Reply::new(302, "").with("Location", "/blob"),
            _ => Reply::new(200, BODY),
        });
        let blob = format!("{}/signed", storage.base());
        let mirror = Server::answering(move |request| match request.path.as_str() {
            "/file" => Reply::new(302, "").with("Location", "moved"),
            _ => Reply::new(307, "").with("Location", &blob),
        });
        let (mut bench, mut base) = (Bench::new(), mirror.base().to_owned());
        match in_url {
            true => base = base.replace("://", "://ada:secret@"),
            false => {
                bench.http.netrc = Netrc::parse(b"machine 127.0.0.1 login ada password secret");
            }
        }
        bench.get(&base).unwrap();
        let logins = |server: &Server| -> Vec<_> {
            let login = |request: &Request| request.header("authorization").map(str::to_owned);
            server.requests().iter().map(login).collect()
        };
        let basic = Some("Basic YWRhOnNlY3JldA==".to_owned());
        assert_eq!(logins(&mirror), [basic.clone(), basic]);
        assert_eq!(logins(&storage), [None, None]);
    }
}

#[test]
fn a_redirect_loop_ends() {
    let server = Server::answering(|_| Reply::new(302, "").with("Location", "/file?token=secret"));
    let text = Bench::new().get(server.base()).unwrap_err().to_string();
    assert!(text.ends_with("/file: it redirects too often"), "{text}");
}

#[test]
fn progress_is_reported_and_ends_at_the_total() {
    let body = vec![7; 5 << 19];
    let expected = Expected {
        sha256: Sha256::of(&body),
        limit: 1 << 30,
    };
    let server = Server::answering(move |_| Reply::new(200, &body));
    let (bench, reports) = (Bench::new(), RefCell::new(Vec::new()));
    let progress = |done, total| reports.borrow_mut().push((done, total));
    let done = bench
        .http
        .file(server.base(), expected, &bench.part, &progress);
    done.unwrap();
    let reports = reports.into_inner();
    assert_eq!(reports.len(), 3, "{reports:?}");
    assert_eq!(reports[2], (5 << 19, Some(5 << 19)));
}

#[test]
fn a_quick_client_gives_a_silent_server_one_timeout() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let retries = Retries {
        connect_timeout: Duration::from_millis(200),
        timeout: Duration::from_millis(200),
        pause: Duration::from_secs(30),
        ..Retries::QUICK
    };
    let (http, begun) = (Http::new(retries, None).unwrap(), Instant::now());
    for scheme in ["http", "https"] {
        let url = format!("{scheme}://{}/", silent.local_addr().unwrap());
        assert!(http.text(&url).unwrap_err().is_unreachable());
    }
    assert!(begun.elapsed() < Duration::from_secs(20));
}

/// Starts a TLS server that sends `reply` to every client. Returns its URL and its self-signed certificate.
fn tls_server(reply: &'static str) -> (String, String) {
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let (certificate, key) = (made.cert.pem(), made.signing_key.serialize_pem());
    let config = Arc::clone(acceptor(certificate.as_bytes(), key.as_bytes()).config());
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("https://{}/", listener.local_addr().unwrap());
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let connection = rustls::ServerConnection::new(Arc::clone(&config)).unwrap();
            let mut stream = rustls::StreamOwned::new(connection, stream);
            // A client that rejects the certificate closes the connection.
            let request = stream.read(&mut [0; 4096]);
            let _ = request.and_then(|_| stream.write_all(reply.as_bytes()));
        }
    });
    (url, certificate)
}

#[test]
fn a_private_ca_must_be_named_and_https_stays_https() {
    let bench = Bench::new();
    let trusting = |pem: &str| {
        fs::write(&bench.part, pem).unwrap();
        Http::new(FAST, Some(&bench.part))
    };
    let (url, ca) = tls_server("HTTP/1.1 200 -\r\nContent-Length: 2\r\n\r\nok");
    let error = bench.http.text(&url).unwrap_err();
    assert!(
        matches!(error, DownloadError::Certificate { .. }),
        "{error}"
    );
    assert_eq!(trusting(&ca).unwrap().text(&url).unwrap(), "ok");
    assert_fails(trusting("not PEM"), "downloads.caFile");

    let (url, ca) =
        tls_server("HTTP/1.1 302 -\r\nLocation: http://127.0.0.1:1/\r\nContent-Length: 0\r\n\r\n");
    let error = trusting(&ca).unwrap().text(&url).unwrap_err().to_string();
    assert_contains(&error, "from HTTPS to plain HTTP");
}

/// Runs in a child process, so that its environment affects no other test.
#[test]
fn a_proxy_gets_every_request_but_those_for_loopback() {
    const NAME: &str = "download::tests::a_proxy_gets_every_request_but_those_for_loopback";
    if std::env::var_os("REGENT_TEST_PROXY").is_some() {
        let http = Bench::new().http;
        assert_eq!(http.text("http://mirror.invalid/file").unwrap(), "proxied");
        for url in ["http://mirror.invalid/login", "https://login.invalid/"] {
            assert_fails(http.text(url), "the proxy rejected the login");
        }
        assert_fails(http.text("https://closed.invalid/"), "the proxy refused");
        let local = Server::with(&[("file", BODY)]);
        assert_eq!(http.text(&format!("{}/file", local.base())).unwrap(), BODY);
        return;
    }
    let proxy = Server::answering(|request| match request.path.as_str() {
        "http://mirror.invalid/file" => Reply::new(200, "proxied"),
        path if path.contains("login") => Reply::new(407, ""),
        _ => Reply::new(403, ""),
    });
    let mut child = std::process::Command::new(std::env::current_exe().unwrap());
    child.args(["--exact", NAME]).env_clear();
    child.envs([("REGENT_TEST_PROXY", "1"), ("ALL_PROXY", proxy.base())]);
    let output = child.output().unwrap();
    assert_contains(&String::from_utf8_lossy(&output.stdout), "1 passed");
}
