//! Adopted clusters behind an external load balancer: its measurement, and nodes that come and go behind it.

use super::{add_masters, adopt, doctor_names, down_needs_the_name, findings, remove_the_first};
use crate::harness::prelude::*;
use crate::harness::servers::{
    BALANCER, ENDPOINT_NAME, FIRST, FOURTH, SECOND, Servers, THIRD, VERSION,
};
use crate::harness::verdicts::no_request_failed;

/// Moves every CoreDNS pod to the first server.
pub const SPREAD_IS_LOST: &str = "
others=$(kubectl get nodes --output name | grep -v server1)
kubectl cordon $others
kubectl --namespace kube-system rollout restart deployment/coredns
kubectl --namespace kube-system rollout status deployment/coredns --timeout 90s
kubectl uncordon $others";

const CROWDED: &str = "every CoreDNS pod is on";

/// The load balancer has a DNS name, and all four servers as backends.
pub fn kubeadm_creates_two_masters_behind_haproxy(workspace: &Workspace) -> Result<Servers> {
    Servers::for_kubeadm(workspace, &[VERSION], 2, 4)?.set_up(|servers| {
        servers.start_balancer()?;
        servers.name_the_endpoint(BALANCER)?;
        servers.init(&[&format!("endpoint {ENDPOINT_NAME}:8443"), "nftables"])?;
        servers.join(2, "invite")
    })
}

/// Pauses or kills the second API server in a verification, and returns the verdict's load balancer figures.
fn while_one_suffers(servers: &Servers, fault: &str) -> Result<Value> {
    let target = "--component kube-apiserver --target server2 --hold 25";
    let verdict = servers.verdict(&format!(
        "{} --fault {fault} {target}",
        super::verify(servers)?
    ))?;
    expect(verdict["balancing"].is_object(), &verdict["reasons"])?;
    servers.run("up").map(|_| verdict["balancing"].clone())
}

/// regent reports how the load balancer distributes connections, and how soon its TLS check detects a paused API server.
pub fn an_external_load_balancer_is_measured(servers: &Servers) -> Result {
    adopt(servers, FIRST)?;
    contains(
        findings(servers)?,
        "20 new connections, per API server: 10, 10",
    )?;
    let paused = while_one_suffers(servers, "component-pause")?;
    expect(
        paused["noticed_ms"].is_number() && paused["by_tls"] == true,
        &paused,
    )?;
    servers.put("paused.json", paused.to_string())
}

/// A closed port costs less than a paused server. With a plain port check, the report shows that a paused one is missed.
pub fn a_port_check_is_told_from_a_tls_check(servers: &Servers) -> Result {
    let paused: Value = servers.shell("cat paused.json")?.parse()?;
    let killed = while_one_suffers(servers, "component-kill")?;
    expect(
        killed["bad"].as_u64() < paused["bad"].as_u64(),
        format_args!("{killed} to be better than {paused}"),
    )?;
    let file = "/etc/haproxy/haproxy.cfg";
    servers.on_the_balancer(&format!("sed -i.tls -e '/httpchk/d' -e 's/ check-ssl verify none//' {file}; systemctl restart haproxy"))?;
    servers.run("up")?;
    equal(
        &while_one_suffers(servers, "component-pause")?["by_tls"],
        &json!(false),
    )?;
    servers.on_the_balancer(&format!("mv {file}.tls {file}; systemctl restart haproxy"))?;
    servers.is_healthy()
}

/// `adopt` is killed at several moments of the second that it takes, and leaves nothing that blocks the next attempt.
pub fn a_killed_adopt_blocks_nothing(servers: &Servers) -> Result {
    for moment in (100..1200).step_by(250) {
        let _adopt = Background::start(servers.command(&format!("adopt --ssh {SECOND}"))?)?;
        std::thread::sleep(Duration::from_millis(moment));
    }
    adopt(servers, SECOND)?;
    servers.is_unchanged()?;
    servers.store("kept")
}

