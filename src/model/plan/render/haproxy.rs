//! haproxy's configuration, for a load balancer and for a [node's own proxy](super::node_proxy).

use camino::Utf8Path;

use super::balancer::Balancer;
use crate::config::Tuning;
use crate::plan::{NodePlan, Plan, PlannedFile};
use crate::sha256::Sha256;

/// The path of the cluster's CA certificate on a load balancer. haproxy does not start without it.
pub const CLUSTER_CA: &str = "/etc/haproxy/cluster-ca.crt";

/// haproxy's control socket: `show servers state` and friends.
pub const ADMIN_SOCKET: &str = "/run/haproxy/admin.sock";

/// The backends that carry clients.
pub const BACKENDS: [&str; 2] = ["control-plane", "unchecked"];

/// The source ports of the probes, just above Linux's ephemeral ones. A node steps aside by refusing them.
pub(super) const PROBE_PORTS: &str = "61000-61099";

/// The two haproxies of one node each have half of them. They would otherwise ask a dead server from the same port at the
/// same time, and the one whose connection fails at once would take that for an answer.
const BALANCER_PROBE_PORTS: &str = "61000-61049";
const PROXY_PROBE_PORTS: &str = "61050-61099";

const SCRIPT_PATH: &str = "/etc/regent/leave-unhealthy-servers.lua";
const SCRIPT: &str = include_str!("haproxy/leave-unhealthy-servers.lua");

/// Returns the script that a node's haproxies load, if the node has one that does.
pub(crate) fn script(plan: &Plan, node: &NodePlan) -> Option<PlannedFile> {
    let is_loaded =
        plan.tuning != Tuning::KubeadmDocs && (node.balances() || plan.gives_proxy_to(node));
    is_loaded.then(|| PlannedFile::new(SCRIPT_PATH, SCRIPT.to_owned()))
}

/// Renders a load balancer's `haproxy.cfg`. It lists every planned control-plane node from the start, so haproxy needs no
/// reload while the cluster is created or when a worker is added.
///
/// All tunings use the same health check: `GET /readyz` over TLS, verified against the cluster's CA and the node's name.
/// A TCP check would pass while etcd is down. `/healthz`, which kubeadm's guide uses, keeps passing while an API server
/// shuts down. An unreachable node answers neither, so this choice does not affect a comparison of the tunings under a
/// power cut.
pub(super) fn of_balancer(plan: &Plan, node: &NodePlan) -> String {
    let balancer = Balancer::of(node);
    if plan.tuning == Tuning::KubeadmDocs {
        return kubeadm_docs(plan, balancer);
    }
    let ca = balancer.ca;
    // A check's connection and handshake use `timeout connect`, not `timeout check` (`tcpcheck_eval_connect` in haproxy).
    let checked = format!(
        "    option log-health-checks
    # A busy machine stalls for a second and more, and an etcd election holds /readyz as long.
    timeout check 2s
{CHECK}    default-server check check-ssl check-alpn http/1.1 verify required ca-file {ca} inter 2s fastinter 200ms downinter 500ms fall 3 rise 2
{}",
        servers(plan, |name| format!(" check-sni {name} verifyhost {name}"))
    );
    let instance = Instance {
        socket: balancer.socket,
        account: balancer.account,
        bind: &bind(plan),
        probe_ports: BALANCER_PROBE_PORTS,
        checked: &checked,
        unchecked: &servers(plan, |_| String::new()),
    };
    instance.render(plan, node)
}

/// Renders the configuration of a node's own proxy. It has no checks of haproxy's: their handshakes would grow with nodes
/// times masters.
pub(super) fn of_node_proxy(plan: &Plan, node: &NodePlan, socket: &str) -> String {
    let plain = servers(plan, |_| String::new());
    let retries = 2 * plan.control_plane().count() - 1;
    let unchecked = format!(
        "    # Each server is tried twice, with a pause. client-go reconnects at once after a close, so a node that is cut off
    # would otherwise spin.
    retries {retries}
    option redispatch 2
{plain}"
    );
    let instance = Instance {
        socket,
        account: Balancer::ON_HOST.account,
        bind: "# systemd holds this socket.\n    bind fd@3",
        probe_ports: PROXY_PROBE_PORTS,
        checked: &plain,
        unchecked: &unchecked,
    };
    instance.render(plan, node)
}

/// The part that all tunings share. haproxy logs to its standard output, which is the journal.
fn global(socket: &str, [user, group]: [&str; 2]) -> String {
    format!(
        "global
    log stdout format raw daemon
    stats socket {socket} mode 600 level admin
    {user}
    {group}
    maxconn 4096
"
    )
}

/// Returns the `bind` line: all addresses, or only the virtual IP if an API server on the node uses the same port.
///
/// The bind is transparent, because another node may hold the virtual IP. After a failover, old connections keep
/// sending from that address, and the new holder's kernel resets them. Clients therefore reconnect at once, even those
/// that only watch.
fn bind(plan: &Plan) -> String {
    match plan.control_plane_balances() {
        true => format!("bind {} transparent", plan.endpoint()),
        false => format!("bind :{} transparent", plan.layout.api_port),
    }
}

