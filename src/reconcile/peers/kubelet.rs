//! The kubelet settings that a new node takes from its peer.
//!
//! Flags come from the running process, so it does not matter which drop-in or environment file sets them.

use serde_json::{Map, Value};

use super::facts::{document, entries, items, text};
use super::{Gap, Pair};

/// The flags that kubeadm, regent or the unit set on each node.
const PER_NODE_FLAGS: [&str; 14] = [
    "bootstrap-kubeconfig",
    "cert-dir",
    "config",
    "container-runtime-endpoint",
    "fail-cgroupv1",
    "fail-swap-on",
    "hostname-override",
    "kubeconfig",
    "node-ip",
    "node-labels",
    "pod-cidr",
    "pod-infra-container-image",
    "provider-id",
    "register-with-taints",
];

/// The same for keys of the configuration file.
const PER_NODE_KEYS: [&str; 8] = [
    "apiVersion",
    "cgroupDriver",
    "containerRuntimeEndpoint",
    "kind",
    "podCIDR",
    "providerID",
    "registerWithTaints",
    "staticPodPath",
];

/// The flags and keys that name the node's own serving certificate.
const CERTIFICATE: [&str; 4] = [
    "tls-cert-file",
    "tls-private-key-file",
    "tlsCertFile",
    "tlsPrivateKeyFile",
];

/// The flags that name files to copy.
const FILE_FLAGS: [&str; 5] = [
    "client-ca-file",
    "config-dir",
    "image-credential-provider-bin-dir",
    "image-credential-provider-config",
    "resolv-conf",
];

const RESOLVER: &str = "/etc/resolv.conf";

/// systemd-resolved's list of upstream servers. Its stub in [`RESOLVER`] would make CoreDNS ask itself.
const RESOLVED: &str = "/run/systemd/resolve/resolv.conf";

/// The new node's kubelet settings, on top of the cluster's.
#[derive(Default)]
pub(crate) struct Kubelet {
    pub(crate) flags: Vec<(String, String)>,
    /// A merge patch for the configuration in the ConfigMap `kubelet-config`.
    pub(crate) patch: Map<String, Value>,
    /// The files and directories that the settings name.
    pub(super) paths: Vec<String>,
}

impl Kubelet {
    /// `shared` is the configuration in the ConfigMap, and `node` the peer's Node.
    pub(super) fn of(pair: &Pair<'_>, shared: &Value, node: &Value, gaps: &mut Vec<Gap>) -> Self {
        let all_flags = parse_flags(pair.peers.file("kubelet-command").split('\0').skip(1));
        let mut config = document(pair.peers.file("kubelet-config"));
        pair.substitution.adapt(&mut config);
        let mut kubelet = Self {
            patch: difference(shared, &config),
            ..Self::default()
        };
        let mut left = Vec::new();
        kubelet.patch.retain(|key, _| {
            left.extend(CERTIFICATE.contains(&&**key).then(|| key.clone()));
            !PER_NODE_KEYS.contains(&&**key) && !CERTIFICATE.contains(&&**key)
        });
        for (name, value) in &all_flags {
            // systemd splits kubeadm's environment file at spaces.
            if CERTIFICATE.contains(&&**name) || value.contains(char::is_whitespace) {
                left.push(format!("--{name}"));
            } else if !PER_NODE_FLAGS.contains(&&**name) {
                let value = pair.substitution.setting(name, value);
                kubelet.flags.push((name.clone(), value));
            }
        }
        if !left.is_empty() {
            gaps.push(Gap::warning(
                format!(
                    "these kubelet settings of {} name its own certificate or contain spaces, and are not copied: {}",
                    pair.peer.name,
                    left.join(", ")
                ),
                "if the node needs them, set them there after the join",
            ));
        }
        kubelet.use_own_resolver(pair, shared);
        kubelet.add_addresses(pair, node, gaps);
        let explicit = value_of(&all_flags, "provider-id").or(config["providerID"].as_str());
        kubelet.add_provider_id(pair, text(&node["spec"]["providerID"]), explicit, gaps);
        let flags = FILE_FLAGS.map(|flag| value_of(&kubelet.flags, flag));
        let keys = ["/resolvConf", "/authentication/x509/clientCAFile"];
        let keys = keys.map(|key| config.pointer(key).and_then(Value::as_str));
        let paths = flags.into_iter().chain(keys).flatten();
        kubelet.paths = paths.map(str::to_owned).collect();
        kubelet
    }

    /// Replaces the peer's system resolver with the new server's.
    fn use_own_resolver(&mut self, pair: &Pair<'_>, shared: &Value) {
        let resolver = match pair.own.get("resolved") {
            Some(_) => RESOLVED,
            None => RESOLVER,
        };
        let is_the_systems = |path: &str| [RESOLVER, RESOLVED].contains(&path);
        for (name, value) in &mut self.flags {
            if name == "resolv-conf" && is_the_systems(value) {
                resolver.clone_into(value);
            }
        }
        let configured = self.patch.remove("resolvConf");
        match configured
            .as_ref()
            .unwrap_or(&shared["resolvConf"])
            .as_str()
        {
            Some(path) if is_the_systems(path) && shared["resolvConf"] != resolver => {
                self.patch.insert("resolvConf".to_owned(), resolver.into());
            }
            Some(path) if !is_the_systems(path) && configured.is_some() => {
                self.patch.insert("resolvConf".to_owned(), path.into());
            }
            _ => {}
        }
    }

