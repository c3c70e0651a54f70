//! Finds the node of a target's pods, or of its Lease's holder.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use regent_clients::kubernetes::{
    HOSTNAME, HeldLease, Kubernetes, KubernetesError, NodeStatus, PlacedPod, PodQuery,
};
use regent_infra::site::Site;
use regent_model::name::NodeName;
use regent_model::text::printable;

use super::{Kind, ObjectTarget, is_object_name};

/// How long a target's pods may take to start in a new twin, or after an earlier run has moved them.
pub const START_TIMEOUT: Duration = Duration::from_secs(90);

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The most pod names that are tried for one holder identity.
const MAX_NAMES: usize = 12;

/// Why a target has no node.
#[derive(Debug, thiserror::Error)]
pub enum LocateError {
    #[error("the target `{target}` has no node: {why}")]
    NoNode { target: ObjectTarget, why: String },
    #[error("cannot find the node of the target `{target}`")]
    Api {
        target: ObjectTarget,
        source: Box<KubernetesError>,
    },
}

/// The node of a target.
#[derive(Debug, PartialEq, Eq)]
pub struct Located {
    pub node: NodeName,
    /// The object on it, such as `pod shop/db-0`.
    pub(crate) what: String,
    /// The selected pods on it, as `namespace/name`.
    pub(crate) pods: Vec<String>,
}

/// A node's name as the API has it, or why there is none.
type Found = Result<Placement, String>;

#[derive(Debug, PartialEq, Eq)]
struct Placement {
    node: String,
    what: String,
    pods: Vec<String>,
    /// False for a pod that runs but is not Ready.
    ready: bool,
}

/// Finds the node of a target. Waits for up to `timeout` until there is one, and its pod is Ready.
pub async fn locate(
    site: &Site,
    target: &ObjectTarget,
    timeout: Duration,
) -> Result<Located, LocateError> {
    let failed = |source| LocateError::Api {
        target: target.clone(),
        source: Box::new(source),
    };
    let no_node = |why: String| LocateError::NoNode {
        target: target.clone(),
        why: printable(&why, 600),
    };
    let api = Kubernetes::connect(&site.kubeconfig()).await;
    let (api, began) = (api.map_err(failed)?, Instant::now());
    let mut is_announced = false;
    let found = loop {
        let found = match target.kind {
            Kind::Pod => of_pods(&api, target).await,
            Kind::Lease => of_lease(&api, target).await,
        };
        let is_last = node_time::since(began) >= timeout || site.interrupt.is_cancelled();
        if is_last || matches!(found, Ok(Ok(Placement { ready: true, .. }))) {
            break found;
        }
        if !std::mem::replace(&mut is_announced, true) {
            let limit = timeout.as_secs();
            site.events.note(format!(
                "waiting up to {limit} s for a Ready pod of `{target}`"
            ));
        }
        node_time::sleep(POLL_INTERVAL).await;
    };
    let Placement {
        node, what, pods, ..
    } = found.map_err(failed)?.map_err(no_node)?;
    let mut nodes = site.plan.nodes.iter();
    match nodes.find(|planned| planned.name.as_str() == node) {
        Some(planned) => Ok(Located {
            node: planned.name.clone(),
            what: printable(&what, 400),
            pods,
        }),
        None => Err(no_node(format!(
            "{what} is on {node}, which cluster.yaml does not list"
        ))),
    }
}

/// A single word is a pod's name if there is such a pod, and otherwise a label's key.
async fn of_pods(api: &Kubernetes, target: &ObjectTarget) -> Result<Found, KubernetesError> {
    let (namespace, text) = (Some(target.namespace.as_str()), target.selector.as_str());
    let mut pods = Vec::new();
    if is_object_name(text) {
        pods = api.placed_pods(namespace, PodQuery::Name(text)).await?;
    }
    if pods.is_empty() && super::selector::canonical(text).is_ok() {
        pods = api.placed_pods(namespace, PodQuery::Labels(text)).await?;
    }
    Ok(choose(&pods))
}

