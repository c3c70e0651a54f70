//! The rules between values: what each value alone allows, but not together, or not on this machine.

use super::diagnostic::{Mark, ValueError};
use super::reader::Positions;
use super::suggest::list;
use super::{
    BalancerNodes, ClusterSpec, ControlPlaneSpec, DriverChoice, Endpoint, Machine, Memory,
    capacity, existing_machines, external_etcd, flags, ranges,
};

const COUNT: &str = "controlPlane.count";

/// Checks everything that takes more than one value. Values that were reported already are not looked at.
pub(super) fn check(spec: &ClusterSpec, at: &Positions, machine: &Machine) -> Vec<Mark> {
    let mut marks = Vec::new();
    marks.extend(quorum(spec, at));
    marks.extend(joining(spec, at));
    marks.extend(endpoint(spec, at));
    marks.extend(endpoint_name(spec, at));
    marks.extend(balancers(spec, at));
    marks.extend(external_etcd::check(spec, at));
    marks.extend(driver(spec, at));
    marks.extend(backup(spec, at));
    marks.extend(flags::check(spec, at));
    marks.extend(ranges::check(spec, at));
    marks.extend(existing_machines::check(spec, at));
    // Others' memory is not this machine's.
    if let Some(available) = machine.available_memory
        && spec.hypervisor.connect.remote().is_none()
        && !spec.on_machines()
    {
        marks.extend(capacity::check(spec, at, Memory(available)));
    }
    marks
}

/// Nobody joins where `regent adopt` has found that he would not be as the others, until the user says that he may.
fn joining(spec: &ClusterSpec, at: &Positions) -> Option<Mark> {
    let nodes = usize::from(spec.control_plane.count) + usize::from(spec.workers.count);
    let adopted = spec.control_plane.adopted.len() + spec.workers.adopted.len();
    if spec.joining.is_allowed() || nodes <= adopted {
        return None;
    }
    let error =
        ValueError::new("no node may join, and the file has others than those below `adopted`");
    let hint = "they would lack what `regent adopt` has named at the top of the file; take this line out if they may";
    Some(error.hint(hint).at(at.of("joining")?))
}

fn quorum(spec: &ClusterSpec, at: &Positions) -> Option<Mark> {
    let count = spec.control_plane.count;
    if !count.is_multiple_of(2) || !spec.etcd.is_stacked() || at.is_wrong(COUNT) {
        return None;
    }
    let quorum = count / 2 + 1;
    let losses = match count - quorum {
        0 => "no loss".to_owned(),
        1 => "1 loss".to_owned(),
        losses => format!("{losses} losses"),
    };
    let message = format!(
        "{count} control-plane nodes survive {losses}: etcd needs a quorum of {quorum} of {count}"
    );
    let (fewer, more) = (count - 1, count + 1);
    let hint = format!("take {fewer} for as many losses, or {more} for one more");
    // Machines that are named are counted.
    let span = ["count", "machines", "adopted"]
        .iter()
        .find_map(|key| at.of(&format!("controlPlane.{key}")))?;
    Some(ValueError::new(message).hint(hint).at(span).warning())
}

/// Who joins would be lost with the node whose own address is the endpoint. What somebody else has made so is taken as it is.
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
            "take `endpoint: none` out: `regent up` then gives a running cluster its load balancer, in place; \
             or write `count: 1`"
        }
        (false, false) => {
            "take `endpoint: none` out, and say where load balancers are to be: `loadBalancer: {on: controlPlane, address: FREE-ADDRESS}`; \
             `regent up` then has the cluster know them, in place, before others join"
        }
        (false, true) => return whose_address(spec, at),
    };
    let message = format!("{count} control-plane nodes need an endpoint that is none of theirs");
    let span = at.of("controlPlane.endpoint")?;
    Some(ValueError::new(message).hint(hint).at(span))
}

/// Of several nodes that somebody else has set up any may have the address that all know.
fn whose_address(spec: &ClusterSpec, at: &Positions) -> Option<Mark> {
    const ADDRESS: &str = "loadBalancer.address";
    let address = spec.load_balancer.address;
    let mut adopted = spec.control_plane.adopted.values();
    if at.is_wrong(ADDRESS) || adopted.any(|machine| Some(machine.address) == address) {
        return None;
    }
    let message =
        format!("`{ADDRESS}` does not say which control-plane node has the endpoint's address");
    let hint = "write the address that the cluster's kubeconfigs have, which is one of `adopted`; or take `endpoint: none` out and name a load \
                balancer, and `regent up` has the cluster know that instead, in place";
    let span = at.of(ADDRESS).or_else(|| at.of("controlPlane.endpoint"))?;
    Some(ValueError::new(message).hint(hint).at(span))
}

/// By a node's own name clients go to that node, wherever the load balancer is.
fn endpoint_name(spec: &ClusterSpec, at: &Positions) -> Option<Mark> {
    spec.load_balancer.external?;
    let host = &spec.load_balancer.name.as_ref()?.host;
    let mut adopted = spec.control_plane.adopted.iter();
    adopted.find(|(node, machine)| {
        node.as_str() == host.as_str() || machine.address.to_string() == *host
    })?;
    let message = format!("by {host} everybody comes to one node, and not to the load balancer");
    let hint = "take `name` out: the cluster then knows the load balancer by its address";
    let span = at.of("loadBalancer.name")?;
    Some(ValueError::new(message).hint(hint).at(span))
}

/// Load balancers on the control plane have no nodes of their own, and are there for an endpoint.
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
        let message = format!("load balancers on the control plane have no {keys} of their own");
        let hint = "take that out: every control-plane node is a load balancer, of its own size";
        ValueError::new(message).hint(hint).at(span.clone())
    });
    let endpoint = at.of("controlPlane.endpoint");
    let endpoint = endpoint.filter(|_| spec.control_plane.endpoint == Endpoint::None);
    let endpoint = endpoint.map(|span| {
        let message = "load balancers are there for an endpoint that is no node's own";
        let hint = "take `endpoint: none` out, or `on: controlPlane`";
        ValueError::new(message).hint(hint).at(span)
    });
    let marks = [size, endpoint].into_iter().flatten();
    let marks = marks.map(|mark| mark.related(on.clone(), "they are on the control plane"));
    marks.collect()
}

/// A schedule without a recipient is no backup.
fn backup(spec: &ClusterSpec, at: &Positions) -> Option<Mark> {
    if spec.backup.recipient.is_some() || at.of("backup.recipient").is_some() {
        return None;
    }
    let keys = ["every", "keep", "to"].map(|key| at.of(&format!("backup.{key}")));
    let span = keys.into_iter().flatten().next()?;
    let message = "backups are encrypted, and nobody is named who may read them";
    let hint = "`age-keygen -o KEY` (Debian's package `age`) prints a recipient; write it as `recipient: age1…`";
    Some(ValueError::new(message).hint(hint).at(span))
}

/// A libvirt that runs already runs one kind of nodes.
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
        format!("hypervisor.driver is `{wanted}`, and the libvirt at {connect} runs `{runs}`");
    let hint =
        format!("write `driver: {runs}`, or connect to `{wanted}:///system` or a `private` one");
    Some(
        ValueError::new(message)
            .hint(hint)
            .at(at.of("hypervisor.driver")?),
    )
}
