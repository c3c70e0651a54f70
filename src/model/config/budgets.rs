//! The `budgets` section: limits on what `regent verify` measures.

use std::str::FromStr;

use serde::Deserialize;
use serde_json::{Value, json};

use super::KubernetesVersion;
use super::choice::{PodFailover, Tuning};
use super::diagnostic::ValueError;
use super::reader::Positions;
use super::rule::{Spelling, optional_word, serde_as_text, word};
use super::section::{Key, Section, section};
use super::service_budgets::{ServiceBudgets, optional_count, service_budgets};
use super::units::Limit;

section! {
    /// Limits for `regent verify`: exceeding one makes the verdict `fail`. `docs/failure-model.md` defines outage and
    /// longest gap.
    ///
    /// The defaults depend on the tuning. Those of `fast` and `fastest` are what regent promises for its own settings. Those of
    /// `kubeadm-docs` are generous: with default timers, pods leave a lost node after a toleration of five minutes and
    /// a grace period of 40 to 50 s.
    ///
    /// A write that a follower forwarded to a lost leader hangs until etcd's request timeout, measured at 7.3 to 8.6 s
    /// after the fault. A request that hangs until a client's usual 10 s timeout got no answer at all.
    ///
    /// An API server can take 30 s longer to start than its node: it reads the 146 default roles and bindings one by
    /// one, and gives up after that time (`pkg/registry/rbac/rest/storage_rbac.go`).
    #[derive(Copy, Deserialize)]
    Budgets::of(tuning: Tuning) {
        /// Outage of new TLS connections.
        new_connection_outage "newConnectionOutage": Limit = by(tuning, 2, 15), word();
        /// Outage of the reused connection.
        reused_connection_outage "reusedConnectionOutage": Limit = by(tuning, 2, 20), word();
        /// Outage of linearizable reads.
        read_outage "readOutage": Limit = by(tuning, 3, 20), word();
        /// Outage of writes.
        write_outage "writeOutage": Limit = by(tuning, 3, 20), word();
        /// Longest gap between the events of a watch.
        watch_gap "watchGap": Limit = by(tuning, 5, 30), word();
        /// Longest time that any single request may hang, even if other requests succeed.
        hanging_requests "hangingRequests": Limit = by(tuning, 9, 15), word();
        /// Longest gap between successful cluster DNS lookups, from a pod on an unaffected node.
        cluster_dns_silence "clusterDnsSilence": Limit = by(tuning, 3, 5), word();
        /// Highest share of failed or slow DNS lookups from such a pod in any 30 s, `10%` by default. Before Kubernetes
        /// 1.34, a lost node's CoreDNS keeps its share of lookups on servers, so `init` and `adopt` write `60%` there.
        cluster_dns_failures "clusterDnsFailures": FailureShare = FailureShare::default(), word(), omit "FailureShare::is_default";
        /// Longest gap between successful requests to the `kubernetes` Service, from such a pod.
        kubernetes_service_silence "kubernetesServiceSilence": Limit = by(tuning, 3, 10), word();
        /// Longest gap between successful requests to a Service with pods on every node, from such a pod.
        pod_service_silence "podServiceSilence": Limit = by(tuning, 3, 10), word();
        /// Time from the loss of a worker until its pods are Ready on other nodes.
        pods_elsewhere "podsElsewhere": Limit = by(tuning, 40, 360), word();
        /// Time from the restart of a killed node until it is Ready.
        node_ready "nodeReady": Limit = by(tuning, 30, 60), word();
        /// Time from the restart of a killed node until its API server, etcd member and load balancer serve requests.
        node_serving "nodeServing": Limit = by(tuning, 60, 90), word();
        /// Total time without a reachable endpoint, for each Service outside the system namespaces. See
        /// `docs/reference/workload-impact.md`.
        service_outage "serviceOutage": Option<Limit> = None, optional_word(), omit "Option::is_none",
            absent "no limit, except for a `pod:` target";
        /// The same limit for single Services, by `NAMESPACE/NAME`. It overrides `serviceOutage`.
        services "services": ServiceBudgets = ServiceBudgets::default(), service_budgets(), omit "ServiceBudgets::is_empty";
        /// Total time in which a Lease outside the system namespaces may be expired or released.
        lease_unheld "leaseUnheld": Option<Limit> = None, optional_word(), omit "Option::is_none",
            absent "no limit";
        /// Number of container restarts outside the system namespaces, except those that the loss of the container's own
        /// node explains.
        container_restarts "containerRestarts": Option<u16> = None, optional_count(), omit "Option::is_none",
            absent "no limit";
        /// Longest time that an acknowledged write may be missing from a client-go informer whose API server was not hit.
        /// Where pods use their node's proxy, this limit and the next are `3s` for a fault, and the one after is `0s`.
        informer_staleness "informerStaleness": Option<Limit> = None, optional_word(), omit "Option::is_none",
            absent "`3s` with proxies";
        /// The same for an informer whose API server was hit. client-go takes up to 45 s to drop a silent connection.
        informer_failover "informerFailover": Option<Limit> = None, optional_word(), omit "Option::is_none",
            absent "`3s` with proxies";
        /// Longest time that a client-go controller with a standby and a 15 s Lease may be without a leader.
        time_without_leader "timeWithoutLeader": Option<Limit> = None, optional_word(), omit "Option::is_none",
            absent "`0s` with proxies";
    }
}

