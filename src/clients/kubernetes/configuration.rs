//! kubeadm's `ClusterConfiguration`, which joining nodes read from the ConfigMap kubeadm-config.

pub(super) mod owners;

use std::collections::BTreeMap;

use camino::{Utf8Path, Utf8PathBuf};
use regent_model::config::KubernetesVersion;
use regent_model::config::layout::{API_PORT, CERTIFICATES_DIR};
use regent_model::config::yaml;
use regent_model::plan::custom::VOLUME_PREFIX;
use regent_model::plan::render::kubeadm::configuration;
use regent_model::plan::{Plan, is_kubeadm_credential, is_output_flag};
use serde_json::{Value, json};

use super::{Kubernetes, KubernetesError, SYSTEM};

pub(super) const MAP: &str = "kubeadm-config";
pub(super) const KEY: &str = "ClusterConfiguration";

const VERSION: &str = "/kubernetesVersion";

/// The JSON pointers of the keys that follow `cluster.yaml`.
const MANAGED_KEYS: [&str; 9] = [
    VERSION,
    "/apiServer/certSANs",
    "/apiServer/extraArgs",
    "/controllerManager/extraArgs",
    "/scheduler/extraArgs",
    "/etcd/local/extraArgs",
    "/apiServer/extraVolumes",
    "/controllerManager/extraVolumes",
    "/scheduler/extraVolumes",
];

/// The JSON pointers of the keys that depend on the control plane endpoint.
const ENDPOINT_KEYS: [&str; 2] = ["/controlPlaneEndpoint", ENVIRONMENT];

/// The API server's environment. regent owns one variable in it, and users may have set others.
const ENVIRONMENT: &str = "/apiServer/extraEnvs";

/// The part of kubeadm's configuration that follows `cluster.yaml`: the Kubernetes version, certificate names and
/// flags. The keys are JSON pointers, and none means that a key is absent.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct KubeadmSettings(BTreeMap<&'static str, Option<Value>>);

impl KubeadmSettings {
    /// The settings of a plan.
    ///
    /// # Errors
    /// When kubeadm's configuration cannot be written.
    pub fn of(plan: &Plan) -> Result<Self, yaml::Error> {
        Self::planned(plan, &MANAGED_KEYS)
    }

    /// The settings of a plan that depend on its endpoint.
    ///
    /// # Errors
    /// As for [`of`](Self::of).
    pub fn place(plan: &Plan) -> Result<Self, yaml::Error> {
        Self::planned(plan, &ENDPOINT_KEYS)
    }

