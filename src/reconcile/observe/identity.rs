//! Fetches a client certificate for etcd from a node of this cluster. A node may belong to another cluster, so the
//! first answer is not necessarily the right one.

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use futures::stream::{self, FuturesUnordered};
use futures::{Stream, StreamExt as _};
use jiff::Timestamp;
use regent_clients::etcd::Identity;
use regent_clients::kubernetes;
use regent_infra::node::{Node, NodeError, script_file};
use regent_infra::site::Site;
use regent_model::certificate;
use regent_model::file::read_document;
use regent_model::name::NodeName;
use regent_model::plan::{NodePlan, NodeRole};
use tokio::time::{Instant, timeout_at};

use super::node::API_FLAG;
use crate::ReconcileError;

/// The credentials found on one node.
struct NodeCredentials {
    identity: Identity,
    /// The fingerprint of the CA that identifies the node's cluster. An external etcd has its own CA.
    authority: Option<String>,
}

/// Client credentials for etcd.
///
/// # Errors
/// If no reachable node of the cluster has them.
pub(crate) async fn credentials(
    site: &Site,
    time_limit: Duration,
) -> Result<Identity, ReconcileError> {
    let found = identity(site, time_limit, |_| true).await;
    found.ok_or_else(|| {
        ReconcileError::Mismatch(
            "no reachable node has a valid client certificate for etcd".to_owned(),
        )
    })
}

/// Reads an API server's credentials from a node with a member. For an existing etcd, uses the files that
/// `cluster.yaml` names, or else a control-plane node's. The credentials stay in memory.
pub(super) async fn identity(
    site: &Site,
    time_limit: Duration,
    runs: impl Fn(&NodeName) -> bool,
) -> Option<Identity> {
    let existing = site.plan.existing_etcd.as_ref();
    if let Some([authority, certificate, key]) = existing
        .and_then(|etcd| etcd.client.as_ref())
        .and_then(|client| client.files.as_ref())
    {
        return Some(Identity {
            authority: read_document(authority).ok()?,
            certificate: read_document(certificate).ok()?,
            key: read_document(key).ok()?,
        });
    }
    let nodes = site.plan.nodes.iter();
    let nodes: Vec<_> = nodes
        .filter(|node| node.has_member() || (existing.is_some() && node.external_etcd))
        .collect();
    let external_etcd = nodes.iter().any(|node| node.role == NodeRole::Etcd);
    let trusted = kubernetes::trusted_ca(&site.kubeconfig()).filter(|_| !external_etcd);
    let requests = nodes
        .iter()
        .enumerate()
        .filter(|(_, node)| runs(&node.name));
    let requests = requests.filter_map(|(at, node)| {
        let session = site.nodes.get(&node.name)?;
        Some(Box::pin(async move { (at, fetch(session, node).await) }))
    });
    // If the lab knows the cluster's CA, the first answer is nearly always enough.
    let late = match trusted {
        Some(_) => STAGGER,
        None => Duration::ZERO,
    };
    let requests = staggered(requests.collect(), late);
    let answers = collect_answers(requests, trusted.as_deref(), nodes.len(), time_limit);
    node_time::timeout(time_limit, answers).await.ok().flatten()
}

/// A live node returns its files within milliseconds.
const STAGGER: Duration = Duration::from_millis(200);

/// Starts the requests one at a time: the next one when an answer was not enough, or is late.
fn staggered<F: Future>(requests: Vec<F>, late: Duration) -> impl Stream<Item = F::Output> {
    let begun = (requests.into_iter(), FuturesUnordered::new());
    stream::unfold(begun, move |(mut left, mut requests)| async move {
        loop {
            requests.extend(left.next());
            let answer = match left.len() {
                0 => requests.next().await,
                _ => match node_time::timeout(late, requests.next()).await {
                    Ok(answer) => answer,
                    Err(_) => continue,
                },
            };
            return Some((answer?, (left, requests)));
        }
    })
}

/// Collects answers until the choice is clear. If the lab knows the cluster's CA, the first node that has it wins. If
/// not, or if most nodes have another CA, silent nodes get only half the timeout.
async fn collect_answers(
    requests: impl Stream<Item = (usize, Result<Option<NodeCredentials>, NodeError>)>,
    trusted: Option<&str>,
    nodes: usize,
    time_limit: Duration,
) -> Option<Identity> {
    let mut requests = pin!(requests);
    let soon = Instant::now() + node_time::on_host(time_limit / 2);
    let (mut found, mut answered) = (BTreeMap::new(), 0);
    loop {
        let next = requests.next();
        let outvoted = largest_group(&found).is_some_and(|(alike, _)| alike * 2 > nodes);
        let answer = match outvoted || (trusted.is_none() && !found.is_empty()) {
            true => timeout_at(soon, next).await.ok().flatten(),
            false => next.await,
        };
        let over = answer.is_none() && (trusted.is_none() || outvoted || answered == nodes);
        match answer {
            Some((at, Ok(one))) => {
                answered += 1;
                found.extend(one.map(|one| (at, one)));
            }
            Some((_, Err(_))) => {}
            None => return chosen(&found, trusted, nodes, over).map(|one| one.identity.clone()),
        }
        if let Some(one) = chosen(&found, trusted, nodes, false) {
            return Some(one.identity.clone());
        }
    }
}

