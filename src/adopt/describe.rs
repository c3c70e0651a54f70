//! Generates the `cluster.yaml` of an existing cluster.

use std::net::SocketAddrV4;

use regent_clients::kubernetes::{flag_list, split_flags};
use regent_model::config::{Destination, FailureShare, is_settled, yaml};
use regent_model::name::ClusterName;
use serde_json::{Map, Value, json};

use super::comment::{BEHIND_ONE, Comment, FURTHER_NODES, HIGHLY_AVAILABLE, KUBE_VIP};
use super::endpoint::ControlPlaneEndpoint;
use super::limits::{Limit, Operation};
use super::patches::Patched;
use super::{AdoptError, COMPONENTS, Cluster, Inventory, static_pods, tuning};

/// The name of a file, and its text.
type File = (String, String);

/// The generated `cluster.yaml` and its patches.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Description {
    /// Its text.
    pub text: String,
    /// The patches that give a new node what the static pods have. The text names their directory if there is any.
    pub patches: Vec<File>,
    /// Why nodes cannot join, where nothing else is ruled out. The text lists each cause with its way out.
    pub lacking: Vec<String>,
    /// Why other operations are ruled out. The text lists these too.
    pub beyond: Vec<String>,
}

impl Cluster {
    /// Says what the cluster's volumes need on a new server, and offers the packages that its nodes have.
    fn needs_of_new_servers(&self) -> Vec<String> {
        let needs = regent_clients::kubernetes::volume_needs(&self.volumes).into_iter();
        let needs = needs.map(|need| format!("New servers need {need}."));
        let packages = self.package.iter().map(|package| {
            format!("Its kubelet is the package {package}. To give new nodes the same packages, add `packages: peers`.")
        });
        needs.chain(packages).collect()
    }

    /// Generates the cluster's file. `through` is the inspected server; its SSH settings apply to the nodes that are
    /// not in the inventory. A comment lists the settings that the file cannot express, and the operations that regent
    /// would refuse. Patches belong in `directory`, next to the file.
    ///
    /// # Errors
    /// When the cluster has no version, or no control-plane node with an IPv4 address.
    pub fn describe(
        &self,
        through: &Destination,
        inventory: &Inventory,
        name: Option<&ClusterName>,
        directory: &str,
    ) -> Result<Description, AdoptError> {
        let (members, left_out) = self.members();
        let beyond = |why: &str| AdoptError::Beyond([&[why.to_owned()][..], &left_out].concat());
        let version = self.version();
        let version = version.ok_or_else(|| beyond("kubeadm's configuration names no version"))?;
        let inspected = self.inspected(&members);
        let inspected = inspected.ok_or_else(|| beyond("no control-plane node can be listed"))?;
        let mut notes = Vec::new();
        let place = self.place(&members, inspected, &mut notes);
        let (ssh, [servers, workers]) = self.adopted(&members, through, inventory)?;
        let then = self.next_step(&place, servers.len());
        let (control_plane, load_balancer) = self.control_plane(servers, &place);
        let workers = match workers {
            none if none.is_empty() => json!({ "count": 0 }),
            some => json!({ "adopted": some }),
        };
        let flags = self.flags();
        notes.extend(self.encryption_obstacle(flags.get("apiServer").and_then(Value::as_object)));
        let (patches, patched) = self.patches()?;
        let mut kubeadm = self.layout();
        kubeadm.extend((!flags.is_empty()).then(|| ("extraArgs".to_owned(), flags.into())));
        kubeadm.extend((!patches.is_empty()).then(|| ("patches".to_owned(), directory.into())));
        kubeadm.extend((!self.has_proxy()).then(|| ("kubeProxy".to_owned(), "none".into())));
        let sections = [
            ("apiVersion", Some(json!("regent/v1"))),
            ("name", Some(json!(name.cloned().or_else(|| self.name())))),
            ("kubernetes", Some(json!(version))),
            ("ssh", (!ssh.is_empty()).then(|| json!(ssh))),
            ("controlPlane", Some(control_plane)),
            ("workers", Some(workers)),
            ("network", Some(self.network(&members))),
            ("loadBalancer", Some(load_balancer)),
            // Explicit, so that a faster tuning leaves the workloads alone.
            ("podFailover", Some(json!("stock"))),
            ("etcd", self.etcd(&members)),
            ("kubeadm", (!kubeadm.is_empty()).then(|| kubeadm.into())),
            ("budgets", FailureShare::budgets_on_servers(version)),
        ];
        notes.extend(self.needs_of_new_servers());
        let limits = self.limits();
        let comment = Comment {
            through: &through.host,
            network: self.cni_daemon_set(),
            ends: self.ends,
            notes: &notes,
            left_out: &left_out,
            patched: &patched,
            configuration: &self.configuration,
            limits: &limits,
            then,
        };
        let only_joins = |limit: &&Limit| {
            let mut operations = limit.operations.iter();
            operations.all(|it| matches!(it, Operation::JoinWorker | Operation::JoinControlPlane))
        };
        let (lacking, beyond): (Vec<_>, Vec<_>) = limits.iter().partition(only_joins);
        let causes = |limits: Vec<&Limit>| limits.iter().map(|it| it.cause.clone()).collect();
        Ok(Description {
            text: comment.text() + &yaml::sections(&sections)?,
            patches,
            lacking: causes(lacking),
            beyond: causes(beyond),
        })
    }

