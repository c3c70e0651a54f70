//! The `addons` section of `cluster.yaml`.

use std::net::Ipv4Addr;
use std::str::FromStr;

use ipnet::Ipv4Net;

use super::diagnostic::{Mark, ValueError};
use super::layout::{FIRST_WORKER_HOST, SERVICE_HOSTS};
use super::reader::Positions;
use super::rule::{optional, serde_as_text, switch};
use super::section::section;
use super::{ClusterSpec, PodNetwork};

const RANGE: &str = "addons.loadBalancerRange";
const BALANCER: &str = "addons.loadBalancer";

section! {
    /// Optional cluster services. `regent up` installs and removes them, also on a running cluster.
    AddonsSpec::defaults() {
        /// Installs local-path-provisioner, with the default StorageClass `local-path`. A volume is a directory on one
        /// node. Switching it off keeps existing volumes.
        storage "storage": bool = false, switch(), omit "std::ops::Not::not";
        /// Installs MetalLB in layer 2 mode, which gives Services of type LoadBalancer an address.
        load_balancer "loadBalancer": bool = false, switch(), omit "std::ops::Not::not";
        /// The addresses for Services of type LoadBalancer: `FIRST-LAST` or a CIDR range, unused and within
        /// `network.cidr`. Required on servers. A lab defaults to the 13th to 20th address of `network.cidr`.
        load_balancer_range "loadBalancerRange": Option<AddressRange> = None, optional("198.18.0.200-198.18.0.250", str::parse), omit "Option::is_none",
            absent "from `network.cidr` in a lab";
        /// Installs metrics-server, for `kubectl top` and horizontal pod autoscaling.
        metrics_server "metricsServer": bool = false, switch(), omit "std::ops::Not::not";
    }
}

impl AddonsSpec {
    pub(super) fn is_default(&self) -> bool {
        *self == Self::defaults()
    }
}

/// Consecutive IPv4 addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, derive_more::Display)]
#[display("{first}-{last}")]
pub struct AddressRange {
    /// The first address.
    pub first: Ipv4Addr,
    /// The last address.
    pub last: Ipv4Addr,
}

impl AddressRange {
    /// Whether the address is in the range.
    pub fn contains(&self, address: Ipv4Addr) -> bool {
        (self.first..=self.last).contains(&address)
    }

    /// The addresses at these offsets in a network.
    fn within(network: Ipv4Net, [first, last]: [u32; 2]) -> Self {
        let host = |offset| Ipv4Addr::from_bits(network.network().to_bits().wrapping_add(offset));
        Self {
            first: host(first),
            last: host(last),
        }
    }

    fn overlaps(&self, other: &Self) -> bool {
        self.first <= other.last && other.first <= self.last
    }
}

impl FromStr for AddressRange {
    type Err = ValueError;

    fn from_str(text: &str) -> Result<Self, ValueError> {
        let error = || ValueError::new(format!("`{text}` is not a range of IPv4 addresses"));
        if let Ok(network) = text.trim().parse::<Ipv4Net>() {
            let (first, last) = (network.network(), network.broadcast());
            return match network.addr() == first {
                true => Ok(Self { first, last }),
                false => Err(error().hint(format!("the range is `{}`", network.trunc()))),
            };
        }
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        match (first.trim().parse(), last.trim().parse()) {
            (Ok(first), Ok(last)) if first <= last => Ok(Self { first, last }),
            (Ok(first), Ok(last)) => Err(error().hint(format!("write `{last}-{first}`"))),
            _ => Err(error().hint("write `192.0.2.240-192.0.2.250` or `192.0.2.240/29`")),
        }
    }
}

serde_as_text!(AddressRange, "a range of addresses");

impl ClusterSpec {
    /// The addresses for Services of type LoadBalancer, or `None` if that add-on is off.
    pub(crate) fn service_addresses(&self) -> Option<AddressRange> {
        let default = AddressRange::within(self.network.cidr, SERVICE_HOSTS);
        let range = self.addons.load_balancer_range.unwrap_or(default);
        self.addons.load_balancer.then_some(range)
    }
}

