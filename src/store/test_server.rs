//! An HTTP server on loopback that stands in for a mirror or a snapshot archive.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::thread;

pub(crate) struct Server(String);

impl Server {
    /// Serves these files by path, and answers 404 for any other.
    pub(crate) fn with(files: &[(&str, &str)]) -> Self {
        Self::start(files, "404 Not Found")
    }

    /// Answers every request with 503.
    pub(crate) fn unavailable() -> Self {
        Self::start(&[], "503 Service Unavailable")
    }

    pub(crate) fn base(&self) -> &str {
        &self.0
    }

    fn start(files: &[(&str, &str)], otherwise: &'static str) -> Self {
        let files = files.iter();
        let files = files.map(|(path, body)| (format!("/{path}"), (*body).to_owned()));
        let files: BTreeMap<_, _> = files.collect();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let base = format!("http://{}", listener.local_addr().unwrap());
        thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
                let path = head.first().and_then(|line| line.split(' ').nth(1));
                let body = path.and_then(|path| files.get(path));
                let (status, body) = body.map_or((otherwise, ""), |body| ("200 OK", body));
                let length = body.len();
                // The client may have closed the connection already.
                let _ = write!(
                    stream,
                    "HTTP/1.1 {status}\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{body}"
                );
            }
        });
        Self(base)
    }
}