/// The SSH configuration has no key, and the second server accepts only a `sudo` user, on another port and address.
pub fn a_cluster_is_adopted_from_an_inventory(servers: &Servers) -> Result {
    servers.forget_the_cluster()?;
    servers.workspace().once("inventory", || {
        servers.forget_the_key()?;
        servers.add_admin(2)?;
        servers.on(2, super::unlike::OTHER_PORT)?;
        let second = format!("server2.example.org ansible_host={} ansible_user=admin ansible_port=2222", servers.uplink(2)?);
        servers.put("hosts", format!("[masters]\n{FIRST}\n{second}\n[web]\nweb[1:3]\n[all:vars]\nansible_ssh_private_key_file=key\n"))
    })?;
    servers.put(
        "admin.conf",
        servers.on(
            1,
            &format!("sed 's|server: .*|server: https://{FIRST}:6443|' /etc/kubernetes/admin.conf"),
        )?,
    )?;
    servers.refuses("adopt --kubeconfig admin.conf", FAILED, &["--inventory"])?;
    servers.run("adopt --kubeconfig admin.conf --inventory hosts")?;
    contains(servers.run("plan")?, "nothing to do")?;
    equal(servers.run("ssh server2 hostname")?, "server2\n")
}

fn coredns(servers: &Servers, path: &str) -> Result<String> {
    servers.get("-n kube-system deployment/coredns", path)
}

/// The owner has pinned CoreDNS to one node. regent reports this and keeps it.
pub fn a_node_joins_although_coredns_is_pinned(servers: &Servers) -> Result {
    let pin = |node: &str| {
        let patch = format!(
            r#"{{"spec": {{"template": {{"spec": {{"nodeSelector": {{"kubernetes.io/hostname": {node}}}}}}}}}}}"#
        );
        servers.run(&format!(
            "kubectl -n kube-system patch deployment/coredns --patch '{patch}'"
        ))?;
        servers.run("kubectl -n kube-system rollout status deployment/coredns --timeout 90s")
    };
    pin("\"server1\"")?;
    let before = coredns(servers, ".spec")?;
    add_masters(servers, &[THIRD])?;
    servers.run("up")?;
    servers.has_nodes("server1 server2 server3")?;
    equal(coredns(servers, ".spec")?, before)?;
    doctor_names(servers, &["every CoreDNS pod is on server1"])?;
    pin("null").map(drop)
}

/// One `up` replaces an adopted node with a new one. An autoscaler wants more CoreDNS pods than there are nodes, and all run
/// on one. `up` spreads them without changing their number.
pub fn an_adopted_node_is_swapped_beside_autoscaled_coredns(servers: &Servers) -> Result {
    const SCALES: &str = "kubectl --namespace kube-system scale deployment/coredns --replicas 4
        kubectl --namespace kube-system autoscale deployment/coredns --min 4 --max 4";
    servers.workspace().once("autoscale", || {
        servers
            .as_admin(1, &format!("{SCALES}\n{SPREAD_IS_LOST}"))
            .map(drop)
    })?;
    let before = coredns(servers, ".spec.replicas}{.spec.strategy")?;
    doctor_names(servers, &["every CoreDNS pod is on server1"])?;
    // The entry has further lines, with what the inventory says about the login.
    servers.shell(
        "sed -i '/^    server2:/,/^ \\{0,4\\}[^ ]/{/^    server2:/d; /^      /d}' cluster.yaml",
    )?;
    servers.edit(&format!("{THIRD}]"), &format!("{THIRD}, {FOURTH}]"))?;
    servers.run("up")?;
    servers.has_nodes("server1 server3 server4")?;
    servers.has_stored("kept")?;
    contains(
        servers.status_with("")?,
        &format!("{BALANCER}:8443, on an external load balancer"),
    )?;
    equal(coredns(servers, ".spec.replicas}{.spec.strategy")?, before)?;
    lacks(findings(servers)?, CROWDED)
}

