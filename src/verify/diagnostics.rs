//! Collects logs and state from every reachable node, for a run that did not pass or a support archive. Size and time
//! are bounded, and secrets are redacted.

use std::time::Duration;

use camino::Utf8Path;
use regent_clients::etcd::ask_on_node;
use regent_infra::node::{Node, script_file};
use regent_infra::site::Site;
use regent_model::fan_out::on_nodes;
use regent_model::file::directory;
use regent_model::plan::render::balancer::Balancer;
use regent_model::plan::{NodePlan, NodeRole};
use regent_model::redact::{redact, redact_tail};

use super::etcd::Etcd;
use super::evidence::{EvidenceError, make_directory, pretty, write_file};

/// The timeout of one command. Nodes are queried in parallel, and a dead node costs this once.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// The size limit of each file. A run's journal has a few hundred kilobytes.
const LARGEST: usize = 4 << 20;

/// Returns each node's logs and state, as the text of files named `NODE/FILE`. An unreachable node gets `silent.txt`.
pub async fn node_diagnostics(site: &Site) -> Vec<(String, String)> {
    let each = site.plan.nodes.iter().map(async |planned| {
        let files = files_of(site, planned).await.into_iter();
        files.map(|(file, text)| (format!("{}/{file}", planned.name), text))
    });
    on_nodes(each).await.into_iter().flatten().collect()
}

async fn files_of(site: &Site, planned: &NodePlan) -> Vec<(&'static str, String)> {
    let Some(node) = site.node(&planned.name) else {
        return Vec::new();
    };
    let console = site.provider.console(&planned.name).await;
    let mut files = Vec::from_iter(console.map(|text| ("console.txt", redact(&text))));
    for (file, script) in commands(planned) {
        let Some(text) = fetch(node, &script).await else {
            files.push(("silent.txt", "the node did not respond\n".to_owned()));
            break;
        };
        files.push((file, text));
    }
    files
}

/// Fills `OUT/bundle/` with the [`node_diagnostics`] and etcd's state.
pub(super) async fn collect(site: &Site, etcd: &Etcd, out: &Utf8Path) -> Result<(), EvidenceError> {
    let bundle = out.join("bundle");
    make_directory(&bundle)?;
    for (file, text) in node_diagnostics(site).await {
        make_directory(directory(&bundle.join(&file)))?;
        write_file(&bundle, &file, &text)?;
    }
    let view = etcd.view().await;
    let members = view.members.iter().map(|(node, status)| {
        let state = status
            .as_ref()
            .map(|status| (status.leader, status.term, status.id));
        (node.to_string(), state)
    });
    let members: std::collections::BTreeMap<_, _> = members.collect();
    write_file(&bundle, "etcd.json", &pretty(&members))
}

fn commands(node: &NodePlan) -> Vec<(&'static str, String)> {
    let journal = script_file!("scripts/print-journal.sh").plain();
    let mut commands = vec![("journal.txt", journal)];
    if node.balances() {
        commands.push((
            "haproxy.txt",
            script_file!("scripts/haproxy_state.sh").with_arguments([Balancer::of(node).socket]),
        ));
    }
    if node.role != NodeRole::LoadBalancer {
        commands.extend([
            ("pods.txt", script_file!("scripts/pod_logs.sh").plain()),
            (
                "kubeadm.txt",
                script_file!("scripts/kubeadm_logs.sh").plain(),
            ),
            (
                "cluster.txt",
                script_file!("scripts/cluster_state.sh").plain(),
            ),
        ]);
    }
    if node.has_member() {
        let log = script_file!("scripts/etcd_log.sh").plain();
        let metrics = ask_on_node("/metrics");
        let script = format!("{log}echo '== metrics'; {{ {metrics}\n}} | grep '^etcd_' || true");
        commands.push(("etcd.txt", script));
    }
    commands
}

async fn fetch(node: &Node, script: &str) -> Option<String> {
    let script = format!("{{ {script}\n}} 2>&1 | tail -c {LARGEST}");
    let text = node
        .script(script)
        .deadline(REQUEST_TIMEOUT)
        .run()
        .await
        .ok()?;
    Some(redact_tail(text.as_bytes(), LARGEST))
}
