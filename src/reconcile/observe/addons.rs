//! Observes the add-ons that regent has installed in the cluster.

use std::collections::BTreeMap;

use regent_clients::kubernetes::{Kubernetes, KubernetesError};
use regent_model::plan::render::addons::objects;
use regent_model::plan::{Addon, Plan};
use serde_json::{Value, json};

use super::health::{join_problems, listed};
use crate::fingerprint;
use crate::observe::state::{InstalledAddon, ObservedState};

/// The kinds that are read in every observation. Reading all objects would slow down `up`.
const WATCHED: [&str; 6] = [
    "APIService",
    "DaemonSet",
    "Deployment",
    "IPAddressPool",
    "L2Advertisement",
    "StorageClass",
];

/// The ConfigMap that records the fingerprint of each installed add-on. It is empty while an add-on is changing.
pub(crate) fn record(fingerprints: &BTreeMap<String, String>) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": "regent-addons", "namespace": "kube-system"},
        "data": fingerprints,
    })
}

/// Reads the [`record`].
pub(crate) async fn recorded(
    kubernetes: &Kubernetes,
) -> Result<BTreeMap<String, String>, KubernetesError> {
    let stored = kubernetes.stored(&record(&BTreeMap::new())).await?;
    let data = stored.and_then(|mut map| serde_json::from_value(map["data"].take()).ok());
    Ok(data.unwrap_or_default())
}

/// Returns the installed add-ons by name.
pub(crate) async fn installed(
    plan: &Plan,
    kubernetes: &Kubernetes,
) -> Result<BTreeMap<String, InstalledAddon>, KubernetesError> {
    let recorded = recorded(kubernetes).await?.into_iter();
    let recorded = recorded.map(|(name, fingerprint)| (name, InstalledAddon::ready(fingerprint)));
    let mut installed: BTreeMap<_, _> = recorded.collect();
    for addon in plan.enabled_addons() {
        let Some(state) = installed.get_mut(addon.name()) else {
            continue;
        };
        let mut watched = objects(plan, addon);
        watched.retain(|object| WATCHED.iter().any(|kind| object["kind"] == *kind));
        for object in watched {
            let stored = match kubernetes.stored(&object).await {
                Ok(Some(stored)) if stored["metadata"]["deletionTimestamp"].is_null() => stored,
                Ok(_) => {
                    state.fingerprint.clear();
                    continue;
                }
                Err(error) if error.is_unanswered() => return Err(error),
                // A broken add-on must not hide the rest of the API from the planner.
                Err(_) => Value::Null,
            };
            if !is_ready(&stored) {
                state.unready.push(describe(&object));
            }
        }
    }
    Ok(installed)
}

/// Names an object as `KIND NAMESPACE/NAME`.
pub(crate) fn describe(object: &Value) -> String {
    let text = |pointer| object.pointer(pointer).and_then(Value::as_str);
    let namespace = text("/metadata/namespace").map(|namespace| format!("{namespace}/"));
    format!(
        "{} {}{}",
        text("/kind").unwrap_or_default(),
        namespace.unwrap_or_default(),
        text("/metadata/name").unwrap_or_default()
    )
}

fn is_ready(object: &Value) -> bool {
    let status = &object["status"];
    let count = |field: &str| status[field].as_u64().unwrap_or(0);
    let is_current = object["metadata"]["generation"] == status["observedGeneration"];
    match object["kind"].as_str() {
        // One replica is enough: the other's node may be cordoned.
        Some("Deployment") => {
            is_current
                && count("availableReplicas") > 0
                && count("updatedReplicas") == count("replicas")
        }
        Some("DaemonSet") => {
            let nodes = count("desiredNumberScheduled").max(1);
            is_current && count("numberAvailable").min(count("updatedNumberScheduled")) >= nodes
        }
        Some("APIService") => {
            let mut conditions = status["conditions"].as_array().into_iter().flatten();
            conditions.any(|it| it["type"] == "Available" && it["status"] == "True")
        }
        kind => kind.is_some(),
    }
}

/// The add-ons to install, update or remove.
pub(crate) fn pending(plan: &Plan, installed: &BTreeMap<String, InstalledAddon>) -> Vec<Addon> {
    let differs = |addon: &Addon| {
        let found = installed.get(addon.name()).map(|it| &it.fingerprint);
        let planned = plan.has_addon(*addon);
        found
            != planned
                .then(|| fingerprint::of_addon(plan, *addon))
                .as_ref()
    };
    Addon::ALL.into_iter().filter(differs).collect()
}

/// The health check: what is missing or not ready.
pub(super) fn problem(plan: &Plan, observed: &ObservedState) -> Option<String> {
    let Some(api) = observed.api.observation() else {
        return Some("the API does not answer".to_owned());
    };
    let (mut incomplete, mut unready) = (Vec::new(), Vec::new());
    for name in plan.enabled_addons().map(Addon::name) {
        match api.installed_addons.get(name) {
            Some(addon) if !addon.fingerprint.is_empty() => unready.extend(&addon.unready),
            _ => incomplete.push(name),
        }
    }
    join_problems([
        listed("not installed", incomplete),
        listed("not ready", unready),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_workload_is_ready_once_its_current_pods_run() {
        let ready = |kind: &str, mut status: Value, generation: u8| {
            status["observedGeneration"] = 1.into();
            is_ready(
                &json!({"kind": kind, "metadata": {"generation": generation}, "status": status}),
            )
        };
        let pods = |all, new, available| json!({"replicas": all, "updatedReplicas": new, "availableReplicas": available});
        assert!(ready("Deployment", pods(2, 2, 1), 1));
        assert!(!ready("Deployment", pods(2, 2, 1), 2));
        assert!(!ready("Deployment", pods(2, 1, 1), 1));
        assert!(!ready("Deployment", pods(0, 0, 0), 1));
        let nodes = |all, available| json!({"desiredNumberScheduled": all, "updatedNumberScheduled": all, "numberAvailable": available});
        assert!(ready("DaemonSet", nodes(2, 2), 1));
        assert!(!ready("DaemonSet", nodes(2, 1), 1));
        assert!(!ready("DaemonSet", nodes(0, 0), 1));
        let api = |status| json!({"conditions": [{"type": "Available", "status": status}]});
        assert!(ready("APIService", api("True"), 1));
        assert!(!ready("APIService", api("False"), 1));
        assert!(!is_ready(&Value::Null));
    }
}
