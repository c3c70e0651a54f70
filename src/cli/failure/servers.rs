//! Exit codes and hints for errors from inspecting servers and existing clusters.

use regent_adopt::{AdoptError, InventoryError};
use regent_infra::server_checks::{DescribeError, InspectionError, LOG_IN};

use super::Failure;

impl From<AdoptError> for Failure {
    fn from(error: AdoptError) -> Self {
        match error {
            AdoptError::Inspection(error) => error.into(),
            AdoptError::Kubernetes(error) => error.into(),
            AdoptError::Inventory(error) => error.into(),
            AdoptError::Closed(_) => Self::operation(error)
                .hint(LOG_IN)
                .hint("name one node and its login with `regent adopt --ssh USER@HOST`, or all nodes with `--inventory`"),
            AdoptError::Silent(error) => Self::operation(error).hint(
                "`kubectl --kubeconfig /etc/kubernetes/admin.conf get nodes` must work on that node. An API server does not start with expired \
                 certificates: check them with `kubeadm certs check-expiration`, and renew them with `kubeadm certs renew all`",
            ),
            AdoptError::Beyond(_) => Self::operation(error).hint(
                "nothing was changed; `regent doctor --cluster` still shows how the cluster would cope with losing a node",
            ),
            AdoptError::Unread { .. }
            | AdoptError::Yaml(_) => Self::operation(error),
        }
    }
}

impl From<InspectionError> for Failure {
    fn from(error: InspectionError) -> Self {
        match error {
            InspectionError::Jump(error) => error.into(),
            InspectionError::NoInterface { .. } => Self::usage(error)
                .hint("omit `--interface` to use the one that reaches the other servers"),
            InspectionError::Ssh(_) | InspectionError::Refused { .. } => {
                Self::operation(error).hint(LOG_IN)
            }
        }
    }
}

impl From<InventoryError> for Failure {
    fn from(error: InventoryError) -> Self {
        match error {
            InventoryError::Ansible(..) | InventoryError::Empty(..) => Self::usage(error)
                .hint("on a host where Ansible works, run `ansible-inventory -i … --list >hosts.json`; regent reads that file without Ansible"),
            InventoryError::Missing(_) => Self::usage(error).hint("an inventory's path is the same as for Ansible's `-i`"),
            InventoryError::Host { .. } => Self::usage(error)
                .hint("`--key` and `--jump` override the inventory; without an inventory, ~/.ssh/config applies (root's under sudo)"),
        }
    }
}

impl From<DescribeError> for Failure {
    fn from(error: DescribeError) -> Self {
        match error {
            DescribeError::Apart(_) => Self::machine(error)
                .hint("regent's virtual IP cannot cross a router; put a load balancer in front of them, and pass `--endpoint ADDRESS --external-endpoint`"),
            DescribeError::Name(_) => Self::machine(error)
                .hint("run `hostnamectl set-hostname NAME` on the server; each Node gets its server's host name"),
            _ => Self::operation(error),
        }
    }
}
