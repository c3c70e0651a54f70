//! Serves a directory of reports to a browser on this host.

use std::convert::Infallible;
use std::io::{self, ErrorKind};

use camino::{Utf8Path, Utf8PathBuf};
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::header::{CONTENT_TYPE, HOST};
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use regent_infra::host::user::PrivateListener;

use super::runs::runs;

const TEXT: &str = "text/plain; charset=utf-8";

/// Serves the list of runs in a directory, and their files, until it is dropped.
///
/// # Errors
/// When no more connections can be accepted.
pub async fn serve(mut listener: PrivateListener, directory: Utf8PathBuf) -> io::Result<()> {
    loop {
        let stream = listener.accept().await?;
        let directory = directory.clone();
        tokio::spawn(async move {
            let service = service_fn(|request: Request<Incoming>| {
                std::future::ready(Ok::<_, Infallible>(answer(&directory, &request)))
            });
            // A browser that disconnects is not an error.
            let _ = hyper::server::conn::http1::Builder::new()
                .serve_connection(TokioIo::new(stream), service)
                .await;
        });
    }
}

fn answer<B>(directory: &Utf8Path, request: &Request<B>) -> Response<Full<Bytes>> {
    let (status, kind, body) = match request.method() {
        _ if !is_for_localhost(request) => (
            StatusCode::FORBIDDEN,
            TEXT,
            b"the Host header must be localhost or 127.0.0.1\n".to_vec(),
        ),
        &Method::GET => match file(directory, request.uri().path()) {
            Ok((kind, body)) => (StatusCode::OK, kind, body),
            Err(error) => {
                let status = match error.kind() {
                    ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::IsADirectory => {
                        StatusCode::NOT_FOUND
                    }
                    _ => StatusCode::INTERNAL_SERVER_ERROR,
                };
                (status, TEXT, format!("{error}\n").into_bytes())
            }
        },
        _ => (StatusCode::METHOD_NOT_ALLOWED, TEXT, Vec::new()),
    };
    let mut response = Response::new(Full::new(Bytes::from(body)));
    *response.status_mut() = status;
    let kind = hyper::header::HeaderValue::from_static(kind);
    response.headers_mut().insert(CONTENT_TYPE, kind);
    response
}

/// Whether the Host header names this host. Rejecting other names prevents DNS rebinding.
fn is_for_localhost<B>(request: &Request<B>) -> bool {
    let host = request
        .headers()
        .get(HOST)
        .and_then(|host| host.to_str().ok());
    let name = host.map(|host| host.rsplit_once(':').map_or(host, |(name, _)| name));
    matches!(name, Some("localhost" | "127.0.0.1"))
}

/// Returns the content type and content at a path.
fn file(directory: &Utf8Path, path: &str) -> io::Result<(&'static str, Vec<u8>)> {
    let path = percent_encoding::percent_decode_str(path).decode_utf8_lossy();
    let path = path.trim_start_matches('/');
    if path.is_empty() {
        return Ok(("text/html; charset=utf-8", runs(directory)?.into_bytes()));
    }
    let root = directory.canonicalize_utf8()?;
    let file = root.join(path).canonicalize_utf8()?;
    if !file.starts_with(&root) {
        return Err(ErrorKind::NotFound.into());
    }
    let kind = match file.extension() {
        Some("html") => "text/html; charset=utf-8",
        Some("svg") => "image/svg+xml",
        Some("json") => "application/json",
        _ => TEXT,
    };
    Ok((kind, std::fs::read(file)?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::TempDir;

    #[test]
    fn only_what_is_below_the_directory_is_shown_and_only_here() {
        let root = &TempDir::new();
        let directory = root.join("evidence");
        std::fs::create_dir_all(directory.join("run")).unwrap();
        std::fs::write(directory.join("run/the report.html"), "<p>").unwrap();
        std::fs::write(root.join("key"), "secret").unwrap();
        std::os::unix::fs::symlink("../key", directory.join("link")).unwrap();

        let html = "text/html; charset=utf-8";
        for (host, path, status, kind) in [
            ("localhost:8080", "/", 200, html),
            ("127.0.0.1", "/run/the%20report.html", 200, html),
            ("localhost", "/run", 404, TEXT),
            ("localhost", "/run/none.html", 404, TEXT),
            ("localhost", "/../key", 404, TEXT),
            ("localhost", "/%2e%2e/key", 404, TEXT),
            ("localhost", "/link", 404, TEXT),
            ("example.com", "/", 403, TEXT),
        ] {
            let request = Request::get(path).header(HOST, host).body(()).unwrap();
            let response = answer(&directory, &request);
            assert_eq!(response.status().as_u16(), status, "{host}{path}");
            assert_eq!(response.headers()[CONTENT_TYPE], kind, "{host}{path}");
        }
    }
}
