//! Looks up a node's plan, SSH session and API server by name, with small helpers that many actions share.

use std::collections::BTreeMap;

use camino::Utf8PathBuf;
use regent_clients::kubernetes::{Kubernetes, KubernetesError, NodeStatus};
use regent_infra::node::{Node, NodeFile, script_file};
use regent_infra::provider::{Capabilities, DomainState};
use regent_infra::site::Site;
use regent_model::fan_out::try_on_nodes;
use regent_model::name::NodeName;
use regent_model::plan::NodePlan;

use crate::actions::control_plane::{ASK, key_or_certificate};
use crate::observe::ObserveTimeouts;
use crate::{Outcome, ReconcileError};

/// Returns a node's SSH session.
pub(super) fn session<'a>(site: &'a Site, name: &NodeName) -> Result<&'a Node, ReconcileError> {
    site.node(name).ok_or_else(|| unknown_node(name))
}

pub(super) type Domains = BTreeMap<NodeName, DomainState>;

/// Returns the provider's state of every node that exists.
pub(super) async fn domains(site: &Site) -> Result<Domains, ReconcileError> {
    Ok(site.provider.nodes().await?.into_iter().collect())
}

/// Returns the planned nodes that do not answer on SSH now.
pub(super) async fn silent_nodes(site: &Site) -> Result<Vec<NodeName>, ReconcileError> {
    // The kernel takes three seconds to report a lab node that is off. A server may answer whatever its state.
    let mut states = None;
    if !Capabilities::of(&site.plan).existing_servers {
        states = Some(domains(site).await?);
    }
    let probes = site.plan.nodes.iter().map(async |node| {
        let is_off = |all: &Domains| all.get(&node.name) != Some(&DomainState::Running);
        if states.as_ref().is_some_and(is_off) {
            return Ok(Some(node.name.clone()));
        }
        let timeout = ObserveTimeouts::of(&site.plan).node;
        let probe = session(site, &node.name)?.script("true").deadline(timeout);
        Ok::<_, ReconcileError>(probe.run().await.is_err().then(|| node.name.clone()))
    });
    let silent = try_on_nodes(probes).await?;
    Ok(silent.into_iter().flatten().collect())
}

/// Runs a script on a node, and returns its output.
pub(super) async fn run_script(
    site: &Site,
    name: &NodeName,
    script: impl Into<String>,
) -> Result<String, ReconcileError> {
    Ok(session(site, name)?.script(script).run().await?)
}

/// Returns the output of a quick script, or `None` if it fails or the node does not answer.
pub(super) async fn try_script(site: &Site, name: &NodeName, script: &str) -> Option<String> {
    let command = site.node(name)?.script(script);
    command.deadline(ASK).run().await.ok()
}

/// Reads a text file on a node.
pub(super) async fn read_text(
    site: &Site,
    name: &NodeName,
    path: &str,
) -> Result<String, ReconcileError> {
    let content = session(site, name)?.read(path).await?;
    Ok(String::from_utf8_lossy(&content).into_owned())
}

/// A file to put on a node.
pub(super) fn node_file(path: impl Into<Utf8PathBuf>, mode: u32, content: Vec<u8>) -> NodeFile {
    NodeFile {
        path: path.into(),
        mode,
        content,
    }
}

/// The outcome of a step that knows whether it has changed anything.
pub(super) fn changed_if(changed: bool) -> Outcome {
    match changed {
        true => Outcome::Changed,
        false => Outcome::Unchanged,
    }
}

/// Whether a script exits with status 0 on a node.
pub(super) async fn script_succeeds(
    site: &Site,
    name: &NodeName,
    script: impl Into<String>,
) -> Result<bool, ReconcileError> {
    let output = session(site, name)?.script(script).output().await?;
    Ok(output.status == 0)
}

