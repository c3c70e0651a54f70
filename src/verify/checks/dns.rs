//! The part of DNS that resolves a name as a pod does: the search path, and address queries over TCP (RFC 1035).

use std::io;
use std::net::IpAddr;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

/// A name with fewer dots is tried with the search path first. The kubelet sets `ndots:5`.
const NDOTS: usize = 5;

const MAX_NAME: usize = 253;

const HEADER: usize = 12;

/// The record types of IPv4 and IPv6 addresses.
const A: u16 = 1;
const AAAA: u16 = 28;

/// The response codes for an existing name and for a missing one.
const NO_ERROR: u8 = 0;
const NO_SUCH_NAME: u8 = 3;

/// Why a name was not resolved.
#[derive(Debug, thiserror::Error)]
pub(super) enum DnsError {
    #[error("no such name, or a headless Service without a ready pod")]
    NotFound,
    /// As `NotFound`, but a query failed. Outside names do in a cluster without upstream resolvers.
    #[error("no such name in the cluster, and a query ended with response code {0}")]
    Server(u8),
    #[error("the answer is malformed")]
    Malformed,
    #[error("the connection broke: {0}")]
    Io(#[from] io::Error),
}

/// The names that a pod in the namespace `default` tries for `name`, in order.
fn candidates(name: &str, domain: &str) -> Vec<String> {
    if let Some(absolute) = name.strip_suffix('.') {
        return vec![absolute.to_owned()];
    }
    let searched = ["default.svc.", "svc.", ""].map(|zone| format!("{name}.{zone}{domain}"));
    let mut names = searched.to_vec();
    let place = match name.matches('.').count() < NDOTS {
        true => names.len(),
        false => 0,
    };
    names.insert(place, name.to_owned());
    names.retain(|name| name.len() <= MAX_NAME);
    names
}

/// Resolves `name` over a connection to the cluster's DNS. IPv6 addresses are returned if there is no IPv4 address.
pub(super) async fn resolve<S: AsyncRead + AsyncWrite + Unpin>(
    mut server: S,
    name: &str,
    domain: &str,
) -> Result<Vec<IpAddr>, DnsError> {
    let mut error = DnsError::NotFound;
    for candidate in candidates(name, domain) {
        for kind in [A, AAAA] {
            server.write_all(&query(&candidate, kind)).await?;
            let mut message = vec![0; usize::from(server.read_u16().await?)];
            server.read_exact(&mut message).await?;
            match answer(&message).ok_or(DnsError::Malformed)? {
                (NO_ERROR, addresses) if addresses.is_empty() => {}
                (NO_ERROR, addresses) => return Ok(addresses),
                (NO_SUCH_NAME, _) => break,
                (code, _) => {
                    error = DnsError::Server(code);
                    break;
                }
            }
        }
    }
    Err(error)
}

/// A recursive query for a valid name, with the length prefix of DNS over TCP.
fn query(name: &str, kind: u16) -> Vec<u8> {
    // The ID, the flag "recursion desired", and one question.
    let mut message: Vec<u8> = vec![0, 1, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in name.split('.') {
        message.push(label.len() as u8);
        message.extend(label.bytes());
    }
    message.push(0);
    message.extend(kind.to_be_bytes());
    // The class "Internet".
    message.extend([0_u8, 1]);
    let mut framed = (message.len() as u16).to_be_bytes().to_vec();
    framed.extend(message);
    framed
}

/// Returns a response's code and the addresses in its answer section, which include those behind a CNAME.
fn answer(message: &[u8]) -> Option<(u8, Vec<IpAddr>)> {
    let number = |at: usize| {
        Some(u16::from_be_bytes([
            *message.get(at)?,
            *message.get(at + 1)?,
        ]))
    };
    let code = message.get(3)? & 0x0f;
    let mut at = HEADER;
    for _ in 0..number(4)? {
        at = after_name(message, at)? + 4;
    }
    let mut addresses = Vec::new();
    for _ in 0..number(6)? {
        at = after_name(message, at)?;
        let (kind, length) = (number(at)?, usize::from(number(at + 8)?));
        let data = message.get(at + 10..at + 10 + length)?;
        match kind {
            A => addresses.push(IpAddr::from(<[u8; 4]>::try_from(data).ok()?)),
            AAAA => addresses.push(IpAddr::from(<[u8; 16]>::try_from(data).ok()?)),
            _ => {}
        }
        at += 10 + length;
    }
    Some((code, addresses))
}

/// The offset after the name that starts at `at`. A name ends with an empty label or a compression pointer.
fn after_name(message: &[u8], mut at: usize) -> Option<usize> {
    loop {
        match *message.get(at)? {
            0 => return Some(at + 1),
            0xc0.. => return Some(at + 2),
            length => at += 1 + usize::from(length),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_search_path_is_that_of_a_pod() {
        let tried = |name| candidates(name, "cluster.local");
        let expected = [
            "shop.web.default.svc.cluster.local",
            "shop.web.svc.cluster.local",
            "shop.web.cluster.local",
            "shop.web",
        ];
        assert_eq!(tried("shop.web"), expected);
        let pod = "db-0.db.web.svc.cluster.local";
        assert_eq!(tried(pod)[0], pod);
        assert_eq!(tried("example.org."), ["example.org"]);
    }

    proptest! {
        #![proptest_config(regent_testing::seeded(1))]

        #[test]
        fn an_answer_has_no_more_addresses_than_it_declares(
            count in 0_u8..4,
            rest in proptest::collection::vec(prop_oneof![0_u8..5, any::<u8>()], 0..60),
        ) {
            let mut message = vec![0, 1, 0x81, 0x80, 0, 0, 0, count, 0, 0, 0, 0];
            message.extend(rest);
            let found = answer(&message).map_or(0, |(_, addresses)| addresses.len());
            prop_assert!(found <= usize::from(count));
        }
    }
}