/// The size of the largest group of nodes with one CA, and one of its members.
fn largest_group(found: &BTreeMap<usize, NodeCredentials>) -> Option<(usize, &NodeCredentials)> {
    let alike = |one: &NodeCredentials| {
        let all = found.values();
        all.filter(|other| other.authority == one.authority).count()
    };
    // On a tie, the first node wins.
    let counted = found.values().rev().map(|one| (alike(one), one));
    counted.max_by_key(|(alike, _)| *alike)
}

/// Chooses the credentials of a node with the trusted CA, or of a majority if the lab trusts none. Once the wait is
/// `over`, the largest group wins.
fn chosen<'a>(
    found: &'a BTreeMap<usize, NodeCredentials>,
    trusted: Option<&str>,
    nodes: usize,
    over: bool,
) -> Option<&'a NodeCredentials> {
    let is_trusted =
        |one: &&NodeCredentials| trusted.is_some() && one.authority.as_deref() == trusted;
    if let Some(found) = found.values().find(is_trusted) {
        return Some(found);
    }
    let (alike, one) = largest_group(found)?;
    let clear = trusted.is_none() && alike * 2 > nodes;
    (clear || over).then_some(one)
}

/// Reads a node's credentials, if they are complete.
async fn fetch(session: &Node, node: &NodePlan) -> Result<Option<NodeCredentials>, NodeError> {
    let (files, ca) = (session.layout().etcd_client_files(), session.layout().ca());
    let files = files.each_ref().map(String::as_str);
    let own = match node.role {
        NodeRole::Etcd => files[0],
        _ => ca.as_str(),
    };
    // One process reads all files, because each costs the node milliseconds. `tail` prints each file's name, and
    // continues after a missing file.
    let read = ["tail", "--verbose", "--lines=+1", own].into_iter();
    let read = match !node.kind().is_installed_by_regent() && node.external_etcd {
        // The owner chose where the files are.
        true => {
            let script = script_file!("../scripts/print-etcd-client-files.sh");
            let script = script.with_arguments(std::iter::once(own).chain(files));
            session.script([API_FLAG, &script].concat())
        }
        false => session.command(read.chain(files)),
    };
    let read = read.output().await?;
    let stdout = String::from_utf8_lossy(&read.stdout);
    Ok(parse_credentials(&stdout, own, files))
}

