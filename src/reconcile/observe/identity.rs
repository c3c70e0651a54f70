//! What etcd's members are asked with: a client's certificate, as a node of this cluster has it. Somebody may have begun another
//! cluster on one of the nodes; whose answer comes first says nothing.

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use futures::stream::{self, FuturesUnordered};
use futures::{Stream, StreamExt as _};
use jiff::Timestamp;
use tokio::time::{Instant, timeout, timeout_at};

use crate::certificate;
use crate::clients::etcd::Identity;
use crate::clients::kubernetes;
use crate::infra::node::{Node, NodeError};
use crate::infra::site::Site;
use crate::name::NodeName;
use crate::plan::{NodePlan, NodeRole};
use crate::reconcile::ReconcileError;

/// The certificate of the cluster's CA, on every node that is in it.
const AUTHORITY: &str = "/etc/kubernetes/pki/ca.crt";

/// What a node has.
struct Shown {
    identity: Identity,
    /// Whose node it is: the fingerprint of its cluster's CA; that of an external etcd has one of its own.
    authority: Option<String>,
}

/// What etcd's clients show.
///
/// # Errors
/// When no node of the cluster has it and answers.
pub(in crate::reconcile) async fn credentials(
    site: &Site,
    patience: Duration,
) -> Result<Identity, ReconcileError> {
    let found = identity(site, patience, |_| true).await;
    found.ok_or_else(|| {
        ReconcileError::Mismatch(
            "no node that answers has a valid client certificate for etcd".to_owned(),
        )
    })
}

/// An API server's, as a node with a member has it; of an etcd that existed before as the cluster's file names it, else as a
/// control-plane node has it. It stays in memory.
pub(super) async fn identity(
    site: &Site,
    patience: Duration,
    runs: impl Fn(&NodeName) -> bool,
) -> Option<Identity> {
    let existing = site.plan.existing_etcd.as_ref();
    if let Some([authority, certificate, key]) = existing
        .and_then(|etcd| etcd.client.as_ref())
        .and_then(|client| client.files.as_ref())
    {
        return Some(Identity {
            authority: tokio::fs::read(authority).await.ok()?,
            certificate: tokio::fs::read(certificate).await.ok()?,
            key: tokio::fs::read(key).await.ok()?,
        });
    }
    let nodes = site.plan.nodes.iter();
    let nodes: Vec<_> = nodes
        .filter(|node| node.has_member() || (existing.is_some() && node.external_etcd))
        .collect();
    let apart = nodes.iter().any(|node| node.role == NodeRole::Etcd);
    let trusted = kubernetes::trusted(&site.kubeconfig()).filter(|_| !apart);
    let asked = nodes
        .iter()
        .enumerate()
        .filter(|(_, node)| runs(&node.name));
    let asked = asked.filter_map(|(at, node)| {
        let session = site.nodes.get(&node.name)?;
        Some(Box::pin(async move { (at, fetch(session, node).await) }))
    });
    // Where the lab knows the cluster's CA, the first answer is nearly always enough.
    let late = match trusted {
        Some(_) => LATE,
        None => Duration::ZERO,
    };
    let asked = in_turn(asked.collect(), late);
    let answers = hear(asked, trusted.as_deref(), nodes.len(), patience);
    timeout(patience, answers).await.ok().flatten()
}

/// A node that lives shows its files within milliseconds.
const LATE: Duration = Duration::from_millis(200);

/// Asks one after the other: the next one when an answer was not enough, or has not come in time.
fn in_turn<F: Future>(asked: Vec<F>, late: Duration) -> impl Stream<Item = F::Output> {
    let begun = (asked.into_iter(), FuturesUnordered::new());
    stream::unfold(begun, move |(mut left, mut asked)| async move {
        loop {
            asked.extend(left.next());
            let answer = match left.len() {
                0 => asked.next().await,
                _ => match timeout(late, asked.next()).await {
                    Ok(answer) => answer,
                    Err(_) => continue,
                },
            };
            return Some((answer?, (left, asked)));
        }
    })
}

