//! The `budgets` section: limits on what `regent verify` measures.

use serde::Deserialize;

use super::choice::Tuning;
use super::rule::word;
use super::section::{Key, Section, section};
use super::units::Limit;

section! {
    /// Limits for `regent verify`: exceeding one makes the verdict `fail`. `docs/failure-model.md` defines outage and
    /// longest gap.
    ///
    /// The defaults depend on the tuning. Those of `fast` are what regent promises for its own settings. Those of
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
    }
}

/// Selects the default for a tuning, in seconds.
fn by(tuning: Tuning, fast: u64, kubeadm_docs: u64) -> Limit {
    Limit::seconds(match tuning {
        Tuning::Fast => fast,
        Tuning::KubeadmDocs => kubeadm_docs,
    })
}

impl Budgets {
    /// Returns each key with its limit, in declaration order.
    pub(crate) fn limits(self) -> impl Iterator<Item = (&'static str, String)> {
        let values = serde_json::to_value(self).unwrap_or_default();
        let text = move |key: &Key| values[key.name].as_str().unwrap_or_default().to_owned();
        Self::KEYS.iter().map(move |key| (key.name, text(key)))
    }
}
