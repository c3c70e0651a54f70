//! Reconstructs kubeadm patches from the static pods, because kubeadm does not record them. Settings that are valid on
//! any server become patches, so that new nodes and twins get them too.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::static_pods::of;

/// The resource requests of kubeadm 1.34 to 1.37 (`app/phases/controlplane/manifests.go` and
/// `app/phases/etcd/local.go`).
const REQUESTS: [(&str, &str, &str); 5] = [
    ("etcd", "cpu", "100m"),
    ("etcd", "memory", "100Mi"),
    ("kube-apiserver", "cpu", "250m"),
    ("kube-controller-manager", "cpu", "200m"),
    ("kube-scheduler", "cpu", "100m"),
];

/// The timing fields of a probe.
const TIMERS: [&str; 4] = [
    "initialDelaySeconds",
    "periodSeconds",
    "timeoutSeconds",
    "failureThreshold",
];

/// kubeadm's values of [`TIMERS`] for each probe (`app/util/staticpod/utils.go`).
const PROBES: [(&str, [u64; 4]); 3] = [
    ("livenessProbe", [10, 10, 15, 8]),
    ("readinessProbe", [0, 1, 15, 3]),
    ("startupProbe", [10, 10, 15, 24]),
];

/// kubeadm's default volumes, other than those for system certificates (`app/phases/controlplane/volumes.go`).
const VOLUMES: [&str; 7] = [
    "ca-certs",
    "etcd-certs",
    "etcd-data",
    "etc-pki",
    "flexvolume-dir",
    "k8s-certs",
    "kubeconfig",
];

/// Prefixes of the environment variables for tuning: Go's, the time zone, Kubernetes' and etcd's. Any other may be a
/// secret.
const TUNING: [&str; 7] = [
    "GOGC",
    "GODEBUG",
    "GOMAXPROCS",
    "GOMEMLIMIT",
    "TZ",
    "KUBE_",
    "ETCD_",
];

/// The settings of a component's static pods, other than flags, that do not come from kubeadm.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Patched {
    /// The portable settings that all pods share, as a strategic merge patch.
    pub(super) patch: Option<Value>,
    /// The rest, by name only.
    pub(super) left: BTreeSet<String>,
}

impl Patched {
    /// Compares a component's pods with `section`, its section of kubeadm's configuration. The API also shows additions by
    /// admission, such as a LimitRange's limits, which do not apply to the running containers. `files`, the manifests
    /// of one node, rule those out.
    pub(super) fn of(pods: &[Value], files: &[Value], program: &str, section: &Value) -> Self {
        let each: Vec<_> = of(pods, program)
            .map(|pod| (pod, settings(pod, program, section)))
            .collect();
        let written = of(files, program).next().map(|file| {
            let all = settings(file, program, section).into_iter();
            all.map(|one| one.to_string()).collect::<BTreeSet<_>>()
        });
        let (mut common, mut left) = (Vec::new(), Vec::new());
        for setting in each.iter().flat_map(|(_, settings)| settings) {
            let everywhere = each.iter().all(|(_, own)| own.contains(setting));
            let holds = each.iter().all(|(pod, _)| setting.is_portable(pod));
            match written.as_ref().filter(|_| everywhere) {
                Some(written) if !written.contains(&setting.to_string()) => {}
                Some(_) if holds => common.push(setting),
                _ => left.push(setting),
            }
        }
        let mut container = json!({ "name": program });
        for setting in &common {
            setting.put_into(&mut container);
        }
        let left = left.iter().map(|one| format!("{program}: {one}"));
        Self {
            patch: (!common.is_empty()).then(|| json!({ "spec": { "containers": [container] } })),
            left: left.collect(),
        }
    }
}