/// Hears the nodes, until it is clear whose word counts. Where the lab knows the cluster's CA that is the first that has it; where
/// it does not, or most nodes have another one, those who are silent are not waited for to the end.
async fn hear(
    asked: impl Stream<Item = (usize, Result<Option<Shown>, NodeError>)>,
    trusted: Option<&str>,
    nodes: usize,
    patience: Duration,
) -> Option<Identity> {
    let (mut asked, soon) = (pin!(asked), Instant::now() + patience / 2);
    let (mut shown, mut heard) = (BTreeMap::new(), 0);
    loop {
        let next = asked.next();
        let outvoted = most(&shown).is_some_and(|(alike, _)| alike * 2 > nodes);
        let answer = match outvoted || (trusted.is_none() && !shown.is_empty()) {
            true => timeout_at(soon, next).await.ok().flatten(),
            false => next.await,
        };
        let over = answer.is_none() && (trusted.is_none() || outvoted || heard == nodes);
        match answer {
            Some((at, Ok(one))) => {
                heard += 1;
                shown.extend(one.map(|one| (at, one)));
            }
            Some((_, Err(_))) => {}
            None => return chosen(&shown, trusted, nodes, over).map(|one| one.identity.clone()),
        }
        if let Some(one) = chosen(&shown, trusted, nodes, false) {
            return Some(one.identity.clone());
        }
    }
}

/// One of those who are most, and how many they are.
fn most(shown: &BTreeMap<usize, Shown>) -> Option<(usize, &Shown)> {
    let alike = |one: &Shown| {
        let all = shown.values();
        all.filter(|other| other.authority == one.authority).count()
    };
    // The first of equals.
    let counted = shown.values().rev().map(|one| (alike(one), one));
    counted.max_by_key(|(alike, _)| *alike)
}

/// Whose word counts, as soon as that is clear: whoever is of the cluster that the lab trusts. Where it trusts none, or in the end, when it
/// is `over`, those who are most.
fn chosen<'a>(
    shown: &'a BTreeMap<usize, Shown>,
    trusted: Option<&str>,
    nodes: usize,
    over: bool,
) -> Option<&'a Shown> {
    let is_trusted = |one: &&Shown| trusted.is_some() && one.authority.as_deref() == trusted;
    if let Some(found) = shown.values().find(is_trusted) {
        return Some(found);
    }
    let (alike, one) = most(shown)?;
    let clear = trusted.is_none() && alike * 2 > nodes;
    (clear || over).then_some(one)
}

/// What a node shows, if it has all that it takes.
async fn fetch(session: &Node, node: &NodePlan) -> Result<Option<Shown>, NodeError> {
    let own = match node.role {
        NodeRole::Etcd => Identity::FILES[0],
        _ => AUTHORITY,
    };
    // One program for all files: each costs a node milliseconds. It says whose lines follow, and goes on after a file that is missing.
    let read = ["tail", "--verbose", "--lines=+1", own].into_iter();
    let read = session
        .command(read.chain(Identity::FILES))
        .output()
        .await?;
    Ok(told(&String::from_utf8_lossy(&read.stdout), own))
}

