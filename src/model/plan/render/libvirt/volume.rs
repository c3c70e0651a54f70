//! The storage pool for virtual machines on a remote host.

use camino::{Utf8Path, Utf8PathBuf};
use serde::Deserialize;

use super::element::{Element, element, size};
use crate::name::{ClusterName, NodeName};
use crate::xml::{self, XmlError};

/// The pool's name.
pub const POOL: &str = "regent";

/// The pool's UUID, `regent volumes` in ASCII. libvirt has no other way to mark a pool's owner.
pub const POOL_UUID: &str = "72656765-6e74-2076-6f6c-756d65730000";

/// The pool's directory on the remote host.
pub const DIRECTORY: &str = "/var/lib/regent/volumes";

/// Returns a volume's path on the remote host.
pub fn path(volume: &str) -> Utf8PathBuf {
    Utf8Path::new(DIRECTORY).join(volume)
}

/// The name of a volume that is a domain's own.
pub fn of_domain(domain: &str, name: &str) -> String {
    format!("{domain}.{name}")
}

/// Whether a volume belongs to a domain of this cluster.
pub fn is_of_cluster(volume: &str, cluster: &ClusterName) -> bool {
    volume
        .strip_prefix(cluster.as_str())
        .and_then(|rest| rest.strip_prefix('-'))
        .and_then(|rest| rest.split_once('.'))
        // A node's name has no hyphen, or `a-b-m1` could be of cluster `a` as well as of `a-b`.
        .is_some_and(|(node, _)| !node.contains('-') && node.parse::<NodeName>().is_ok())
}

/// Renders the pool. QEMU's user can open files in it by name, but cannot list it.
pub fn pool() -> Result<String, XmlError> {
    let path = element("path").text(DIRECTORY);
    element("pool")
        .attr("type", "dir")
        .child(element("name").text(POOL))
        .child(element("uuid").text(POOL_UUID))
        .child(element("target").child(path).child(permissions("0711")))
        .document()
}

/// Reads the identifier from a pool's document.
pub fn pool_uuid(pool: &str) -> Result<String, XmlError> {
    #[derive(Deserialize)]
    struct Document {
        uuid: String,
    }
    Ok(xml::from_str::<Document>(pool)?.uuid)
}

/// Renders a raw volume of `bytes` bytes. A `secret` volume is readable only by its owner.
pub fn raw_volume(name: &str, bytes: u64, secret: bool) -> Result<String, XmlError> {
    let mode = if secret { "0600" } else { "0644" };
    volume(name, bytes, "raw", mode).document()
}

/// Renders a copy-on-write volume that is backed by `below`.
pub fn overlay_volume(name: &str, bytes: u64, below: &Utf8Path) -> Result<String, XmlError> {
    let below = element("backingStore")
        .child(element("path").text(below))
        .child(element("format").attr("type", "raw"));
    volume(name, bytes, "qcow2", "0600").child(below).document()
}

fn volume(name: &str, bytes: u64, format: &str, mode: &str) -> Element {
    let format = element("format").attr("type", format);
    element("volume")
        .child(element("name").text(name))
        .child(size("capacity", bytes))
        // The volume is sparse.
        .child(size("allocation", 0))
        .child(element("target").child(format).child(permissions(mode)))
}

fn permissions(mode: &str) -> Element {
    element("permissions").child(element("mode").text(mode))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn volumes_name_their_cluster() {
        let demo = "demo".parse().unwrap();
        assert!(is_of_cluster("demo-m1.disk.qcow2", &demo));
        assert!(is_of_cluster("demo-lb1.network.network.10-lab", &demo));
        for other in [
            "demo-b-m1.disk.qcow2",
            "0123456789abcdef0123456789abcdef-machine-disk-1.35.4",
            "0123456789abcdef0123456789abcdef-kernel-6.12.94+deb13",
            "demo-m1",
            "demo",
        ] {
            assert!(!is_of_cluster(other, &demo), "{other}");
        }
        assert!(is_of_cluster("demo-b-m1.x", &"demo-b".parse().unwrap()));
    }

    #[test]
    fn pool_uuid_round_trips() {
        assert_eq!(pool_uuid(&pool().unwrap()).unwrap(), POOL_UUID);
        pool_uuid("<pool/>").unwrap_err();
    }
}