/// Chooses the node with the most Ready pods, then the one with the most running pods, then the first by name.
fn choose(pods: &[PlacedPod]) -> Found {
    let mut by_node = BTreeMap::<&str, Vec<&PlacedPod>>::new();
    for pod in pods {
        if let Some(node) = &pod.running_on {
            by_node.entry(node).or_default().push(pod);
        }
    }
    let ready = |pods: &[&PlacedPod]| pods.iter().filter(|pod| pod.ready).count();
    let nodes = by_node.iter();
    let best = nodes.min_by_key(|(_, pods)| Reverse((ready(pods), pods.len())));
    let Some((node, there)) = best else {
        return Err(match pods.len() {
            0 => "no pod has these labels or this name".to_owned(),
            count => {
                format!("no matching pod is running ({count} pending, finished or terminating)")
            }
        });
    };
    let names = Vec::from_iter(there.iter().map(|pod| pod.to_string()));
    let first = names.iter().min().cloned().unwrap_or_default();
    Ok(Placement {
        node: (*node).to_owned(),
        what: match there.len() - 1 {
            0 => format!("pod {first}"),
            more => format!("pod {first} and {more} more"),
        },
        pods: names,
        ready: ready(there) > 0,
    })
}

async fn of_lease(api: &Kubernetes, target: &ObjectTarget) -> Result<Found, KubernetesError> {
    let (namespace, name) = (&target.namespace, &target.selector);
    let Some(lease) = api.held_lease(namespace, name).await? else {
        return Ok(Err("there is no such Lease".to_owned()));
    };
    if lease.holder.is_empty() {
        return Ok(Err("the Lease has no holder".to_owned()));
    }
    let nodes = api.nodes().await?;
    let held_on = |node: String| Placement {
        node,
        what: format!("holder of Lease {namespace}/{name}"),
        pods: Vec::new(),
        ready: true,
    };
    for host in holder_names(&lease) {
        if let Some(node) = node_named(&host, &nodes) {
            return Ok(Ok(held_on(node)));
        }
        let pods = api.placed_pods(None, PodQuery::Name(&host)).await?;
        if !pods.is_empty() {
            return Ok(node_of_holder(&pods, namespace).map(held_on));
        }
    }
    Ok(Err(format!(
        "its holder `{}` is not named after a node or an existing pod",
        printable(&lease.holder, 200)
    )))
}

/// The names that a holder's node or pod may have, the most likely first.
///
/// The kubelet writes its node's name, and many controllers their pod's. The controller manager, the scheduler and
/// controller-runtime write `HOSTNAME_UUID`. Others append a suffix with `-`. An API server writes a hash, and puts its
/// host name into a label.
fn holder_names(lease: &HeldLease) -> Vec<String> {
    let identity = lease.api_server_host.as_ref().unwrap_or(&lease.holder);
    let identity = identity.to_ascii_lowercase();
    let mut names = match identity.split_once(['_', '@', ':', '/', ' ']) {
        Some((host, _)) => vec![host],
        None => {
            let ends = identity.rmatch_indices(['-', '.']);
            let prefixes = ends.map(|(end, _)| &identity[..end]);
            [identity.as_str()].into_iter().chain(prefixes).collect()
        }
    };
    names.retain(|name| is_object_name(name));
    let names = names.into_iter().take(MAX_NAMES);
    names.map(str::to_owned).collect()
}

/// The node with this name or host name. Either may have a domain that the other lacks.
fn node_named(host: &str, nodes: &[NodeStatus]) -> Option<String> {
    let is_exact = |node: &&NodeStatus| {
        node.name == host || node.labels.get(HOSTNAME).is_some_and(|label| label == host)
    };
    let extends = |long: &str, short: &str| {
        let domain = long.strip_prefix(short);
        domain.is_some_and(|domain| domain.starts_with('.'))
    };
    let is_similar = |node: &&NodeStatus| extends(&node.name, host) || extends(host, &node.name);
    let mut similar = nodes.iter().filter(is_similar);
    let only_similar = similar.next().filter(|_| similar.next().is_none());
    let node = nodes.iter().find(is_exact).or(only_similar)?;
    Some(node.name.clone())
}

