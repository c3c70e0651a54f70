//! The nodes' network.

use super::element::{TAG, element};
use crate::name::LabId;
use crate::plan::NetworkPlan;
use crate::xml::XmlError;

/// Writes the network's document: a bridge with the gateway's address. Nodes have static addresses and know each
/// other's, so neither DHCP nor DNS runs; there is no `forward`, so nothing leaves the machine.
///
/// It carries the lab's identifier; in a document that is only shown, none.
pub fn network(lab: Option<&LabId>, network: &NetworkPlan) -> Result<String, XmlError> {
    let metadata = lab.map(|lab| {
        let tag = element("regent:network").attr("xmlns:regent", TAG);
        element("metadata").child(tag.attr("lab", lab))
    });
    let bridge = element("bridge")
        .attr("name", &network.bridge)
        .attr("stp", "off")
        .attr("delay", 0);
    let ip = element("ip")
        .attr("address", network.gateway)
        .attr("prefix", network.cidr.prefix_len());
    element("network")
        .child(element("name").text(&network.name))
        .child(element("uuid").text(network.uuid))
        .children(metadata)
        .child(bridge)
        .child(element("mac").attr("address", network.mac))
        .child(element("dns").attr("enable", "no"))
        .child(ip)
        .document()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::planned;
    use crate::plan::render::libvirt::network_tag;

    #[test]
    fn a_network_carries_the_id_of_its_lab() {
        let plan = planned(|_| {});
        let id = LabId::draw(&mut [7u8; 16].as_slice()).unwrap();
        let document = network(Some(&id), &plan.network).unwrap();
        assert_eq!(network_tag(&document), Some(id));
        let shown = network(None, &plan.network).unwrap();
        assert_eq!(network_tag(&shown), None);
        assert!(!shown.contains("metadata"));
    }
}
