//! The use case of `regent probe`: measure the API outage of any cluster, for a fixed time or during a command.

use std::collections::BTreeMap;
use std::time::Duration;

use regent_clients::kubernetes::Access;
use regent_verify::{self as verify, Probed, Watched};

use super::Session;
use super::verify::VerificationError;

/// Probes the cluster. `labels` go on every object that the probes create.
pub fn run(
    session: &Session<'_>,
    cluster: Access<'_>,
    watched: &Watched,
    budget: Duration,
    labels: BTreeMap<String, String>,
) -> Result<Probed, VerificationError> {
    let endpoint = session.wait("no probe had started", cluster.endpoint_for_load())??;
    let endpoint = endpoint.with_labels(labels);
    let probed = verify::probe(
        &endpoint,
        watched,
        budget,
        &session.events,
        &session.interrupt,
    );
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    Ok(runtime.enable_all().build()?.block_on(probed)?)
}
