//! The preflight of a migration names what in the owner's network would fail later, and its commands repair that.

use crate::harness::prelude::*;
use crate::harness::servers::{FIRST, SECOND, Servers, THIRD};

const POLICY: &str = "apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: api}
spec:
  podSelector: {matchLabels: {app: none}}
  egress: [{to: [{ipBlock: {cidr: 198.18.0.21/32}}], ports: [{port: 6443}]}]
";

const AGENT: &str = "apiVersion: apps/v1
kind: DaemonSet
metadata: {name: agent}
spec:
  selector: {matchLabels: {app: agent}}
  template:
    metadata: {labels: {app: agent}}
    spec:
      nodeSelector: {runs: nowhere}
      containers: [{name: agent, image: agent, env: [{name: KUBERNETES_SERVICE_HOST, value: 127.0.0.1}]}]
";

/// Requires that `up` and its dry run refuse with these phrases before any change. Returns the refusal.
fn is_refused(servers: &Servers, phrases: &[&str]) -> Result<String> {
    servers.refuses("up --dry-run", FAILED, phrases)?;
    let refusal = servers.refuses("up", FAILED, phrases)?;
    servers
        .on(2, "test ! -e /var/lib/regent-node")
        .map(|_| refusal)
}

/// Runs the `kubectl` command of a refusal. The dry run must then pass.
fn paste(servers: &Servers, refusal: &str) -> Result {
    let command = refusal.split('`').find(|it| it.starts_with("kubectl "));
    servers.run(command.ok_or("no command")?)?;
    servers.run("up --dry-run").map(drop)
}

pub fn a_closed_tunnel_port_stops_the_migration(servers: &Servers) -> Result {
    let rule = |verb| {
        servers.on(
            1,
            &format!("iptables {verb} INPUT --source {THIRD} -p udp --dport 8472 -j DROP"),
        )
    };
    rule("--insert")?;
    let refusal = is_refused(
        servers,
        &[&format!("from {THIRD} do not reach Flannel's port 8472")],
    );
    rule("--delete").and(refusal).map(drop)
}

pub fn a_policy_for_the_old_api_server_stops_the_migration(servers: &Servers) -> Result {
    servers.apply(POLICY)?;
    is_refused(
        servers,
        &[
            "NetworkPolicy default/api",
            &format!("{SECOND}/32 and {THIRD}/32"),
        ],
    )?;
    servers.run("up --dry-run --skip-check network")?;
    servers.run("kubectl delete networkpolicy api").map(drop)
}

pub fn a_client_of_the_loopback_address_stops_the_migration(servers: &Servers) -> Result {
    servers.apply(AGENT)?;
    paste(
        servers,
        &is_refused(
            servers,
            &[
                "DaemonSet default/agent expects the API at 127.0.0.1",
                FIRST,
            ],
        )?,
    )?;
    servers.run("kubectl delete daemonset agent").map(drop)
}

/// The repaired Flannel stays for the migration.
pub fn a_flannel_that_would_take_the_virtual_ip_stops_the_migration(servers: &Servers) -> Result {
    const FLANNEL: &str = "kubectl --namespace kube-flannel";
    let patch = json!([{"op": "remove", "path": "/spec/template/spec/containers/0/command/3"}]);
    servers.run(&format!(
        "{FLANNEL} patch daemonset kube-flannel-ds --type json --patch '{patch}'"
    ))?;
    servers.on(
        2,
        &format!("ip address change {SECOND}/24 dev eth0 valid_lft 86400 preferred_lft 86400"),
    )?;
    paste(
        servers,
        &is_refused(servers, &["server2: its address is from DHCP"])?,
    )?;
    servers.run(&format!(
        "{FLANNEL} rollout status daemonset kube-flannel-ds"
    ))?;
    let says = format!("Using interface with name eth0 and address {FIRST}");
    contains(
        servers.run(&format!("{FLANNEL} logs daemonset/kube-flannel-ds"))?,
        &says,
    )
}