/// Reads keys and certificates from a node in one command, to copy them to other nodes.
pub(super) async fn read_pki_files(
    from: &Node,
    paths: Vec<Utf8PathBuf>,
) -> Result<Vec<NodeFile>, ReconcileError> {
    let all: Vec<_> = paths.iter().map(|path| path.as_str()).collect();
    let script = script_file!("scripts/read-files-with-sizes.sh").with_arguments(&all);
    let output = from.script(script).run_bytes().await?;
    let contents = split_by_sizes(&output, paths.len()).ok_or_else(|| {
        let (name, all) = (from.name(), all.join(" "));
        ReconcileError::Mismatch(format!("{name}: files changed while they were read: {all}"))
    })?;
    let files = paths.into_iter().zip(contents);
    let files = files.map(|(path, content)| key_or_certificate(path, content));
    Ok(files.collect())
}

/// Splits output that has one size per line for each file, followed by the files' contents.
fn split_by_sizes(output: &[u8], files: usize) -> Option<Vec<Vec<u8>>> {
    let mut rest = output;
    let mut sizes = Vec::new();
    for _ in 0..files {
        let end = rest.iter().position(|byte| *byte == b'\n')?;
        let size = std::str::from_utf8(&rest[..end]).ok()?;
        sizes.push(size.parse::<usize>().ok()?);
        rest = &rest[end + 1..];
    }
    let mut contents = Vec::new();
    for size in sizes {
        let (content, others) = rest.split_at_checked(size)?;
        contents.push(content.to_vec());
        rest = others;
    }
    rest.is_empty().then_some(contents)
}

/// Returns a client of the cluster's API, at its endpoint.
pub(super) async fn connect_api(site: &Site) -> Result<Kubernetes, KubernetesError> {
    Kubernetes::connect(&site.kubeconfig()).await
}

/// Lists the cluster's Nodes, without waiting for an API that is down.
pub(super) async fn list_nodes(site: &Site) -> Result<Vec<NodeStatus>, KubernetesError> {
    connect_api(site).await?.nodes().await
}

/// Returns a client of a node's own API server, bypassing the load balancer.
pub(super) async fn api_server(site: &Site, node: &NodePlan) -> Result<Kubernetes, ReconcileError> {
    let server = site.plan.api_server(node);
    Ok(Kubernetes::connect_to(&site.kubeconfig(), server).await?)
}

/// Returns the plan of a node.
pub(super) fn planned<'a>(site: &'a Site, name: &NodeName) -> Result<&'a NodePlan, ReconcileError> {
    site.plan.node(name).ok_or_else(|| unknown_node(name))
}

/// Returns the plan of a node that is planned or being removed.
pub(super) fn planned_or_leaving(site: &Site, name: &NodeName) -> Result<NodePlan, ReconcileError> {
    let recorded = || {
        site.lab
            .with_record(|it| it.plan.as_ref()?.node(name).cloned())
    };
    let node = site.plan.node(name).cloned().or_else(recorded);
    node.ok_or_else(|| unknown_node(name))
}

/// Returns the nodes of the last applied plan that the current plan no longer has.
pub(super) fn leaving_nodes(site: &Site) -> Vec<NodePlan> {
    let plan = site.plan.indexed();
    site.lab.with_record(|record| {
        let recorded = record.plan.iter().flat_map(|plan| &plan.nodes);
        let leaving = recorded.filter(|node| plan.node(&node.name).is_none());
        leaving.cloned().collect()
    })
}

/// The error that says why a node and its data were left unchanged.
pub(super) fn left_unchanged_error(node: &NodeName, why: impl Into<String>) -> ReconcileError {
    ReconcileError::Kept {
        node: node.clone(),
        why: why.into(),
    }
}

/// The error for an unknown node name.
pub(super) fn unknown_node(name: &NodeName) -> ReconcileError {
    ReconcileError::Mismatch(format!("no node {name}"))
}

#[cfg(test)]
mod tests {
    use super::split_by_sizes;

    #[test]
    fn files_are_split_by_their_sizes() {
        let files = |output: &str| split_by_sizes(output.as_bytes(), 2);
        let [first, second] = ["a\n1\n", "b"].map(|text| text.as_bytes().to_vec());
        assert_eq!(files("4\n1\na\n1\nb"), Some(vec![first, second]));
        assert_eq!(files("0\n0\n"), Some(vec![Vec::new(), Vec::new()]));
        // A file grew or shrank between the two commands.
        for changed in ["4\n1\na\n1\nbc", "4\n1\na\n1\n", "4\n", ""] {
            assert_eq!(files(changed), None, "{changed:?}");
        }
    }
}
