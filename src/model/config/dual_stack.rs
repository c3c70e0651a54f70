//! The IPv6 halves of `network.podSubnet` and `network.serviceSubnet`, in kubeadm's form `RANGE,RANGE`.

use ipnet::{Ipv4Net, Ipv6Net};
use serde::{Deserialize, Serialize, Serializer, ser};
use serde_json::json;

use super::diagnostic::{Mark, ValueError};
use super::reader::Positions;
use super::rule::{Rule, parse_range};
use super::{ClusterSpec, NetworkSpec};

const PODS: &str = "network.podSubnet";
const SERVICES: &str = "network.serviceSubnet";

/// The IPv6 range of a dual-stack cluster's pods or Services.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Ipv6Range {
    /// The range.
    pub range: Ipv6Net,
    /// Whether it comes before the IPv4 range, which makes IPv6 the primary family.
    pub first: bool,
}

/// Returns kubeadm's text for a range of one or both families.
pub(crate) fn both_families(ipv4: Ipv4Net, ipv6: Option<Ipv6Range>) -> String {
    match ipv6 {
        None => ipv4.to_string(),
        Some(Ipv6Range { range, first: true }) => format!("{range},{ipv4}"),
        Some(Ipv6Range { range, .. }) => format!("{ipv4},{range}"),
    }
}

/// A range with an optional IPv6 half. The rule yields the IPv4 half, and [`ipv6_half`] the other.
pub(super) fn ranges() -> Rule<Ipv4Net> {
    let schema = json!({
        "type": "string",
        "pattern": r"^([0-9A-Fa-f:]+/[0-9]{1,3} *, *)?([0-9]{1,3}\.){3}[0-9]{1,3}/[0-9]{1,2}( *, *[0-9A-Fa-f:]+/[0-9]{1,3})?$",
        "examples": ["10.0.0.0/16"],
    });
    Rule::scalar(schema, |scalar| Ok(parse(scalar.text)?.0))
}

/// Returns the IPv6 half of a valid value of [`ranges`].
pub(super) fn ipv6_half(text: &str) -> Option<Ipv6Range> {
    parse(text).ok()?.1
}

fn parse(text: &str) -> Result<(Ipv4Net, Option<Ipv6Range>), ValueError> {
    let is_ipv6 = |part: &str| part.contains(':');
    let form =
        "write an IPv4 range, or one of each family, such as `10.244.0.0/16,fd00:10:244::/56`";
    let (ipv4, ipv6, first) = match Vec::from_iter(text.split(',').map(str::trim))[..] {
        [only] if only.parse::<Ipv6Net>().is_ok() => {
            let message = format!(
                "`{text}` has no IPv4 range, and regent does not support IPv6-only clusters"
            );
            return Err(ValueError::new(message).hint(form));
        }
        [_] => return Ok((parse_range(text)?, None)),
        [ipv4, ipv6] if !is_ipv6(ipv4) && is_ipv6(ipv6) => (ipv4, ipv6, false),
        [ipv6, ipv4] if !is_ipv6(ipv4) && is_ipv6(ipv6) => (ipv4, ipv6, true),
        _ => {
            let message = format!("`{text}` is not one IPv4 and one IPv6 range");
            return Err(ValueError::new(message).hint(form));
        }
    };
    let range: Ipv6Net = ipv6
        .parse()
        .map_err(|_| ValueError::new(format!("`{ipv6}` is not an IPv6 range")).hint(form))?;
    if range != range.trunc() {
        let message = format!("`{ipv6}` is an address within a range, not the range");
        return Err(ValueError::new(message).hint(format!("the range is `{}`", range.trunc())));
    }
    Ok((parse_range(ipv4)?, Some(Ipv6Range { range, first })))
}

/// Writes the section with both halves in each key, as the file has them.
pub(super) fn write<S: Serializer>(network: &NetworkSpec, to: S) -> Result<S::Ok, S::Error> {
    if network
        .pod_subnet_v6
        .or(network.service_subnet_v6)
        .is_none()
    {
        return network.serialize(to);
    }
    let mut keys = serde_json::to_value(network).map_err(ser::Error::custom)?;
    keys["podSubnet"] = both_families(network.pod_subnet, network.pod_subnet_v6).into();
    keys["serviceSubnet"] = both_families(network.service_subnet, network.service_subnet_v6).into();
    keys.serialize(to)
}

/// Checks that the cluster can have IPv6 ranges, and that they do not overlap.
pub(super) fn check(spec: &ClusterSpec, at: &Positions) -> Option<Mark> {
    let (pods, services) = (spec.network.pod_subnet_v6, spec.network.service_subnet_v6);
    let key = pods.map(|_| PODS).or(services.map(|_| SERVICES))?;
    let overlap =
        |(a, b): (Ipv6Range, Ipv6Range)| a.range.contains(&b.range) || b.range.contains(&a.range);
    let (key, problem, hint) = if !spec.on_machines() || !spec.network.cni.is_provided_by_owner() {
        (
            key,
            "labs and regent's own pod networks are IPv4 only",
            "remove the IPv6 range; dual-stack needs servers and the cluster's own CNI plugin (`cni: none`)",
        )
    } else if pods.zip(services).is_some_and(overlap) {
        (
            SERVICES,
            "its IPv6 range overlaps that of network.podSubnet",
            "change one of the two ranges",
        )
    } else if services.is_some_and(|it| it.first) && !spec.control_plane.machines.is_empty() {
        // kube-apiserver exits unless its advertised address has the family of the first Service range.
        (
            SERVICES,
            "with the IPv6 range first, an API server must advertise an IPv6 address, but new control-plane nodes get IPv4",
            "in a new cluster, write the IPv4 range first; in a running one, join the node with kubeadm and list it under `adopted`",
        )
    } else {
        return None;
    };
    let error = ValueError::new(problem).hint(hint).about(key);
    Some(error.at(at.of(key)?))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(regent_testing::seeded(62))]

        #[test]
        fn ranges_are_written_as_they_were_read(v4: u32, v6: u128, bits in 0..=32_u8, first: bool) {
            let ipv4 = Ipv4Net::new_assert(v4.into(), bits).trunc();
            let range = Ipv6Net::new_assert(v6.into(), bits * 4).trunc();
            let ipv6 = Some(Ipv6Range { range, first });
            let text = both_families(ipv4, ipv6);
            prop_assert_eq!(parse(&text).ok(), Some((ipv4, ipv6)));
            prop_assert_eq!(parse(&text.replace(',', ", ")).ok(), Some((ipv4, ipv6)));
        }

        #[test]
        fn what_is_accepted_has_an_ipv4_range(text in "[0-9a-f:./, ]{0,40}") {
            prop_assert!(parse(&text).is_err() || text.contains('.'));
        }
    }
}