/// One setting in which a pod differs from kubeadm's default.
#[derive(Debug, Clone, Copy, PartialEq, Eq, derive_more::Display)]
enum Setting<'a> {
    /// `limits` or `requests`, the resource, and the amount.
    #[display("{_1} of its {_0}")]
    Resource(&'a str, &'a str, &'a Value),
    /// The probe, one of [`TIMERS`], and its value.
    #[display("{_1} of its {_0}")]
    Timer(&'a str, &'a str, u64),
    /// An item of `env`, by its name.
    #[display("the variable {_0}")]
    Variable(&'a str, &'a Value),
    #[display("the volume {_0}")]
    Volume(&'a str),
    #[display("the container {_0}")]
    Container(&'a str),
}

fn settings<'a>(pod: &'a Value, program: &str, section: &Value) -> Vec<Setting<'a>> {
    let (spec, mut found) = (&pod["spec"], Vec::new());
    let own = named(&spec["containers"]).find(|(name, _)| *name == program);
    let own = own.map_or(&Value::Null, |(_, container)| container);
    for kind in ["limits", "requests"] {
        for (resource, amount) in own["resources"][kind].as_object().into_iter().flatten() {
            let usual = (program, &**resource, amount.as_str().unwrap_or_default());
            if kind == "limits" || !REQUESTS.contains(&usual) {
                found.push(Setting::Resource(kind, resource, amount));
            }
        }
    }
    for (probe, usual) in PROBES.iter().filter(|(probe, _)| own[probe].is_object()) {
        for (timer, usual) in TIMERS.iter().zip(usual) {
            let value = own[probe][timer].as_u64().unwrap_or(0);
            found.extend((value != *usual).then_some(Setting::Timer(probe, timer, value)));
        }
    }
    let is_configured = |key: &str, name: &str| named(&section[key]).any(|(it, _)| it == name);
    let variables = named(&own["env"]).filter(|(name, _)| !is_configured("extraEnvs", name));
    found.extend(variables.map(|(name, variable)| Setting::Variable(name, variable)));
    let volumes = named(&spec["volumes"]).filter(|(name, _)| {
        let kubeadms = VOLUMES.iter().any(|own| name.starts_with(own));
        !kubeadms && !name.ends_with("ca-certificates") && !is_configured("extraVolumes", name)
    });
    found.extend(volumes.map(|(name, _)| Setting::Volume(name)));
    let containers = named(&spec["containers"]).chain(named(&spec["initContainers"]));
    let others = containers.filter(|(name, _)| *name != program);
    found.extend(others.map(|(name, _)| Setting::Container(name)));
    found
}

/// The items of a list, each with its name.
fn named(list: &Value) -> impl Iterator<Item = (&str, &Value)> {
    let all = list.as_array().into_iter().flatten();
    all.filter_map(|one| Some((one["name"].as_str()?, one)))
}

