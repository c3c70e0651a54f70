//! Who in somebody's cluster would be without its API after the next step, for what its owner has set up: a firewall, a proxy, a virtual address, a
//! network for pods that knows one API server. The nodes are asked, since only they know what their programs were told in the end.

use std::net::IpAddr;
use std::time::Duration;

use futures::future::join_all;
use ipnet::IpNet;

use crate::config::Endpoint;
use crate::infra::site::Site;
use crate::name::NodeName;
use crate::plan::{NodePlan, NodeRole};
use crate::reconcile::actions::control_plane;
use crate::reconcile::actions::control_plane::ASK;
use crate::reconcile::error::refuse;
use crate::reconcile::lookup::{api_server, holds, known, session};
use crate::reconcile::operations::adopted;
use crate::reconcile::{ReconcileError, Refusal};

/// Prints `closed` unless `$place` takes a connection within ten tries. Fails on a node that lacks what it tries with.
pub(in crate::reconcile) const TRIES: &str = r#"
timeout 10 bash -c :
turns=10
until timeout 1 bash -c ": </dev/tcp/$place" 2>/dev/null; do
    turns=$((turns - 1))
    if [ $turns -eq 0 ]; then echo closed; break; fi
    sleep 1
done"#;

/// Prints for each of the `$programs` that has a proxy its name and what it reaches without. The proxy's URL may have a password.
const PROXIED: &str = r#"
told() { for name; do tr '\0' '\n' <"/proc/$pid/environ" | sed -n "s/^$name=//p"; done | grep -m 1 . || true; }
for pid in $(pgrep -x --ns $$ --nslist net "$programs"); do
    [ -z "$(told HTTPS_PROXY https_proxy)" ] || echo "$(cat "/proc/$pid/comm")=$(told NO_PROXY no_proxy)"
done"#;

/// For those ten tries.
const ASKED: Duration = Duration::from_secs(40);

/// Refuses to lead a node to a load balancer that it would not get to. For a control-plane node all are asked that answer: it is led first, and then
/// every kube-proxy at once.
pub(in crate::reconcile) async fn by_the_endpoint(
    site: &Site,
    led: &NodePlan,
) -> Result<(), ReconcileError> {
    if site.plan.endpoint == Endpoint::None {
        return Ok(());
    }
    let asked = site.plan.adopted();
    let asked = asked.filter(|node| node.name == led.name || led.role == NodeRole::ControlPlane);
    let said = join_all(asked.map(async |node| match kept_away(site, node).await {
        Err(_) if node.name != led.name => Ok(Vec::new()),
        said => said,
    }));
    let refusals: Result<Vec<_>, _> = said.await.into_iter().collect();
    refuse(refusals?.concat())
}

async fn kept_away(site: &Site, node: &NodePlan) -> Result<Vec<Refusal>, ReconcileError> {
    let endpoint = site.plan.endpoint();
    let (address, port) = (endpoint.ip().to_string(), endpoint.port());
    let host = site.plan.called_host().unwrap_or(&address);
    let programs = match node.role {
        NodeRole::Worker => "kubelet|kube-proxy",
        _ => "kube-proxy",
    };
    let script = format!("place={address}/{port} programs='{programs}'{TRIES}{PROXIED}");
    let said = session(site, &node.name)?.script(script).deadline(ASKED);
    let refusal = |line: &str| {
        let (seen, mend) = match line.split_once('=') {
            Some((_, exceptions)) if is_excepted(host, port, exceptions) => return None,
            Some((program, _)) => (
                format!("its {program} would ask a proxy for the control plane endpoint"),
                format!("have it run with {host} in its NO_PROXY"),
            ),
            None => (
                format!("it does not get through to the control plane endpoint, {endpoint}"),
                "have firewalls and the load balancer let it".to_owned(),
            ),
        };
        Some(Refusal {
            node: Some(node.name.clone()),
            seen,
            mend: format!("{mend}, then `regent up` goes on"),
        })
    };
    Ok(said.run().await?.lines().filter_map(refusal).collect())
}

/// Whether `NO_PROXY` has a place, as Go reads it (`golang.org/x/net/http/httpproxy`).
fn is_excepted(host: &str, port: u16, exceptions: &str) -> bool {
    exceptions
        .to_lowercase()
        .split(',')
        .map(str::trim)
        .any(|one| {
            let one = one.strip_suffix(&format!(":{port}")).unwrap_or(one);
            let within = match host.parse::<IpAddr>() {
                Ok(address) => one
                    .parse()
                    .is_ok_and(|range: IpNet| range.contains(&address)),
                Err(_) => host.ends_with(&format!(".{}", one.trim_start_matches(['*', '.']))),
            };
            one == "*" || one == host || within
        })
}