/// Parses files that each follow a line `==> PATH <==`. `own` is the path of the node's CA, and `files` those of the
/// identity. An expired certificate is skipped: etcd would reject it, and another node may have a valid one.
fn parse_credentials(text: &str, own: &str, files: [&str; 3]) -> Option<NodeCredentials> {
    let file = |path: &str| {
        let name = format!("==> {path} <==");
        let lines = text.lines().skip_while(|line| *line != name).skip(1);
        let lines: Vec<_> = lines.take_while(|line| !line.starts_with("==> ")).collect();
        let content = lines.join("\n");
        (!content.trim().is_empty()).then(|| content.into_bytes())
    };
    let [authority, certificate, key] = files;
    let identity = Identity {
        authority: file(authority)?,
        certificate: file(certificate)?,
        key: file(key)?,
    };
    let end = certificate::end(&identity.certificate);
    if end.is_some_and(|end| end <= Timestamp::now()) {
        return None;
    }
    Some(NodeCredentials {
        identity,
        authority: file(own).and_then(|pem| certificate::fingerprint(&pem)),
    })
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use jiff::civil::date;
    use regent_testing::authority::Authority;

    use super::*;

    fn parsed(text: &str) -> Option<NodeCredentials> {
        parse_credentials(text, "/etc/kubernetes/pki/ca.crt", Identity::FILES)
    }

    /// Nodes by position, each with its own key and its cluster's CA.
    fn found(nodes: &[(usize, &str)]) -> BTreeMap<usize, NodeCredentials> {
        let found = |(at, of): &(usize, &str)| {
            let identity = Identity {
                authority: Vec::new(),
                certificate: Vec::new(),
                key: at.to_string().into_bytes(),
            };
            let authority = Some((*of).to_owned());
            (
                *at,
                NodeCredentials {
                    identity,
                    authority,
                },
            )
        };
        nodes.iter().map(found).collect()
    }

    #[test]
    fn concatenated_files_are_split() {
        let [authority, certificate, key] = Identity::FILES;
        let text = |last: &str| {
            let first = format!("==> {authority} <==\na\nb.c\n\n==> {certificate} <==\nd\n");
            format!("{first}\n==> {key} <==\n{last}")
        };
        let identity = parsed(&text("e\n")).unwrap().identity;
        let files = [identity.authority, identity.certificate, identity.key];
        assert_eq!(files, [&b"a\nb.c\n"[..], b"d\n", b"e"]);
        assert!(parsed(&text("")).is_none());
        let without_key = text("e\n").replace(key, "/other");
        assert!(parsed(&without_key).is_none());
    }

    /// Otherwise an expired certificate on the first node makes a healthy etcd look unreachable.
    #[test]
    fn an_expired_client_certificate_is_skipped() {
        let ca = Authority::new();
        let [authority, certificate, key] = Identity::FILES;
        for (until, found) in [(None, true), (Some(date(2020, 1, 1)), false)] {
            let leaf = ca.leaf(Vec::new(), until);
            let files = [
                (authority, ca.pem()),
                (certificate, leaf.certificate.pem()),
                (key, leaf.key.serialize_pem()),
            ];
            let text = files.map(|(path, pem)| format!("==> {path} <==\n{pem}\n"));
            assert_eq!(parsed(&text.concat()).is_some(), found);
        }
    }

    #[test]
    fn the_first_answer_does_not_decide() {
        let word = |nodes: &[(usize, &str)], trusted, over| {
            let found = found(nodes);
            let one = chosen(&found, trusted, 3, over)?;
            String::from_utf8(one.identity.key.clone()).ok()
        };
        let (ours, lab) = ("ours", Some("ours"));
        // m2 was reset and initialised as a new cluster by hand.
        assert_eq!(word(&[(1, "other")], lab, false), None);
        assert_eq!(word(&[(1, "other"), (2, ours)], lab, false).unwrap(), "2");
        // The lab has no kubeconfig: a majority of all nodes decides at once, and half of the answers after the wait.
        assert_eq!(word(&[(1, "other")], None, false), None);
        assert_eq!(word(&[(0, ours), (1, "other")], None, false), None);
        assert_eq!(word(&[(0, ours), (2, ours)], None, false).unwrap(), "0");
        let all = [(0, "other"), (1, ours), (2, ours)];
        assert_eq!(word(&all, None, true).unwrap(), "1");
        assert_eq!(word(&all[..2], None, true).unwrap(), "0");
        // The lab's kubeconfig trusts a CA that no node has.
        assert_eq!(word(&all, Some("a third"), false), None);
        assert_eq!(word(&all, Some("a third"), true).unwrap(), "1");
    }

    /// Later nodes are asked only if the first answer is late or unusable.
    #[tokio::test]
    async fn no_further_node_is_asked_after_a_sufficient_answer() {
        for (late, silent, enough, requests) in [
            (60_000, false, 1, 1),
            (60_000, false, 2, 2),
            (1, true, 1, 3),
            (0, true, 1, 3),
        ] {
            let begun = &Cell::new(0);
            let nodes = (0..3).map(|at| {
                Box::pin(async move {
                    begun.set(begun.get() + 1);
                    if silent && at < 2 {
                        std::future::pending::<()>().await;
                    }
                })
            });
            let answered = pin!(staggered(nodes.collect(), Duration::from_millis(late)));
            assert_eq!(answered.take(enough).count().await, enough);
            assert_eq!(begun.get(), requests, "{late} {silent} {enough}");
        }
    }

    /// A silent node may be the one with the trusted CA, so no other node is chosen in its place.
    #[tokio::test]
    async fn a_silent_node_may_have_the_trusted_ca() {
        let collect_answers = async |trusted, nodes: usize, silent: bool| {
            let requests: FuturesUnordered<_> = (0..nodes)
                .map(|at| async move {
                    if silent && at == 0 {
                        std::future::pending::<()>().await;
                    }
                    let of = found(&[(at, "other")]).remove(&at).unwrap();
                    (at, Ok(Some(of)))
                })
                .collect();
            let time_limit = Duration::from_millis(200);
            let answered = collect_answers(requests, trusted, nodes, time_limit);
            node_time::timeout(time_limit, answered)
                .await
                .ok()
                .flatten()
                .is_some()
        };
        assert!(!collect_answers(Some("ours"), 2, true).await);
        assert!(collect_answers(Some("ours"), 2, false).await);
        assert!(collect_answers(None, 2, true).await);
        // The other nodes are a majority.
        assert!(collect_answers(Some("ours"), 3, true).await);
    }
}
