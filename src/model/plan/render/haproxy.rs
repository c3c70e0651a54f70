//! The load balancer's configuration.

use super::balancer::Balancer;
use crate::config::Tuning;
use crate::plan::Plan;

/// The path of the cluster's CA certificate on a load balancer. haproxy does not start without it.
pub const CLUSTER_CA: &str = "/etc/haproxy/cluster-ca.crt";

/// haproxy's control socket: `show servers state` and friends.
pub const ADMIN_SOCKET: &str = "/run/haproxy/admin.sock";

/// Renders `haproxy.cfg`. It lists every planned control-plane node from the start, so haproxy needs no reload while
/// the cluster is created or when a worker is added.
///
/// All tunings use the same health check, and differ only in their timers: `GET /readyz` over TLS, verified against
/// the cluster's CA and the node's name. A TCP check would fill the API server's log with handshake errors, and pass
/// while etcd is down. `/healthz`, which kubeadm's guide uses, keeps passing while an API server shuts down. An
/// unreachable node answers neither, so this choice does not affect a comparison of the tunings under a power cut.
pub fn config(plan: &Plan) -> String {
    config_for(plan, &Balancer::IN_IMAGE)
}

/// Like [`config`], with this balancer's paths.
pub(super) fn config_for(plan: &Plan, balancer: &Balancer) -> String {
    match plan.tuning {
        Tuning::Fast | Tuning::Fastest => fast(plan, balancer),
        Tuning::KubeadmDocs => kubeadm_docs(plan, balancer),
    }
}

/// The part that all tunings share. haproxy logs to its standard output, which is the journal.
fn global(balancer: &Balancer) -> String {
    let (socket, [user, group]) = (balancer.socket, balancer.account);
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

const CHECK: &str = "    option httpchk
    http-check send meth GET uri /readyz ver HTTP/1.1 hdr Host kubernetes
    http-check expect status 200
";

/// Renders the tunings `fast` and `fastest`.
///
/// haproxy detects a silently dead node in three ways:
///
/// - A new connection waits for `timeout connect`, and then goes to another node.
/// - The kernel closes an open connection after a second of unacknowledged data (`tcp-ut`), or through keepalives after
///   a second of idleness. Otherwise the client would hang until its own timeout, because its peer, haproxy, is alive.
///   `tcp-ut` is set on each server, because `default-server` does not pass it on (seen in 3.0.11).
/// - Health checks remove the node for future connections: at most 500 ms, then 3 x 300 ms with 2 x 200 ms between.
///
/// Measured with haproxy 3.0.11 in network namespaces, at 20 new connections and 60 requests on open ones per second,
/// cutting the link of one node of three, five times: at most the one connection in its handshake failed, after 2.1 s
/// or less. Other new connections took 0.3 to 0.4 s. Open ones were closed after 1.4 s if busy, and within 2.1 s if
/// idle.
///
/// `on-marked-down shutdown-sessions` is not used: haproxy 3.0.11 never closes the client side of a session that is
/// killed while its server connection is being opened, which always happens under load. As a result, connections to a
/// hanging API server on a live kernel stay open until the client gives up (45 s for Kubernetes' clients).
///
/// A check's connection and handshake use `timeout connect`, not `timeout check` (`tcpcheck_eval_connect` in haproxy
/// 3.0). A longer timeout would detect a hanging API server later. If slow handshakes mark all servers down, the
/// unchecked servers take the traffic.
///
/// haproxy reloads when a control-plane node is added or removed. The old process keeps its connections for at most an
/// hour, because kubelets hold theirs for months and each process costs memory. Closing a connection fails its request
/// in flight.
fn fast(plan: &Plan, balancer: &Balancer) -> String {
    let (global, bind, ca) = (global(balancer), bind(plan), balancer.ca);
    let checked = servers(plan, |name| {
        format!(" check-sni {name} verifyhost {name} tcp-ut 1s")
    });
    let unchecked = servers(plan, |_| " tcp-ut 1s".to_owned());
    // One of the nodes' seconds. The kernel times keepalives by its ticks, which a slowdown leaves in real time.
    let keepalive = plan.slowdown;
    format!(
        "{global}    # Connections of a process that a reload replaced end with it, at last.
    hard-stop-after 1h

defaults
    mode tcp
    log global
    option tcplog
    option dontlog-normal
    option log-health-checks
    # A node that lives accepts at once, also on a busy machine: its kernel does it. Until a dead one is marked down,
    # each unlucky connection waits this long and is then sent to another.
    timeout connect 300ms
    retries 2
    option redispatch 1
    # With tcp-ut below: an idle connection to a silent node ends after one to two seconds.
    option srvtcpka
    srvtcpka-idle {keepalive}s
    srvtcpka-intvl {keepalive}s
    srvtcpka-cnt 2
    # Shorter ones cut idle watches and `kubectl exec`.
    timeout client 1h
    timeout server 1h
    timeout queue 1s
    # For the answer to a check. A busy machine stalls for a second and more, and an etcd election holds /readyz as
    # long; to take either for a death would make the outage that the check is there to prevent.
    timeout check 2s

frontend kubernetes
    {bind}
    use_backend unchecked if {{ nbsrv(control-plane) lt 1 }}
    default_backend control-plane

backend control-plane
    balance roundrobin
{CHECK}    default-server check check-ssl check-alpn http/1.1 verify required ca-file {ca} inter 500ms fastinter 200ms downinter 500ms fall 3 rise 2
{checked}
# When no node is ready: an API server without quorum still answers cached reads, and errors come at once.
backend unchecked
    balance roundrobin
{unchecked}"
    )
}

/// The sample of kubeadm's high availability guide (`ha-considerations.md` in kubernetes/kubeadm): its timers and
/// retries, haproxy's own defaults where it has none (a check every 2 s, down after 3), and nothing that ends open
/// connections. Its HTTP timeouts are left out, they mean nothing in TCP mode.
fn kubeadm_docs(plan: &Plan, balancer: &Balancer) -> String {
    let (global, bind, ca) = (global(balancer), bind(plan), balancer.ca);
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
