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

use super::etcd::Etcd;
use super::evidence::{EvidenceError, make_directory, pretty, write_file};

/// The timeout of one command. Nodes are queried in parallel, and a dead node costs this once.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// The size limit of each file. A run's journal has a few hundred kilobytes.
const LARGEST: usize = 4 << 20;

const JOURNAL: &str = "journalctl --no-pager --output=short-precise --lines=5000";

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
    let mut commands = vec![("journal.txt", JOURNAL.to_owned())];
    if node.balances() {
        commands.push((
            "haproxy.txt",
            script_file!("scripts/haproxy_state.sh").with([Balancer::of(node).socket]),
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
    Some(redact(&text))
}

/// Redacts likely secrets: bootstrap tokens (`abcdef.0123456789abcdef`), certificate keys (64 hexadecimal digits
/// without a digest prefix), service account tokens, private keys and the logins in URLs.
pub fn redact(text: &str) -> String {
    let mut clean = String::with_capacity(text.len());
    let mut key = false;
    for line in text.split_inclusive('\n') {
        key |= line.contains("-----BEGIN") && line.contains("PRIVATE KEY");
        if key {
            key = !line.contains("-----END");
            clean.push_str(if key { "" } else { "[private key]\n" });
            continue;
        }
        redact_line(&without_logins(line), &mut clean);
    }
    clean
}

fn without_logins(line: &str) -> String {
    let parts = line.split("://").enumerate().map(|(index, part)| {
        let authority = part.split(['/', ' ', '"']).next().unwrap_or_default();
        let login = authority.rfind('@').filter(|_| index > 0);
        &part[login.map_or(0, |at| at + 1)..]
    });
    Vec::from_iter(parts).join("://")
}

fn redact_line(line: &str, clean: &mut String) {
    let part_of_word = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    let mut rest = line;
    while let Some(start) = rest.find(part_of_word) {
        let (before, from) = rest.split_at(start);
        let end = from.find(|c| !part_of_word(c)).unwrap_or(from.len());
        let (word, after) = from.split_at(end);
        clean.push_str(before);
        clean.push_str(if secret(word, before) {
            "[secret]"
        } else {
            word
        });
        rest = after;
    }
    clean.push_str(rest);
}

fn secret(word: &str, before: &str) -> bool {
    let lower = |text: &str| {
        text.bytes()
            .all(|b| b.is_ascii_lowercase() || b.is_ascii_digit())
    };
    let token = |(id, secret): (&str, &str)| {
        id.len() == 6 && secret.len() == 16 && lower(id) && lower(secret)
    };
    let hexadecimal = word.len() == 64 && word.bytes().all(|b| b.is_ascii_hexdigit());
    word.split_once('.').is_some_and(token)
        || (hexadecimal && !before.ends_with(':'))
        || (word.starts_with("eyJ") && word.len() > 40)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_redacted_and_the_rest_stays() {
        let key = "0123456789abcdef".repeat(4);
        let text = format!(
            "kubeadm join --token abcdef.0123456789abcdef --certificate-key {key}\n\
             image registry.k8s.io/pause@sha256:{key} at m1.kube-system, 3.10.1\n\
             Bearer eyJhbGciOiJSUzI1NiIsImtpZCI6IjEyMyJ9.eyJzdWIiOiJhIn0.c2ln\n\
             -----BEGIN RSA PRIVATE KEY-----\nMIIE\n-----END RSA PRIVATE KEY-----\nafter\n"
        );
        let clean = redact(&text);
        assert_eq!(
            clean,
            format!(
                "kubeadm join --token [secret] --certificate-key [secret]\n\
                 image registry.k8s.io/pause@sha256:{key} at m1.kube-system, 3.10.1\n\
                 Bearer [secret]\n[private key]\nafter\n"
            )
        );
    }

    #[test]
    fn a_url_loses_its_login() {
        let line = "a@b: proxy=http://ada:p@ss@proxy:3128 oci://r/i@sha256 https://c d@e";
        assert_eq!(redact(line), line.replace("ada:p@ss@", ""));
    }
}
