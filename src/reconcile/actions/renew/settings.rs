//! The certificate settings in the cluster's kubeadm configuration. The plan does not have them, and `--config` hides them from kubeadm.

use std::time::Duration;

use regent_clients::kubernetes::{Kubernetes, retry};
use regent_infra::site::Site;
use serde_json::{Map, Value};

use crate::ReconcileError;
use crate::actions::kubeadm;
use crate::lookup::connect_api;

const KEYS: [&str; 2] = ["certificateValidityPeriod", "encryptionAlgorithm"];

/// How long a repair waits for the settings. A working API server answers in milliseconds.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// The lifetime and key type of new certificates.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Settings(Map<String, Value>);

impl Settings {
    /// Reads them from the `kubeadm-config` ConfigMap.
    pub(super) async fn read(api: &Kubernetes) -> Result<Self, ReconcileError> {
        let configuration = retry(|| api.cluster_configuration()).await?;
        Ok(Self::of(&configuration))
    }

    /// Falls back to the defaults if the API does not answer: expired or missing certificates may be the reason.
    pub(super) async fn read_or_default(site: &Site) -> Self {
        let read = async { connect_api(site).await?.cluster_configuration().await };
        match node_time::timeout(READ_TIMEOUT, read).await {
            Ok(Ok(configuration)) => Self::of(&configuration),
            Ok(Err(_)) | Err(_) => {
                site.events.note(
                    "cannot read kubeadm-config from the API: new certificates get kubeadm's default lifetime of one year",
                );
                Self::default()
            }
        }
    }

    fn of(configuration: &Value) -> Self {
        let set = KEYS.into_iter().filter_map(|key| {
            let value = configuration[key].as_str()?;
            (!value.is_empty()).then(|| (key.to_owned(), value.into()))
        });
        Self(set.collect())
    }

    /// Sets them in a kubeadm configuration file.
    pub(super) fn apply(&self, file: String) -> Result<String, ReconcileError> {
        if self.0.is_empty() {
            return Ok(file);
        }
        kubeadm::edit_config(&file, |document| {
            if document["kind"] == "ClusterConfiguration"
                && let Some(fields) = document.as_object_mut()
            {
                fields.extend(self.0.clone());
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use regent_model::config::yaml;
    use regent_model::fixture::planned;
    use serde_json::json;

    use super::*;
    use crate::actions::control_plane::random_secrets;

    #[test]
    fn only_the_certificate_settings_change() {
        let plan = planned(|_| {});
        let node = plan.control_plane().next().unwrap();
        let file =
            regent_model::plan::render::kubeadm::init(&plan, node, &random_secrets().unwrap())
                .unwrap();
        let values = |text: &str| {
            let documents = yaml::documents(text).unwrap().into_iter();
            Vec::from_iter(documents.map(|document| document.value))
        };
        let cluster = json!({
            "certificateValidityPeriod": "2160h0m0s", "encryptionAlgorithm": "RSA-3072", "clusterName": "other",
        });
        let mut expected = values(&file);
        for key in KEYS {
            expected[1][key] = cluster[key].clone();
        }
        let applied = Settings::of(&cluster).apply(file.clone()).unwrap();
        assert_eq!(values(&applied), expected);
        assert_eq!(
            Settings::of(&Value::Null).apply(file.clone()).unwrap(),
            file
        );
    }
}
