//! Rotates the Secret encryption key, as in "Rotate a decryption key" in the Kubernetes documentation. The API servers
//! reload the file instead of restarting.

use std::time::Duration;

use futures::future::try_join_all;
use regent_clients::etcd::KeyValue;
use regent_infra::site::Site;
use regent_model::event::chain;
use regent_model::name::NodeName;
use regent_model::plan::NodePlan;
use regent_model::plan::render::kubeadm::{SecretsKey, encryption_keys, encryption_with_new_key};
use regent_model::wait;
use serde::Serialize;

use crate::ReconcileError;
use crate::actions::control_plane::working_control_plane_node;
use crate::actions::encryption::{generate_key, keep, push};
use crate::lookup::{api_server, connect_api, read_text};
use crate::observe::read_etcd_prefix;
use crate::operations::rotate::{next, written};

/// API servers check the file once a minute (`EncryptionConfigFileChangePollDuration`).
const RELOAD_TIMEOUT: Duration = Duration::from_secs(150);

/// The pause between two checks for the reload.
const PAUSE: Duration = Duration::from_secs(1);

/// The result of a rotation of the Secret encryption key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Rotated {
    /// The number of the current key.
    pub key: u32,
    /// How many Secrets were rewritten.
    pub rewritten: usize,
}

/// Gives the API servers a new Secret encryption key, rewrites all Secrets with it, and removes the old key. An
/// interrupted rotation resumes, and every API server can read every Secret throughout.
///
/// # Errors
/// When Secrets are not encrypted, or a control-plane node does not answer: it would not know the new key.
pub async fn rotate_secrets_key(site: &Site) -> Result<Rotated, ReconcileError> {
    if site.plan.secrets().is_none() {
        return Err(ReconcileError::refused(
            "Secrets are not encrypted in this cluster",
            "set `encryption: {secrets: secretbox}` in cluster.yaml and run `regent up` to encrypt them",
        ));
    }
    let (mut begun, mut rewritten) = (false, 0);
    loop {
        let nodes = || site.plan.control_plane();
        let files = try_join_all(nodes().map(|node| read(site, node))).await?;
        try_join_all(nodes().map(|node| loaded(site, node))).await?;
        let numbers = |keys: &Vec<SecretsKey>| keys.iter().map(SecretsKey::number).collect();
        let orders: Vec<Vec<u32>> = files.iter().map(numbers).collect();
        let next = next(
            &orders,
            "Secret encryption keys",
            &site.plan.layout.secrets_key(),
        )?;
        if begun && orders.iter().all(|order| order.len() == 1) {
            let key = next[0];
            return Ok(Rotated { key, rewritten });
        }
        begun = true;
        if next.len() == 1 && orders.iter().all(|order| order.len() > 1) {
            let api = connect_api(site).await?;
            rewritten = api.rewrite_secrets().await?;
            check_encrypted_with(site, next[0]).await?;
        }
        let keys: Result<Vec<_>, _> = next
            .into_iter()
            .map(|key| find_or_generate_key(&files, key))
            .collect();
        let keys = keys?;
        try_join_all(nodes().map(|node| keep(site, node, &keys))).await?;
        let names: Vec<_> = keys.iter().map(SecretsKey::name).collect();
        site.events.note(format!(
            "giving the API servers {}; the first encrypts Secrets. API servers reload their keys once a minute",
            names.join(", ")
        ));
    }
}

/// Encrypts the Secrets of a cluster whose API servers can read encrypted Secrets but do not write them yet. This is
/// how a cluster gets its first key. Returns whether there was anything to do.
pub(crate) async fn seal(site: &Site) -> Result<bool, ReconcileError> {
    let mut nodes = site.plan.control_plane();
    let Some(node) = nodes.next().filter(|node| !node.secrets.is_none()) else {
        return Ok(false);
    };
    let left = read(site, node)
        .await?
        .iter()
        .any(SecretsKey::is_unencrypted);
    if left {
        rotate_secrets_key(site).await?;
    }
    Ok(left)
}

