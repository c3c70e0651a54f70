//! The part of DNS that resolves a name as a pod does: the search path, and address queries over TCP (RFC 1035).

use std::io;
use std::net::IpAddr;

use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::{Name, RecordType};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

/// A name with fewer dots is tried with the search path first. The kubelet sets `ndots:5`.
const NDOTS: usize = 5;

const MAX_NAME: usize = 253;

/// Why a name was not resolved.
#[derive(Debug, thiserror::Error)]
pub(super) enum DnsError {
    #[error("no such name, or a headless Service without a ready pod")]
    NotFound,
    /// As `NotFound`, but a query failed. Outside names do in a cluster without upstream resolvers.
    #[error("no such name in the cluster, and a query ended with response code {0}")]
    Server(u16),
    #[error("the name or the answer is malformed")]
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
        for kind in [RecordType::A, RecordType::AAAA] {
            let query = query(&candidate, kind).ok_or(DnsError::Malformed)?;
            server.write_all(&query).await?;
            let mut message = vec![0; usize::from(server.read_u16().await?)];
            server.read_exact(&mut message).await?;
            let message = Message::from_vec(&message).map_err(|_| DnsError::Malformed)?;
            // The answers include the addresses behind a CNAME.
            let answers = message.answers.iter();
            let addresses = Vec::from_iter(answers.filter_map(|record| record.data.ip_addr()));
            match message.metadata.response_code {
                ResponseCode::NoError if addresses.is_empty() => {}
                ResponseCode::NoError => return Ok(addresses),
                ResponseCode::NXDomain => break,
                code => {
                    error = DnsError::Server(code.into());
                    break;
                }
            }
        }
    }
    Err(error)
}

/// A recursive query, with the length prefix of DNS over TCP.
fn query(name: &str, kind: RecordType) -> Option<Vec<u8>> {
    let mut message = Message::query();
    message.metadata.recursion_desired = true;
    message.add_query(Query::query(Name::from_ascii(name).ok()?, kind));
    let bytes = message.to_vec().ok()?;
    let length = u16::try_from(bytes.len()).ok()?;
    Some([&length.to_be_bytes(), bytes.as_slice()].concat())
}

#[cfg(test)]
mod tests {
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
}