    fn planned(plan: &Plan, places: &[&'static str]) -> Result<Self, yaml::Error> {
        let configuration = parsed(&configuration(plan)?);
        let settings = configuration.map(|configuration| Self::extract(&configuration, places));
        Ok(settings.unwrap_or_default())
    }

    /// Reads it from a `ClusterConfiguration`.
    pub fn read(configuration: &Value) -> Self {
        Self::extract(configuration, &MANAGED_KEYS)
    }

    fn extract(configuration: &Value, places: &[&'static str]) -> Self {
        let settings = places.iter().map(|place| {
            let mut value = configuration.pointer(place).cloned();
            if place.ends_with("/extraArgs") {
                value = value.map(|flags| owners::flag_list(&flags).into());
            }
            if let Some(Value::Array(all)) = &mut value {
                if is_volumes(place) {
                    all.retain(is_planned_volume);
                    // kubeadm omits default values when it stores its configuration.
                    let volumes = all.iter_mut().filter_map(Value::as_object_mut);
                    volumes.for_each(|it| it.retain(|_, value| *value != false && *value != ""));
                }
                // Flags are the same in any order.
                all.sort_by_key(|one| one["name"].as_str().map(str::to_owned));
            }
            let is_set = |value: &Value| !value.is_null() && *value != json!([]);
            (*place, value.filter(is_set))
        });
        Self(settings.collect())
    }

    /// The Kubernetes version that joining nodes must have.
    pub fn version(&self) -> Option<KubernetesVersion> {
        KubernetesVersion::release(self.0.get(VERSION)?.as_ref()?.as_str()?)
    }

    /// Writes the settings into a `ClusterConfiguration`, and keeps its other keys.
    fn put_into(&self, configuration: &mut Value) {
        for (place, value) in &self.0 {
            let there = configuration.pointer(place);
            let value = match *place {
                ENVIRONMENT => {
                    shared_list(there, value.as_ref(), |it| it["name"] == "NODE_ADDRESS")
                }
                _ if is_volumes(place) => shared_list(there, value.as_ref(), is_planned_volume),
                _ => value.clone(),
            };
            let (section, key) = place.rsplit_once('/').unwrap_or_default();
            let Some(value) = value else {
                let section = configuration.pointer_mut(section);
                section.and_then(|section| section.as_object_mut()?.remove(key));
                continue;
            };
            let mut sections = section.split('/').skip(1);
            let section = sections.try_fold(&mut *configuration, |at, key| {
                let at = at.as_object_mut()?;
                Some(at.entry(key).or_insert_with(|| json!({})))
            });
            section.and_then(|section| {
                let section = section.as_object_mut()?;
                section.insert(key.to_owned(), value)
            });
        }
    }
}

/// Updates a list that regent shares with the cluster's owner: the owner's items, followed by the planned ones.
fn shared_list(
    there: Option<&Value>,
    planned: Option<&Value>,
    is_regents: fn(&Value) -> bool,
) -> Option<Value> {
    let all = |items: Option<&Value>| -> Vec<Value> {
        items.and_then(Value::as_array).cloned().unwrap_or_default()
    };
    let mut kept = all(there);
    kept.retain(|item| !is_regents(item));
    kept.extend(all(planned));
    (!kept.is_empty()).then(|| kept.into())
}

fn is_volumes(place: &str) -> bool {
    place.ends_with("/extraVolumes")
}

/// Whether a volume comes from `cluster.yaml`.
fn is_planned_volume(volume: &Value) -> bool {
    let name = volume["name"].as_str();
    name.is_some_and(|it| it.starts_with(VOLUME_PREFIX))
}

/// The host paths that static pods read and kubeadm does not create, such as an audit policy or keys.
fn read_by_servers(configuration: &Value) -> Vec<String> {
    let certificates = configuration["certificatesDir"].as_str();
    let certificates = Utf8Path::new(certificates.unwrap_or(CERTIFICATES_DIR));
    let mut read = Vec::new();
    for component in ["apiServer", "controllerManager", "scheduler"] {
        let all = |key| {
            configuration[component][key]
                .as_array()
                .into_iter()
                .flatten()
        };
        let paths = all("extraVolumes")
            .filter(|it| !is_planned_volume(it))
            .flat_map(|volume| read_in(volume, all("extraArgs"), certificates));
        read.extend(paths.map(Utf8PathBuf::into_string));
    }
    read
}

/// The paths that are read from a volume. This is the whole volume, because one file may refer to others. If it also
/// holds logs or node-specific files, only the files that flags name count.
fn read_in<'a>(
    volume: &Value,
    flags: impl Iterator<Item = &'a Value>,
    certificates: &Utf8Path,
) -> Vec<Utf8PathBuf> {
    let Some(whole) = volume["hostPath"].as_str().map(Utf8Path::new) else {
        return Vec::new();
    };
    let named = flags.filter_map(|flag| {
        let file = Utf8Path::new(flag["value"].as_str()?);
        let below = file.strip_prefix(volume["mountPath"].as_str()?).ok()?;
        Some((flag["name"].as_str()?, whole.join(below)))
    });
    let (written, read): (Vec<_>, Vec<_>) = named.partition(|(flag, _)| is_output_flag(flag));
    let is_the_node_s = ["/etc/kubernetes/manifests", certificates.as_str()]
        .iter()
        .any(|own| Utf8Path::new(own).starts_with(whole));
    if !is_the_node_s && written.is_empty() && (volume["readOnly"] == true || !read.is_empty()) {
        return vec![whole.to_owned()];
    }
    let files = read.into_iter().map(|(_, file)| file);
    files
        .filter(|file| !is_kubeadm_credential(file) && !file.starts_with(certificates))
        .collect()
}

/// Parses a `ClusterConfiguration`, or returns none if the text is not a YAML mapping.
pub(super) fn parsed(text: &str) -> Option<Value> {
    let first = yaml::first_document(text)?;
    first.is_object().then_some(first)
}

/// Returns `controlPlaneEndpoint` of a `ClusterConfiguration`, with a port. kubeadm completes an address that has none
/// with the API port, which only the `server` URL that it wrote to `cluster-info` shows.
pub(super) fn endpoint(configuration: &Value, server: Option<&str>) -> Option<String> {
    let port = server.and_then(|server| server.rsplit_once(':')?.1.parse().ok());
    let endpoint = configuration["controlPlaneEndpoint"].as_str()?;
    let whole = match endpoint.contains(':') {
        true => endpoint.to_owned(),
        false => format!("{endpoint}:{}", port.unwrap_or(API_PORT)),
    };
    (!endpoint.is_empty()).then_some(whole)
}

impl Kubernetes {
    /// Returns the paths that a joining control-plane node needs and that kubeadm does not copy.
    ///
    /// # Errors
    /// When the API does not answer.
    pub async fn read_by_servers(&self) -> Result<Vec<String>, KubernetesError> {
        Ok(read_by_servers(&self.cluster_configuration().await?))
    }

