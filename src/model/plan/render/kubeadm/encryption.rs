//! The API servers' encryption configuration for Secrets (`apiserver.config.k8s.io/v1`).

use std::collections::BTreeMap;
use std::io;

use base64::Engine as _;
use serde::{Deserialize, Serialize};

use super::secrets::bytes;
use crate::config::SecretsCipher;
use crate::config::yaml;

/// Its path on a control-plane node. kubeadm mounts this directory into API servers, and empties it on reset.
pub const SECRETS_KEY: &str = "/etc/kubernetes/pki/secrets.key";

/// Kubernetes' name for the provider that encrypts nothing.
const PLAIN: &str = "identity";

const SECRETS: &str = "secrets";

/// An encryption key, named `key1`, `key2` and so on from oldest to newest. `Debug` hides the secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, derive_more::Debug)]
#[debug("SecretsKey({name})")]
pub struct SecretsKey {
    name: String,
    secret: String,
}

impl SecretsKey {
    /// Draws a key from a source of random bytes.
    ///
    /// # Errors
    /// When that cannot be read.
    pub fn draw(number: u32, random: &mut impl io::Read) -> io::Result<Self> {
        Ok(Self {
            name: format!("key{number}"),
            secret: base64::engine::general_purpose::STANDARD.encode(bytes(random)?),
        })
    }

    /// Returns the `identity` provider as a key, so that enabling encryption works like any key rotation.
    pub fn plain() -> Self {
        Self {
            name: PLAIN.to_owned(),
            secret: String::new(),
        }
    }

    /// Whether this is the `identity` provider.
    pub fn is_unencrypted(&self) -> bool {
        self.name == PLAIN
    }

    /// Its name in the file.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the key's number, or 0 for `identity` and for keys that regent did not generate.
    pub fn number(&self) -> u32 {
        let number = self.name.strip_prefix("key");
        number.and_then(|number| number.parse().ok()).unwrap_or(0)
    }
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct EncryptionConfiguration {
    api_version: String,
    kind: String,
    resources: Vec<Resource>,
}

#[derive(Serialize, Deserialize)]
struct Resource {
    resources: Vec<String>,
    providers: Vec<BTreeMap<String, Provider>>,
}

#[derive(Clone, Serialize, Deserialize)]
struct Provider {
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    keys: Vec<SecretsKey>,
}

fn provider(name: impl ToString, keys: &[SecretsKey]) -> BTreeMap<String, Provider> {
    let keys = keys.to_vec();
    BTreeMap::from([(name.to_string(), Provider { keys })])
}

/// Writes the configuration of an API server that encrypts Secrets with the first of these keys, and reads them with any.
///
/// # Errors
/// None that a caller could cause.
pub fn encryption(cipher: SecretsCipher, keys: &[SecretsKey]) -> Result<String, yaml::Error> {
    let providers = keys.chunk_by(|one, next| !one.is_unencrypted() && !next.is_unencrypted());
    let providers = providers.map(|keys| match keys {
        [key] if key.is_unencrypted() => provider(PLAIN, &[]),
        keys => provider(cipher, keys),
    });
    yaml::to_string(&EncryptionConfiguration {
        api_version: "apiserver.config.k8s.io/v1".to_owned(),
        kind: "EncryptionConfiguration".to_owned(),
        resources: vec![Resource {
            resources: vec![SECRETS.to_owned()],
            providers: providers.collect(),
        }],
    })
}

/// Returns the two configurations that move any existing configuration to a new Secrets key. The first writes with the
/// new key and also reads with the old ones. The second keeps the old keys only for other resources. An API server
/// combines the providers of all entries that name a resource, and uses a wildcard only if none does
/// (`transformerFromOverrides`).
///
/// # Errors
/// When the text is not an encryption configuration.
pub fn encryption_with_new_key(
    text: &str,
    cipher: SecretsCipher,
    key: &SecretsKey,
) -> Result<[String; 2], yaml::Error> {
    let mut read: EncryptionConfiguration = yaml::from_str(text)?;
    let of = |name: &str| {
        let entries = read.resources.iter();
        let naming = entries.filter(|entry| entry.resources.iter().any(|one| one == name));
        let all: Vec<_> = naming.flat_map(|entry| entry.providers.clone()).collect();
        (!all.is_empty()).then_some(all)
    };
    let old = [SECRETS, "*.", "*.*"].into_iter().find_map(of);
    let mut providers = old.unwrap_or_else(|| vec![provider(PLAIN, &[])]);
    providers.insert(0, provider(cipher, std::slice::from_ref(key)));
    for entry in &mut read.resources {
        entry.resources.retain(|name| name != SECRETS);
    }
    read.resources.retain(|entry| !entry.resources.is_empty());
    let resources = vec![SECRETS.to_owned()];
    read.resources.insert(
        0,
        Resource {
            resources,
            providers,
        },
    );
    let both = yaml::to_string(&read)?;
    read.resources[0].providers.truncate(1);
    Ok([both, yaml::to_string(&read)?])
}

/// Reads the keys of what [`encryption`] wrote, in their order.
///
/// # Errors
/// When it is something else.
pub fn encryption_keys(text: &str) -> Result<Vec<SecretsKey>, yaml::Error> {
    let read: EncryptionConfiguration = yaml::from_str(text)?;
    let resources = read.resources.into_iter();
    let providers = resources.flat_map(|resource| resource.providers);
    let keys = providers
        .flatten()
        .flat_map(|(name, provider)| match name == PLAIN {
            true => vec![SecretsKey::plain()],
            false => provider.keys,
        });
    Ok(keys.collect())
}

#[cfg(test)]
mod tests {
    use regent_testing::{assert_contains, assert_lacks};

