//! Validation across keys, and against the host's resources.

use super::diagnostic::{Mark, ValueError};
use super::labels::CONTROL_PLANE;
use super::reader::Positions;
use super::suggest::list;
use super::{
    BalancerNodes, ClusterSpec, Connect, ControlPlaneSpec, DriverChoice, Endpoint, Machine, Memory,
    capacity, existing_machines, external_etcd, flags, mounts, ranges, version,
};

const COUNT: &str = "controlPlane.count";

/// Checks every rule that involves several values. Skips values that were already reported as invalid.
pub(super) fn check(spec: &ClusterSpec, at: &Positions, machine: &Machine) -> Vec<Mark> {
    let mut marks = Vec::new();
    marks.extend(version::check(spec, at));
    marks.extend(quorum(spec, at));
    marks.extend(joining(spec, at));
    marks.extend(endpoint(spec, at));
    marks.extend(endpoint_name(spec, at));
    marks.extend(balancers(spec, at));
    marks.extend(external_etcd::check(spec, at));
    marks.extend(driver(spec, at));
    marks.extend(super::slowdown::check(spec, at));
    marks.extend(backup(spec, at));
    marks.extend(egress(spec, at));
    marks.extend(schedulable(spec, at));
    marks.extend(mounts::check(spec, at));
    marks.extend(flags::check(spec, at));
    marks.extend(super::node_files::check(spec, at));
    marks.extend(super::node_labels::check(spec, at));
    marks.extend(super::kubeadm_choices::check(spec, at));
    marks.extend(super::image_cache::check(spec, at));
    marks.extend(ranges::check(spec, at));
    marks.extend(super::dual_stack::check(spec, at));
    marks.extend(super::kubeadm_layout::check(spec, at));
    marks.extend(super::access::check(spec, at));
    marks.extend(super::addons::check(spec, at));
    marks.extend(existing_machines::check(spec, at));
    marks.extend(super::install::check(spec, at));
    // This host's memory says nothing about a remote host or servers.
    if let Some(available) = machine.available_memory
        && spec.hypervisor.connect.remote().is_none()
        && !spec.on_machines()
    {
        marks.extend(capacity::check(spec, at, Memory(available)));
    }
    marks
}

/// Refuses new nodes while the file has `joining: refused`.
fn joining(spec: &ClusterSpec, at: &Positions) -> Option<Mark> {
    let nodes = usize::from(spec.control_plane.count) + usize::from(spec.workers.count);
    let adopted = spec.control_plane.adopted.len() + spec.workers.adopted.len();
    if spec.joining.is_allowed() || nodes <= adopted {
        return None;
    }
    let error = ValueError::new(
        "joining is refused, but the file has nodes that are not listed under `adopted`",
    );
    let hint = "if an earlier `regent adopt` wrote this line, the comment at the top of the file says why; remove it to let nodes join";
    Some(error.hint(hint).at(at.of("joining")?))
}

fn quorum(spec: &ClusterSpec, at: &Positions) -> Option<Mark> {
    let count = spec.control_plane.count;
    if !count.is_multiple_of(2) || !spec.etcd.is_stacked() || at.is_wrong(COUNT) {
        return None;
    }
    let quorum = count / 2 + 1;
    let losses = match count - quorum {
        0 => "no failure".to_owned(),
        1 => "1 failure".to_owned(),
        losses => format!("{losses} failures"),
    };
    let message = format!(
        "{count} control-plane nodes tolerate {losses}: etcd needs a quorum of {quorum} of {count}"
    );
    let (fewer, more) = (count - 1, count + 1);
    let hint =
        format!("use {fewer} for the same tolerance, or {more} to tolerate one more failure");
    // The count can come from a list of machines.
    let span = ["count", "machines", "adopted"]
        .iter()
        .find_map(|key| at.of(&format!("controlPlane.{key}")))?;
    Some(ValueError::new(message).hint(hint).at(span).warning())
}

/// Refuses new control-plane nodes without a load balancer: they would be unreachable once the endpoint's node is lost.
/// An adopted cluster that already has this layout is accepted.
fn endpoint(spec: &ClusterSpec, at: &Positions) -> Option<Mark> {
    let ControlPlaneSpec {
        count,
        endpoint,
        adopted,
        machines,
        ..
    } = &spec.control_plane;
    if *endpoint == Endpoint::LoadBalancer || *count == 1 || at.is_wrong(COUNT) {
        return None;
    }
    let hint = match (adopted.is_empty(), machines.is_empty()) {
        (true, _) => {
            "remove `endpoint: none`, and `regent up` adds a load balancer to the running cluster in place; or write `count: 1`"
        }
        (false, false) => {
            "remove `endpoint: none` and add `loadBalancer: {on: controlPlane, address: FREE-ADDRESS}`; `regent up` then switches the cluster to the load balancers in place, before new nodes join"
        }
        (false, true) => return endpoint_node_address(spec, at),
    };
    let message = format!("{count} control-plane nodes need a load balancer as their endpoint");
    let span = at.of("controlPlane.endpoint")?;
    Some(ValueError::new(message).hint(hint).at(span))
}

