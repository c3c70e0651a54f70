//! What goes wrong as servers and their clusters are looked at, as failures.

use super::Failure;
use crate::adopt::{AdoptError, InventoryError};
use crate::infra::server_checks::{DescribeError, LOG_IN, LookError};

impl From<AdoptError> for Failure {
    fn from(error: AdoptError) -> Self {
        match error {
            AdoptError::Look(error) => error.into(),
            AdoptError::Kubernetes(error) => error.into(),
            AdoptError::Inventory(error) => error.into(),
            AdoptError::Closed(_) => Self::operation(error)
                .hint(LOG_IN)
                .hint("`regent adopt --ssh USER@HOST` names one of them, and who logs in there; `--inventory` all"),
            AdoptError::Silent(error) => Self::operation(error).hint(
                "`kubectl --kubeconfig /etc/kubernetes/admin.conf get nodes` has to work there; `kubeadm certs check-expiration` tells whether \
                 certificates have ended, with which an API server does not start again: then `kubeadm certs renew all` there",
            ),
            AdoptError::Beyond(_) => Self::operation(error).hint(
                "nothing was changed; `regent doctor --cluster` says what the loss of a node would mean there",
            ),
            AdoptError::Unread { .. } | AdoptError::Yaml(_) => Self::operation(error),
        }
    }
}

impl From<LookError> for Failure {
    fn from(error: LookError) -> Self {
        match error {
            LookError::Jump(error) => error.into(),
            LookError::NoInterface { .. } => Self::usage(error)
                .hint("without `--interface` the one is taken that reaches the others"),
            other => Self::operation(other).hint(LOG_IN),
        }
    }
}

impl From<InventoryError> for Failure {
    fn from(error: InventoryError) -> Self {
        match error {
            InventoryError::Ansible(..) | InventoryError::Empty(..) => Self::usage(error)
                .hint("where Ansible works, `ansible-inventory -i … --list >hosts.json` writes a file that regent reads by itself"),
            InventoryError::Missing(_) => Self::usage(error).hint("`--inventory` takes what Ansible's `-i` does"),
            InventoryError::Host { .. } => Self::usage(error)
                .hint("`--key` and `--jump` count before the inventory; without one, all is as root's ~/.ssh/config has it"),
        }
    }
}

impl From<DescribeError> for Failure {
    fn from(error: DescribeError) -> Self {
        match error {
            DescribeError::Apart(_) => {
                Self::machine(error).hint("nodes have to reach one another without a router")
            }
            DescribeError::Yaml(_) => Self::operation(error),
        }
    }
}