    /// Returns the patch files for the settings outside kubeadm's configuration, and the names of the settings that
    /// they leave out.
    fn patches(&self) -> Result<(Vec<File>, Vec<String>), yaml::Error> {
        let (mut files, mut named) = (Vec::new(), Vec::new());
        let mut write = |name: String, place: &str, patch: &Value| {
            let head = format!(
                "# `regent adopt` found these settings in {place}. They are not kubeadm's defaults.\n"
            );
            yaml::to_string(patch).map(|patch| files.push((name, head + &patch)))
        };
        for (component, section, program) in COMPONENTS {
            let place = format!("every static pod of {program}");
            let configured = by_name(flag_list(self.extra_args(section)));
            let section = self.configuration.pointer(section).unwrap_or(&Value::Null);
            let Patched { patch, left } = Patched::of(&self.pods, &self.files, program, section);
            named.extend(left);
            if let Some(patch) = patch {
                write(format!("{program}.yaml"), &place, &patch)?;
            }
            let flags = tuning::of_pods(&self.pods, program, &configured);
            if !flags.is_empty() {
                let name = format!("{program}+json.yaml");
                write(name, &place, &tuning::adding(&flags))?;
            }
            let edited = static_pods::by_hand(&self.pods, program, &configured).into_iter();
            let edited = edited.filter(|it| !flags.contains_key(it) && !is_settled(component, it));
            named.extend(edited.map(|flag| format!("{program}: the flag --{flag}")));
        }
        let kubelet = tuning::of_kubelet(&self.kubelet);
        if !kubelet.is_empty() {
            let name = "kubeletconfiguration.yaml".to_owned();
            write(name, "the ConfigMap kubelet-config", &kubelet.into())?;
        }
        Ok((files, named))
    }

    /// kubeadm's `clusterName` as a name for regent. Kubespray's `cluster.local` becomes `cluster-local`.
    pub fn name(&self) -> Option<ClusterName> {
        let own = self.text("/clusterName").unwrap_or_default().to_lowercase();
        let own = own.replace(|it: char| !it.is_ascii_alphanumeric(), "-");
        let own = own.trim_start_matches(|it: char| !it.is_ascii_lowercase());
        let own = own.get(..ClusterName::MAX_LENGTH).unwrap_or(own);
        let own = own.trim_end_matches('-').parse();
        own.or_else(|_| "kubernetes".parse()).ok()
    }

    /// `kubeadm.extraArgs`: the flags in kubeadm's configuration that `cluster.yaml` can hold. The others stay there.
    fn flags(&self) -> Map<String, Value> {
        let all = COMPONENTS.iter().filter_map(|(component, section, _)| {
            let (flags, _) = split_flags(component, self.extra_args(section));
            (!flags.is_empty()).then(|| ((*component).to_owned(), by_name(flags).into()))
        });
        all.collect()
    }

    /// The sections of the control plane and of its load balancer.
    fn control_plane(
        &self,
        nodes: Map<String, Value>,
        place: &ControlPlaneEndpoint,
    ) -> (Value, Value) {
        let several = nodes.len() > 1;
        let mut control_plane = json!({ "adopted": nodes });
        // Its components have the stock timers.
        let mut load_balancer = json!({ "tuning": "kubeadm-docs" });
        if !place.own {
            load_balancer["external"] = json!(place.address);
        } else {
            control_plane["endpoint"] = json!("none");
            if several {
                load_balancer["address"] = json!(place.address);
            }
        }
        let usual = SocketAddrV4::new(place.address, self.api_port()).to_string();
        if let Some(name) = place.name.as_ref().filter(|it| it.to_string() != usual) {
            load_balancer["name"] = json!(name);
        }
        (control_plane, load_balancer)
    }

    /// The advice at the end of the comment.
    fn next_step(&self, place: &ControlPlaneEndpoint, servers: usize) -> &'static str {
        match (place.own, servers) {
            (true, 1) => HIGHLY_AVAILABLE,
            (true, _) => BEHIND_ONE,
            (false, _) if self.has_kube_vip() => KUBE_VIP,
            (false, _) => FURTHER_NODES,
        }
    }
}

fn by_name(flags: Vec<Value>) -> Map<String, Value> {
    let entry = |flag: Value| Some((flag["name"].as_str()?.to_owned(), flag["value"].clone()));
    flags.into_iter().filter_map(entry).collect()
}

#[cfg(test)]
mod tests;
