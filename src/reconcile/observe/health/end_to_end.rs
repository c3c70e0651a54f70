//! The health checks that use the cluster as people do. A cluster whose parts all run may still fail them.
//!
//! Unlike the other checks they send requests of their own, so they run once per command and not in every round. An
//! operation does not wait for them between its steps either, because its next step may be the repair.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::{join_all, ready};
use futures::{StreamExt as _, stream};
use regent_clients::kubernetes::{Backends, Kubernetes, KubernetesError, ProbedPod};
use regent_infra::node::{ScriptFile, script_file};
use regent_infra::site::Site;
use regent_model::event::{abridged, by_cause, chain};
use regent_model::plan::NodePlan;

use super::{Check, CheckKind, MAX_NAMED, join_problems, listed};
use crate::ReconcileError;
use crate::lookup::session;

/// How many requests an API server passes on at a time. Each needs a connection. After as many failures the server gets
/// no further request, so that unreachable nodes cost one timeout and not one each.
const AT_ONCE: usize = 4;

/// The most pods that each API server is asked to reach.
const MAX_PODS: usize = 8;

const QUERY_DNS: ScriptFile = script_file!("../../scripts/query-dns.sh");

/// The script tries twice, for two seconds each.
const QUERY_TIMEOUT: Duration = Duration::from_secs(10);

/// An API server's name in messages, and a client of it.
type ApiServer = (String, Kubernetes);

/// Asks each of these nodes' API servers whether it is ready. Also returns those that are.
pub(super) async fn api_servers(site: &Site, nodes: &[&NodePlan]) -> (Check, Vec<ApiServer>) {
    let connections = nodes.iter().map(async |node| {
        let address = site.plan.api_server(node);
        let client = Kubernetes::connect_once(&site.kubeconfig(), address).await;
        let unready = |why: String| format!("{} ({why})", node.name);
        let client = client.map_err(|error| unready(chain(&error)))?;
        match client.why_unready().await {
            None => Ok((node.name.to_string(), client)),
            Some(why) => Err(unready(why)),
        }
    });
    let connections = join_all(connections).await;
    let unready = connections.iter().filter_map(|it| it.as_ref().err());
    let check = CheckKind::ApiServers.result(listed("not ready", unready));
    (check, connections.into_iter().flatten().collect())
}

/// Runs the checks through each API server of a site. They leave out the nodes for which `is_up` is false.
pub(crate) async fn of_site(site: &Site, is_up: impl Fn(&NodePlan) -> bool) -> Vec<Check> {
    let nodes: Vec<_> = site.plan.nodes.iter().filter(|node| is_up(node)).collect();
    let control_plane: Vec<_> = site.plan.control_plane().filter(|it| is_up(it)).collect();
    let (check, servers) = api_servers(site, &control_plane).await;
    let mut checks = vec![check];
    let Some((_, api)) = servers.first() else {
        return checks;
    };
    let names: BTreeSet<_> = nodes.iter().map(|node| node.name.as_str()).collect();
    let (through_servers, services) = futures::join!(
        through(&servers, |node| names.contains(node)),
        services(site, api, &control_plane),
    );
    checks.extend(through_servers);
    checks.extend(finish(CheckKind::Services, services));
    checks
}

/// Runs the checks that need nothing but an API server, for every Node.
pub(crate) async fn of_endpoint(kubernetes: &Kubernetes) -> Vec<Check> {
    let server = ("the endpoint".to_owned(), kubernetes.clone());
    through(&[server], |_| true).await
}

/// What a check has found.
#[derive(Debug)]
enum Finding {
    Passed,
    Failed(String),
    /// The cluster has nothing to try the check on.
    NotApplicable,
}

/// Turns a finding into a check's result. A check that the user has no permission for is left out.
fn finish(kind: CheckKind, finding: Result<Finding, KubernetesError>) -> Option<Check> {
    match finding {
        Ok(Finding::Passed) => Some(kind.result(None)),
        Ok(Finding::Failed(problem)) => Some(kind.result(Some(problem))),
        Ok(Finding::NotApplicable) => None,
        Err(error) if error.is_denied_to_user() => None,
        Err(error) => Some(kind.result(Some(chain(&error)))),
    }
}

