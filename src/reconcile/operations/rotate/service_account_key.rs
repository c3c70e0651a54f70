//! Rotates the key that signs service account tokens. API servers verify with several keys and sign with the first
//! (`--service-account-key-file`, `--service-account-signing-key-file`). They read the files only at startup, so they
//! restart one at a time.

use futures::future::try_join_all;
use jiff::{SignedDuration, Timestamp};
use regent_clients::kubernetes::Kubernetes;
use regent_infra::node::{ScriptFile, script_file};
use regent_infra::site::Site;
use regent_model::event::chain;
use regent_model::plan::NodePlan;
use regent_model::wait;
use serde::Serialize;

use super::restart::{PAUSE, RESTART_TIMEOUT, restart_if_stale};
use super::signing::{self, SigningKey};
use super::token_lifetime::{self, Lifetime};
use super::{next, written};
use crate::ReconcileError;
use crate::actions::control_plane::key_or_certificate;
use crate::lookup::{api_server, connect_api, read_text, run_script, session};

/// kubeadm's files for the private and the public keys, in the certificate directory.
const PRIVATE: &str = "sa.key";
const PUBLIC: &str = "sa.pub";

/// Added to the longest token lifetime, for clocks that differ and clients that refresh late.
const MARGIN: SignedDuration = SignedDuration::from_mins(10);

/// Its modification time is a moment at which the node's API server was signing with the keys in [`PRIVATE`].
const SIGNING: &str = "/var/lib/regent/signing-since";

/// The controller manager also reads the keys only at startup.
const ALSO_RESTARTED: &[&str] = &["kube-controller-manager"];

const RECORD_SIGNING: ScriptFile = script_file!("../../scripts/record-signing-start.sh");

/// Generates a key that matches `encryptionAlgorithm` in kubeadm's configuration.
const GENERATE_KEY: &str = "openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256";

/// The result of a rotation of the service account key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct SigningKeyRotation {
    /// The number of the key that signs now.
    pub key: u32,
    /// When the last token of the old key expires; none if that key is removed.
    pub old_until: Option<Timestamp>,
}

/// Gives the control plane a new key for service accounts' tokens. The old key stays valid for the longest token
/// lifetime in the cluster, and for at least 24 hours. A call after that removes it. A `token_lifetime` replaces
/// the longest one that is found in the cluster.
///
/// # Errors
/// When a control-plane node does not answer, or its API server does not come back.
pub async fn rotate_service_account_key(
    site: &Site,
    token_lifetime: Option<SignedDuration>,
) -> Result<SigningKeyRotation, ReconcileError> {
    let nodes: Vec<_> = site.plan.control_plane().collect();
    let (path, mut begun) = (site.plan.layout.pki(PRIVATE), false);
    loop {
        let files = try_join_all(nodes.iter().map(|node| read(site, node))).await?;
        for (node, keys) in nodes.iter().zip(&files) {
            // A restart with only the original key is not part of a rotation.
            begun |= restart_if_stale(site, node, &path, ALSO_RESTARTED).await?
                && keys.iter().any(|key| key.number > 1);
        }
        let numbers = |keys: &Vec<SigningKey>| keys.iter().map(|key| key.number).collect();
        let orders: Vec<Vec<u32>> = files.iter().map(numbers).collect();
        let next = next(&orders, "service account keys", &path)?;
        if begun && orders.iter().all(|order| order.len() == 1) {
            let (key, old_until) = (orders[0][0], None);
            return Ok(SigningKeyRotation { key, old_until });
        }
        begun = true;
        let mut keys = Vec::new();
        for number in next {
            let known = files.iter().flatten().find(|key| key.number == number);
            keys.push(match known {
                Some(key) => key.clone(),
                None => generate(site, nodes[0], number).await?,
            });
        }
        if let ([key], true) = (&keys[..], orders.iter().all(|order| order.len() > 1)) {
            let api = connect_api(site).await?;
            let lifetime = lifetime(site, &api, token_lifetime).await?;
            let old_until = needed_until(site, &nodes, lifetime.saturating_add(MARGIN)).await?;
            if old_until > Timestamp::now() {
                let (key, old_until) = (key.number, Some(old_until));
                return Ok(SigningKeyRotation { key, old_until });
            }
            reissue_secret_tokens(site, key).await?;
        }
        write_keys_to_nodes(site, &nodes, &keys).await?;
        let numbers: Vec<_> = keys
            .iter()
            .map(|key| format!("key{}", key.number))
            .collect();
        site.events.note(format!(
            "restarting the API servers one at a time with the service account keys {}; the first signs tokens",
            numbers.join(", ")
        ));
    }
}

