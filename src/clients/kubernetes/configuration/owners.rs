//! The parts of an adopted cluster's kubeadm configuration that `cluster.yaml` cannot express. They stay the owner's.

use regent_model::config::{Endpoint, KubernetesVersion, can_set_flag};
use regent_model::plan::Plan;
use serde_json::{Value, json};

use super::{KubeadmSettings, VERSION};

/// Each component's key in `cluster.yaml`, and the JSON pointer of its flags in kubeadm's configuration.
const FLAGS: [(&str, &str); 4] = [
    ("apiServer", "/apiServer/extraArgs"),
    ("controllerManager", "/controllerManager/extraArgs"),
    ("scheduler", "/scheduler/extraArgs"),
    ("etcd", "/etcd/local/extraArgs"),
];

/// Returns `extraArgs` as v1beta4's list of `name` and `value`. v1beta3 has a map.
pub fn flag_list(flags: &Value) -> Vec<Value> {
    match flags {
        Value::Array(all) => all.clone(),
        Value::Object(all) => {
            let entry = |(name, value): (&String, &Value)| json!({ "name": name, "value": value });
            all.iter().map(entry).collect()
        }
        _ => Vec::new(),
    }
}

/// Splits a component's `extraArgs` into those that `cluster.yaml` can hold, and the owner's: reserved and repeated flags.
pub fn split_flags(component: &str, flags: &Value) -> (Vec<Value>, Vec<Value>) {
    let all = flag_list(flags);
    let fits_the_file = |flag: &Value| {
        let times = all.iter().filter(|it| it["name"] == flag["name"]).count();
        let text = flag["name"].as_str().zip(flag["value"].as_str());
        times == 1 && text.is_some_and(|(name, value)| can_set_flag(component, name, value))
    };
    all.iter().cloned().partition(fits_the_file)
}

impl KubeadmSettings {
    /// Whether these stored settings are what the plan asks for.
    #[doc(hidden)]
    pub fn fits(&self, plan: &Plan) -> bool {
        let planned = Self::of(plan).ok();
        planned.is_none_or(|planned| planned.with_owners(self, plan) == *self)
    }

    /// Adds the owner's flags from `stored` to these planned settings, and keeps a vendor's suffix of the version.
    pub(super) fn with_owners(mut self, stored: &Self, plan: &Plan) -> Self {
        if !plan.may_be_adopted() {
            return self;
        }
        for (component, place) in FLAGS {
            let (Some(planned), Some(Some(stored))) = (self.0.get_mut(place), stored.0.get(place))
            else {
                continue;
            };
            let mut all = planned.as_ref().map(flag_list).unwrap_or_default();
            let (_, mut owners) = split_flags(component, stored);
            owners.retain(|flag| {
                // regent adds this one with its load balancers, and a rollback removes both.
                let is_rolled_back =
                    plan.endpoint == Endpoint::None && flag["value"] == "$(NODE_ADDRESS)";
                !is_rolled_back && all.iter().all(|own| own["name"] != flag["name"])
            });
            all.extend(owners);
            all.sort_by_key(|flag| flag["name"].as_str().map(str::to_owned));
            *planned = (!all.is_empty()).then(|| all.into());
        }
        if let (Some(planned), Some(Some(stored))) =
            (self.0.get_mut(VERSION), stored.0.get(VERSION))
            && stored.as_str().and_then(KubernetesVersion::release) == Some(plan.kubernetes)
        {
            *planned = Some(stored.clone());
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use regent_model::config::PodNetwork;
    use regent_model::fixture::adopted_server;

    use super::*;

    fn adopted(verbosity: &str) -> Plan {
        adopted_server(|spec| {
            spec.network.cni = PodNetwork::None;
            spec.load_balancer.tuning = regent_model::config::Tuning::KubeadmDocs;
            spec.kubeadm.extra_args.api_server = [("v".to_owned(), verbosity.to_owned())].into();
        })
    }

    fn flags(all: &[(&str, &str)]) -> Value {
        let entry = |(name, value): &(&str, &str)| json!({ "name": name, "value": value });
        all.iter().map(entry).collect()
    }

    #[test]
    fn a_changed_flag_keeps_the_owners_flags() {
        let with = |verbosity| {
            flags(&[
                ("bind-address", "::"),
                ("service-account-issuer", "https://b"),
                ("service-account-issuer", "https://a"),
                ("v", verbosity),
            ])
        };
        let (now, wanted) = (adopted("2"), adopted("4"));
        let version = format!("{}+vendor.1", now.kubernetes.tag());
        let mut configuration =
            json!({ "kubernetesVersion": version, "apiServer": { "extraArgs": with("2") } });
        let stored = KubeadmSettings::read(&configuration);
        assert!(stored.fits(&now) && !stored.fits(&wanted));
        let planned = KubeadmSettings::of(&wanted).unwrap();
        planned
            .with_owners(&stored, &wanted)
            .put_into(&mut configuration);
        assert_eq!(configuration["apiServer"]["extraArgs"], with("4"));
        assert_eq!(configuration["kubernetesVersion"], version);
    }

    #[test]
    fn a_rollback_removes_regents_own_bind_address() {
        let plan = adopted("2");
        let flags = flags(&[("bind-address", "$(NODE_ADDRESS)"), ("v", "2")]);
        let configuration = json!({ "kubernetesVersion": plan.kubernetes.tag(), "apiServer": { "extraArgs": flags } });
        assert!(!KubeadmSettings::read(&configuration).fits(&plan));
    }
}