    use super::*;

    #[test]
    fn keys_round_trip() {
        let draw = |number| SecretsKey::draw(number, &mut io::repeat(7)).unwrap();
        let keys = [draw(12), draw(11)];
        let text = encryption(SecretsCipher::Secretbox, &keys).unwrap();
        let _settings = regent_testing::snapshots_in("snapshots");
        insta::assert_snapshot!("secrets_key", text);
        assert_eq!(encryption_keys(&text).unwrap(), keys);
        let plain = [SecretsKey::plain(), draw(1)];
        let text = encryption(SecretsCipher::Secretbox, &plain).unwrap();
        assert_contains(&text, "- identity: {}\n");
        assert_contains(&text, "- secretbox:\n");
        assert_eq!(encryption_keys(&text).unwrap(), plain);
        assert_eq!(
            (keys[0].number(), format!("{:?}", keys[0])),
            (12, "SecretsKey(key12)".to_owned())
        );
        assert!(encryption_keys("kind: Secret").is_err());
    }

    #[test]
    fn existing_keys_remain_only_for_other_resources() {
        let key = SecretsKey::draw(2, &mut io::repeat(7)).unwrap();
        let anew = |resources| {
            let providers = "[{aesgcm: {keys: [{name: own, secret: c2VjcmV0}]}}, {identity: {}}]";
            let text = format!(
                "apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration\nresources: [{{resources: [{resources}], providers: {providers}}}]"
            );
            encryption_with_new_key(&text, SecretsCipher::Aescbc, &key).unwrap()
        };
        let own = encryption(SecretsCipher::Aescbc, std::slice::from_ref(&key)).unwrap();
        let [both, alone] = anew("secrets");
        assert!(both.starts_with(&own) && both.contains("aesgcm"), "{both}");
        assert_eq!(alone, own);
        assert!(anew("'*.*'")[0].starts_with(&both));
        let [_, alone] = anew("secrets, configmaps");
        let rest = alone.strip_prefix(&own).unwrap();
        assert_contains(rest, "c2VjcmV0");
        assert_lacks(rest, SECRETS);
    }
}
