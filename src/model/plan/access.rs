//! The ways from the host into a lab.

use serde::{Deserialize, Serialize};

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
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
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
