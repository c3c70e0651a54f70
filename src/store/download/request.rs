//! One request: its login, and the meaning of its status.

use std::time::Duration;

use reqwest::blocking::Response;
use reqwest::header::{AUTHORIZATION, RANGE};
use reqwest::{Method, Url};

use super::login::split_login;
use super::{DownloadError, Failure, Http};

impl Http {
    /// Sends a request and follows redirects. The login in `url` goes only to that URL's scheme, host and port.
    pub(super) fn request(
        &self,
        method: Method,
        url: &str,
        start: u64,
    ) -> Result<Response, Failure> {
        let (url, login) = split_login(url);
        let invalid = |reason: String| DownloadError::Invalid {
            url: url.clone(),
            reason,
        };
        let origin =
            Url::parse(&url).map_err(|error| invalid(format!("it is not a URL: {error}")))?;
        let login = login
            .as_ref()
            .or_else(|| self.netrc.login(origin.host_str()?));
        let mut request = self.client.request(method, origin.clone());
        if let Some(login) = login {
            request = request.header(AUTHORIZATION, login.header());
        }
        if start > 0 {
            request = request.header(RANGE, format!("bytes={start}-"));
        }
        let response = request.send().map_err(|error| failure(&url, &error))?;
        Err(match response.status().as_u16() {
            200 => return Ok(response),
            206 | 416 if start > 0 => return Ok(response),
            status @ (401 | 403) => Failure::Final(DownloadError::Denied {
                had_login: login.is_some() && response.url().origin() == origin.origin(),
                url,
                status,
            }),
            404 | 410 => DownloadError::NotFound { url }.into(),
            407 => DownloadError::ProxyLogin { url }.into(),
            status @ (408 | 429 | 500..) => Failure::Busy(
                status,
                header(&response, "retry-after").and_then(retry_after),
            ),
            status => invalid(format!("HTTP status {status}")).into(),
        })
    }
}

/// Classifies a request that got no response. The libraries keep the types of the TLS and tunnel errors to themselves.
fn failure(url: &str, error: &reqwest::Error) -> Failure {
    let (url, reason) = (url.to_owned(), root_cause(error));
    if error.is_redirect() || error.is_builder() {
        DownloadError::Invalid { url, reason }.into()
    } else if reason.contains("invalid peer certificate") {
        DownloadError::Certificate { url, reason }.into()
    } else if reason.contains("proxy authorization required") {
        DownloadError::ProxyLogin { url }.into()
    } else if reason.starts_with("tunnel error") {
        Failure::NoAnswer(format!("the proxy refused the connection ({reason})"))
    } else {
        Failure::NoAnswer(reason)
    }
}

/// Returns the innermost cause. The outer ones only say that a request failed, and quote its URL, which may carry a
/// signature after a redirect.
pub(crate) fn root_cause(error: &dyn std::error::Error) -> String {
    error.source().map_or_else(|| error.to_string(), root_cause)
}

pub(super) fn header<'a>(response: &'a Response, name: &str) -> Option<&'a str> {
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