/// The autoscaler leaves two pods on one node.
pub fn coredns_is_spread_again_after_a_scale_down(servers: &Servers) -> Result {
    const SHRINKS: &str = r#"system="kubectl --namespace kube-system" dns="pods --selector k8s-app=kube-dns"
        $system rollout status deployment/coredns --timeout 60s
        nodes='{{range .items}}{{if not .metadata.deletionTimestamp}}{{println .spec.nodeName}}{{end}}{{end}}'
        fullest=$($system get $dns --output go-template="$nodes" | sort | uniq -d | sed -n 1p)
        $system annotate $dns --field-selector spec.nodeName=$fullest controller.kubernetes.io/pod-deletion-cost=1
        $system patch hpa/coredns --patch '{"spec": {"minReplicas": 2, "maxReplicas": 2}}'
        $system wait deployment/coredns --for jsonpath={.status.replicas}=2 --timeout 60s"#;
    servers.as_admin(1, SHRINKS)?;
    doctor_names(servers, &[CROWDED])?;
    servers.run("up")?;
    lacks(findings(servers)?, CROWDED)
}

/// `up` refuses to remove the last adopted node while it holds the endpoint's address as kube-vip would, whether or not
/// it is Ready. The node answers no ARP requests for that address.
pub fn the_last_holder_of_the_endpoint_stays(servers: &Servers) -> Result {
    const NOT_READY: &str = r#"systemctl stop kubelet
        kubectl --kubeconfig /etc/kubernetes/admin.conf --server https://127.0.0.1:6443 --tls-server-name kubernetes patch node/server1 \
            --subresource status --patch '{"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}}'"#;
    let file = servers.text()?;
    servers.on(1, &format!("echo 1 >/proc/sys/net/ipv4/conf/all/arp_ignore; ip address replace {BALANCER}/32 dev lo"))?;
    remove_the_first(servers)?;
    for state in ["true", NOT_READY] {
        servers.on(1, state)?;
        servers.refuses("up", FAILED, &["probably through kube-vip"])?;
    }
    servers.on(1, &format!("ip address delete {BALANCER}/32 dev lo"))?;
    servers.put("cluster.yaml", file)?;
    servers.run("up").map(drop)
}

/// The last adopted node is removed, and the cluster deleted. regent then creates a new one behind the same load balancer.
pub fn a_new_cluster_follows_the_adopted_one(servers: &Servers) -> Result {
    remove_the_first(servers)?;
    servers.run("up")?;
    servers.has_nodes("server3 server4")?;
    servers.has_stored("kept")?;
    down_needs_the_name(servers)?;

    // The audit policy file existed only on the first node, which is gone.
    servers.edit("audit-policy-file: /etc/kubernetes/audit.yaml", "v: \"1\"")?;
    servers.edit("cni: none", "cni: bridge")?;
    servers.edit(&format!(", {FOURTH}]"), "]")?;
    servers.run("up")?;
    servers.has_nodes("server3")?;
    servers.run_confirmed("down").map(drop)
}

/// The load balancer and etcd run on another machine.
pub fn kubeadm_creates_a_cluster_with_an_external_etcd(workspace: &Workspace) -> Result<Servers> {
    Servers::for_kubeadm(workspace, &[VERSION], 1, 3)?.set_up(|servers| {
        servers.start_balancer()?;
        servers.init(&[
            servers.start_external_etcd()?.trim(),
            &format!("endpoint {BALANCER}:8443"),
            "nftables",
        ])
    })
}

/// No request fails. `cluster.yaml` names no etcd certificate.
pub fn nodes_join_a_cluster_with_an_external_etcd(servers: &Servers) -> Result {
    adopt(servers, FIRST)?;
    servers.is_unchanged()?;
    contains(findings(servers)?, "etcd")?;
    servers.store("kept")?;
    servers.on(2, "ip route replace blackhole 10.244.99.0/24")?;
    add_masters(servers, &[SECOND, THIRD])?;
    no_request_failed(&servers.up_amid_clients("10s")?, 0)
}

/// In the end, a server keeps its own route in the pod range, and none that the cluster's CNI plugin added.
pub fn the_external_etcd_outlives_the_first_node(servers: &Servers) -> Result {
    remove_the_first(servers)?;
    servers.run("up")?;
    servers.is_unchanged()?;
    servers.has_nodes("server2 server3")?;
    servers.has_stored("kept")?;
    down_needs_the_name(servers)?;
    equal(
        servers.on(2, "ip route show root 10.244.0.0/16")?.trim(),
        "blackhole 10.244.99.0/24",
    )
}