/// Prints the programs that were told to find the API at `$address` or `$name`, as Cilium's are by `k8sServiceHost`.
const TOLD: &str = r#"
for file in $(grep -lszxF -e "KUBERNETES_SERVICE_HOST=$address" -e "KUBERNETES_SERVICE_HOST=$name" /proc/[0-9]*/environ); do
    cat "${file%/*}/comm" 2>/dev/null || true
done | sort -u"#;

/// Refuses to have a control-plane node leave by which alone others get to the API, whether it is ready or not. By a server that is dead, or is
/// another cluster's, nobody does.
pub(in crate::reconcile) async fn without(
    site: &Site,
    name: &NodeName,
) -> Result<(), ReconcileError> {
    let node = known(site, name).ok();
    let Some(node) = node.filter(|node| node.adopted && node.role == NodeRole::ControlPlane) else {
        return Ok(());
    };
    let is_given_up = node.machine.is_none();
    if is_given_up || is_dead(site, &node).await? || adopted::is_elsewhere(site, &node).await? {
        return Ok(());
    }
    let mut refusals = Vec::from_iter(last_holder(site, &node).await?);
    refusals.extend(only_server(site, &node).await?);
    refuse(refusals)
}

/// Fails for a node that serves the API and cannot be asked.
async fn is_dead(site: &Site, node: &NodePlan) -> Result<bool, ReconcileError> {
    let asked = session(site, &node.name)?.script("true").deadline(ASK);
    match asked.run().await {
        Err(shut) if api_server(site, node).await?.ready().await => Err(shut.into()),
        said => Ok(said.is_err()),
    }
}

async fn last_holder(site: &Site, node: &NodePlan) -> Result<Option<Refusal>, ReconcileError> {
    let endpoint = site.plan.network.endpoint;
    let is_last = site.plan.control_plane().all(|other| !other.adopted);
    let is_somebodys = site.plan.external_balancer() && endpoint != node.address;
    if !is_last || !is_somebodys {
        return Ok(None);
    }
    let has = session(site, &node.name)?.script(format!("ip -o -4 address show to {endpoint}"));
    let seen = format!(
        "it has {endpoint}, the control plane endpoint, as by kube-vip or keepalived, which regent has given no other node"
    );
    let refusal = stays(node, seen, "have another machine take that address");
    Ok((!has.run().await?.is_empty()).then_some(refusal))
}

async fn only_server(site: &Site, node: &NodePlan) -> Result<Vec<Refusal>, ReconcileError> {
    let NodePlan { name, address, .. } = node;
    if !holds(site, name, "pgrep -x --ns $$ --nslist net kube-apiserver").await? {
        return Ok(Vec::new());
    }
    // What runs on every node runs there.
    let other = control_plane::member(site).await?;
    let told = session(site, &other)?.script(format!("address={address} name={name}{TOLD}"));
    let mend = format!(
        "have the KUBERNETES_SERVICE_HOST and KUBERNETES_SERVICE_PORT of its pods name {}",
        site.plan.called_endpoint()
    );
    let refusal = |program| {
        let seen = format!("{program} on {other} knows no other API server than this one");
        stays(node, seen, &mend)
    };
    Ok(told.run().await?.lines().map(refusal).collect())
}

fn stays(node: &NodePlan, seen: String, mend: &str) -> Refusal {
    Refusal {
        node: Some(node.name.clone()),
        seen,
        mend: format!("it stays; {mend}, then `regent up` goes on"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exceptions_from_a_proxy_are_read_as_go_does() {
        for (host, exceptions, wanted) in [
            ("192.0.2.10", "", false),
            ("192.0.2.10", "192.0.2.11,2.10,192.0.2.*", false),
            ("192.0.2.10", "192.0.2.10:443", false),
            ("192.0.2.10", "192.0.2.10:6443", true),
            ("192.0.2.10", "localhost, 192.0.2.0/24", true),
            ("192.0.2.10", "*", true),
            ("api.example.org", "ample.org,.api.example.org,", false),
            ("api.example.org", "Example.org", true),
            ("api.example.org", "*.example.org", true),
        ] {
            assert_eq!(is_excepted(host, 6443, exceptions), wanted, "{exceptions}");
        }
    }
}