async fn through(servers: &[ApiServer], is_checked: impl Fn(&str) -> bool) -> Vec<Check> {
    let Some((_, api)) = servers.first() else {
        return Vec::new();
    };
    let nodes = match api.nodes().await {
        Ok(nodes) => nodes.into_iter().filter(|it| it.ready).map(|it| it.name),
        Err(error) => return Vec::from_iter(finish(CheckKind::Kubelets, Err(error))),
    };
    let nodes: Vec<_> = nodes.filter(|name| is_checked(name)).collect();
    let (kubelets, pods) = futures::join!(kubelets(servers, &nodes), pods(servers, api, &nodes));
    let checks = [
        finish(CheckKind::Kubelets, kubelets),
        finish(CheckKind::PodNetwork, pods),
    ];
    checks.into_iter().flatten().collect()
}

/// Each API server reaches every kubelet.
async fn kubelets(servers: &[ApiServer], nodes: &[String]) -> Result<Finding, KubernetesError> {
    let tries = servers.iter().map(|(server, client)| {
        let requests = nodes.iter().map(|node| (node, client.reach_kubelet(node)));
        failures(server, requests.collect())
    });
    let what = "`kubectl logs` and `exec` fail";
    describe(what, join_all(tries).await)
}

/// Each API server reaches DNS pods on other nodes, the way that it calls webhooks and aggregated APIs.
async fn pods(
    servers: &[ApiServer],
    api: &Kubernetes,
    nodes: &[String],
) -> Result<Finding, KubernetesError> {
    let mut pods = api.probed_dns_pods().await?;
    pods.retain(|pod| nodes.contains(&pod.node));
    if pods.is_empty() {
        return Ok(Finding::NotApplicable);
    }
    let tries = servers.iter().map(|(server, client)| {
        let chosen = choose_pods(&pods, server).into_iter();
        let requests = chosen.map(|pod| (&pod.node, client.reach_pod(pod)));
        failures(server, requests.collect())
    });
    let finding = describe("calls to webhooks would fail", join_all(tries).await)?;
    unless_a_policy_explains(finding, api).await
}

/// The pods on other nodes than the API server's, or its own if there are no others. In a large cluster, they are
/// spread evenly over the list.
fn choose_pods<'a>(pods: &'a [ProbedPod], server: &str) -> Vec<&'a ProbedPod> {
    let (own, others): (Vec<_>, Vec<_>) = pods.iter().partition(|pod| pod.node == server);
    let all = if others.is_empty() { own } else { others };
    let step = all.len().div_ceil(MAX_PODS).max(1);
    all.into_iter().step_by(step).collect()
}

/// Each control-plane node resolves a name through the DNS Service. That takes the node's Service rules, the pod network
/// and CoreDNS.
async fn services(
    site: &Site,
    api: &Kubernetes,
    nodes: &[&NodePlan],
) -> Result<Finding, KubernetesError> {
    let mut service = "kube-dns";
    let mut dns = api.backends("kube-system/kube-dns", Some("53")).await?;
    if matches!(dns, Backends::Missing(_)) {
        // Kubespray's name.
        service = "coredns";
        dns = api.backends("kube-system/coredns", Some("53")).await?;
    }
    let Backends::ClusterIp(dns) = dns else {
        return Ok(Finding::NotApplicable);
    };
    if !api.has_endpoint("kube-system", service).await? {
        return Ok(Finding::Failed(format!(
            "the DNS Service kube-system/{service} has no endpoint: its selector matches no ready pod"
        )));
    }
    let configuration = api.cluster_configuration().await?;
    let domain = configuration["networking"]["dnsDomain"].as_str();
    let name = format!(
        "kubernetes.default.svc.{}",
        domain.unwrap_or("cluster.local")
    );
    let script = QUERY_DNS.with_arguments([&dns.ip().to_string(), &dns.port().to_string(), &name]);
    let queries = nodes.iter().map(async |node| {
        let query = async {
            let command = session(site, &node.name)?.script(script.clone());
            Ok::<_, ReconcileError>(command.deadline(QUERY_TIMEOUT).run().await?)
        };
        let problem = query.await.unwrap_or_else(|error| chain(&error));
        let problem = Some(problem.trim()).filter(|it| !it.is_empty())?;
        let (node, address) = (&node.name, dns.ip());
        Some(format!(
            "{node}: cannot resolve {name} through the DNS Service {address} over UDP: {problem}"
        ))
    });
    let answers = join_all(queries).await;
    let is_everywhere = answers.len() > 1 && answers.iter().all(Option::is_some);
    let others = is_everywhere.then(|| {
        "only control-plane nodes are asked, so the whole cluster may be affected".to_owned()
    });
    let problems = by_cause(answers.into_iter().flatten());
    let problem = join_problems(problems.into_iter().map(Some).chain([others]));
    unless_a_policy_explains(problem.map_or(Finding::Passed, Finding::Failed), api).await
}