/// Writes these keys to every node.
async fn write_keys_to_nodes(
    site: &Site,
    nodes: &[&NodePlan],
    keys: &[SigningKey],
) -> Result<(), ReconcileError> {
    let (private, public) = signing::files(keys)?;
    let files = [(PRIVATE, private), (PUBLIC, public)];
    let files = files.map(|(file, text)| {
        key_or_certificate(site.plan.layout.pki(file).into(), text.into_bytes())
    });
    for node in nodes {
        session(site, &node.name)?.push(&files).await?;
    }
    Ok(())
}

/// The keys that a control-plane node has.
async fn read(site: &Site, node: &NodePlan) -> Result<Vec<SigningKey>, ReconcileError> {
    let text = read_text(site, &node.name, &site.plan.layout.pki(PRIVATE)).await?;
    Ok(signing::keys(&text))
}

/// Generates a key on a node, of the same type as the cluster's other keys.
async fn generate(site: &Site, node: &NodePlan, number: u32) -> Result<SigningKey, ReconcileError> {
    let pem = run_script(site, &node.name, GENERATE_KEY).await?;
    Ok(SigningKey { number, pem })
}

/// The token lifetime to wait for: the user's, or else the longest in the cluster.
async fn lifetime(
    site: &Site,
    api: &Kubernetes,
    chosen: Option<SignedDuration>,
) -> Result<SignedDuration, ReconcileError> {
    let found = token_lifetime::longest(site, api).await;
    let Some(chosen) = chosen else {
        let Lifetime { duration, source } = found?;
        site.events.note(format!(
            "the longest token lifetime is {duration:#} ({source}); `--token-lifetime` overrides it"
        ));
        return Ok(duration);
    };
    if let Ok(Lifetime { duration, source }) = found
        && duration > chosen
    {
        site.events.warn(format!(
            "tokens may be valid for {duration:#} ({source}): those of the old key are rejected once it is removed"
        ));
    }
    Ok(chosen)
}

/// When the last token of the old key expires. Ages are measured by each node's own clock, which may differ from this
/// machine's.
async fn needed_until(
    site: &Site,
    nodes: &[&NodePlan],
    lifetime: SignedDuration,
) -> Result<Timestamp, ReconcileError> {
    let private = site.plan.layout.pki(PRIVATE);
    let ages = try_join_all(nodes.iter().map(async |node| {
        let session = session(site, &node.name)?;
        let started = api_server(site, node).await?.started().await?;
        let (second, exact) = (format!("{started:.0}"), format!("{started:.6}"));
        let record = RECORD_SIGNING.with_arguments([SIGNING, &private, &second, &exact]);
        session.script(record).run().await?;
        let signing = written(site, node, SIGNING).await?;
        let since = signing.max(written(site, node, &private).await?);
        let now = session.command(["date", "+%s"]).run().await?;
        Ok::<f64, ReconcileError>(now.trim().parse().unwrap_or(since) - since)
    }));
    let least = ages.await?.into_iter().fold(f64::MAX, f64::min);
    // Whole seconds fit.
    let left = lifetime.as_secs().saturating_sub(least as i64);
    let until = Timestamp::now().as_second().saturating_add(left);
    Ok(Timestamp::from_second(until).unwrap_or(Timestamp::MAX))
}

/// Reissues the non-expiring tokens in Secrets with this key.
async fn reissue_secret_tokens(site: &Site, key: &SigningKey) -> Result<(), ReconcileError> {
    let id = key.id()?;
    let api = connect_api(site).await?;
    let signed = wait::until(RESTART_TIMEOUT, PAUSE, async || {
        match api.renew_tokens_of_secrets(&id).await {
            Ok(0) => Ok(()),
            Ok(left) => Err(format!("{left} are left")),
            Err(error) => Err(chain(&error)),
        }
    });
    signed.await.map_err(|late| {
        ReconcileError::Mismatch(format!(
            "the tokens in Secrets were not reissued {late}; the old key is kept"
        ))
    })
}
