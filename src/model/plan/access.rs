//! The ways from the host into a lab.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::difference::{KUBECONFIG, PORTS};
use super::{Change, Reach};
use crate::config::{ClusterSpec, KubeconfigSpec, PortMapping};

/// The kubeconfig context and the host ports of a lab.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AccessPlan {
    /// The context in the user's kubeconfig.
    pub kubeconfig: KubeconfigSpec,
    /// The host ports.
    pub ports: Vec<PortMapping>,
}

impl AccessPlan {
    pub(super) fn of(spec: &ClusterSpec) -> Self {
        Self {
            kubeconfig: match spec.kubeconfig.context {
                true => spec.kubeconfig.clone(),
                false => KubeconfigSpec::defaults(),
            },
            ports: spec.ports.clone(),
        }
    }

    /// Whether the host has no way into the lab.
    #[doc(hidden)]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns the changes from this plan to `wanted`. The order of the ports does not matter.
    pub(crate) fn changes(&self, wanted: &Self) -> Vec<Change> {
        let mut changes = Vec::new();
        let mut compare = |key: String, value: &dyn Fn(&Self) -> Option<String>| {
            let [now, wanted] = [self, wanted].map(|it| value(it).unwrap_or("none".to_owned()));
            if now != wanted {
                let reach = Reach::Up;
                changes.push(Change {
                    key,
                    now,
                    wanted,
                    reach,
                });
            }
        };
        compare(format!("{KUBECONFIG}.context"), &|it| {
            Some(it.kubeconfig.context.to_string())
        });
        compare(format!("{KUBECONFIG}.port"), &|it| {
            Some(it.kubeconfig.port?.to_string())
        });
        let all = self.ports.iter().chain(&wanted.ports);
        for listen in all.map(PortMapping::listen).collect::<BTreeSet<_>>() {
            compare(format!("{PORTS}, {listen}"), &|it| {
                let mapping = it.ports.iter().find(|port| port.listen() == listen)?;
                Some(mapping.target.to_string())
            });
        }
        changes
    }
}

#[cfg(test)]
mod tests {
    use crate::config::{PortMapping, PortTarget};
    use crate::fixture::planned;
    use crate::plan::derive::twin;
    use crate::plan::{Plan, difference};

    fn with(ports: &[u16]) -> Plan {
        planned(|spec| {
            spec.kubeconfig.context = true;
            let mapping = |port: &u16| PortMapping {
                host_port: *port,
                address: [127, 0, 0, 1].into(),
                target: PortTarget::Node { node_port: 30080 },
            };
            spec.ports = ports.iter().map(mapping).collect();
        })
    }

    #[test]
    fn only_changed_ports_are_a_difference() {
        assert_eq!(difference(&with(&[80, 81]), &with(&[81, 80])), []);
        let changes = difference(&with(&[80, 81]), &with(&[81, 82]));
        assert_eq!(
            changes.iter().map(ToString::to_string).collect::<Vec<_>>(),
            [
                "ports, 127.0.0.1:80: node port 30080 → none",
                "ports, 127.0.0.1:82: none → node port 30080"
            ]
        );
    }

    #[test]
    fn a_twin_takes_neither_the_ports_nor_the_context() {
        assert_eq!(twin(&with(&[80])), twin(&planned(|_| {})));
    }
}
