//! Container nodes become host nodes, and a server leaves from the middle of the list.

use crate::harness::prelude::*;
use crate::harness::rack::SWITCH;
use crate::harness::servers::{SECOND, Servers};

/// The switch has no route to pods, so it answers only masqueraded requests. They come from a CoreDNS pod's network.
fn pods_reach_the_lan(servers: &Servers) -> Result {
    let get = format!(
        "exec 3<>/dev/tcp/{SWITCH}/80; printf \"GET /hello HTTP/1.0\\r\\n\\r\\n\" >&3; cat <&3"
    );
    let pod = "$(grep -lx coredns /proc/[0-9]*/comm 2>/dev/null | head -n 1 | cut -d / -f 3)";
    contains(
        servers.ssh(
            "m2",
            &format!("nsenter --net --target {pod} timeout 5 bash -c '{get}'"),
        )?,
        "\nlan\n",
    )
}

/// `up` gives a released cluster's kubelets Kubernetes' defaults, and pins their images.
pub fn a_released_cluster_gets_disk_protection(servers: &Servers) -> Result {
    const KUBELET: &str = "/var/lib/kubelet/config.yaml";
    const STORED: &str = "kubectl -n kube-system get configmap kubelet-config --output=yaml";
    /// A `sed` script that adds the lab's settings to a kubelet configuration, as release 0.1.0 did on servers.
    const AS_RELEASED: &str = r"s/^\( *\)kind: KubeletConfiguration$/\1evictionHard:\n\1  memory.available: 100Mi\n\1imageGCHighThresholdPercent: 100\n&/";
    servers.ssh("m1", &format!("sed -i '{AS_RELEASED}' {KUBELET}; {STORED} | sed '{AS_RELEASED}' | kubectl replace -f -; grep -q imageGCHigh {KUBELET}"))?;
    servers.up_changes_it()?;
    let both = servers.ssh("m1", &format!("cat {KUBELET}; {STORED}"))?;
    lacks(&both, "imageGCHigh").and(lacks(&both, "evictionHard"))?;
    let images = servers.ssh(
        "m3",
        "ctr --namespace k8s.io images list | grep ^reg | grep -v @sha256",
    )?;
    expect(
        images.lines().count() > 5 && images.lines().all(|line| line.contains("pinned=pinned")),
        &images,
    )
}

/// The conversion is interrupted between the old node's end and the new one's start. The new node keeps the old one's labels.
pub fn one_node_is_converted_by_its_entry(servers: &Servers) -> Result {
    pods_reach_the_lan(servers)?;
    servers.run("kubectl label node m2 example.org/rack=b")?;
    servers.edit(SECOND, &format!("{{address: {SECOND}, install: host}}"))?;
    let steps = servers.run("up --dry-run")?;
    let (leaves, joins) = (
        steps.find("m2: remove"),
        steps.find("server2: kubeadm join"),
    );
    expect(leaves.is_some() && leaves < joins, &steps)?;
    servers.dies_at("up", "remove m2/after")?;

    servers.run("up")?;
    servers.has_nodes("m1 m3 server2")?;
    equal(
        servers.get("nodes -l example.org/rack=b", ".items[*].metadata.name")?,
        "server2",
    )?;
    contains(servers.run("status")?, "server2 (m2)")?;
    servers.run("logs master2 --unit kubelet --lines 1")?;
    servers.on(2, "systemctl is-active kubelet")?;
    pods_reach_the_lan(servers)?;
    servers.is_unchanged()
}

/// There is no way back.
pub fn the_other_nodes_are_converted_by_the_top_level_key(servers: &Servers) -> Result {
    servers.edit(&format!("{{address: {SECOND}, install: host}}"), SECOND)?;
    servers.refuses("up", USAGE, &["cannot become a container node"])?;
    servers.append("install: host")?;
    servers.run("up")?;
    servers.has_nodes("server1 server2 server3")?;
    contains(
        servers.run("kubectl -n kube-system get configmap kube-proxy --output=yaml")?,
        "0.0.0.0/0",
    )
}

pub fn a_server_leaves_from_the_middle_of_the_list(servers: &Servers) -> Result {
    servers.edit(&format!("{SECOND}, "), "")?;
    servers.run("up")?;
    servers.has_nodes("server1 server3")?;
    contains(servers.run("status")?, "server3 (m3)")?;
    servers.is_as_before(2)?;
    servers.is_unchanged()?;
    servers.run_confirmed("down")?;
    servers.are_as_before()
}