    /// Returns kubeadm's `ClusterConfiguration`, or null if the cluster has none that can be parsed.
    pub async fn cluster_configuration(&self) -> Result<Value, KubernetesError> {
        let text = self.config_value(SYSTEM, MAP, KEY).await?;
        Ok(text.as_deref().and_then(parsed).unwrap_or_default())
    }

    /// Writes these settings into kubeadm's configuration and keeps the rest. An unreadable configuration is replaced
    /// by the plan's.
    ///
    /// # Errors
    /// When the API does not answer.
    pub async fn write_kubeadm_settings(
        &self,
        settings: &KubeadmSettings,
        plan: &Plan,
    ) -> Result<(), KubernetesError> {
        let text = self.config_value(SYSTEM, MAP, KEY).await?;
        let planned = || parsed(&configuration(plan).ok()?);
        let Some(mut configuration) = text.as_deref().and_then(parsed).or_else(planned) else {
            return Ok(());
        };
        let stored = KubeadmSettings::read(&configuration);
        let settings = settings.clone().with_owners(&stored, plan);
        settings.put_into(&mut configuration);
        let Ok(text) = yaml::to_string(&configuration) else {
            return Ok(());
        };
        self.patch_config(MAP, json!({ "data": { KEY: text } }))
            .await
    }
}

#[cfg(test)]
mod tests {
    use regent_model::fixture::planned;

    use super::*;

    /// As kubeadm 1.35 keeps it.
    const KEPT: &str = include_str!("fixtures/cluster-configuration.yaml");

    #[test]
    fn read_only_extra_volumes_are_needed() {
        let volumes = "extraVolumes:
  - {hostPath: /etc/kubernetes/audit.yaml, mountPath: /etc/kubernetes/audit.yaml, name: policy, readOnly: true}
  - {hostPath: /var/log/audit, mountPath: /var/log/audit, name: log, pathType: DirectoryOrCreate}
  extraArgs:";
        let read = |text: &str| read_by_servers(&parsed(text).unwrap());
        let text = KEPT.replace("extraArgs:", volumes);
        assert_eq!(read(&text), ["/etc/kubernetes/audit.yaml"]);
        assert!(read(KEPT).is_empty());
    }

    #[test]
    fn managed_keys_are_updated_and_others_kept() {
        let flag = || [("v".to_owned(), "4".to_owned())].into();
        let plan = planned(|spec| {
            let flags = &mut spec.kubeadm.extra_args;
            (flags.scheduler, flags.etcd) = (flag(), flag());
        });
        let settings = KubeadmSettings::of(&plan).unwrap();
        let read = |text: &str| Some(KubeadmSettings::read(&parsed(text)?));
        assert_ne!(read(KEPT), Some(settings.clone()));
        let mut configuration = parsed(KEPT).unwrap();
        settings.put_into(&mut configuration);
        let text = yaml::to_string(&configuration).unwrap();
        assert_eq!(read(&text), Some(settings));
        assert_eq!(configuration["etcd"]["local"]["dataDir"], "/var/lib/etcd");
        assert_eq!(configuration["scheduler"]["extraArgs"][0]["value"], "4");
        // A setting that `cluster.yaml` no longer has is removed.
        let before = read(KEPT).unwrap();
        before.put_into(&mut configuration);
        assert_eq!(read(KEPT), read(&yaml::to_string(&configuration).unwrap()));
        assert_eq!(read("a list: ["), None);
        let version = |text: &str| read(text)?.version();
        assert_eq!(version(KEPT).unwrap().to_string(), "1.34.4");
        assert_eq!(version("kind: ClusterConfiguration"), None);
    }

    /// Moving the endpoint must not drop a proxy or a time zone for later nodes.
    #[test]
    fn user_environment_variables_are_kept() {
        let own = json!({ "name": "TZ", "value": "UTC" });
        let envs = json!([own, { "name": "NODE_ADDRESS", "value": "of another file" }]);
        let mut configuration = json!({ "apiServer": { "extraEnvs": envs } });
        let place = KubeadmSettings::place(&planned(|_| {})).unwrap();
        place.put_into(&mut configuration);
        assert_eq!(configuration["apiServer"]["extraEnvs"], json!([own]));
    }

    /// Few guides set `readOnly`, and a joining API server does not start without its policy.
    #[test]
    fn writable_volume_needs_only_files_named_by_flags() {
        let text = include_str!("fixtures/writable-volumes.yaml");
        let read = read_by_servers(&parsed(text).unwrap());
        assert_eq!(
            read,
            ["/srv/audit/policy.yaml", "/srv/oidc.crt", "/srv/admission"]
        );
    }
}
