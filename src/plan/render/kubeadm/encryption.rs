//! What API servers encrypt Secrets with (`apiserver.config.k8s.io/v1`).

use std::collections::BTreeMap;
use std::fmt;
use std::io;

use base64::Engine as _;
use serde::{Deserialize, Serialize};

use super::secrets::bytes;
use crate::config::SecretsCipher;
use crate::config::yaml;

/// Where a control-plane node has it: kubeadm gives API servers this directory, and removes what is in it at a reset.
pub const SECRETS_KEY: &str = "/etc/kubernetes/pki/secrets.key";

/// Kubernetes' name for the provider that encrypts nothing.
const PLAIN: &str = "identity";

const SECRETS: &str = "secrets";

/// A key with its number, `key1` in the file: a newer one has a higher. `Debug` shows nothing else of it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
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

    /// None: Secrets stand in etcd as they are. Read and written like a key, so that a cluster comes to its first one as to any other.
    pub fn plain() -> Self {
        Self {
            name: PLAIN.to_owned(),
            secret: String::new(),
        }
    }

    /// Whether it is none.
    pub fn is_plain(&self) -> bool {
        self.name == PLAIN
    }

    /// Its name in the file.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Its number; 0 of none, and of one that regent has not drawn.
    pub fn number(&self) -> u32 {
        let number = self.name.strip_prefix("key");
        number.and_then(|number| number.parse().ok()).unwrap_or(0)
    }
}

impl fmt::Debug for SecretsKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SecretsKey({})", self.name)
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

/// Writes the configuration of an API server that encrypts Secrets with the first of these keys, and reads them with any.
///
/// # Errors
/// None that a caller could cause.
pub fn encryption(cipher: SecretsCipher, keys: &[SecretsKey]) -> Result<String, yaml::Error> {
    let providers = keys.chunk_by(|one, next| !one.is_plain() && !next.is_plain());
    let providers = providers.map(|keys| match keys {
        [key] if key.is_plain() => (PLAIN.to_owned(), Provider { keys: Vec::new() }),
        keys => (
            cipher.to_string(),
            Provider {
                keys: keys.to_vec(),
            },
        ),
    });
    yaml::to_string(&EncryptionConfiguration {
        api_version: "apiserver.config.k8s.io/v1".to_owned(),
        kind: "EncryptionConfiguration".to_owned(),
        resources: vec![Resource {
            resources: vec![SECRETS.to_owned()],
            providers: providers.map(|one| BTreeMap::from([one])).collect(),
        }],
    })
}

/// Leads from anybody's configuration to a new key for Secrets: the first writes by it and reads by the old ones too, the second has these only for other resources.
/// An API server takes the providers of all entries that name a resource, and those of a wildcard only where none does (`transformerFromOverrides`).
///
/// # Errors
/// When the text is no such configuration.
pub fn encryption_anew(
    text: &str,
    cipher: SecretsCipher,
    key: &SecretsKey,
) -> Result<[String; 2], yaml::Error> {
    let mut read: EncryptionConfiguration = yaml::from_str(text)?;
    let of = |name: &str| {
        let entries = read.resources.iter();
        let naming = entries.filter(|entry| entry.resources.iter().any(|one| one == name));
        Some(
            naming
                .flat_map(|entry| entry.providers.clone())
                .collect::<Vec<_>>(),
        )
        .filter(|all| !all.is_empty())
    };
    let provider = |name: String, keys| BTreeMap::from([(name, Provider { keys })]);
    let old = [SECRETS, "*.", "*.*"].into_iter().find_map(of);
    let mut providers = old.unwrap_or_else(|| vec![provider(PLAIN.to_owned(), Vec::new())]);
    providers.insert(0, provider(cipher.to_string(), vec![key.clone()]));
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
    use super::*;

    #[test]
    fn what_was_written_is_read() {
        let draw = |number| SecretsKey::draw(number, &mut io::repeat(7)).unwrap();
        let keys = [draw(12), draw(11)];
        let text = encryption(SecretsCipher::Secretbox, &keys).unwrap();
        insta::with_settings!({
            snapshot_path => concat!(env!("CARGO_MANIFEST_DIR"), "/snapshots"),
            prepend_module_to_snapshot => false,
            omit_expression => true,
        }, {
            insta::assert_snapshot!("secrets_key", text);
        });
        assert_eq!(encryption_keys(&text).unwrap(), keys);
        let plain = [SecretsKey::plain(), draw(1)];
        let text = encryption(SecretsCipher::Secretbox, &plain).unwrap();
        assert!(
            text.contains("- identity: {}\n") && text.contains("- secretbox:\n"),
            "{text}"
        );
        assert_eq!(encryption_keys(&text).unwrap(), plain);
        assert_eq!(
            (keys[0].number(), format!("{:?}", keys[0])),
            (12, "SecretsKey(key12)".to_owned())
        );
        assert!(encryption_keys("kind: Secret").is_err());
    }

    #[test]
    fn somebody_s_key_stays_only_for_what_is_no_secret() {
        let key = SecretsKey::draw(2, &mut io::repeat(7)).unwrap();
        let anew = |resources| {
            let providers = "[{aesgcm: {keys: [{name: own, secret: c2VjcmV0}]}}, {identity: {}}]";
            let text = format!(
                "apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration\nresources: [{{resources: [{resources}], providers: {providers}}}]"
            );
            encryption_anew(&text, SecretsCipher::Aescbc, &key).unwrap()
        };
        let own = encryption(SecretsCipher::Aescbc, std::slice::from_ref(&key)).unwrap();
        let [both, alone] = anew("secrets");
        assert!(both.starts_with(&own) && both.contains("aesgcm"), "{both}");
        assert_eq!(alone, own);
        assert!(anew("'*.*'")[0].starts_with(&both));
        let [_, alone] = anew("secrets, configmaps");
        let rest = alone.strip_prefix(&own).unwrap();
        assert!(
            rest.contains("c2VjcmV0") && !rest.contains(SECRETS),
            "{rest}"
        );
    }
}
