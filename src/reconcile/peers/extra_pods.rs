//! The static pods that a peer runs next to kubeadm's, such as kube-vip.

use serde_json::Value;

use super::facts::{Facts, document, items, text};
use super::static_pods::COMPONENTS;
use super::{Gap, MANIFESTS, Pair};

/// A static pod for the new node.
pub(crate) struct ExtraPod {
    /// The manifest's path.
    pub(crate) path: String,
    pub(crate) pod: Value,
    /// The peer's text with its comments, if nothing was adapted.
    pub(crate) original: Option<String>,
}

/// The peer's extra static pods, adapted to the new node. `others` are the facts of other nodes of its role: a pod that
/// one of them lacks belongs to a server, not to the role.
pub(super) fn adapted(pair: &Pair<'_>, others: &[Facts], gaps: &mut Vec<Gap>) -> Vec<ExtraPod> {
    let (peer, mut pods) = (&pair.peer.name, Vec::new());
    for (path, original) in pair.peers.files(MANIFESTS) {
        let before = document(original);
        let name = text(&before["metadata"]["name"]);
        if before["kind"] != "Pod" || COMPONENTS.iter().any(|(own, _)| *own == name) {
            continue;
        }
        let mut containers = items(&before["spec"]["containers"]).iter();
        let reason = if others
            .iter()
            .any(|other| !other.all("manifest").contains(&path))
        {
            Some("other nodes of its role do not run it")
        } else if containers.any(|one| text(&one["image"]).contains("keepalived")) {
            Some("each node needs its own priority and VRRP peers")
        } else {
            None
        };
        if let Some(reason) = reason {
            gaps.push(Gap::warning(
                format!("the static pod {name} of {peer} is not copied, because {reason}"),
                format!("if the node needs it, write {path} there after the join"),
            ));
            continue;
        }
        let mut pod = before.clone();
        pair.substitution.adapt(&mut pod);
        adapt_to_server(&mut pod, pair, &mut |interface: &str| {
            gaps.push(Gap::refusal(
                format!(
                    "the static pod {name} of {peer} uses the network interface {interface}, which this server lacks"
                ),
                "give the server an interface of that name",
            ));
        });
        pods.push(ExtraPod {
            path: path.to_owned(),
            original: (pod == before).then(|| original.to_owned()),
            pod,
        });
    }
    pods
}

/// Replaces interface names in flags and variables, and calls `lacks` with those that have no counterpart. Also
/// replaces `super-admin.conf`, which kube-vip's guide uses on the first node and which no other node has.
fn adapt_to_server(value: &mut Value, pair: &Pair<'_>, lacks: &mut impl FnMut(&str)) {
    let mut counterpart = |setting: &str, interface: &str| {
        let is_interface = setting.to_lowercase().ends_with("interface")
            && pair.peers.all("link").contains(&interface);
        if is_interface && pair.peers.get("interface") == Some(interface) {
            return pair.own.get("interface").map(str::to_owned);
        }
        if is_interface && !pair.own.all("link").contains(&interface) {
            lacks(interface);
        }
        None
    };
    if let Some(interface) = counterpart(text(&value["name"]), text(&value["value"])) {
        value["value"] = interface.into();
    } else if let Some((flag, interface)) = text(value).split_once('=')
        && let Some(interface) = counterpart(flag, interface)
    {
        *value = format!("{flag}={interface}").into();
    }
    if value["path"] == "/etc/kubernetes/super-admin.conf" {
        value["path"] = "/etc/kubernetes/admin.conf".into();
    }
    match value {
        Value::Object(fields) => {
            for field in fields.values_mut() {
                adapt_to_server(field, pair, lacks);
            }
        }
        Value::Array(all) => {
            for item in all {
                adapt_to_server(item, pair, lacks);
            }
        }
        _ => {}
    }
}
