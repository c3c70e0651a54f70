//! Compares the nodes of two plans.

use std::collections::{BTreeMap, BTreeSet};

use super::ChangeKind::{NodeCount, NodeSize, Server};
use super::{Changes, Reach, Setting, or_none};
use crate::name::NodeName;
use crate::plan::{NodeKind, NodePlan, NodeRole, PATCHES, PlannedFile};

impl Changes {
    /// Compares the number and the settings of a role's nodes.
    pub(super) fn role(&mut self, role: NodeRole, now: &[NodePlan], wanted: &[NodePlan]) {
        let of = |nodes: &[NodePlan]| -> BTreeSet<NodeName> {
            let nodes = nodes.iter().filter(|node| node.role == role);
            nodes.map(|node| node.name.clone()).collect()
        };
        let (old, new) = (of(now), of(wanted));
        let key = section(role);
        let counts = (old.len(), new.len());
        let reach = match role {
            // Every API server's configuration lists all members.
            NodeRole::Etcd => Reach::Never,
            _ => Reach::Up,
        };
        let count = NodeCount.at(format!("{key}.count"));
        self.compare(count, &counts.0, &counts.1, reach);
        if old.len() == new.len() && old != new {
            self.add(key, &list(&old), &list(&new), reach);
        }
        let pairs: Vec<_> = both(now, wanted)
            .filter(|(node, _)| node.role == role)
            .collect();
        // A node's name is tied to its server's address. SSH settings may change freely.
        self.compare_each(&pairs, Server.at("machines"), Reach::Never, |node| {
            let machine = node.machine.as_ref();
            machine.map_or("none".to_owned(), |machine| machine.address.to_string())
        });
        for (now, wanted) in &pairs {
            let reach = match (now.kind(), wanted.kind()) {
                (NodeKind::ServerContainer, NodeKind::Host) => Reach::Up,
                (NodeKind::Host, NodeKind::ServerContainer | NodeKind::Adopted)
                | (NodeKind::Adopted, NodeKind::Host) => Reach::Never,
                _ => continue,
            };
            let word = |node: &NodePlan| match node.adopted {
                true => "adopted".to_owned(),
                false => node.install.to_string(),
            };
            self.add(
                format!("{}'s install", now.name),
                &word(now),
                &word(wanted),
                reach,
            );
        }
        // A resize recreates the node. Recreating the only load balancer would make the API unreachable.
        let size = match role {
            NodeRole::LoadBalancer if pairs.len() < 2 => Reach::Never,
            _ => Reach::Up,
        };
        self.compare_each(&pairs, NodeSize.at("memory"), size, |node| {
            node.memory.to_string()
        });
        self.compare_each(&pairs, NodeSize.at("cpus"), size, |node| {
            node.cpus.to_string()
        });
        self.compare_each(&pairs, "schedulable", Reach::Up, |node| {
            node.schedulable.to_string()
        });
        self.compare_each(&pairs, "labels", Reach::Up, |node| {
            let words = node
                .labels
                .iter()
                .map(|(key, value)| format!("{key}={value}"));
            or_none(words.collect())
        });
        self.compare_each(&pairs, "taints", Reach::Up, |node| {
            or_none(node.taints.iter().map(ToString::to_string).collect())
        });
    }

    /// Compares one setting of a role's nodes. Reports it once for the role if all nodes change alike.
    fn compare_each(
        &mut self,
        pairs: &[(&NodePlan, &NodePlan)],
        setting: impl Into<Setting>,
        reach: Reach,
        measure: impl Fn(&NodePlan) -> String,
    ) {
        let Setting { kind, key } = setting.into();
        let measured: Vec<_> = pairs
            .iter()
            .map(|(now, wanted)| (measure(now), measure(wanted)))
            .collect();
        if let (Some((node, _)), Some(first)) = (pairs.first(), measured.first())
            && measured.iter().all(|pair| pair == first)
        {
            let setting = kind.at(format!("{}.{key}", section(node.role)));
            return self.compare(setting, &first.0, &first.1, reach);
        }
        for ((node, _), (now, wanted)) in pairs.iter().zip(&measured) {
            let setting = kind.at(format!("{}'s {key}", node.name));
            self.compare(setting, now, wanted, reach);
        }
    }

