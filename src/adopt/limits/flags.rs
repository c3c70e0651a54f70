//! Limits from flags that `cluster.yaml` reserves. Most values of those flags restate kubeadm's, and limit nothing.

use regent_clients::kubernetes::split_flags;

use super::Limit;
use super::Operation::{JoinControlPlane, JoinWorker, MoveEndpoint, Repair, Restore, Rotate};
use crate::members::Member;
use crate::{COMPONENTS, Cluster, static_pods};

/// The API server's flags for files that regent reissues, and kubeadm's name for each.
const CERTIFICATES: [(&str, &str); 3] = [
    ("client-ca-file", "ca.crt"),
    ("tls-cert-file", "apiserver.crt"),
    ("tls-private-key-file", "apiserver.key"),
];

impl Cluster {
    pub(super) fn flag_limits(&self, members: &[Member]) -> Vec<Limit> {
        let running = |program| static_pods::of(&self.pods, program).flat_map(static_pods::flags);
        let api_server = running("kube-apiserver").filter_map(|flag| self.api_server_limit(flag));
        let mut limits = Vec::new();
        let all = api_server.chain(running("etcd").filter_map(etcd_limit));
        // Each control-plane node repeats them.
        for limit in all.chain(self.flags_of_one_node(members)) {
            if !limits.contains(&limit) {
                limits.push(limit);
            }
        }
        limits
    }

    fn api_server_limit(&self, (flag, value): (&str, &str)) -> Option<Limit> {
        if flag == "anonymous-auth" && value.eq_ignore_ascii_case("false") {
            return Some(Limit::new(
                &[JoinWorker, JoinControlPlane, MoveEndpoint],
                "the API server has --anonymous-auth=false, but joining nodes read cluster-info, and load balancers \
                 check /readyz, without credentials",
                "remove that flag; an `--authentication-config` can restrict anonymous requests to those paths",
            ));
        }
        let (_, file) = CERTIFICATES.iter().find(|(name, _)| *name == flag)?;
        let usual = format!("{}/{file}", self.certificates_dir());
        (value != usual).then(|| {
            Limit::new(
                &[JoinControlPlane, MoveEndpoint, Repair, Rotate, Restore],
                format!("the API server has --{flag}={value}, but regent manages only {usual}"),
                "use kubeadm for that; or remove the flag, and serve other certificates with --tls-sni-cert-key",
            )
        })
    }

    /// kubeadm gives the flags in its configuration to every control-plane node.
    fn flags_of_one_node(&self, members: &[Member]) -> Vec<Limit> {
        let names_a_node = |value: &str| {
            let mut words = value.split([',', '=', ':', '/']);
            words.any(|word| {
                let mut members = members.iter();
                members.any(|it| it.name == word || word.parse() == Ok(it.address))
            })
        };
        let mut limits = Vec::new();
        for (component, section, program) in COMPONENTS {
            let (_, owners) = split_flags(component, self.extra_args(section));
            for flag in &owners {
                let [name, value] =
                    ["name", "value"].map(|key| flag[key].as_str().unwrap_or_default());
                let is_own = (program, name) == ("etcd", "name") || names_a_node(value);
                if is_own && name != "etcd-servers" {
                    limits.push(Limit::new(
                        &[JoinControlPlane],
                        format!("the ConfigMap kubeadm-config gives every {program} one node's --{name}"),
                        "remove that flag from the ConfigMap, which restarts nothing: kubeadm sets it for each node",
                    ));
                }
            }
        }
        limits
    }
}

/// With these flags, regent would find neither etcd's data nor its members, and would take the node for damaged.
fn etcd_limit((flag, value): (&str, &str)) -> Option<Limit> {
    let hides_etcd = match flag {
        "config-file" | "wal-dir" => !value.is_empty(),
        "enable-grpc-gateway" => value == "false",
        "force-new-cluster" => value == "true",
        _ => false,
    };
    hides_etcd.then(|| {
        Limit::read_only(
            format!(
                "etcd has --{flag}={value}, with which regent cannot follow its data and members"
            ),
            "use kubeadm for that; or run etcd without the flag",
        )
    })
}
