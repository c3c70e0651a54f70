//! Derives identifiers from names by hash, so that they are the same on every host.

use std::collections::BTreeSet;

use crate::name::{ClusterName, NodeName};
use crate::plan::{MacAddress, Uuid};
use crate::sha256::{Sha256, hex};

/// Hashes a purpose with a cluster name and optionally a node name. Names contain no NUL, so the input is unambiguous.
fn hash(purpose: &str, parts: &[&str]) -> [u8; 32] {
    let mut words = vec!["regent/v1", purpose];
    words.extend(parts);
    *Sha256::of(words.join("\0").as_bytes()).as_bytes()
}

/// Returns the name, bridge, UUID and MAC address of a cluster's network.
pub(super) fn network(
    cluster: &ClusterName,
    macs: &mut MacAddresses,
) -> (String, String, Uuid, MacAddress) {
    let parts = [cluster.as_str()];
    let name = format!("regent-{cluster}");
    (
        name,
        bridge(cluster.as_str()),
        uuid(&parts),
        macs.draw(&parts),
    )
}

/// Returns the libvirt domain name, UUID and MAC address of a node.
pub(super) fn node(
    cluster: &ClusterName,
    node: &NodeName,
    macs: &mut MacAddresses,
) -> (String, Uuid, MacAddress) {
    let parts = [cluster.as_str(), node.as_str()];
    (parts.join("-"), uuid(&parts), macs.draw(&parts))
}

/// Returns a version 8 (custom) UUID for these names (RFC 9562).
fn uuid(parts: &[&str]) -> Uuid {
    let digest = hash("uuid", parts);
    let mut bytes = [0; 16];
    bytes.copy_from_slice(&digest[..16]);
    bytes[6] = 0x80 | (bytes[6] & 0x0f);
    bytes[8] = 0x80 | (bytes[8] & 0x3f);
    Uuid(bytes)
}

/// Returns the bridge's interface name: `rg` and 10 hexadecimal digits, 12 of the 15 characters that Linux allows.
fn bridge(cluster: &str) -> String {
    let digest = hash("bridge", &[cluster]);
    format!("rg{}", hex(&digest[..5]))
}

/// Allocates distinct MAC addresses within one cluster.
#[derive(Default)]
pub(super) struct MacAddresses(BTreeSet<MacAddress>);

impl MacAddresses {
    /// Returns a locally administered unicast address by hash; on a collision (2^-40 for a pair) the next hash.
    pub(super) fn draw(&mut self, parts: &[&str]) -> MacAddress {
        let mut attempt = 0_u32;
        loop {
            let number = attempt.to_string();
            let parts: Vec<&str> = parts.iter().copied().chain([number.as_str()]).collect();
            let [a, b, c, d, e, ..] = hash("mac", &parts);
            let mac = MacAddress([0x02, a, b, c, d, e]);
            if self.0.insert(mac) {
                return mac;
            }
            attempt += 1;
        }
    }
}