/// With several adopted control-plane nodes, checks that `loadBalancer.address` selects one of them.
fn endpoint_node_address(spec: &ClusterSpec, at: &Positions) -> Option<Mark> {
    const ADDRESS: &str = "loadBalancer.address";
    let address = spec.load_balancer.address;
    let mut adopted = spec.control_plane.adopted.values();
    if at.is_wrong(ADDRESS) || adopted.any(|machine| Some(machine.address) == address) {
        return None;
    }
    let message = format!(
        "`{ADDRESS}` must be the address of the control-plane node that serves as the endpoint"
    );
    let hint = "write the adopted node's address that the cluster's kubeconfigs use; or remove `endpoint: none` and configure a load balancer, and `regent up` switches the cluster to it in place";
    let span = at.of(ADDRESS).or_else(|| at.of("controlPlane.endpoint"))?;
    Some(ValueError::new(message).hint(hint).at(span))
}

/// Refuses a node's name or address as the name of an external load balancer: clients would bypass the load balancer.
fn endpoint_name(spec: &ClusterSpec, at: &Positions) -> Option<Mark> {
    spec.load_balancer.external?;
    let host = &spec.load_balancer.name.as_ref()?.host;
    let mut adopted = spec.control_plane.adopted.iter();
    adopted.find(|(node, machine)| {
        node.as_str() == host.as_str() || machine.address.to_string() == *host
    })?;
    let message = format!("{host} points to one node, not to the load balancer");
    let hint = "remove `name`, so that the cluster uses the load balancer's address";
    let span = at.of("loadBalancer.name")?;
    Some(ValueError::new(message).hint(hint).at(span))
}

/// With `on: controlPlane`, refuses the keys of dedicated nodes and `endpoint: none`.
fn balancers(spec: &ClusterSpec, at: &Positions) -> Vec<Mark> {
    let on = at.of("loadBalancer.on");
    let Some(on) = on.filter(|_| spec.load_balancer.on == BalancerNodes::ControlPlane) else {
        return Vec::new();
    };
    let sizes = ["machines", "count", "memory", "cpus"].into_iter();
    let sizes = sizes.filter_map(|key| Some((key, at.of(&format!("loadBalancer.{key}"))?)));
    let (keys, spans): (Vec<_>, Vec<_>) = sizes.unzip();
    let size = spans.first().map(|span| {
        let keys = list(keys.into_iter(), "or");
        let message = format!("load balancers on the control plane cannot have their own {keys}");
        let hint = "remove it: every control-plane node runs a load balancer";
        ValueError::new(message).hint(hint).at(span.clone())
    });
    let endpoint = at.of("controlPlane.endpoint");
    let endpoint = endpoint.filter(|_| spec.control_plane.endpoint == Endpoint::None);
    let endpoint = endpoint.map(|span| {
        let message = "`endpoint: none` means that the cluster has no load balancer";
        let hint = "remove `endpoint: none` or `on: controlPlane`";
        ValueError::new(message).hint(hint).at(span)
    });
    let marks = [size, endpoint].into_iter().flatten();
    let marks = marks.map(|mark| mark.related(on.clone(), "load balancers are placed here"));
    marks.collect()
}

/// Refuses backup settings without a recipient.
fn backup(spec: &ClusterSpec, at: &Positions) -> Option<Mark> {
    if spec.backup.recipient.is_some() || at.of("backup.recipient").is_some() {
        return None;
    }
    let keys = ["every", "keep", "to", "s3", "s3Region"].map(|key| at.of(&format!("backup.{key}")));
    let span = keys.into_iter().flatten().next()?;
    let message = "backups are encrypted, so they need `backup.recipient`";
    let hint = "`age-keygen -o KEY` (Debian package `age`) prints a recipient; write it as `recipient: age1…`";
    Some(ValueError::new(message).hint(hint).at(span))
}

/// Refuses egress where regent has no network namespace of its own to attach it to.
fn egress(spec: &ClusterSpec, at: &Positions) -> Option<Mark> {
    let span = at.of("network.egress").filter(|_| spec.network.egress)?;
    let (message, hint) = match spec.connect() {
        Connect::Private => return None,
        Connect::Machines => (
            "`network.egress` is for labs; nodes on servers use their servers' network",
            "remove `egress`",
        ),
        Connect::Uri(_) | Connect::Remote(_) => (
            "`network.egress` needs a private lab: on another libvirt it would change the host's firewall",
            "remove `egress` or `hypervisor.connect`",
        ),
    };
    Some(ValueError::new(message).hint(hint).at(span))
}

/// Refuses kubeadm's taint on a schedulable control plane.
fn schedulable(spec: &ClusterSpec, at: &Positions) -> Option<Mark> {
    let role = &spec.control_plane;
    let mut taints = role.taints.iter().filter(|_| role.schedulable);
    let taint = taints.find(|it| it.key == CONTROL_PLANE && it.effect == "NoSchedule")?;
    let message = format!("`schedulable: true` removes the taint `{taint}`, which `taints` adds");
    let error = ValueError::new(message).hint("remove one of the two");
    Some(error.at(at.of("controlPlane.schedulable")?))
}

/// Checks that the driver matches the libvirt URI.
fn driver(spec: &ClusterSpec, at: &Positions) -> Option<Mark> {
    let hypervisor = &spec.hypervisor;
    let (DriverChoice::Fixed(wanted), Some(runs)) =
        (hypervisor.driver, hypervisor.connect.driver())
    else {
        return None;
    };
    if wanted == runs {
        return None;
    }
    let connect = &hypervisor.connect;
    let message =
        format!("hypervisor.driver is `{wanted}`, but libvirt at {connect} runs `{runs}`");
    let hint =
        format!("write `driver: {runs}`, or set `connect` to `{wanted}:///system` or `private`");
    Some(
        ValueError::new(message)
            .hint(hint)
            .at(at.of("hypervisor.driver")?),
    )
}
