//! Creates the probe pods before the load, and reads their logs afterwards. It reads over SSH, so that the results do
//! not depend on the API under test.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::time::Duration;

use futures::future::join_all;
use ipnet::Ipv4Net;
use regent_infra::node::{Node, NodeError, ScriptFile, script_file};
use regent_infra::provider::Capabilities;
use regent_infra::site::Site;
use regent_load::Load;
use regent_model::name::NodeName;
use regent_model::plan::Plan;
use regent_reconcile::{self as reconcile, ReconcileError};
use serde_json::{Value, json};

use super::{Dependency, Question, every, questions};
use crate::api::{Api, ApiError};
use crate::clock::Clock;
use crate::evidence::LOG_UNREAD;

/// The probe image (`images/go/probe`), which every node with regent's image has.
const IMAGE: &str = "regent.internal/probe:1";

/// The label of the probe pods.
const LABEL: &str = "regent-inside";

/// The name that the DNS probe resolves, without the cluster domain.
const NAME: &str = "kubernetes.default.svc";

/// The timeout of a pod's request, which exceeds every budget.
pub(crate) const GIVEN_UP: Duration = Duration::from_secs(5);

/// Idle pods start in 2 to 4 s, and a Service's rules follow within 2 s; a busy host may take ten times as long.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// The number of consecutive good responses that show that a probe pod works.
const SETTLED: usize = 5;

/// Prints one of the three parts below of a probe pod's log.
const PROBE_LOG: ScriptFile = script_file!("../scripts/probe_log.sh");

/// The last lines.
const LAST: &str = "last";

/// The lines written in the next 2 s. Existing lines predate a node's return, whatever their timestamps say.
const NEXT: &str = "next";

/// The whole log.
const ALL: &str = "all";

/// Why the probe pods could not be started or read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ClientsError {
    /// An API request failed.
    #[error(transparent)]
    Api(#[from] ApiError),
    /// The image could not be imported on a host node or an adopted one.
    #[error(transparent)]
    Image(#[from] Box<ReconcileError>),
    /// A probe pod did not get good responses.
    #[error("requests from the probe pod on {node} did not succeed within {} s: {last}", START_TIMEOUT.as_secs())]
    NotGood {
        /// Its node.
        node: NodeName,
        /// The problem at the last check.
        last: String,
    },
    /// A probe pod's log could not be read.
    #[error("{LOG_UNREAD} on {node}")]
    Unread {
        /// Its node.
        node: NodeName,
        /// The cause.
        source: NodeError,
    },
}

/// The probe pods: one on every node that runs pods.
pub(crate) struct Clients<'a> {
    site: &'a Site,
    namespace: &'a str,
}

impl<'a> Clients<'a> {
    /// The probe pods of a run.
    pub(crate) fn of(site: &'a Site, namespace: &'a str) -> Self {
        Self { site, namespace }
    }