/// Replaces any existing keys and ciphers with one new key, and returns the number of Secrets. Only for a cluster that
/// is not in use yet: until all API servers have the key, one may write what another cannot read.
pub(crate) async fn reencrypt(site: &Site) -> Result<usize, ReconcileError> {
    let (nodes, any) = (
        || site.plan.control_plane(),
        working_control_plane_node(site).await?,
    );
    let (text, old) = file(site, &any).await?;
    let last = old.iter().map(SecretsKey::number).max().unwrap_or(0);
    let key = generate_key(last.saturating_add(1))?;
    let [both, alone] = encryption_with_new_key(&text, site.plan.secrets(), &key)?;
    try_join_all(nodes().map(|node| push(site, node, both.clone().into()))).await?;
    try_join_all(nodes().map(|node| loaded(site, node))).await?;
    let api = connect_api(site).await?;
    let rewritten = api.rewrite_secrets().await?;
    check_encrypted_with(site, key.number()).await?;
    try_join_all(nodes().map(|node| push(site, node, alone.clone().into()))).await?;
    Ok(rewritten)
}

/// The key with this number, generated if no node has it.
fn find_or_generate_key(
    files: &[Vec<SecretsKey>],
    number: u32,
) -> Result<SecretsKey, ReconcileError> {
    let mut keys = files.iter().flatten();
    let key = keys.find(|key| key.number() == number);
    key.map_or_else(|| generate_key(number), |key| Ok(key.clone()))
}

/// The keys that a control-plane node has.
async fn read(site: &Site, node: &NodePlan) -> Result<Vec<SecretsKey>, ReconcileError> {
    Ok(file(site, &node.name).await?.1)
}

/// The text of a node's encryption configuration, and its keys.
async fn file(site: &Site, node: &NodeName) -> Result<(String, Vec<SecretsKey>), ReconcileError> {
    let path = site.plan.layout.secrets_key();
    let text = read_text(site, node, &path).await?;
    match encryption_keys(&text) {
        Ok(keys) => Ok((text, keys)),
        Err(error) => Err(ReconcileError::Mismatch(format!(
            "{node}: {path}: {}",
            chain(&error)
        ))),
    }
}

/// Waits until a node's API server has loaded the keys on its disk.
async fn loaded(site: &Site, node: &NodePlan) -> Result<(), ReconcileError> {
    let written = written(site, node, &site.plan.layout.secrets_key()).await?;
    let api = api_server(site, node).await?;
    let loaded = wait::until(RELOAD_TIMEOUT, PAUSE, async || {
        match api.has_secrets_keys_since().await {
            Ok(since) if since >= written => Ok(()),
            Ok(_) => Err("it still uses the previous keys".to_owned()),
            Err(error) => Err(chain(&error)),
        }
    });
    loaded.await.map_err(|late| {
        ReconcileError::Mismatch(format!(
            "{}: the API server did not load its Secret encryption keys within {} s: {}",
            node.name,
            RELOAD_TIMEOUT.as_secs(),
            late.last
        ))
    })
}

/// Checks that every Secret in etcd is encrypted with this key, before the old key is removed.
async fn check_encrypted_with(site: &Site, key: u32) -> Result<(), ReconcileError> {
    let secrets =
        read_etcd_prefix(site, &format!("{}/secrets", site.plan.etcd_prefix()), 0).await?;
    let by = format!("k8s:enc:{}:v1:key{key}:", site.plan.secrets());
    let other = |secret: &&KeyValue| !secret.value.starts_with(by.as_bytes());
    match secrets.iter().filter(other).count() {
        0 => Ok(()),
        others => Err(ReconcileError::Mismatch(format!(
            "{others} of {} Secrets in etcd are not encrypted with key{key}, so the old key is kept",
            secrets.len()
        ))),
    }
}
