//! `access.json`: the API's port on the host, and the kubeconfigs that have the lab's context.

use std::collections::BTreeSet;
use std::fs;
use std::ops::{Range, RangeInclusive};

use regent_model::file::{read_json, write_json};
use regent_model::plan::Plan;
use regent_model::sha256::Sha256;
use serde::{Deserialize, Serialize};

use super::kubeconfig_file::KubeconfigFile;
use super::{AccessError, api_address, try_listen};
use crate::lab::{LabError, LabPaths};

/// The ports to choose from: below Kubernetes' node ports and Linux's default ephemeral ports.
const PORTS: Range<u16> = 20000..30000;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct State {
    /// The port stays recorded while the context is off.
    pub(super) port: Option<u16>,
    /// A file is recorded before it is changed, so that `down` finds it after a kill.
    pub(super) kubeconfigs: Vec<KubeconfigFile>,
}

impl State {
    pub(super) fn read(paths: &LabPaths) -> Result<Self, LabError> {
        Ok(read_json(&paths.access())?.unwrap_or_default())
    }

    pub(super) fn write(&self, paths: &LabPaths) -> Result<(), LabError> {
        let path = paths.access();
        write_json(&path, self).map_err(LabError::io("writing", &path))
    }

    /// The API's port on the host, if the plan has a context: the plan's, the recorded one, or a free one.
    pub(super) fn api_port(
        &self,
        paths: &LabPaths,
        plan: &Plan,
    ) -> Result<Option<u16>, AccessError> {
        let wanted = &plan.access.kubeconfig;
        if !wanted.context {
            return Ok(None);
        }
        let mapped: BTreeSet<_> = plan.access.ports.iter().map(|it| it.host_port).collect();
        let recorded = self.port.filter(|port| !mapped.contains(port));
        if let Some(port) = wanted.port.or(recorded) {
            return Ok(Some(port));
        }
        let (reserved, ephemeral) = (ports_of_other_labs(paths), ephemeral_ports());
        let is_free = |port: &u16| {
            !mapped.contains(port)
                && !reserved.contains(port)
                && try_listen(api_address(*port)).is_ok()
        };
        // Starting from a hash gives a recreated lab the same port.
        let hash = Sha256::of(plan.cluster.as_str().as_bytes());
        let [high, low, ..] = *hash.as_bytes();
        let first = PORTS.start + u16::from_be_bytes([high, low]) % (PORTS.end - PORTS.start);
        let candidates = || (first..PORTS.end).chain(PORTS.start..first);
        // Any outgoing connection may occupy an ephemeral port, so these come last.
        let safe = candidates().filter(|port| !ephemeral.contains(port));
        let port = safe.chain(candidates()).find(is_free);
        port.map(Some).ok_or(AccessError::NoFreePort)
    }
}

/// The API ports of the labs in this state directory. A stopped lab needs its port again.
fn ports_of_other_labs(paths: &LabPaths) -> BTreeSet<u16> {
    let labs = paths
        .root()
        .parent()
        .and_then(|all| all.read_dir_utf8().ok());
    let port = |name: &str| {
        State::read(&LabPaths::new(&paths.state(), &name.parse().ok()?))
            .ok()?
            .port
    };
    let labs = labs.into_iter().flatten().flatten();
    labs.filter_map(|lab| port(lab.file_name())).collect()
}

fn ephemeral_ports() -> RangeInclusive<u16> {
    let read = || fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range");
    let text = crate::host::network::outside(read).unwrap_or_default();
    let mut limits = text.split_whitespace().filter_map(|it| it.parse().ok());
    limits.next().unwrap_or(32768)..=limits.next().unwrap_or(60999)
}
