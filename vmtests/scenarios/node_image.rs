//! What workloads expect of the container runtime and the images on a node.

use crate::harness::cluster::{Cluster, RECOVERED, Seen};
use crate::scenarios::expect;

/// A pod with `hostUsers: false` starts, and its root is not the node's.
pub async fn case_userns(cluster: &Cluster) -> Seen {
    let script = cluster
        .node("m1")?
        .script(include_str!("node_image/userns.sh"));
    let map = script.deadline(RECOVERED).run().await?;
    let fields: Vec<_> = map.split_whitespace().collect();
    let is_mapped = matches!(fields[..], ["0", outside, "65536"] if outside != "0");
    expect(is_mapped, format!("root mapped to another user: {map}"))?;
    Ok(format!("uid_map {}", fields.join(" ")))
}

/// CoreDNS and pause run as the users of upstream's images, and CoreDNS has a CA bundle for `forward . tls://`.
pub async fn case_own_images(cluster: &Cluster) -> Seen {
    let script = cluster
        .node("w1")?
        .script(include_str!("node_image/users.sh"));
    let seen = script.run().await?;
    let expected = "coredns 65532, pause 65535, CA bundle";
    expect(seen.trim() == expected, format!("{expected}, not {seen}"))?;
    Ok(expected.to_owned())
}