/// A NetworkPolicy may admit only pods to CoreDNS. A failure from a node then says nothing about the network.
async fn unless_a_policy_explains(
    finding: Finding,
    api: &Kubernetes,
) -> Result<Finding, KubernetesError> {
    match finding {
        Finding::Failed(_) if api.has_system_network_policy().await? => Ok(Finding::NotApplicable),
        finding => Ok(finding),
    }
}

/// A request that an API server could not pass on to a node.
struct Failure<'a> {
    server: &'a String,
    node: &'a String,
    error: KubernetesError,
}

/// Sends an API server's requests, each for a node, and returns the first ones that fail.
async fn failures<'a>(
    server: &'a String,
    requests: Vec<(
        &'a String,
        impl Future<Output = Result<(), KubernetesError>>,
    )>,
) -> Vec<Failure<'a>> {
    let mut sent = Vec::new();
    for (node, request) in requests {
        sent.push(async move {
            let error = request.await.err()?;
            Some(Failure {
                server,
                node,
                error,
            })
        });
    }
    let results = stream::iter(sent).buffered(AT_ONCE);
    results.filter_map(ready).take(AT_ONCE).collect().await
}

/// Names the API servers and nodes of all failures, with the first one's error.
fn describe(what: &str, failures: Vec<Vec<Failure<'_>>>) -> Result<Finding, KubernetesError> {
    let is_cut_short = failures.iter().any(|of_one| of_one.len() == AT_ONCE);
    let failures: Vec<_> = failures.into_iter().flatten().collect();
    let distinct = |names: BTreeSet<&String>| Vec::from_iter(names.into_iter().cloned());
    let servers = distinct(failures.iter().map(|it| it.server).collect()).join(", ");
    let nodes = distinct(failures.iter().map(|it| it.node).collect());
    let nodes = abridged(&nodes, MAX_NAMED);
    let at_least = if is_cut_short { "at least " } else { "" };
    match failures.into_iter().next() {
        None => Ok(Finding::Passed),
        Some(first) if first.error.is_denied_to_user() => Err(first.error),
        Some(first) => Ok(Finding::Failed(format!(
            "{what} through {servers} for pods on {at_least}{nodes}: {}",
            chain(&first.error)
        ))),
    }
}

#[cfg(test)]
mod tests {
    use std::net::UdpSocket;
    use std::process::Command;

    use super::*;

    /// Runs the script against a server that answers with this response code and number of records, or not at all.
    fn query(answer: Option<(u8, u8)>) -> String {
        let server = UdpSocket::bind("127.0.0.1:0").unwrap();
        let port = server.local_addr().unwrap().port().to_string();
        let answering = answer.map(|(code, records)| {
            let server = server.try_clone().unwrap();
            server.set_read_timeout(Some(QUERY_TIMEOUT)).unwrap();
            std::thread::spawn(move || {
                let mut packet = [0; 512];
                let (length, client) = server.recv_from(&mut packet).unwrap();
                let question = b"\x0akubernetes\x07default\x03svc\x01a\0\0\x01\0\x01";
                assert_eq!(packet[12..length], *question);
                (packet[2], packet[3], packet[7]) = (0x81, 0x80 | code, records);
                server.send_to(&packet[..length], client).unwrap();
            })
        });
        drop(server);
        let script = QUERY_DNS.with_arguments(["127.0.0.1", &port, "kubernetes.default.svc.a."]);
        let output = Command::new("sh").args(["-c", &script]).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        answering.into_iter().for_each(|it| it.join().unwrap());
        String::from_utf8(output.stdout).unwrap()
    }

    #[test]
    fn only_an_answer_with_an_address_resolves_a_name() {
        assert_eq!(query(Some((0, 1))), "");
        assert_eq!(query(Some((0, 0))), "no address in the answer\n");
        assert_eq!(query(Some((2, 0))), "DNS response code 2\n");
        assert_eq!(query(Some((3, 0))), "no such name (NXDOMAIN)\n");
        assert_eq!(query(None), "no answer\n");
    }
}