/// Checks the add-ons against the nodes and their network.
pub(super) fn check(spec: &ClusterSpec, at: &Positions) -> Vec<Mark> {
    let mut marks = on_adopted_nodes(spec, at);
    if marks.is_empty() && !at.is_wrong(RANGE) && !at.is_wrong(BALANCER) {
        marks.extend(addresses(spec, at));
    }
    marks
}

/// regent loads no images on adopted nodes, and leaves an adopted cluster's workloads to its owner.
fn on_adopted_nodes(spec: &ClusterSpec, at: &Positions) -> Vec<Mark> {
    if spec.control_plane.adopted.is_empty() && spec.workers.adopted.is_empty() {
        return Vec::new();
    }
    let (addons, own) = (&spec.addons, "install the project's own chart or manifest");
    let keys = [
        ("addons.storage", addons.storage, own),
        (BALANCER, addons.load_balancer, own),
        ("addons.metricsServer", addons.metrics_server, own),
        (
            "network.cni",
            spec.network.cni == PodNetwork::Flannel,
            "write `cni: none`, also if the cluster runs Flannel",
        ),
    ];
    let on = keys.into_iter().filter(|(_, on, _)| *on);
    let marks = on.filter_map(|(key, _, hint)| {
        let message = format!("{key}: regent installs no add-ons in a cluster with adopted nodes");
        Some(ValueError::new(message).hint(hint).at(at.of(key)?))
    });
    marks.collect()
}

fn addresses(spec: &ClusterSpec, at: &Positions) -> Option<Mark> {
    let Some(range) = spec.addons.load_balancer_range else {
        let error = ValueError::new(format!("on servers, `{BALANCER}` needs `{RANGE}`"));
        let hint = "write unused addresses of the servers' network, such as `loadBalancerRange: 192.0.2.240-192.0.2.250`";
        let span = at.of(BALANCER)?;
        return (spec.addons.load_balancer && spec.on_machines())
            .then(|| error.hint(hint).at(span));
    };
    if at.of(BALANCER).is_none() {
        let error = ValueError::new(format!("`{RANGE}` has no effect without `{BALANCER}`"));
        return Some(
            error
                .hint("add `loadBalancer: true`")
                .at(at.of(RANGE)?)
                .warning(),
        );
    }
    let cidr = spec.network.cidr;
    if !spec.addons.load_balancer || at.is_wrong("network.cidr") {
        return None;
    }
    let (problem, hint) = if range.first <= cidr.network() || range.last >= cidr.broadcast() {
        let hint = "nodes announce these addresses by ARP, so they must be in the nodes' network; omit its first and last address";
        (
            format!("is not within the host addresses of network.cidr {cidr}"),
            hint.to_owned(),
        )
    } else if spec.on_machines() {
        let taken = server_addresses(spec).find(|address| range.contains(*address))?;
        (
            format!("contains {taken}, which the cluster uses"),
            "choose addresses that no machine has".to_owned(),
        )
    } else {
        let [first, last] = SERVICE_HOSTS;
        let last_node = FIRST_WORKER_HOST + u32::from(spec.workers.count) - 1;
        let nodes = [[1, first - 1], [last + 1, last_node]];
        let nodes = nodes.map(|hosts| AddressRange::within(cidr, hosts));
        let taken = nodes.iter().find(|nodes| nodes.overlaps(&range))?;
        (
            format!("overlaps {taken}, which is reserved for nodes"),
            format!("choose addresses above {}", nodes[1].last),
        )
    };
    let error = ValueError::new(format!("{RANGE}: {range} {problem}"));
    Some(error.hint(hint).at(at.of(RANGE)?))
}

