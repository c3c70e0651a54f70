//! An HTTP server on loopback that stands in for a mirror, a registry or a snapshot archive.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::sync::{Arc, Mutex};
use std::thread;

/// A running server, which records its requests.
pub struct Server {
    base: String,
    requests: Arc<Mutex<Vec<Request>>>,
}

/// The head of a request.
#[derive(Debug, Clone)]
pub struct Request {
    /// The path, with the query.
    pub path: String,
    /// The number of earlier requests to this server.
    pub number: usize,
    lines: Vec<String>,
}

impl Request {
    /// The value of a header.
    pub fn header(&self, name: &str) -> Option<&str> {
        let mut headers = self.lines.iter().filter_map(|line| line.split_once(": "));
        let found = headers.find(|(key, _)| key.eq_ignore_ascii_case(name));
        found.map(|(_, value)| value)
    }
}

/// A response. It announces its body's length, unless it has its own `Content-Length` or `Transfer-Encoding`.
pub struct Reply {
    status: u16,
    headers: String,
    body: Vec<u8>,
}

impl Reply {
    /// An answer without headers.
    pub fn new(status: u16, body: impl AsRef<[u8]>) -> Self {
        Self {
            status,
            headers: String::new(),
            body: body.as_ref().to_vec(),
        }
    }

    /// Adds a header.
    pub fn with(mut self, name: &str, value: impl std::fmt::Display) -> Self {
        self.headers += &format!("{name}: {value}\r\n");
        self
    }
}

impl Server {
    /// Serves these files by path, and answers 404 for any other.
    pub fn with(files: &[(&str, &str)]) -> Self {
        let files = files.iter();
        let files = files.map(|(path, body)| (format!("/{path}"), (*body).to_owned()));
        let files: BTreeMap<_, _> = files.collect();
        Self::answering(move |request| match files.get(&request.path) {
            Some(body) => Reply::new(200, body),
            None => Reply::new(404, ""),
        })
    }

    /// Answers every request with 503.
    pub fn unavailable() -> Self {
        Self::answering(|_| Reply::new(503, ""))
    }

    /// Answers each request with the result of `answer`, and closes the connection.
    pub fn answering(answer: impl Fn(&Request) -> Reply + Send + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let base = format!("http://{}", listener.local_addr().unwrap());
        let requests = Arc::new(Mutex::new(Vec::new()));
        let log = Arc::clone(&requests);
        thread::spawn(move || {
            for (number, mut stream) in listener.incoming().flatten().enumerate() {
                let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                let lines: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
                let path = lines.first().and_then(|line| line.split(' ').nth(1));
                let request = Request {
                    path: path.unwrap_or_default().to_owned(),
                    number,
                    lines,
                };
                let mut reply = answer(&request);
                log.lock().unwrap().push(request);
                let framing = ["Content-Length", "Transfer-Encoding"];
                if !framing.iter().any(|name| reply.headers.contains(name)) {
                    let length = reply.body.len();
                    reply = reply.with("Content-Length", length);
                }
                let (status, headers) = (reply.status, &reply.headers);
                let head = format!("HTTP/1.1 {status} -\r\n{headers}Connection: close\r\n\r\n");
                // The client may have closed the connection already.
                let _ = stream.write_all(&[head.as_bytes(), &reply.body].concat());
            }
        });
        Self { base, requests }
    }

    /// Its URL.
    pub fn base(&self) -> &str {
        &self.base
    }

    /// The requests so far.
    pub fn requests(&self) -> Vec<Request> {
        self.requests.lock().unwrap().clone()
    }
}
