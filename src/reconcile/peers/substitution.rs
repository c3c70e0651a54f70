//! Replaces another node's address and name with the new node's, in the settings that describe the node itself.
//!
//! `--listen-metrics-urls=http://192.0.2.11:2381` must change on every node. `--oidc-issuer-url=https://192.0.2.11` must
//! not. Only a setting's name tells the two apart.

use std::net::IpAddr;

use serde_json::Value;

/// Parts of the names of settings whose value is the node's own address or name.
const OWN: [&str; 11] = [
    "advertise",
    "bind",
    "etcdname",
    "hostip",
    "hostname",
    "listen",
    "nodeip",
    "nodename",
    "routerid",
    "sourceaddress",
    "sourceip",
];

/// Pairs of another node's address or name, and the new node's.
#[derive(Debug, Clone, Default)]
pub(super) struct Substitution(pub(super) Vec<(String, String)>);

impl Substitution {
    /// Returns the value that a flag, variable or key has on the new node.
    pub(super) fn setting(&self, name: &str, value: &str) -> String {
        if normalised(name) == "noproxy" {
            return self.extended(value);
        }
        if !is_own(name) {
            return value.to_owned();
        }
        let pairs = self.0.iter();
        pairs.fold(value.to_owned(), |value, (from, to)| {
            replace_word(&value, from, to)
        })
    }

    /// Adds the new node to a list that names another node.
    fn extended(&self, list: &str) -> String {
        let mut entries: Vec<_> = list.split(',').collect();
        for (from, to) in &self.0 {
            let has = |word: &str| entries.iter().any(|entry| entry.trim() == word);
            if has(from) && !has(to) {
                entries.push(to);
            }
        }
        entries.join(",")
    }

    /// Adapts every flag, variable and key in a pod or a configuration.
    pub(super) fn adapt(&self, value: &mut Value) {
        match value {
            Value::Object(fields) => {
                let variable = fields.get("name").and_then(Value::as_str);
                let variable = variable.unwrap_or_default().to_owned();
                for (key, field) in fields {
                    match field {
                        Value::String(_) if key == "name" => {}
                        Value::String(text) if key == "value" => {
                            *text = self.setting(&variable, text);
                        }
                        Value::String(text) => *text = self.setting(key, text),
                        other => self.adapt(other),
                    }
                }
            }
            Value::Array(items) => items.iter_mut().for_each(|item| self.adapt(item)),
            Value::String(word) if word.starts_with("--") => {
                if let Some((flag, value)) = word.split_once('=') {
                    *word = format!("{flag}={}", self.setting(flag, value));
                }
            }
            _ => {}
        }
    }

    /// Returns another node's address that occurs in a text.
    pub(super) fn address_in(&self, text: &str) -> Option<&str> {
        let mut others = self.0.iter().map(|(from, _)| from.as_str());
        others.find(|from| from.parse::<IpAddr>().is_ok() && has_word(text, from))
    }
}

fn normalised(name: &str) -> String {
    name.to_lowercase().replace(['-', '_'], "")
}

/// Whether a setting's value is the node's own address or name.
pub(super) fn is_own(name: &str) -> bool {
    let name = normalised(name);
    matches!(&*name, "address" | "host" | "name") || OWN.iter().any(|part| name.contains(part))
}

/// Whether an address or a host name occurs in a text, and not as part of a longer one.
pub(super) fn has_word(text: &str, word: &str) -> bool {
    let mut found = text.match_indices(word);
    !word.is_empty() && found.any(|(at, _)| stands_alone(text, at, word, false))
}

/// Replaces an address, or a host name with or without a domain.
fn replace_word(text: &str, from: &str, to: &str) -> String {
    let (mut replaced, mut done) = (String::new(), 0);
    let is_name = from.parse::<IpAddr>().is_err();
    for (at, _) in text.match_indices(from).filter(|_| !from.is_empty()) {
        if stands_alone(text, at, from, is_name) {
            replaced.extend([&text[done..at], to]);
            done = at + from.len();
        }
    }
    replaced + &text[done..]
}

fn stands_alone(text: &str, at: usize, word: &str, may_have_domain: bool) -> bool {
    let continues = |next: char| {
        next.is_alphanumeric() || "-_.".contains(next) || (next == ':' && word.contains(':'))
    };
    let after = text[at + word.len()..].chars().next();
    !text[..at].chars().next_back().is_some_and(continues)
        && !after.is_some_and(|next| continues(next) && !(may_have_domain && next == '.'))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    fn substitution() -> Substitution {
        let pairs = [
            ("192.0.2.11", "192.0.2.12"),
            ("fd00::11", "fd00::12"),
            ("server1", "server2"),
        ];
        Substitution(pairs.map(|(from, to)| (from.into(), to.into())).into())
    }

    #[test]
    fn only_the_nodes_own_settings_change() {
        for (name, value, expected) in [
            ("--bind-address", "192.0.2.11", "192.0.2.12"),
            ("--bind-address", "192.0.2.110", "192.0.2.110"),
            (
                "--listen-metrics-urls",
                "http://192.0.2.11:2381,http://[fd00::11]:2381,http://[fd00::11:1]",
                "http://192.0.2.12:2381,http://[fd00::12]:2381,http://[fd00::11:1]",
            ),
            ("--external-hostname", "server1.example", "server2.example"),
            ("--external-hostname", "server10", "server10"),
            ("ETCD_NAME", "server1", "server2"),
            (
                "--oidc-issuer-url",
                "https://192.0.2.11",
                "https://192.0.2.11",
            ),
            (
                "--service-account-issuer",
                "https://server1",
                "https://server1",
            ),
            ("NO_PROXY", "a,192.0.2.11", "a,192.0.2.11,192.0.2.12"),
            ("no_proxy", "192.0.2.0/24", "192.0.2.0/24"),
        ] {
            assert_eq!(substitution().setting(name, value), expected, "{name}");
        }
    }

    #[test]
    fn a_pods_flags_variables_and_probes_change_and_its_names_stay() {
        let pod = |address: &str| {
            json!({ "name": "server1", "command": [format!("--bind-address={address}")],
                "env": [{ "name": "bgp_routerid", "value": address }, { "name": "bgp_peers", "value": "192.0.2.11" }],
                "livenessProbe": { "httpGet": { "host": address } } })
        };
        let mut adapted = pod("192.0.2.11");
        substitution().adapt(&mut adapted);
        assert_eq!(adapted, pod("192.0.2.12"));
    }

    proptest! {
        #[test]
        fn a_substituted_setting_names_no_other_node(
            parts in prop::collection::vec("192\\.0\\.2\\.11|fd00::11|server1|[,:/. é1\\[\\]]", 0..8),
        ) {
            let substitution = substitution();
            let once = substitution.setting("listen", &parts.concat());
            prop_assert_eq!(substitution.address_in(&once), None);
            prop_assert_eq!(substitution.setting("listen", &once), once);
        }
    }
}