/// Reads files, each after `==> PATH <==`; `own` has the node's CA. No member of etcd takes a certificate that has ended, and another node may have one
/// that has not.
fn told(text: &str, own: &str) -> Option<Shown> {
    let file = |path: &str| {
        let name = format!("==> {path} <==");
        let lines = text.lines().skip_while(|line| *line != name).skip(1);
        let lines: Vec<_> = lines.take_while(|line| !line.starts_with("==> ")).collect();
        let content = lines.join("\n");
        (!content.trim().is_empty()).then(|| content.into_bytes())
    };
    let [authority, certificate, key] = Identity::FILES;
    let identity = Identity {
        authority: file(authority)?,
        certificate: file(certificate)?,
        key: file(key)?,
    };
    let end = certificate::end(&identity.certificate);
    if end.is_some_and(|end| end <= Timestamp::now()) {
        return None;
    }
    Some(Shown {
        identity,
        authority: file(own).and_then(|pem| certificate::fingerprint(&pem)),
    })
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use jiff::civil::date;

    use super::*;
    use crate::clients::kubernetes::authority::Authority;

    /// Nodes by their places, each with its key and the cluster that it is of.
    fn shown(nodes: &[(usize, &str)]) -> BTreeMap<usize, Shown> {
        let shown = |(at, of): &(usize, &str)| {
            let identity = Identity {
                authority: Vec::new(),
                certificate: Vec::new(),
                key: at.to_string().into_bytes(),
            };
            let authority = Some((*of).to_owned());
            (
                *at,
                Shown {
                    identity,
                    authority,
                },
            )
        };
        nodes.iter().map(shown).collect()
    }

    #[test]
    fn files_are_told_apart() {
        let [authority, certificate, key] = Identity::FILES;
        let text = |last: &str| {
            let first = format!("==> {authority} <==\na\nb.c\n\n==> {certificate} <==\nd\n");
            format!("{first}\n==> {key} <==\n{last}")
        };
        let identity = told(&text("e\n"), AUTHORITY).unwrap().identity;
        let files = [identity.authority, identity.certificate, identity.key];
        assert_eq!(files, [&b"a\nb.c\n"[..], b"d\n", b"e"]);
        assert!(told(&text(""), AUTHORITY).is_none());
        let without_key = text("e\n").replace(key, "/other");
        assert!(told(&without_key, AUTHORITY).is_none());
    }

    /// Where the first node's had, an etcd that was well seemed to be silent.
    #[test]
    fn a_certificate_that_has_ended_is_not_asked_with() {
        let ca = Authority::new();
        let [authority, certificate, key] = Identity::FILES;
        for (until, shown) in [(None, true), (Some(date(2020, 1, 1)), false)] {
            let leaf = ca.leaf(Vec::new(), until);
            let files = [
                (authority, ca.pem()),
                (certificate, leaf.certificate.pem()),
                (key, leaf.key.serialize_pem()),
            ];
            let text = files.map(|(path, pem)| format!("==> {path} <==\n{pem}\n"));
            assert_eq!(told(&text.concat(), AUTHORITY).is_some(), shown);
        }
    }

    #[test]
    fn who_answers_first_decides_nothing() {
        let word = |nodes: &[(usize, &str)], trusted, over| {
            let shown = shown(nodes);
            let one = chosen(&shown, trusted, 3, over)?;
            String::from_utf8(one.identity.key.clone()).ok()
        };
        let (ours, lab) = ("ours", Some("ours"));
        // m2 was reset and begun anew by hand.
        assert_eq!(word(&[(1, "other")], lab, false), None);
        assert_eq!(word(&[(1, "other"), (2, ours)], lab, false).unwrap(), "2");
        // The lab has no kubeconfig: more than half of all nodes are enough, and half of those who answer in the end.
        assert_eq!(word(&[(1, "other")], None, false), None);
        assert_eq!(word(&[(0, ours), (1, "other")], None, false), None);
        assert_eq!(word(&[(0, ours), (2, ours)], None, false).unwrap(), "0");
        let all = [(0, "other"), (1, ours), (2, ours)];
        assert_eq!(word(&all, None, true).unwrap(), "1");
        assert_eq!(word(&all[..2], None, true).unwrap(), "0");
        // Its kubeconfig is of a cluster that nobody is of.
        assert_eq!(word(&all, Some("a third"), false), None);
        assert_eq!(word(&all, Some("a third"), true).unwrap(), "1");
    }

    /// Who comes later is asked when the first is late, or of no use.
    #[tokio::test]
    async fn one_answer_that_is_enough_is_the_only_one_asked_for() {
        for (late, silent, enough, asked) in [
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
            let heard = pin!(in_turn(nodes.collect(), Duration::from_millis(late)));
            assert_eq!(heard.take(enough).count().await, enough);
            assert_eq!(begun.get(), asked, "{late} {silent} {enough}");
        }
    }

    /// A silent node may be the one that the lab trusts; nobody else is taken for it.
    #[tokio::test]
    async fn who_is_silent_may_be_the_one() {
        let hear = async |trusted, nodes: usize, silent: bool| {
            let asked: FuturesUnordered<_> = (0..nodes)
                .map(|at| async move {
                    if silent && at == 0 {
                        std::future::pending::<()>().await;
                    }
                    let of = shown(&[(at, "other")]).remove(&at).unwrap();
                    (at, Ok(Some(of)))
                })
                .collect();
            let patience = Duration::from_millis(200);
            let heard = hear(asked, trusted, nodes, patience);
            timeout(patience, heard).await.ok().flatten().is_some()
        };
        assert!(!hear(Some("ours"), 2, true).await);
        assert!(hear(Some("ours"), 2, false).await);
        assert!(hear(None, 2, true).await);
        // The others are more than half of all.
        assert!(hear(Some("ours"), 3, true).await);
    }
}
