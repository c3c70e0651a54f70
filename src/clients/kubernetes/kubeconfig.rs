//! Checks a kubeconfig file: whether it is complete, and which CA it trusts.

use std::net::SocketAddrV4;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use camino::Utf8Path;
use jiff::Timestamp;
use kube::config::{AuthInfo, Cluster, Kubeconfig, KubeconfigError};
use regent_model::certificate;
use regent_model::config::yaml;
use serde_json::{Map, Value, json};

/// Reads the text of a kubeconfig. An error repeats none of it: it may hold a key.
pub(super) fn parse(text: &str) -> Result<Kubeconfig, KubeconfigError> {
    Kubeconfig::from_yaml(text).map_err(without_lines)
}

/// Removes the file's content from one of kube's parse errors.
pub(super) fn without_lines(error: KubeconfigError) -> KubeconfigError {
    match error {
        KubeconfigError::Parse(error) => {
            KubeconfigError::Parse(Box::new(yaml::without_lines(*error)))
        }
        other => other,
    }
}

/// Reduces a kubeconfig to its servers, contexts and embedded certificates. It may come from a compromised node, and
/// other settings can make a client run programs or read files. The key comes last, so that a truncated file lacks it.
pub(super) fn plain(file: &Kubeconfig) -> serde_json::Result<Value> {
    let file = serde_json::to_value(file)?;
    let all = |list: &str, what: &str, keys: &[&str]| -> Value {
        let named = file[list].as_array().into_iter().flatten();
        let named = named.map(|one| {
            let kept = |key: &&str| Some(((*key).to_owned(), one[what].get(*key)?.clone()));
            let kept: Map<String, Value> = keys.iter().filter_map(kept).collect();
            json!({ "name": one["name"], what: kept })
        });
        named.collect()
    };
    let cluster = ["certificate-authority-data", "server", "tls-server-name"];
    let user = ["client-certificate-data", "client-key-data"];
    Ok(json!({
        "apiVersion": "v1",
        "clusters": all("clusters", "cluster", &cluster),
        "contexts": all("contexts", "context", &["cluster", "namespace", "user"]),
        "current-context": file["current-context"],
        "kind": "Config",
        "users": all("users", "user", &user),
    }))
}

/// Returns the fingerprint of a kubeconfig's CA, if its server is `endpoint` and its client certificate is valid now.
/// Otherwise says why it cannot be used.
pub fn check_kubeconfig(path: &Utf8Path, endpoint: SocketAddrV4) -> Result<String, String> {
    let (_, cluster, user) = read(path)?;
    if cluster.server != Some(format!("https://{endpoint}")) {
        return Err(format!("its server is not {endpoint}"));
    }
    if has_expired(&user) {
        return Err("its client certificate has expired or is invalid".to_owned());
    }
    let ca = authority_of(&cluster)?;
    certificate::fingerprint(&ca).ok_or_else(|| "its CA certificate is invalid".to_owned())
}

/// Returns the text of a complete kubeconfig, whatever its server, or says what is missing. Given a file without a
/// cluster, kubectl would connect to localhost.
pub fn read_complete_kubeconfig(path: &Utf8Path) -> Result<String, String> {
    read(path).map(|(text, ..)| text)
}

fn read(path: &Utf8Path) -> Result<(String, Cluster, AuthInfo), String> {
    let text = regent_model::text::read_to_string(path).map_err(|error| error.to_string())?;
    let file = parse(&text).map_err(|error| error.to_string())?;
    let (cluster, user) = first_entries(file);
    let cluster = cluster.ok_or("it names no cluster")?;
    authority_of(&cluster)?;
    match user {
        Some(user) if has_key(&user) => Ok((text, cluster, user)),
        _ => Err("its client certificate or key is missing or damaged".to_owned()),
    }
}

/// True if the user has the key of its certificate. The key comes last in a kubeconfig, so this detects truncation.
fn has_key(user: &AuthInfo) -> bool {
    client_credentials(user).is_some_and(|(own, key)| certificate::is_key_of(&key, &own))
}

/// A kubeconfig's first cluster and first user.
pub(super) fn first_entries(file: Kubeconfig) -> (Option<Cluster>, Option<AuthInfo>) {
    let cluster = file
        .clusters
        .into_iter()
        .next()
        .and_then(|named| named.cluster);
    let user = file
        .auth_infos
        .into_iter()
        .next()
        .and_then(|named| named.auth_info);
    (cluster, user)
}