    /// The nodes that have a probe pod.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = &'a NodeName> {
        let planned = self.site.plan.nodes.iter();
        planned.filter(|node| node.joins()).map(|node| &node.name)
    }

    /// Gives the image to the nodes that do not boot with it.
    pub(crate) async fn import_image(&self) -> Result<(), ClientsError> {
        let nodes = self.site.plan.nodes.iter();
        for node in nodes.filter(|node| node.joins() && !node.kind().has_regent_image()) {
            let given = reconcile::import_own_image(self.site, &node.name, IMAGE).await;
            given.map_err(Box::new)?;
        }
        Ok(())
    }

    /// Creates the pods, and waits until each gets good responses from every dependency.
    pub(crate) async fn start(&self, api: &Api, load: Load) -> Result<(), ClientsError> {
        let service = api.make_service(self.namespace, service()).await?;
        let clients = clients(&self.site.plan, service, load);
        api.make(self.namespace, clients).await?;
        let all_served = async {
            let begun = join_all(self.nodes().map(|node| self.served(node, LAST))).await;
            begun.into_iter().collect::<Result<(), ClientsError>>()
        };
        api.await_pods(self.namespace, all_served).await
    }

    /// Waits until the probe pods on the returned nodes, old or recreated, get good responses. Returns the errors of
    /// those that do not.
    pub(crate) async fn await_returned_pods(&self, back: &[NodeName]) -> Vec<ClientsError> {
        let there = self.nodes().filter(|node| back.contains(node));
        let served = join_all(there.map(|node| self.served(node, NEXT))).await;
        served.into_iter().filter_map(Result::err).collect()
    }

    /// Waits until the `shown` part of a pod's log has good responses from every dependency.
    async fn served(&self, node: &NodeName, shown: &str) -> Result<(), ClientsError> {
        let mut last = "no output yet".to_owned();
        let good = async {
            loop {
                let log = self
                    .log(node, shown)
                    .await
                    .map_err(|error| error.to_string());
                // A pod needs over a second from its first line, and polling takes CPU time from its start.
                let pause_ms = if log.as_ref().is_ok_and(String::is_empty) {
                    1000
                } else {
                    300
                };
                match log.and_then(|log| settled(&log, node)) {
                    Ok(()) => break,
                    Err(missing) => last = missing,
                }
                node_time::sleep(Duration::from_millis(pause_ms)).await;
            }
        };
        let waited = node_time::timeout(START_TIMEOUT, good).await;
        waited.map_err(|_| ClientsError::NotGood {
            node: node.clone(),
            last,
        })
    }

    /// Reads the requests of all pods except those on the nodes in `hit`. Also returns an error for each unreadable
    /// log.
    pub(crate) async fn read(
        &self,
        hit: &BTreeSet<NodeName>,
        clock: &Clock,
    ) -> (Vec<Question>, Vec<ClientsError>) {
        let others = self.nodes().filter(|node| !hit.contains(*node));
        let logs = join_all(others.map(async |node| {
            let unread = |source| ClientsError::Unread {
                node: node.clone(),
                source,
            };
            let ahead = self.clock_offset(node).await.map_err(unread)?;
            let log = self.log(node, ALL).await.map_err(unread)?;
            Ok(questions(&log, node, clock, ahead))
        }));
        let (mut requests, mut unread) = (Vec::new(), Vec::new());
        for log in logs.await {
            match log {
                Ok(logged) => requests.extend(logged),
                Err(error) => unread.push(error),
            }
        }
        (requests, unread)
    }

    async fn log(&self, node: &NodeName, shown: &str) -> Result<String, NodeError> {
        pod_log(self.site, node, (self.namespace, LABEL), shown).await
    }

    /// How far a node's clock is ahead of this host's, in microseconds. Local containers share the host's clock.
    async fn clock_offset(&self, node: &NodeName) -> Result<i64, NodeError> {
        let session: Option<&Node> = self.site.node(node);
        let same = Capabilities::of(&self.site.plan).local_containers;
        let Some(session) = session.filter(|_| !same) else {
            return Ok(0);
        };
        let before = jiff::Timestamp::now().as_microsecond();
        let output = session.script("date +%s%N").run().await?;
        let after = jiff::Timestamp::now().as_microsecond();
        let there = output.trim().parse::<i64>().unwrap_or_default() / 1000;
        Ok(there - (before + after) / 2)
    }
}

/// Reads the whole log of the pod that a DaemonSet has on a node. Empty if there is no such pod yet.
pub(crate) async fn whole_log(
    site: &Site,
    node: &NodeName,
    namespace: &str,
    daemon_set: &str,
) -> Result<String, NodeError> {
    pod_log(site, node, (namespace, daemon_set), ALL).await
}

async fn pod_log(
    site: &Site,
    node: &NodeName,
    (namespace, daemon_set): (&str, &str),
    shown: &str,
) -> Result<String, NodeError> {
    let Some(session) = site.node(node) else {
        return Ok(String::new());
    };
    let directory = format!("/var/log/pods/{namespace}_{daemon_set}");
    let script = PROBE_LOG.with_arguments([directory.as_str(), shown]);
    session.script(script).deadline(START_TIMEOUT).run().await
}

/// Checks that the latest responses in a pod's log are good.
fn settled(log: &str, node: &NodeName) -> Result<(), String> {
    let clock = Clock::start();
    // The log is older than this clock, which has no negative times. Shift it so that 1970 maps to the clock's epoch.
    let mut requests = questions(log, node, &clock, -clock.wall().as_microsecond());
    // Sort by end: a request that hangs appears only among those that started much later.
    requests.sort_by_key(|request| request.end);
    for of in Dependency::ALL {
        let last = requests.iter().rev().filter(|request| request.of == of);
        let last: Vec<_> = last.take(SETTLED).collect();
        if let Some(bad) = last.iter().find(|request| !request.good()) {
            let took = bad.end.since(bad.start).as_secs_f64();
            return Err(format!("{of}: {} after {took:.1} s", bad.outcome));
        }
        if last.len() < SETTLED {
            return Err(format!("{of}: {} of {SETTLED} responses", last.len()));
        }
    }
    Ok(())
}

/// An address of the cluster's Services, counted from the first of their range: kubeadm gives the first to the API and
/// the tenth to DNS.
pub(crate) fn service_address(range: Ipv4Net, number: u32) -> Ipv4Addr {
    Ipv4Addr::from_bits(range.network().to_bits().saturating_add(number))
}

