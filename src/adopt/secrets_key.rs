//! Checks an existing cluster's Secret encryption configuration. An API server without it cannot read Secrets, and
//! writes them unencrypted.

use regent_model::config::SECRETS_FLAG;
use serde_json::{Map, Value};

use super::Cluster;
use super::limits::{Limit, LimitKind, Operation};

impl Cluster {
    pub(super) fn kms_limit(&self) -> Option<Limit> {
        self.key.iter().any(|line| line == "kms").then(|| {
            Limit::new(
                &[Operation::JoinControlPlane],
                "its Secrets are encrypted by a KMS plugin, which regent cannot set up on a new node",
                "install the plugin on the new server, and pass `--skip-check peers`",
            )
            .of_kind(LimitKind::Skippable)
        })
    }

    /// Explains why regent could not restore the configuration from a backup. `flags` are the API server's, from
    /// kubeadm's configuration.
    pub(super) fn encryption_obstacle(&self, flags: Option<&Map<String, Value>>) -> Option<String> {
        let configured = flags.and_then(|flags| flags.get(SECRETS_FLAG)?.as_str());
        let path = configured.or(self.key.first().map(String::as_str))?;
        let why = if configured.is_none() {
            "is named only in the API server's static pod, not in the ConfigMap kubeadm-config"
        } else if self.key.iter().any(|line| line == "kms") {
            "names a KMS plugin"
        } else if self.key.first().is_none_or(|there| there != path) {
            "is not a file at that path on the node, or not the one that its API server uses"
        } else if !path.starts_with("/etc/kubernetes/")
            && !path.starts_with(self.certificates_dir())
        {
            "is outside /etc/kubernetes"
        } else if !self.servers_see(path) {
            "is in no volume that the ConfigMap kubeadm-config mounts at the same path for the API server"
        } else {
            return None;
        };
        Some(format!(
            "regent cannot restore this cluster's backups by itself: the Secret encryption configuration, {path}, {why}."
        ))
    }

    fn servers_see(&self, path: &str) -> bool {
        let volumes = self.configuration["apiServer"]["extraVolumes"].as_array();
        let volumes = volumes.into_iter().flatten();
        let same = volumes.filter(|volume| volume["hostPath"] == volume["mountPath"]);
        let places = same.filter_map(|volume| volume["mountPath"].as_str());
        let mut places = places.chain([self.certificates_dir()]);
        places.any(|place| camino::Utf8Path::new(path).starts_with(place))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_key_is_restorable_only_where_backups_and_volumes_have_it() {
        let volumes = json!([
            { "hostPath": "/etc/kubernetes/enc", "mountPath": "/etc/kubernetes/enc" },
            { "hostPath": "/srv/keys", "mountPath": "/etc/kubernetes/keys" },
        ]);
        let obstacle = |path: &str, lines: &[&str]| {
            let cluster = Cluster {
                configuration: json!({ "apiServer": { "extraVolumes": volumes } }),
                key: lines
                    .iter()
                    .map(|line| line.replace("SAME", path))
                    .collect(),
                ..Cluster::default()
            };
            let flags = json!({ SECRETS_FLAG: path });
            cluster.encryption_obstacle(flags.as_object())
        };
        let usual = "/etc/kubernetes/enc/enc.yaml";
        assert_eq!(obstacle(usual, &["SAME"]), None);
        assert_eq!(obstacle("/etc/kubernetes/pki/enc.yaml", &["SAME"]), None);
        for (path, lines, why) in [
            (usual, &["SAME", "kms"][..], "KMS"),
            (usual, &[], "not a file"),
            (usual, &["/srv/keys/enc.yaml"], "not a file"),
            ("/srv/keys/enc.yaml", &["SAME"], "is outside"),
            ("/etc/kubernetes/keys/enc.yaml", &["SAME"], "no volume"),
            ("/etc/kubernetes/enc.yaml", &["SAME"], "no volume"),
        ] {
            let message = obstacle(path, lines).unwrap();
            assert!(message.contains(why), "{why} in {message}");
        }
    }
}