/// A user's certificate and key (PEM).
pub(super) fn client_credentials(user: &AuthInfo) -> Option<(Vec<u8>, Vec<u8>)> {
    // kube exposes the key only through serialization.
    let user = serde_json::to_value(user).ok()?;
    let pem = |name: &str| STANDARD.decode(user[name].as_str()?.trim()).ok();
    pem("client-certificate-data").zip(pem("client-key-data"))
}

/// The CA certificate that a kubeconfig file trusts, by its fingerprint, whatever else is wrong with the file.
pub fn trusted_ca(path: &Utf8Path) -> Option<String> {
    certificate::fingerprint(&authority(path)?)
}

/// The CA certificate (PEM) that a kubeconfig file trusts.
pub fn authority(path: &Utf8Path) -> Option<Vec<u8>> {
    let text = regent_model::text::read_to_string(path).ok()?;
    let file = Kubeconfig::from_yaml(&text).ok()?;
    let cluster = file.clusters.into_iter().next()?.cluster?;
    authority_of(&cluster).ok()
}

/// The CA certificate (PEM) of a kubeconfig's cluster.
pub(super) fn authority_of(cluster: &Cluster) -> Result<Vec<u8>, String> {
    let data = cluster.certificate_authority_data.as_deref();
    STANDARD
        .decode(data.ok_or("it has no CA certificate")?.trim())
        .map_err(|error| format!("its CA certificate is invalid: {error}"))
}

/// True if a kubeconfig's client certificate has expired or is invalid.
pub fn client_certificate_has_expired(kubeconfig: &[u8]) -> bool {
    let user = || {
        let file = Kubeconfig::from_yaml(std::str::from_utf8(kubeconfig).ok()?).ok()?;
        file.auth_infos.into_iter().next()?.auth_info
    };
    user().is_none_or(|user| has_expired(&user))
}

/// The fingerprint of a complete kubeconfig's CA, and when its client certificate expires.
pub fn ca_and_expiry(kubeconfig: &str) -> Option<(String, Timestamp)> {
    let (cluster, user) = first_entries(parse(kubeconfig).ok()?);
    let ca = certificate::fingerprint(&authority_of(&cluster?).ok()?)?;
    Some((ca, expiry(&user.filter(has_key)?)?))
}

fn expiry(user: &AuthInfo) -> Option<Timestamp> {
    let data = user.client_certificate_data.as_deref()?;
    certificate::end(&STANDARD.decode(data.trim()).ok()?)
}

/// True if a user's client certificate has expired or is invalid.
fn has_expired(user: &AuthInfo) -> bool {
    expiry(user).is_none_or(|ends| ends <= Timestamp::now())
}

#[cfg(test)]
mod tests {
    use regent_testing::authority::Authority;
    use regent_testing::{TempDir, assert_lacks};

    use super::*;

    /// A truncated file must count as unusable, or `up` would keep it and fail every time.
    #[test]
    fn a_kubeconfig_that_is_truncated_anywhere_is_unusable() {
        let scratch = TempDir::new();
        let path = scratch.join("config");
        let authority = Authority::new();
        let (one, other) = (
            authority.leaf(Vec::new(), None),
            authority.leaf(Vec::new(), None),
        );
        let text = authority.kubeconfig("198.18.0.10:6443", &one);
        let examined = |text: &str| {
            std::fs::write(&path, text).unwrap();
            let endpoint = "198.18.0.10:6443".parse().unwrap();
            (
                check_kubeconfig(&path, endpoint).is_ok(),
                read_complete_kubeconfig(&path).is_ok(),
            )
        };
        assert_eq!(examined(&text), (true, true));
        // Only the final newline may be missing.
        for cut in (0..text.len() - 1).step_by(97).chain([text.len() - 9]) {
            assert_eq!(examined(&text[..cut]), (false, false), "{cut}");
        }
        let key = |leaf: &str| leaf.lines().last().unwrap().to_owned();
        let others = key(&authority.kubeconfig("198.18.0.10:6443", &other));
        let swapped = text.replace(&key(&text), &others);
        assert_eq!(examined(&swapped), (false, false));
        // The error does not quote the key.
        let spoilt = format!("{text}- name: [\n");
        std::fs::write(&path, &spoilt).unwrap();
        let error = read_complete_kubeconfig(&path).unwrap_err();
        assert_lacks(&error, &key(&text)[30..60]);
        // A file with another server is still complete.
        assert_eq!(
            examined(&text.replace("198.18.0.10", "198.18.0.11")),
            (false, true)
        );
    }
}
