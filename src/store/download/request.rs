//! One request: its login, its redirects, and the meaning of its status.

use std::net::IpAddr;
use std::time::Duration;

use ureq::http::{Response, Uri};

use super::login::split_login;
use super::{DownloadError, Failure, Http, PROXY_REFUSED};

const MAX_REDIRECTS: usize = 10;

impl Http {
    /// Sends a request and follows redirects. The login in `url` goes only to that URL's scheme, host and port.
    pub(super) fn request(
        &self,
        method: &str,
        url: &str,
        start: u64,
    ) -> Result<Response<ureq::Body>, Failure> {
        let (first, login) = split_login(url);
        let invalid = |reason: &str| DownloadError::Invalid {
            url: first.clone(),
            reason: reason.to_owned(),
        };
        let origin: Uri = first.parse().map_err(|_| invalid("it is not a URL"))?;
        let mut uri = origin.clone();
        for _ in 0..=MAX_REDIRECTS {
            let is_origin =
                uri.scheme() == origin.scheme() && uri.authority() == origin.authority();
            let own = || self.netrc.login(uri.host()?);
            let login = login.as_ref().or_else(own).filter(|_| is_origin);
            let mut request = match method {
                "HEAD" => self.agent.head(uri.clone()),
                _ => self.agent.get(uri.clone()),
            };
            if let Some(login) = login {
                request = request.header("Authorization", login.header());
            }
            if start > 0 {
                request = request.header("Range", format!("bytes={start}-"));
            }
            if is_loopback(&uri) {
                request = request.config().proxy(None).build();
            }
            let response = request.call().map_err(|error| failure(&first, error))?;
            let url = first.clone();
            match response.status().as_u16() {
                200 => return Ok(response),
                206 | 416 if start > 0 => return Ok(response),
                301..=303 | 307 | 308 => {
                    let next = header(&response, "location").and_then(|to| join(&uri, to));
                    let next = next.ok_or_else(|| invalid("it redirects to an invalid URL"))?;
                    if uri.scheme_str() == Some("https") && next.scheme_str() != Some("https") {
                        return Err(invalid("it redirects from HTTPS to plain HTTP").into());
                    }
                    uri = next;
                }
                status @ (401 | 403) => {
                    let had_login = login.is_some();
                    return Err(Failure::Final(DownloadError::Denied {
                        url,
                        status,
                        had_login,
                    }));
                }
                404 | 410 => return Err(DownloadError::NotFound { url }.into()),
                status @ (408 | 429 | 500..) => {
                    let wait = header(&response, "retry-after").and_then(retry_after);
                    return Err(Failure::Busy(status, wait));
                }
                status => return Err(invalid(&format!("HTTP status {status}")).into()),
            }
        }
        Err(invalid("it redirects too often").into())
    }
}

/// Classifies a request that got no response.
fn failure(url: &str, error: ureq::Error) -> Failure {
    let tls = match &error {
        ureq::Error::Rustls(tls) => Some(tls),
        ureq::Error::Io(io) => io.get_ref().and_then(|inner| inner.downcast_ref()),
        _ => None,
    };
    let (url, reason) = (url.to_owned(), error.to_string());
    match (tls, &error) {
        (Some(rustls::Error::InvalidCertificate(_)), _) => {
            DownloadError::Certificate { url, reason }.into()
        }
        (_, ureq::Error::ConnectProxyFailed(answer)) if answer.contains("407") => {
            DownloadError::ProxyLogin { url }.into()
        }
        (_, ureq::Error::ConnectProxyFailed(answer)) => {
            let reason = format!("{PROXY_REFUSED} ({answer})");
            match answer.contains("403") {
                true => DownloadError::Unreachable { url, reason }.into(),
                false => Failure::NoAnswer(reason),
            }
        }
        _ => Failure::NoAnswer(reason),
    }
}

pub(super) fn header<'a>(response: &'a Response<ureq::Body>, name: &str) -> Option<&'a str> {
    response.headers().get(name)?.to_str().ok()
}

/// Parses `Retry-After`: seconds or an HTTP date (RFC 9110, section 10.2.3).
pub(super) fn retry_after(value: &str) -> Option<Duration> {
    if let Ok(seconds) = value.trim().parse() {
        return Some(Duration::from_secs(seconds));
    }
    let then = jiff::fmt::rfc2822::parse(value).ok()?.timestamp();
    then.duration_since(jiff::Timestamp::now()).try_into().ok()
}

/// Resolves a `Location` header against the URL that sent it.
fn join(base: &Uri, location: &str) -> Option<Uri> {
    let (scheme, authority) = (base.scheme_str()?, base.authority()?);
    let directory = base.path().rsplit_once('/').unwrap_or_default().0;
    let url = match location {
        _ if location.starts_with("http://") || location.starts_with("https://") => {
            location.to_owned()
        }
        _ if location.starts_with("//") => format!("{scheme}:{location}"),
        _ if location.starts_with('/') => format!("{scheme}://{authority}{location}"),
        _ => format!("{scheme}://{authority}{directory}/{location}"),
    };
    url.parse().ok()
}

fn is_loopback(uri: &Uri) -> bool {
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}