/// Selects the default for a tuning, in seconds.
fn by(tuning: Tuning, fast: u64, kubeadm_docs: u64) -> Limit {
    Limit::seconds(match tuning {
        Tuning::Fast | Tuning::Fastest => fast,
        Tuning::KubeadmDocs => kubeadm_docs,
    })
}

impl Budgets {
    /// Returns the defaults for a cluster with these timers.
    pub fn of_timers(tuning: Tuning, pods: PodFailover) -> Self {
        let defaults = match pods {
            PodFailover::Fast => Self::of(Tuning::Fast),
            PodFailover::Stock => Self::of(Tuning::KubeadmDocs),
        };
        Self {
            cluster_dns_silence: defaults.cluster_dns_silence,
            pod_service_silence: defaults.pod_service_silence,
            pods_elsewhere: defaults.pods_elsewhere,
            node_ready: defaults.node_ready,
            node_serving: defaults.node_serving,
            ..Self::of(tuning)
        }
    }

    /// Whether a budget limits a measurement of the client-go probe.
    pub fn needs_client_go(self) -> bool {
        let informers = self.informer_staleness.or(self.informer_failover);
        informers.or(self.time_without_leader).is_some()
    }

    /// Returns these budgets with `file`'s value for each key that the file has.
    pub(super) fn overridden(self, file: Self, at: &Positions) -> Self {
        let [mut values, given] = [self, file].map(|it| json!(it));
        for (key, value) in given.as_object().into_iter().flatten() {
            if at.of(&format!("budgets.{key}")).is_some() {
                values[key] = value.clone();
            }
        }
        serde_json::from_value(values).unwrap_or(file)
    }

    /// Returns each key that has a time limit, with that limit, in declaration order.
    pub(crate) fn limits(self) -> impl Iterator<Item = (&'static str, String)> {
        let values = json!(self);
        let limit = move |key: &Key| Some((key.name, values[key.name].as_str()?.to_owned()));
        Self::KEYS.iter().filter_map(limit)
    }
}

/// The share of requests that may fail, in percent. The default is that of DNS lookups.
#[derive(Debug, Clone, Copy, PartialEq, Eq, derive_more::Display)]
#[display("{_0}%")]
pub struct FailureShare(u8);

impl FailureShare {
    /// The limit of an ordinary Service, whose dead backend keeps its share until its node is NotReady.
    pub const ORDINARY_SERVICE: Self = Self(60);

    /// The limit of the `kubernetes` Service, where pods reach it through their node's proxy.
    pub const THROUGH_PROXY: Self = Self(2);

    /// The `budgets` section that a cluster on servers needs. Before 1.34 a Service cannot prefer a pod's own node, so a
    /// lost node's CoreDNS keeps its share of lookups.
    pub fn budgets_on_servers(version: KubernetesVersion) -> Option<Value> {
        (version.minor < 34).then(|| json!({ "clusterDnsFailures": Self::ORDINARY_SERVICE }))
    }

    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// The share, from 0 to 1.
    pub fn share(self) -> f64 {
        f64::from(self.0) / 100.0
    }
}

impl Default for FailureShare {
    fn default() -> Self {
        Self(10)
    }
}

impl FromStr for FailureShare {
    type Err = ValueError;
    fn from_str(text: &str) -> Result<Self, ValueError> {
        match text.strip_suffix('%').map(|it| it.trim_end().parse()) {
            Some(Ok(percent @ 0..=100)) => Ok(Self(percent)),
            _ => Err(ValueError::new(format!("`{text}` is not a percentage"))
                .hint("write a whole number from `0%` to `100%`")),
        }
    }
}

impl Spelling for FailureShare {
    fn schema() -> Value {
        json!({"type": "string", "pattern": "^[0-9]{1,3} ?%$", "examples": ["60%"]})
    }
}

serde_as_text!(FailureShare, "a percentage");