    pub(super) fn identities(&mut self, now: &[NodePlan], wanted: &[NodePlan]) {
        for (now, wanted) in both(now, wanted) {
            let NodePlan {
                name,
                domain,
                role,
                // Follows from the etcd topology.
                external_etcd: _,
                // Compared for the whole cluster.
                secrets: _,
                // Follows from the placement of the load balancers.
                balancer: _,
                number,
                uuid,
                mac,
                address,
                // Compared per role.
                machine: _,
                // Follows from the node's name.
                adopted: _,
                in_place: _,
                architecture,
                // Compared per role.
                install: _,
                pod_subnet,
                // Compared per role.
                memory: _,
                cpus: _,
                labels: _,
                taints: _,
                schedulable: _,
                // Compared for the whole cluster.
                mounts: _,
                settings: _,
                files: _,
            } = now;
            let never = Reach::Never;
            let pods = |net: &Option<ipnet::Ipv4Net>| {
                net.map_or_else(|| "none".to_owned(), |net| net.to_string())
            };
            let roles = (section(*role), section(wanted.role));
            self.compare(format!("{name}'s role"), &roles.0, &roles.1, never);
            self.compare(format!("{name}'s domain"), domain, &wanted.domain, never);
            self.compare(format!("{name}'s number"), number, &wanted.number, never);
            self.compare(format!("{name}'s UUID"), uuid, &wanted.uuid, never);
            self.compare(format!("{name}'s MAC address"), mac, &wanted.mac, never);
            self.compare(format!("{name}'s address"), address, &wanted.address, never);
            let key = format!("{name}'s architecture");
            self.compare(key, architecture, &wanted.architecture, Reach::Up);
            let (old, new) = (pods(pod_subnet), pods(&wanted.pod_subnet));
            self.compare(format!("{name}'s pods"), &old, &new, never);
        }
    }

    pub(super) fn files(&mut self, now: &[NodePlan], wanted: &[NodePlan]) {
        let paths: BTreeSet<_> = now
            .iter()
            .chain(wanted)
            .flat_map(|node| node.files.iter().map(|file| &file.path))
            // Patches are compared separately.
            .filter(|path| !path.starts_with(PATCHES))
            .collect();
        for path in paths {
            let of = |node: &NodePlan| -> Option<PlannedFile> {
                node.files.iter().find(|file| file.path == *path).cloned()
            };
            let nodes: BTreeSet<_> = both(now, wanted)
                .filter(|(now, wanted)| of(now) != of(wanted))
                .map(|(node, _)| node.name.clone())
                .collect();
            if !nodes.is_empty() {
                let key = format!("{path} on {}", list(&nodes));
                self.add(
                    key,
                    &"current",
                    &"regenerated by this version of regent",
                    Reach::Up,
                );
            }
        }
    }
}

/// Pairs the nodes that are in both plans.
fn both<'a>(
    now: &'a [NodePlan],
    wanted: &'a [NodePlan],
) -> impl Iterator<Item = (&'a NodePlan, &'a NodePlan)> {
    let wanted = wanted.iter().map(|node| (node.name.as_str(), node));
    let wanted: BTreeMap<_, _> = wanted.collect();
    now.iter()
        .filter_map(move |node| Some((node, *wanted.get(node.name.as_str())?)))
}

/// A role's section of `cluster.yaml`.
fn section(role: NodeRole) -> &'static str {
    match role {
        NodeRole::LoadBalancer => "loadBalancer",
        NodeRole::Etcd => "etcd.external",
        NodeRole::ControlPlane => "controlPlane",
        NodeRole::Worker => "workers",
    }
}

fn list(names: &BTreeSet<NodeName>) -> String {
    let names: Vec<_> = names.iter().map(NodeName::as_str).collect();
    names.join(", ")
}
