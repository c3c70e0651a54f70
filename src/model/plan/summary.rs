//! The output of `regent plan`.

use std::collections::BTreeSet;
use std::fmt::Write;

use super::difference::etcd_topology;
use super::{NodeKind, NodePlan, Plan};
use crate::config::{CertificateMode, Connect, Driver, Endpoint, PodNetwork, Source};

/// Formats the plan's settings, its nodes and the expected steps.
pub fn summary(plan: &Plan, steps: &[String]) -> String {
    let mut text = String::new();
    // Writing to a string cannot fail.
    let _ = write(plan, steps, &mut text);
    text
}

fn write(plan: &Plan, foreseen: &[String], text: &mut String) -> std::fmt::Result {
    let network = &plan.network;
    let has = |kind| plan.nodes.iter().any(|node| node.kind() == kind);
    let driver = match plan.driver {
        _ if has(NodeKind::Host) && has(NodeKind::ServerContainer) => {
            "host nodes and system containers"
        }
        _ if has(NodeKind::Host) => "host nodes",
        Driver::Qemu => "virtual machines (qemu)",
        Driver::Lxc => "system containers (lxc)",
    };
    let connect = match &plan.connect {
        Connect::Private => "a private libvirt daemon",
        Connect::Uri(uri) => uri,
        Connect::Remote(uri) => uri.as_str(),
        Connect::Machines => "existing servers",
    };
    let certificates = match plan.certificates {
        CertificateMode::Upload => "uploaded, encrypted",
        CertificateMode::Copy => "copied from node to node",
    };
    for (what, is) in [
        ("cluster", plan.cluster.to_string()),
        ("kubernetes", plan.kubernetes.to_string()),
        (
            "endpoint",
            match plan.endpoint {
                Endpoint::LoadBalancer if plan.external_balancer() => {
                    format!("{}, an external load balancer", plan.endpoint())
                }
                Endpoint::LoadBalancer => {
                    let names = plan.load_balancers().map(|node| node.name.as_str());
                    let names: Vec<_> = names.collect();
                    let (at, name) = (plan.endpoint(), plan.endpoint_name());
                    format!("{at} ({name}), a virtual IP on {}", names.join(" or "))
                }
                Endpoint::None if plan.control_plane().count() > 1 => format!(
                    "none: {} is one node's address; if that node fails, clients cannot reach the other API servers",
                    plan.endpoint()
                ),
                Endpoint::None => format!("none: {} is the only API server", plan.endpoint()),
            },
        ),
        ("nodes", format!("{driver} on {connect}")),
        (
            "network",
            match plan.connect {
                Connect::Machines => match plan.node_network() {
                    Some(cidr) => format!("{cidr}, the servers' network"),
                    None => "the servers' own".to_owned(),
                },
                _ => format!(
                    "{} on {}, gateway {}",
                    network.cidr, network.bridge, network.gateway
                ),
            },
        ),
        ("pods", network.pod_ranges()),
        ("services", network.service_ranges()),
        ("tuning", plan.tuning.to_string()),
        ("certificates", certificates.to_owned()),
    ] {
        writeln!(text, "{what:<13} {is}")?;
    }
    for (what, is) in options(plan) {
        writeln!(text, "{what:<13} {is}")?;
    }
    if let Some(warning) = plan.warning() {
        writeln!(text, "{:<13} {warning}", "note")?;
    }
    if plan.control_plane().any(|node| node.external_etcd) {
        writeln!(text, "{:<13} {}", "etcd", etcd_topology(plan))?;
    }
    let called = |node: &NodePlan| match node.alias() {
        Some(alias) => format!("{} ({alias})", node.name),
        None => node.name.to_string(),
    };
    let names = plan.nodes.iter().map(|node| called(node).len());
    let wide = names.fold(5, usize::max);
    write!(
        text,
        "\n{:<wide$} {:<14} {:<15} {:<18}",
        "NODE", "ROLE", "ADDRESS", "PODS"
    )?;
    if plan.nodes.iter().all(|node| node.machine.is_some()) {
        writeln!(text, " SERVER")?;
    } else {
        writeln!(text, " {:<17} {:>8} {:>4}", "MAC", "MEMORY", "CPUS")?;
    }
    for node in &plan.nodes {
        let role = node.role.title();
        let pods = node
            .pod_subnet
            .map_or_else(|| "-".to_owned(), |net| net.to_string());
        let address = node.address.to_string();
        write!(
            text,
            "{:<wide$} {role:<14} {address:<15} {pods:<18}",
            called(node)
        )?;
        match &node.machine {
            Some(machine) => writeln!(text, " ssh {machine}")?,
            None => {
                let memory = format!("{} MiB", node.memory.0 >> 20);
                writeln!(text, " {} {memory:>8} {:>4}", node.mac, node.cpus)?;
            }
        }
    }
    writeln!(text, "\nSTEPS")?;
    steps(foreseen, text)?;
    if !plan.manifests.is_empty() {
        writeln!(text, "\nMANIFESTS")?;
        for (name, _) in &plan.manifests {
            writeln!(text, "{name}")?;
        }
    }
    Ok(())
}

/// Returns a row for each optional feature that the plan has.
fn options(plan: &Plan) -> Vec<(&'static str, String)> {
    let (addons, source) = (&plan.addons, plan.sources.source);
    let row = |is_on: bool, what, is: &str| is_on.then(|| (what, is.to_owned()));
    let (pool, layout) = (addons.load_balancer.as_ref(), &plan.layout);
    let schedulable = plan.control_plane().any(|node| node.schedulable);
    let switches = [
        Some(("pod failover", plan.pod_failover.to_string())),
        row(source != Source::Auto, "source", &source.to_string()),
        row(plan.network.cni == PodNetwork::Flannel, "cni", "Flannel"),
        row(schedulable, "scheduling", "control-plane nodes run pods"),
        row(
            plan.network.egress,
            "egress",
            "nodes and pods reach the outside",
        ),
        row(plan.image_cache.is_some(), "image cache", "on"),
        layout
            .other_api_port()
            .map(|it| ("API port", it.to_string())),
        layout
            .other_certificates_dir()
            .map(|it| ("PKI", it.to_owned())),
        layout
            .other_etcd_data_dir()
            .map(|it| ("etcd data", it.to_owned())),
        layout
            .image_repository
            .clone()
            .map(|it| ("images from", it)),
        row(addons.storage, "add-on", "default StorageClass"),
        pool.map(|pool| ("add-on", format!("LoadBalancer addresses {pool}"))),
        row(addons.metrics_server, "add-on", "metrics-server"),
        row(
            plan.access.kubeconfig.context,
            "context",
            &format!("regent-{}", plan.cluster),
        ),
    ];
    let ports = plan.access.ports.iter();
    let ports = ports.map(|port| ("port", format!("{} to {}", port.listen(), port.target)));
    let mounts = plan.nodes.iter().flat_map(|node| &node.mounts);
    let mounts: BTreeSet<_> = mounts.map(|mount| ("mount", mount.to_string())).collect();
    switches
        .into_iter()
        .flatten()
        .chain(ports)
        .chain(mounts)
        .collect()
}

/// Writes the steps, numbered.
pub(crate) fn steps(steps: &[String], text: &mut String) -> std::fmt::Result {
    if steps.is_empty() {
        let there = "all nodes already exist; run `regent up --dry-run` to compare the cluster with the file";
        writeln!(text, "nothing to do: {there}")?;
    }
    for (i, step) in steps.iter().enumerate() {
        writeln!(text, "{:>3}  {step}", i + 1)?;
    }
    Ok(())
}