fn service() -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": LABEL},
        "spec": {"selector": {"app": LABEL}, "ports": [{"port": 80, "targetPort": 8080}]},
    })
}

/// The DaemonSet of probe pods, which stay during a drain (`kubectl drain --ignore-daemonsets`).
fn clients(plan: &Plan, service: Ipv4Addr, load: Load) -> Value {
    let range = plan.network.service_subnet;
    let arguments = [
        format!("-dns={}:53", service_address(range, 10)),
        format!("-name={NAME}.{}", plan.network.domain()),
        format!("-api={}:443", service_address(range, 1)),
        format!("-service={service}:80"),
        format!("-every={}ms", every(load).as_millis()),
        format!("-patience={}ms", GIVEN_UP.as_millis()),
    ];
    let labels = json!({"app": LABEL});
    json!({
        "apiVersion": "apps/v1",
        "kind": "DaemonSet",
        "metadata": {"name": LABEL},
        "spec": {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": {
            "terminationGracePeriodSeconds": 0,
            // Never evict the pod, whatever happens to its node.
            "tolerations": [{"operator": "Exists"}],
            "containers": [{
                "name": "probe",
                "image": IMAGE,
                "imagePullPolicy": "Never",
                "args": arguments,
                // Without a CPU request the pod gets a hundredth of a cluster component's share, and skips requests on
                // a busy node.
                "resources": {"requests": {"cpu": "100m"}},
            }],
        }}},
    })
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::process::{Command, Stdio};

    use regent_model::fixture::planned;

    use super::*;

    /// The log on a node that has returned still has the responses from before the fault.
    #[test]
    fn what_was_answered_before_shows_nothing() {
        let pods = tempfile::tempdir().unwrap();
        let container = pods.path().join("pod-1/probe");
        std::fs::create_dir_all(&container).unwrap();
        let mut log = std::fs::File::create(container.join("0.log")).unwrap();
        writeln!(log, "before").unwrap();
        let mut shown = Command::new("sh")
            .args(["-euc", PROBE_LOG.text, "sh"])
            .arg(pods.path().join("pod"))
            .arg(NEXT)
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        while shown.try_wait().unwrap().is_none() {
            writeln!(log, "next").unwrap();
            std::thread::sleep(Duration::from_millis(50));
        }
        let mut output = String::new();
        let mut stdout = shown.stdout.take().unwrap();
        stdout.read_to_string(&mut output).unwrap();
        assert!(
            output.starts_with("next\n") && !output.contains("before"),
            "{output}"
        );
    }

    /// The log is read after every request in it has ended.
    #[test]
    fn late_responses_do_not_count_as_settled() {
        let begun = Clock::start().wall().as_microsecond() - 10_000_000;
        let line = |of: Dependency, after_us: i64, took_us: i64, outcome: &str| {
            let at = (begun + after_us) * 1000;
            format!("now stdout F {} {at} {took_us} {outcome}\n", of.word())
        };
        let good = |took_us: i64, times: i64| -> String {
            let turns = (0..times).flat_map(|turn| Dependency::ALL.map(|of| (turn, of)));
            let lines = turns.map(|(turn, of)| line(of, turn * 100_000, took_us, "good"));
            lines.collect()
        };
        let check = |log: &str| settled(log, &"w1".parse().unwrap());
        assert_eq!(check(&good(2000, 5)), Ok(()));
        let late = check(&good(4_000_000, 5)).unwrap_err();
        assert_eq!(late, "cluster DNS: good after 4.0 s");
        let few = check(&good(2000, 4)).unwrap_err();
        assert_eq!(few, "cluster DNS: 4 of 5 responses");
        // This request started long before the others, and timed out among them.
        let hung = line(Dependency::PodService, -4_700_000, 5_000_000, "timeout");
        let hung = check(&(good(2000, 5) + &hung)).unwrap_err();
        assert_eq!(hung, "pod to Service: timeout after 5.0 s");
    }

    #[test]
    fn a_client_asks_what_its_cluster_has() {
        let plan = planned(|_| {});
        let clients = clients(&plan, Ipv4Addr::new(10, 96, 7, 7), Load::default());
        let arguments = &clients["spec"]["template"]["spec"]["containers"][0]["args"];
        assert_eq!(arguments[0], "-dns=10.96.0.10:53");
        assert_eq!(arguments[2], "-api=10.96.0.1:443");
        assert_eq!(arguments[3], "-service=10.96.7.7:80");
        assert_eq!(arguments[4], "-every=100ms");
    }
}
