//! A node's own proxy for the API: it makes the node independent of the load balancers, and is no new point of failure.

use regent_model::plan::render::node_proxy::ADDRESS;
use regent_verify::Dependency;

use crate::harness::prelude::*;
use crate::harness::regent::ssh_line;
use crate::scenarios::platform::IN_A_POD;
use crate::scenarios::tuning::no_server_was_left;
use crate::scenarios::unhealthy_master::no_client_notices;

/// One request, without a retry.
const ASK: &str = "curl --silent --show-error --fail --insecure --max-time 5";
const SERVICE: &str = "https://10.96.0.1/readyz";
const ENDPOINT: &str = "https://198.18.0.10:6443/readyz";

/// Requires that w1 and its pod reach the API by both addresses. Returns whether all that went through the proxy.
fn reaches_the_api(lab: &Lab) -> Result<bool> {
    let script = format!(
        r#"accepted() {{ nft list counter ip count proxied | sed -n 's/.*packets \([0-9]*\).*/\1/p'; }}
        nft 'table ip count {{ counter proxied {{ }}; chain in {{ type filter hook input priority 2000; tcp dport {port} tcp flags syn counter name proxied; }}; }}'
        trap 'nft delete table ip count' EXIT
        for url in {SERVICE} {ENDPOINT}; do {ASK} $url; {IN_A_POD} {ASK} $url; done
        echo " $(accepted)""#,
        port = ADDRESS.port()
    );
    let output = lab.ssh("w1", &script)?;
    let proxied = output.strip_prefix("okokokok ").ok_or(output.as_str())?;
    Ok(proxied.trim().parse::<u32>()? >= 4)
}

/// A proxy that is reloaded or killed refuses no connection. One that does not start again is bypassed until `up` repairs it.
pub fn a_node_keeps_the_api_without_its_proxy(lab: &Lab) -> Result {
    for damage in ["reload", "kill --signal KILL"] {
        let ask = format!(
            "systemctl {damage} regent-api-proxy.service; sleep 0.05; {IN_A_POD} {ASK} {SERVICE}"
        );
        equal(lab.ssh("w1", &ask)?, "ok")?;
        expect(reaches_the_api(lab)?, "requests through the proxy")?;
    }
    lab.ssh("w1", "echo nonsense >/etc/regent/api-proxy/haproxy.cfg; systemctl kill --signal KILL regent-api-proxy.service")?;
    eventually(|| expect(!reaches_the_api(lab)?, "direct requests"))?;
    contains(&lab.status()?["checks"], "service stopped: w1")?;
    lab.up_changes_it()?;
    expect(reaches_the_api(lab)?, "requests through the proxy")
}

/// A firewall drops packets for the proxy, and its reload later removes the redirection.
pub fn a_firewall_that_blocks_the_proxy_is_bypassed(lab: &Lab) -> Result {
    let port = ADDRESS.port();
    let block = format!(
        "nft 'table ip wall {{ chain in {{ type filter hook input priority 0; tcp dport {port} ct state new drop; }}; }}'"
    );
    lab.ssh("w1", &block)?;
    let is_proxied = reaches_the_api(lab);
    lab.ssh(
        "w1",
        "nft delete table ip wall; nft delete table ip regent-api-proxy",
    )?;
    expect(!is_proxied?, "direct requests")?;
    eventually(|| expect(reaches_the_api(lab)?, "requests through the proxy"))
}

/// A pod and its node each watch from before the redirection. The next event ends both watches.
pub fn open_connections_move_to_the_proxy(lab: &Lab) -> Result {
    const WATCH: &str = "/api/v1/namespaces/default/configmaps?watch=1";
    let token = "kubectl -n kube-system create token generic-garbage-collector";
    let token = lab.run(token)?;
    lab.ssh("w1", "systemctl stop regent-api-redirect")?;
    let watch = |prefix: &str, url: &str| {
        let url = url.replace("/readyz", WATCH);
        let script = format!(
            "{prefix} {ASK} --max-time 20 --no-buffer --oauth2-bearer {} '{url}' 2>&1 || true",
            token.trim()
        );
        let watch = Background::start(lab.command(&ssh_line("w1", &script))?)?;
        eventually(|| contains(watch.printed()?, "ADDED")).map(|()| watch)
    };
    let watches = [watch(IN_A_POD, SERVICE), watch("", ENDPOINT)];
    lab.ssh("w1", "systemctl start regent-api-redirect")?;
    lab.store("moved")?;
    for watch in watches {
        contains(printed(&watch?.finish()?), "Connection reset by peer")?;
    }
    expect(reaches_the_api(lab)?, "requests through the proxy")
}

pub fn no_other_node_reaches_a_proxy(lab: &Lab) -> Result {
    let address = ADDRESS.ip();
    let script = format!(
        "ip route add {address} via 198.18.0.31
        {ASK} --max-time 2 https://{ADDRESS}/readyz 2>&1 || true
        ip route delete {address}"
    );
    contains(lab.ssh("lb1", &script)?, "timed out")
}

pub fn nodes_need_no_load_balancer(lab: &Lab) -> Result {
    lab.run("node power-cut lb1")?;
    lab.run("node power-cut lb2")?;
    let is_proxied = reaches_the_api(lab);
    lab.up_changes_it()?;
    expect(is_proxied?, "requests through the proxy")
}

/// No request of a pod fails, every node stays Ready, and no proxy closes a connection.
pub fn no_pod_notices_the_loss_of_a_load_balancer(lab: &Lab) -> Result {
    for target in ["virtual-ip-holder", "virtual-ip-standby"] {
        let begun = Instant::now();
        let verdict = no_client_notices(lab, &format!("verify --target {target} --hold 20"))?;
        let pods = verdict.inside.get(&Dependency::KubernetesService);
        equal(pods.map(|pods| pods.failed), Some(0))?;
        no_server_was_left(lab, begun)?;
    }
    Ok(())
}

pub fn a_lossy_load_balancer_leaves_the_virtual_ip(lab: &Lab) -> Result {
    let line = "verify --fault packet-loss --percent 30 --target virtual-ip-holder --hold 14";
    no_client_notices(lab, line).map(drop)
}