/// Returns two of the nodes' seconds for a timer of TCP. The kernel counts those in ticks, which a slowdown leaves in real time.
fn tcp_patience(plan: &Plan) -> u32 {
    2 * u32::from(plan.slowdown)
}

const CHECK: &str = "    option httpchk
    http-check send meth GET uri /readyz ver HTTP/1.1 hdr Host kubernetes
    http-check expect status 200
";

/// A haproxy with the tuning `fast` or `fastest`.
struct Instance<'a> {
    socket: &'a str,
    account: [&'a str; 2],
    bind: &'a str,
    probe_ports: &'a str,
    /// The settings and servers of the two [`BACKENDS`].
    checked: &'a str,
    unchecked: &'a str,
}

impl Instance<'_> {
    /// No timer here closes a connection within seconds, because only [the script](SCRIPT) knows whether another server would
    /// be better.
    ///
    /// haproxy reloads when a control-plane node is added or removed. The old process keeps its connections for at most an
    /// hour, because kubelets hold theirs for months and each process costs memory.
    fn render(&self, plan: &Plan, node: &NodePlan) -> String {
        let Self {
            bind,
            checked,
            unchecked,
            ..
        } = self;
        let global = global(self.socket, self.account);
        let directory = Utf8Path::new(self.socket).parent().unwrap_or("/".into());
        let digest = Sha256::of(SCRIPT.as_bytes());
        let (keepalive, slowdown) = (tcp_patience(plan), plan.slowdown);
        let probes = self.probes(plan, node, directory);
        format!(
            "{global}    # Connections of a process that a reload replaced end with it, at last.
    hard-stop-after 1h
    # The script's tasks would wait for each other on several threads.
    nbthread 1
    tune.lua.log.stderr off
    # A new script changes this file, and so causes a reload: {digest}
    lua-load {SCRIPT_PATH} {directory} {slowdown}

defaults
    mode tcp
    # A node that lives accepts at once, also on a busy machine: its kernel does it. Until a dead one is noticed, each
    # unlucky connection waits this long and is then sent to another.
    timeout connect 300ms
    option redispatch 1
    # Ends idle connections to a node that has rebooted, or has been gone for 12 s with no other to take over.
    option srvtcpka
    srvtcpka-idle {keepalive}s
    srvtcpka-intvl {keepalive}s
    srvtcpka-cnt 5
    # Shorter ones cut idle watches and `kubectl exec`.
    timeout client 1h
    timeout server 1h
    timeout queue 1s

frontend kubernetes
    log global
    option tcplog
    option dontlog-normal
    {bind}
    use_backend unchecked if {{ nbsrv(control-plane) lt 1 }}
    default_backend control-plane

backend control-plane
    log global
    balance roundrobin
{checked}
# When no node is ready: an API server without quorum still answers cached reads.
backend unchecked
    balance roundrobin
{unchecked}
{probes}"
        )
    }

    fn probes(&self, plan: &Plan, node: &NodePlan, directory: &Utf8Path) -> String {
        let ([user, _], address, ports) = (self.account, node.address, self.probe_ports);
        let bind =
            |name| format!("    bind unix@{directory}/{name}.probe name {name} mode 600 {user}\n");
        let binds = String::from_iter(plan.control_plane().map(|node| bind(&node.name)));
        let limit = tcp_patience(plan);
        let options = format!(" weight 0 ssl verify none source {address}:{ports} tcp-ut {limit}s");
        format!(
            "# The script's connections, which a master that steps aside knows by their ports. They carry no secret, and clients
# verify the server themselves.
listen probes
{binds}    retries 0
    use-server %[so_name] if TRUE
{}",
            servers(plan, |_| options.clone())
        )
    }
}

/// The sample of kubeadm's high availability guide (`ha-considerations.md` in kubernetes/kubeadm): its timers and
/// retries, haproxy's own defaults where it has none (a check every 2 s, down after 3), and nothing that ends open
/// connections. Its HTTP timeouts are left out, they mean nothing in TCP mode.
fn kubeadm_docs(plan: &Plan, balancer: &Balancer) -> String {
    let global = global(balancer.socket, balancer.account);
    let (bind, ca) = (bind(plan), balancer.ca);
    let checked = servers(plan, |name| format!(" check-sni {name} verifyhost {name}"));
    format!(
        "{global}
defaults
    mode tcp
    log global
    option tcplog
    option dontlognull
    option log-health-checks
    option redispatch
    retries 1
    timeout queue 20s
    timeout connect 5s
    timeout client 35s
    timeout server 35s
    timeout check 10s

frontend kubernetes
    {bind}
    default_backend control-plane

backend control-plane
    balance roundrobin
{CHECK}    default-server check check-ssl check-alpn http/1.1 verify required ca-file {ca}
{checked}"
    )
}

fn servers(plan: &Plan, options: impl Fn(&str) -> String) -> String {
    plan.control_plane()
        .map(|node| {
            let options = options(node.name.as_str());
            format!(
                "    server {} {}{options}\n",
                node.name,
                plan.api_server(node)
            )
        })
        .collect()
}
