//! The parts of an adopted cluster's kubeadm configuration that `cluster.yaml` cannot express. They stay the owner's.

use regent_model::config::{
    BIND_ADDRESS_ALIAS, Endpoint, KubernetesVersion, can_set_flag, canonical_flag,
};
use regent_model::plan::Plan;
use serde_json::{Value, json};

use super::{ENVIRONMENT, KubeadmSettings, VERSION};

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

fn name(flag: &Value) -> Option<&str> {
    flag["name"].as_str().map(canonical_flag)
}

/// Whether regent has set this flag, for load balancers on the control-plane nodes.
fn uses_node_address(flag: &Value) -> bool {
    flag["value"] == "$(NODE_ADDRESS)"
}

/// Respells an API server's flag with which kubeadm 1.37 could not join a control-plane node.
fn hide_variable_from_kubeadm(flag: &mut Value) {
    let has_variable = flag["value"].as_str().is_some_and(|it| it.contains("$("));
    if has_variable && flag["name"] == "bind-address" {
        flag["name"] = BIND_ADDRESS_ALIAS.into();
    }
}

impl KubeadmSettings {
    /// Whether these stored settings are what the plan asks for.
    pub fn fits(&self, plan: &Plan) -> bool {
        let planned = Self::of(plan).ok();
        planned.is_none_or(|planned| planned.with_owners(self, plan) == *self)
    }

    /// Adds the owner's flags from `stored` to these planned settings, and keeps a vendor's suffix of the version.
    pub(super) fn with_owners(mut self, stored: &Self, plan: &Plan) -> Self {
        if !plan.may_be_adopted() {
            return self;
        }
        // A cluster that was adopted again keeps the flag, although its plan has no load balancers. The flag needs its
        // variable.
        let mut stored_flags = stored.0.values().flatten().flat_map(flag_list);
        if plan.endpoint != Endpoint::None && stored_flags.any(|flag| uses_node_address(&flag)) {
            self.0
                .retain(|place, value| *place != ENVIRONMENT || value.is_some());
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
                let is_rolled_back = plan.endpoint == Endpoint::None && uses_node_address(flag);
                !is_rolled_back && all.iter().all(|own| name(own) != name(flag))
            });
            if component == "apiServer" && plan.kubernetes.minor >= 37 {
                owners.iter_mut().for_each(hide_variable_from_kubeadm);
            }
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
    use regent_model::config::{BalancerNodes, PodNetwork};
    use regent_model::fixture::{adopted_server, planned};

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

    /// kubeadm 1.37 listens on the value of `bind-address` before it joins a node, and does not expand variables.
    #[test]
    fn a_joining_kubeadm_finds_no_variable_in_bind_address() {
        let created = planned(|spec| spec.load_balancer.on = BalancerNodes::ControlPlane);
        let adopted_again = adopted_server(|spec| {
            spec.control_plane.endpoint = Endpoint::LoadBalancer;
            spec.network.cni = PodNetwork::None;
            spec.load_balancer.external = "192.0.2.9".parse().ok();
        });
        for plan in [created, adopted_again] {
            let variables = json!([{ "name": "NODE_ADDRESS" }]);
            let released = flags(&[("bind-address", "$(NODE_ADDRESS)")]);
            let mut configuration =
                json!({ "apiServer": { "extraArgs": released, "extraEnvs": variables } });
            for settings in [KubeadmSettings::of(&plan), KubeadmSettings::place(&plan)] {
                let stored = KubeadmSettings::read(&configuration);
                let settings = settings.unwrap().with_owners(&stored, &plan);
                settings.put_into(&mut configuration);
            }
            let mut all = flag_list(&configuration["apiServer"]["extraArgs"]);
            all.retain(|flag| flag["value"] == "$(NODE_ADDRESS)");
            let repaired = flags(&[("bind_address", "$(NODE_ADDRESS)")]);
            assert_eq!(Value::from(all), repaired);
            let variable = &configuration["apiServer"]["extraEnvs"][0];
            assert_eq!(variable["name"], "NODE_ADDRESS");
            assert!(KubeadmSettings::read(&configuration).fits(&plan));
        }
    }

    #[test]
    fn a_rollback_removes_regents_own_bind_address() {
        let plan = adopted("2");
        let flags = flags(&[("bind-address", "$(NODE_ADDRESS)"), ("v", "2")]);
        let configuration = json!({ "kubernetesVersion": plan.kubernetes.tag(), "apiServer": { "extraArgs": flags } });
        assert!(!KubeadmSettings::read(&configuration).fits(&plan));
    }
}