fn server_addresses(spec: &ClusterSpec) -> impl Iterator<Item = Ipv4Addr> {
    let balancer = &spec.load_balancer;
    let machines = spec.control_plane.machines.iter();
    let machines = machines
        .chain(&spec.workers.machines)
        .chain(&balancer.machines);
    let machines = machines.map(|machine| machine.address);
    machines.chain(balancer.address).chain(balancer.external)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::testing::load_keys;

    const SERVERS: &str = "controlPlane: {machines: [192.0.2.21]}\nworkers: {count: 0}\nloadBalancer: {on: controlPlane, address: 192.0.2.10}\nnetwork: {cidr: 192.0.2.0/24}\n";

    /// The pool that a file gives, or its errors.
    fn pool(text: &str) -> String {
        match load_keys(text) {
            Ok(loaded) => {
                let range = loaded.spec.service_addresses();
                let range = range.map_or("none".to_owned(), |range| range.to_string());
                let warnings = loaded.warnings.iter();
                warnings.fold(range, |text, warning| text + &warning.message)
            }
            Err(errors) => errors.render(false),
        }
    }

    fn with_range(before: &str, range: &str) -> String {
        pool(&format!(
            "{before}addons: {{loadBalancer: true, loadBalancerRange: {range}}}"
        ))
    }

    #[test]
    fn a_pool_is_read_as_people_write_it() {
        assert_eq!(pool("addons: {storage: true}"), "none");
        assert_eq!(
            pool("addons: {loadBalancer: yes}"),
            "198.18.0.13-198.18.0.20"
        );
        let off = "addons: {loadBalancer: false, loadBalancerRange: 198.18.0.64/29}";
        assert_eq!(pool(off), "none");
        for range in [
            "198.18.0.64/29",
            "198.18.0.64-198.18.0.71",
            "'198.18.0.64 - 198.18.0.71'",
        ] {
            assert_eq!(with_range("", range), "198.18.0.64-198.18.0.71");
        }
        assert_eq!(with_range("", "198.18.0.33"), "198.18.0.33-198.18.0.33");
        assert_eq!(with_range(SERVERS, "192.0.2.22"), "192.0.2.22-192.0.2.22");
    }

    #[test]
    fn an_unusable_pool_is_refused() {
        let adopted = "controlPlane: {adopted: {one: 192.0.2.21}, endpoint: none}\nworkers: {count: 0}\nnetwork: {cidr: 192.0.2.0/24, cni: none}\naddons: {storage: true}";
        for (output, expected) in [
            (with_range("", "198.18.0.32"), "reserved for nodes"),
            (with_range("", "198.18.0.12"), "reserved for nodes"),
            (with_range("", "198.18.0.128/25"), "not within"),
            (with_range("", "10.0.0.1"), "not within"),
            (with_range("", "198.18.0.65/29"), "`198.18.0.64/29`"),
            (with_range("", "198.18.0.64-71"), "not a range"),
            (
                with_range("", "198.18.0.71-198.18.0.64"),
                "`198.18.0.64-198.18.0.71`",
            ),
            (with_range(SERVERS, "192.0.2.16/29"), "contains 192.0.2.21"),
            (with_range(SERVERS, "192.0.2.8/29"), "contains 192.0.2.10"),
            (
                pool(&format!("{SERVERS}addons: {{loadBalancer: true}}")),
                "on servers",
            ),
            (
                pool("addons: {loadBalancerRange: 198.18.0.64/29}"),
                "has no effect",
            ),
            (pool(adopted), "with adopted nodes"),
        ] {
            assert!(output.contains(expected), "{expected}: {output}");
        }
    }

    proptest! {
        #![proptest_config(regent_testing::seeded(41))]

        #[test]
        fn a_parsed_range_is_ordered_and_round_trips(text in r"(1\.2\.3\.[0-9]{1,3}|[-/ é]|[0-9]{1,2}){0,4}") {
            if let Ok(range) = text.parse::<AddressRange>() {
                prop_assert!(range.first <= range.last);
                prop_assert_eq!(range.to_string().parse::<AddressRange>().ok(), Some(range));
            }
        }
    }
}