    /// Gives the node an address of each family, in the peer's order, if the peer has both.
    fn add_addresses(&mut self, pair: &Pair<'_>, node: &Value, gaps: &mut Vec<Gap>) {
        let addresses = items(&node["status"]["addresses"]).iter();
        let internal = addresses.filter(|address| address["type"] == "InternalIP");
        let is_v6: Vec<_> = internal
            .map(|it| text(&it["address"]).contains(':'))
            .collect();
        if !is_v6.contains(&true) {
            return;
        }
        let v4 = pair.node.address;
        let both = match pair.own.get("address6") {
            Some(v6) if is_v6.first() == Some(&true) => format!("{v6},{v4}"),
            Some(v6) => format!("{v4},{v6}"),
            None => {
                return gaps.push(Gap::refusal(
                    format!(
                        "the Node {} has an IPv6 address, and this server has none on the interface of {v4}",
                        pair.peer.name
                    ),
                    "give that interface a permanent global IPv6 address",
                ));
            }
        };
        self.flags.push(("node-ip".to_owned(), both));
    }

    /// A cloud controller deletes a Node that it cannot match to an instance. It finds the instance itself if kubelet
    /// has `--cloud-provider=external`, unless the peers are told their IDs.
    fn add_provider_id(
        &mut self,
        pair: &Pair<'_>,
        peers: &str,
        explicit: Option<&str>,
        gaps: &mut Vec<Gap>,
    ) {
        let explicit = explicit.filter(|id| !id.is_empty());
        let is_external = value_of(&self.flags, "cloud-provider") == Some("external");
        let peer = &pair.peer.name;
        let by_name = explicit.and_then(|id| id.strip_suffix(&format!("/{peer}")));
        let by_name = by_name.map(|prefix| format!("{prefix}/{}", pair.node.name));
        if let Some(id) = own_provider_id(pair).or(by_name) {
            self.flags.push(("provider-id".to_owned(), id));
        } else if explicit.is_some() || (!peers.is_empty() && !is_external) {
            gaps.push(Gap::refusal(
                format!(
                    "the Node {peer} has the providerID {}, and regent cannot derive this server's; a cloud controller \
                     may delete a Node without one",
                    explicit.unwrap_or(peers)
                ),
                "on this server, write `KUBELET_EXTRA_ARGS=--provider-id=ID` to /etc/default/kubelet (on the RHEL \
                 family: /etc/sysconfig/kubelet)",
            ));
        }
    }
}

/// The provider ID that the owner has put into the new server's environment file.
fn own_provider_id(pair: &Pair<'_>) -> Option<String> {
    let files = ["/etc/default/kubelet", "/etc/sysconfig/kubelet"];
    let lines = files
        .into_iter()
        .flat_map(|file| pair.own.file(file).lines());
    let values = lines.filter_map(|line| line.trim().strip_prefix("KUBELET_EXTRA_ARGS="));
    let words = values.flat_map(|value| value.split([' ', '"', '\'']));
    value_of(&parse_flags(words), "provider-id").map(str::to_owned)
}

/// Parses `--name=value`, `--name value`, `--name` and `-v 2`.
fn parse_flags<'a>(words: impl Iterator<Item = &'a str>) -> Vec<(String, String)> {
    let mut words = words.filter(|word| !word.is_empty()).peekable();
    let mut flags = Vec::new();
    while let Some(word) = words.next() {
        let flag = word.trim_start_matches('-');
        if flag == word || flag.is_empty() {
            continue;
        }
        let (name, value) = flag.split_once('=').unwrap_or_else(|| {
            let value = words.next_if(|next| !next.starts_with('-'));
            (flag, value.unwrap_or("true"))
        });
        flags.push((name.replace('_', "-"), value.to_owned()));
    }
    flags
}

/// The last value of a flag, which is the one that counts.
fn value_of<'a>(flags: &'a [(String, String)], name: &str) -> Option<&'a str> {
    let found = flags.iter().rfind(|(other, _)| other == name);
    found.map(|(_, value)| value.as_str())
}

/// The merge patch that gives `shared` every value of `own`. Keys that only `shared` has stay.
fn difference(shared: &Value, own: &Value) -> Map<String, Value> {
    let changed = entries(own).filter_map(|(key, value)| {
        let patch = match (&shared[key], value) {
            (before, after) if before == after || after.is_null() => return None,
            (before @ Value::Object(_), Value::Object(_)) => Some(difference(before, value))
                .filter(|it| !it.is_empty())?
                .into(),
            _ => value.clone(),
        };
        Some((key.to_owned(), patch))
    });
    changed.collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    #[test]
    fn flags_are_read_in_every_spelling() {
        let flags = parse_flags("--a=1=2 --b 2 --c -v 4 --max_pods=9".split(' '));
        let flags: Vec<_> = flags.iter().map(|(k, v)| format!("{k} {v}")).collect();
        assert_eq!(flags, ["a 1=2", "b 2", "c true", "v 4", "max-pods 9"]);
    }

    #[test]
    fn only_local_edits_are_in_the_patch() {
        let shared = json!({ "maxPods": 110, "evictionHard": { "a": "1", "b": "1" }, "new": true });
        let own =
            json!({ "maxPods": 110, "evictionHard": { "a": "2", "b": "1" }, "clusterDNS": ["x"] });
        let expected = json!({ "evictionHard": { "a": "2" }, "clusterDNS": ["x"] });
        assert_eq!(Value::from(difference(&shared, &own)), expected);
    }

    proptest! {
        #[test]
        fn parsed_flags_survive_a_round_trip(line in "[-=av_é ]{0,24}") {
            let mut flags = parse_flags(line.split(' '));
            flags.retain(|(name, _)| !name.starts_with('-'));
            let words: Vec<_> = flags.iter().map(|(name, value)| format!("--{name}={value}")).collect();
            prop_assert_eq!(parse_flags(words.iter().map(String::as_str)), flags);
        }
    }
}
