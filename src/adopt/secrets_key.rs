//! Checks an existing cluster's Secret encryption configuration. An API server without it cannot read Secrets, and
//! writes them unencrypted.

use serde_json::{Map, Value};

use super::Cluster;
use crate::config::SECRETS_FLAG;

impl Cluster {
    /// Explains why new nodes or backups would lack the configuration. `flags` are the API server's, from kubeadm's
    /// configuration.
    pub(super) fn encryption_obstacle(&self, flags: Option<&Map<String, Value>>) -> Option<String> {
        let path = flags?.get(SECRETS_FLAG)?.as_str().unwrap_or_default();
        let why = if self.key.iter().any(|line| line == "kms") {
            "names a KMS plugin, which new nodes would lack"
        } else if self.key.first().is_none_or(|there| there != path) {
            "is not a file at that path on the node, or not the one that its API server uses"
        } else if !path.starts_with("/etc/kubernetes/") {
            "is outside /etc/kubernetes, so backups would not include it"
        } else if !self.servers_see(path) {
            "is in no volume that the ConfigMap kubeadm-config mounts at the same path for the API server"
        } else {
            return None;
        };
        Some(format!(
            "its Secret encryption configuration, {path}, {why}"
        ))
    }

    fn servers_see(&self, path: &str) -> bool {
        let volumes = self.configuration["apiServer"]["extraVolumes"].as_array();
        let volumes = volumes.into_iter().flatten();
        let same = volumes.filter(|volume| volume["hostPath"] == volume["mountPath"]);
        let places = same.filter_map(|volume| volume["mountPath"].as_str());
        let mut places = places.chain(["/etc/kubernetes/pki"]);
        places.any(|place| camino::Utf8Path::new(path).starts_with(place))
    }
}

/// The message for a configuration that only a static pod names.
pub(super) fn by_hand() -> String {
    format!(
        "only the static pod of kube-apiserver has the flag --{SECRETS_FLAG}: add it and its volume to the ConfigMap \
         kubeadm-config, or `kubeadm upgrade` would drop it too"
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_key_is_taken_only_where_nodes_and_backups_get_it() {
        let volumes = json!([
            { "hostPath": "/etc/kubernetes/enc", "mountPath": "/etc/kubernetes/enc" },
            { "hostPath": "/srv/keys", "mountPath": "/etc/kubernetes/keys" },
        ]);
        let obstacle = |path: &str, seen: &[&str]| {
            let cluster = Cluster {
                configuration: json!({ "apiServer": { "extraVolumes": volumes } }),
                key: seen.iter().map(|line| line.replace("SAME", path)).collect(),
                ..Cluster::default()
            };
            let flags = json!({ SECRETS_FLAG: path });
            cluster.encryption_obstacle(flags.as_object())
        };
        let usual = "/etc/kubernetes/enc/enc.yaml";
        assert_eq!(obstacle(usual, &["SAME"]), None);
        assert_eq!(obstacle("/etc/kubernetes/pki/enc.yaml", &["SAME"]), None);
        for (path, seen, why) in [
            (usual, &["SAME", "kms"][..], "KMS"),
            (usual, &[], "not a file"),
            (usual, &["/srv/keys/enc.yaml"], "not a file"),
            ("/srv/keys/enc.yaml", &["SAME"], "backups"),
            ("/etc/kubernetes/keys/enc.yaml", &["SAME"], "no volume"),
            ("/etc/kubernetes/enc.yaml", &["SAME"], "no volume"),
        ] {
            let said = obstacle(path, seen).unwrap();
            assert!(said.contains(why), "{why} in {said}");
        }
    }
}