impl Setting<'_> {
    /// True if the setting is not secret and does not depend on the pod's server: on a file, an image, a device, its
    /// name or its address.
    fn is_portable(&self, pod: &Value) -> bool {
        match self {
            Self::Resource(_, resource, _) => matches!(*resource, "cpu" | "memory"),
            Self::Timer(..) => true,
            Self::Variable(name, variable) => {
                let value = variable["value"].as_str().unwrap_or_default();
                let machine = [&pod["spec"]["nodeName"], &pod["status"]["hostIP"]];
                let mut machine = machine.into_iter().filter_map(Value::as_str);
                TUNING.iter().any(|begin| name.starts_with(begin))
                    && !["PASSWORD", "SECRET", "TOKEN"]
                        .iter()
                        .any(|word| name.contains(word))
                    && !value.starts_with('/')
                    && !value.contains("$(")
                    && !machine.any(|own| value.contains(own))
            }
            Self::Volume(_) | Self::Container(_) => false,
        }
    }

    /// Adds the setting to a patch's container.
    fn put_into(&self, container: &mut Value) {
        match *self {
            Self::Resource(kind, resource, amount) => {
                container["resources"][kind][resource] = amount.clone();
            }
            Self::Timer(probe, timer, value) => container[probe][timer] = json!(value),
            Self::Variable(name, variable) => {
                let others = named(&container["env"]).filter(|(other, _)| *other != name);
                let all = others.map(|(_, other)| other).chain([variable]);
                container["env"] = all.cloned().collect();
            }
            Self::Volume(_) | Self::Container(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// etcd's pod on a node, as kubeadm makes it.
    fn pod(node: &str) -> Value {
        let container = json!({
            "name": "etcd",
            "resources": { "requests": { "cpu": "100m", "memory": "100Mi" } },
            "livenessProbe": { "initialDelaySeconds": 10, "periodSeconds": 10, "timeoutSeconds": 15, "failureThreshold": 8 },
            "readinessProbe": { "periodSeconds": 1, "timeoutSeconds": 15, "failureThreshold": 3 },
        });
        let volumes = json!([{ "name": "etcd-data" }, { "name": "usr-share-ca-certificates" }]);
        json!({
            "metadata": { "labels": { "component": "etcd" } },
            "spec": { "nodeName": node, "containers": [container], "volumes": volumes },
            "status": { "hostIP": "192.0.2.11" },
        })
    }

    fn own(pod: &mut Value) -> &mut Value {
        &mut pod["spec"]["containers"][0]
    }

    /// The container of the patch, and what is left.
    fn patched(pods: &[Value], section: &Value) -> (Option<Value>, Vec<String>) {
        let Patched { patch, left } = Patched::of(pods, &pods[..1], "etcd", section);
        let left = left.iter().map(|one| one.replace("etcd: ", ""));
        (patch.map(|mut pod| own(&mut pod).take()), left.collect())
    }

    #[test]
    fn what_kubeadm_gives_by_itself_or_by_its_configuration_is_no_patch() {
        let mut pod = pod("server1");
        own(&mut pod)["env"] = json!([{ "name": "GOGC", "value": "50" }]);
        pod["spec"]["volumes"][1] = json!({ "name": "told" });
        let section =
            json!({ "extraEnvs": [{ "name": "GOGC" }], "extraVolumes": [{ "name": "told" }] });
        assert_eq!(patched(&[pod], &section), (None, vec![]));
    }

    #[test]
    fn what_all_pods_have_is_a_patch_and_what_some_have_is_named() {
        let mut pods = ["server1", "server2"].map(pod);
        let variable = json!([{ "name": "GOGC", "value": "50" }]);
        for (pod, processors) in pods.iter_mut().zip(["2", "4"]) {
            own(pod)["env"] = variable.clone();
            own(pod)["resources"]["limits"] = json!({ "memory": "100Mi" });
            own(pod)["resources"]["requests"]["cpu"] = json!(processors);
            own(pod)["livenessProbe"]["initialDelaySeconds"].take();
        }
        own(&mut pods[1])["readinessProbe"]["periodSeconds"] = json!(5);
        let wanted = json!({
            "name": "etcd",
            "resources": { "limits": { "memory": "100Mi" } },
            "livenessProbe": { "initialDelaySeconds": 0 },
            "env": variable,
        });
        let (patch, left) = patched(&pods, &Value::Null);
        assert_eq!(patch, Some(wanted));
        assert_eq!(
            left,
            ["cpu of its requests", "periodSeconds of its readinessProbe"]
        );
    }

    /// A patch would impose a limit on new nodes that the existing containers do not have.
    #[test]
    fn what_the_api_alone_shows_is_no_patch() {
        let (files, mut pods) = ([pod("server1")], [pod("server1")]);
        own(&mut pods[0])["resources"]["limits"] = json!({ "memory": "128Mi" });
        let found = |files| Patched::of(&pods, files, "etcd", &Value::Null);
        assert_eq!((found(&files).patch, found(&files).left.len()), (None, 0));
        // Its file could not be read.
        assert_eq!((found(&[]).patch, found(&[]).left.len()), (None, 1));
    }

    #[test]
    fn what_may_be_secret_or_is_of_one_machine_is_only_named() {
        for (name, value) in [
            ("HTTPS_PROXY", "http://ada:secret@proxy"),
            ("ETCD_ROOT_PASSWORD", "secret"),
            ("ETCD_LOG_OUTPUTS", "/var/log/etcd.log"),
            ("ETCD_LISTEN_CLIENT_HTTP_URLS", "https://192.0.2.11:2382"),
            ("ETCD_NAME", "server1"),
            ("GOMEMLIMIT", "$(LIMIT)"),
        ] {
            let mut pod = pod("server1");
            own(&mut pod)["env"] = json!([{ "name": name, "value": value }]);
            let named = vec![format!("the variable {name}")];
            assert_eq!(patched(&[pod], &Value::Null), (None, named));
        }
        let mut pod = pod("server1");
        let etcd = own(&mut pod).take();
        pod["spec"]["containers"] = json!([{ "name": "agent" }, etcd]);
        pod["spec"]["initContainers"] = json!([{ "name": "tune" }]);
        pod["spec"]["volumes"][1] = json!({ "name": "backups" });
        let (patch, left) = patched(&[pod], &Value::Null);
        assert_eq!(patch, None);
        assert_eq!(
            left.join(", "),
            "the container agent, the container tune, the volume backups"
        );
    }
}