/// The node of the pods that have the holder's name. A pod in the Lease's namespace comes first.
fn node_of_holder(pods: &[PlacedPod], namespace: &str) -> Result<String, String> {
    let is_local = |pod: &PlacedPod| pod.namespace == namespace;
    let has_local = pods.iter().any(is_local);
    let pods: Vec<_> = (pods.iter())
        .filter(|pod| !has_local || is_local(pod))
        .collect();
    let nodes: BTreeSet<_> = pods.iter().filter_map(|it| it.running_on.clone()).collect();
    let names: Vec<_> = pods.iter().map(ToString::to_string).collect();
    let (mut nodes, names) = (nodes.into_iter(), names.join(", "));
    match (nodes.next(), nodes.next()) {
        (Some(node), None) => Ok(node),
        (None, _) => Err(format!("its holder, pod {names}, is not running")),
        (Some(_), Some(_)) => Err(format!(
            "its holder could be any of the pods {names}; name one with `pod:NAMESPACE/NAME`"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(name: &str, node: Option<&str>, ready: bool) -> PlacedPod {
        let (namespace, name) = name.split_once('/').unwrap();
        PlacedPod {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            running_on: node.map(str::to_owned),
            ready,
        }
    }

    #[test]
    fn the_node_with_the_most_ready_pods_is_chosen_in_any_order() {
        let on = |node, ready| pod(&format!("shop/on-{node}"), Some(node), ready);
        for (mut pods, node) in [
            (vec![on("w2", true), on("w1", true)], "w1"),
            (vec![on("w1", true), on("w2", true), on("w2", true)], "w2"),
            (vec![on("w1", false), on("w1", false), on("w2", true)], "w2"),
            (vec![pod("shop/old", None, true), on("w2", false)], "w2"),
        ] {
            assert_eq!(choose(&pods).unwrap().node, node, "{pods:?}");
            pods.reverse();
            assert_eq!(choose(&pods).unwrap().node, node, "{pods:?}");
        }
        assert!(choose(&[]).unwrap_err().contains("no pod has"));
        let pending = choose(&[pod("shop/a", None, false)]).unwrap_err();
        assert!(pending.contains("no matching pod is running"), "{pending}");
    }

    #[test]
    fn a_holder_identity_leads_to_its_node_or_pod() {
        let names = |holder: &str, host: Option<&str>| {
            holder_names(&HeldLease {
                holder: holder.to_owned(),
                api_server_host: host.map(str::to_owned),
            })
        };
        assert_eq!(names("w1", None), ["w1"]);
        assert_eq!(names("Master-1_8f6c-11aa", None), ["master-1"]);
        assert_eq!(names("op-5d8f-x2x_8f6c-11aa", None), ["op-5d8f-x2x"]);
        assert_eq!(names("apiserver-abc_8f6c", Some("m2")), ["m2"]);
        assert_eq!(
            names("cm-1-external", None),
            ["cm-1-external", "cm-1", "cm"]
        );
        assert!(names("a,b=c&d", None).is_empty());
    }

    #[test]
    fn a_host_name_may_differ_from_its_node_s_by_a_domain() {
        let nodes = [
            "m1",
            "m10",
            "w1.east.example",
            "w1.west.example",
            "w2.example",
        ];
        let nodes = nodes.map(|name| NodeStatus {
            name: name.to_owned(),
            ..NodeStatus::default()
        });
        for (host, node) in [
            ("m1", Some("m1")),
            ("m1.example", Some("m1")),
            ("w2", Some("w2.example")),
            ("w1", None),
            ("m", None),
        ] {
            assert_eq!(node_named(host, &nodes).as_deref(), node, "{host}");
        }
    }

    #[test]
    fn a_holder_in_another_namespace_must_be_unambiguous() {
        let pods = [
            pod("a/op-0", Some("w1"), true),
            pod("b/op-0", Some("w2"), true),
        ];
        assert_eq!(node_of_holder(&pods, "b").unwrap(), "w2");
        assert_eq!(node_of_holder(&pods[..1], "kube-system").unwrap(), "w1");
        let ambiguous = node_of_holder(&pods, "kube-system").unwrap_err();
        assert!(ambiguous.contains("a/op-0, b/op-0"), "{ambiguous}");
    }
}
