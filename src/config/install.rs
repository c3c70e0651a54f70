//! The keys that choose between host nodes and container nodes, and that name host nodes.

use serde_json::json;

use super::diagnostic::ValueError;
use super::rule::{Rule, Spelling as _};
use super::{Architecture, ClusterSpec, Install, MachineSpec};
use crate::name::{NameError, NodeName};

impl ClusterSpec {
    /// Returns how the control-plane node or worker on this server is installed.
    pub(crate) fn install_of(&self, machine: &MachineSpec) -> Install {
        machine.install.unwrap_or(self.install)
    }
}

/// A machine's `install`.
pub(super) fn of_machine() -> Rule<Option<Install>> {
    Rule::scalar(Install::schema(), |scalar| scalar.text.parse().map(Some))
}

/// A machine's `architecture`. It also accepts the names that `uname -m` prints.
pub(super) fn architecture() -> Rule<Architecture> {
    Rule::scalar(Architecture::schema(), |scalar| {
        Architecture::from_uname(&scalar.text).map_or_else(|| scalar.text.parse(), Ok)
    })
}

/// A machine's `name`. Like the kubelet, it accepts a host name with capital letters.
pub(super) fn node_name() -> Rule<Option<NodeName>> {
    let schema = json!({"type": "string", "examples": ["server1"]});
    Rule::scalar(schema, |scalar| {
        let name = NodeName::of_host(&scalar.text).map(Some);
        name.map_err(|error: NameError| ValueError::new(error.to_string()))
    })
}
