//! Reads the URLs of servers from other programs' settings.

pub use url::Url;

/// Parses a URL, or a `HOST[:PORT]` that stands for HTTPS.
pub fn parse_server(text: &str) -> Option<Url> {
    match text.contains("://") {
        true => Url::parse(text).ok(),
        false => Url::parse(&format!("https://{}", text.trim())).ok(),
    }
}

/// A URL's host, without the brackets of an IPv6 address.
pub fn host(url: &Url) -> &str {
    url.host_str().unwrap_or_default().trim_matches(['[', ']'])
}
