//! Container nodes become host nodes, and a server leaves from the middle of the list.

use regent::store::image::NodeImage;

use super::{has_nodes, is_unchanged};
use crate::harness::cluster::Seen;
use crate::harness::lab::Result;
use crate::harness::process::{finish, killed, refuses, said, says};
use crate::harness::program::USAGE;
use crate::harness::rack::SWITCH;
use crate::harness::servers::Servers;
use crate::scenarios::expect;

const KUBELET: &str = "/var/lib/kubelet/config.yaml";

/// A `sed` script that adds the lab's settings to a kubelet configuration, as release 0.1.0 did on servers.
const AS_RELEASED: &str = r"s/^\( *\)kind: KubeletConfiguration$/\1evictionHard:\n\1  memory.available: 100Mi\n\1imageGCHighThresholdPercent: 100\n&/";

/// A released cluster gets disk protection. Then one node is converted by its entry, and the others by the top-level key.
pub fn container_nodes_become_host_nodes(_: &NodeImage) -> Seen {
    let servers = Servers::start()?;
    let (addresses, _) = servers.addresses();
    let second = addresses[1].as_str();
    let converted = format!("{{address: {second}, install: host}}");
    servers.stage("containers", || {
        says(servers.regent("chi", &["up"])?)?;
        case_pod_egress(&servers, "m2")?;
        case_image_gc(&servers)?;
        servers.run("kubectl label node m2 example.org/rack=b")
    })?;
    servers.stage("interrupted", || {
        servers.regent("chi", &[])?;
        servers.edit(second, &converted)?;
        let steps = servers.run("up --dry-run")?;
        let (leaves, joins) = (
            steps.find("m2: remove"),
            steps.find("server2: kubeadm join"),
        );
        expect(leaves.is_some() && leaves < joins, steps)?;
        let mut up = servers.command(&["up"])?;
        up.env("REGENT_FAILPOINT", "remove m2/after");
        let output = finish(up)?;
        expect(killed(&output), said(&output)).map(|()| String::new())
    })?;
    servers.stage("one", || {
        servers.run("up")?;
        has_nodes(&servers, "node/m1\nnode/m3\nnode/server2\n")?;
        let labelled = servers.run("kubectl get nodes --output=name -l example.org/rack=b")?;
        expect(labelled == "node/server2\n", labelled)?;
        let status = servers.run("status")?;
        expect(status.contains("server2 (m2)"), status)?;
        servers.run("logs master2 --unit kubelet --lines 1")?;
        servers.on(1, "systemctl is-active kubelet")?;
        case_pod_egress(&servers, "m2")?;
        is_unchanged(&servers).map(|()| String::new())
    })?;
    servers.stage("others", || {
        servers.regent("chi", &[])?;
        let back = refuses(servers.command(&["up"])?, USAGE)?;
        expect(back.contains("cannot become a container node"), back)?;
        servers.edit("name: chi", "name: chi\ninstall: host")?;
        servers.run("up")?;
        has_nodes(&servers, "node/server1\nnode/server2\nnode/server3\n")?;
        let proxy = servers.run("kubectl -n kube-system get configmap kube-proxy --output=yaml")?;
        expect(proxy.contains("0.0.0.0/0"), proxy).map(|()| String::new())
    })?;
    servers.stage("middle", || {
        servers.regent("chi", &[])?;
        servers.edit("name: chi", "name: chi\ninstall: host")?;
        servers.edit(&format!("{second}, "), "")?;
        servers.run("up")?;
        has_nodes(&servers, "node/server1\nnode/server3\n")?;
        let status = servers.run("status")?;
        expect(status.contains("server3 (m3)"), status)?;
        servers.is_as_before(1)?;
        is_unchanged(&servers).map(|()| String::new())
    })?;
    servers.run("down")?;
    servers.are_as_before()?;
    servers.end()?;
    Ok("three nodes were converted, and the second one left".to_owned())
}

fn on_node(servers: &Servers, node: &str, script: &str) -> Result<String> {
    says(servers.command(&["ssh", node, script])?)
}

/// The switch has no route to pods, so it answers only masqueraded requests. They come from a CoreDNS pod's network.
fn case_pod_egress(servers: &Servers, node: &str) -> Result {
    let get = format!(
        "exec 3<>/dev/tcp/{SWITCH}/80; printf \"GET /hello HTTP/1.0\\r\\n\\r\\n\" >&3; cat <&3"
    );
    let pod = "$(grep -lx coredns /proc/[0-9]*/comm 2>/dev/null | head -n 1 | cut -d / -f 3)";
    let script = format!("nsenter --net --target {pod} timeout 5 bash -c '{get}'");
    let page = on_node(servers, node, &script)?;
    expect(page.trim_end().ends_with("lan"), page)
}

/// `up` gives a released cluster's kubelets Kubernetes' defaults, and pins their images.
fn case_image_gc(servers: &Servers) -> Result {
    let map = "kubectl --kubeconfig /etc/kubernetes/admin.conf -n kube-system";
    let stored = format!("{map} get configmap kubelet-config --output=yaml");
    let release = format!(
        "sed -i '{AS_RELEASED}' {KUBELET} && {stored} | sed '{AS_RELEASED}' | {map} replace -f - && grep -q imageGCHigh {KUBELET}"
    );
    on_node(servers, "m1", &release)?;
    let up = servers.run("up --json")?;
    expect(up.contains(r#""up":"changed""#), up)?;
    let both = on_node(servers, "m1", &format!("cat {KUBELET} && {stored}"))?;
    expect(
        !both.contains("imageGCHigh") && !both.contains("evictionHard"),
        both,
    )?;
    let images = on_node(servers, "m3", "ctr --namespace k8s.io images list")?;
    let mut named = images
        .lines()
        .filter(|line| line.starts_with("reg") && !line.contains("@sha256"));
    let are_pinned = named.clone().count() > 5 && named.all(|line| line.contains("pinned=pinned"));
    expect(are_pinned, images.clone())
}
