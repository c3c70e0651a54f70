//! Reads the written keys directly from etcd at the end of a run: from the quorum, and from each member. The API server
//! serves lists from its watch cache, which proves nothing about etcd.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use regent_clients::etcd::{self, Client, Consistency, EtcdError};
use regent_model::name::NodeName;
use regent_model::wait;

use super::etcd::Etcd;
use super::history::Kept;

/// A returning member catches up within seconds; a busy host may take ten times as long.
const CATCH_UP: Duration = Duration::from_secs(30);

/// The request timeout. A page of keys normally takes milliseconds.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The interval between attempts.
const PAUSE: Duration = Duration::from_millis(500);

/// Keys per page: about a megabyte.
const PAGE: u64 = 1000;

/// Reads the namespace's `ConfigMaps` from the quorum, then from each member not in `without` at the same revision.
/// Returns the data and the errors.
pub(super) async fn read(
    etcd: &Etcd,
    namespace: &str,
    without: &[&NodeName],
) -> (Vec<Kept>, Vec<String>) {
    let client = etcd.client.with_timeout(REQUEST_TIMEOUT);
    let maps = format!("{}/configmaps/{namespace}", etcd.prefix);
    let living: Vec<_> = etcd
        .addresses
        .iter()
        .filter(|(node, _)| !without.contains(node))
        .collect();
    let quorum = retry(async || {
        let mut last = None;
        for (_, at) in &living {
            match keys(&client, **at, &maps, Consistency::Linearizable, 0).await {
                Ok(found) => return Ok(found),
                Err(error) => last = Some(error),
            }
        }
        Err(last)
    });
    let (revision, keys_of_quorum) = match quorum.await {
        Ok(found) => found,
        Err(last) => {
            let why = last.map_or("no member is available".to_owned(), |it| it.to_string());
            return (Vec::new(), vec![format!("cannot read from etcd: {why}")]);
        }
    };
    let own = living.iter().map(async |&(node, at)| {
        let read = async || keys(&client, *at, &maps, Consistency::Serializable, revision).await;
        (node, retry(read).await)
    });
    let mut kept = vec![Kept {
        member: None,
        revision,
        keys: keys_of_quorum,
    }];
    let mut trouble = Vec::new();
    for (node, found) in futures::future::join_all(own).await {
        match found {
            Ok((revision, keys)) => kept.push(Kept {
                member: Some(node.to_string()),
                revision,
                keys,
            }),
            Err(why) => trouble.push(format!(
                "cannot read revision {revision} from etcd member {node}: {why}"
            )),
        }
    }
    (kept, trouble)
}

/// Retries, and returns the last error. No attempt starts after [`CATCH_UP`].
async fn retry<T, E>(attempt: impl AsyncFn() -> Result<T, E>) -> Result<T, E> {
    let result = wait::until(CATCH_UP - PAUSE, PAUSE, attempt).await;
    result.map_err(|late| late.last)
}

/// Reads every key below `maps`, page by page at one revision (0: the newest), with the revision that wrote it last.
async fn keys(
    client: &Client,
    at: SocketAddr,
    maps: &str,
    how: Consistency,
    revision: u64,
) -> Result<(u64, BTreeMap<String, u64>), EtcdError> {
    let [prefix, to] = etcd::below(maps);
    let mut from = prefix.clone().into_bytes();
    let mut found = BTreeMap::new();
    let mut of = revision;
    loop {
        let range = (from.as_slice(), to.as_bytes());
        let (newest, page) = client.range(at, range, how, of, PAGE).await?;
        if of == 0 {
            of = newest;
        }
        let full = page.len() as u64 >= PAGE;
        if let Some(last) = page.last() {
            from = [last.key.as_slice(), b"\0"].concat();
        }
        for pair in page {
            let key = String::from_utf8_lossy(&pair.key);
            let name = key.strip_prefix(&prefix).unwrap_or(&key);
            found.insert(name.to_owned(), pair.mod_revision);
        }
        if !full {
            return Ok((of, found));
        }
    }
}
