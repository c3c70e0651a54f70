//! Checks on the default cluster what workloads expect of any cluster. Requests from a pod use the network namespace of
//! a node's CoreDNS.

use crate::harness::prelude::*;
use crate::harness::regent::{RECOVERED, ssh_line};

/// A prefix that runs a command in the network namespace of one of the node's pods.
pub const IN_A_POD: &str = "nsenter --net --target \"$(pgrep -x coredns | head -n 1)\"";

/// A `curl` with retries, because a shared machine sometimes drops a connection.
const ASK: &str = "curl --silent --show-error --fail --insecure --max-time 5 --retry 5 --retry-delay 1 --retry-all-errors";

/// The nodes that run pods.
const NODES: [&str; 5] = ["m1", "m2", "m3", "w1", "w2"];

/// CNI plugins read a Node's `podCIDR`, and upstream's e2e_kubeadm checks it.
pub fn every_node_has_its_planned_pod_range(lab: &Lab) -> Result {
    let plan = crate::harness::bare_lab::planned(lab.name())?;
    let planned = plan
        .nodes
        .iter()
        .filter_map(|node| Some(node.pod_subnet?.to_string()));
    equal(
        lab.get("nodes", ".items[*].spec.podCIDR")?,
        planned.collect::<Vec<_>>().join(" "),
    )
}

/// Every kubeconfig names the control plane endpoint.
pub fn pods_reach_the_endpoint(lab: &Lab) -> Result {
    let ask = format!("{IN_A_POD} {ASK} https://198.18.0.10:6443/readyz");
    NODES
        .into_iter()
        .try_for_each(|node| equal(lab.ssh(node, &ask)?, "ok"))
}

/// A pod's queries then stay on its node.
pub fn coredns_runs_on_every_node(lab: &Lab) -> Result {
    let hosts = lab.get(
        "pods --namespace kube-system --selector k8s-app=kube-dns",
        ".items[*].spec.nodeName",
    )?;
    let mut hosts: Vec<_> = hosts.split(' ').collect();
    hosts.sort_unstable();
    equal(hosts, NODES)
}

/// DNS lookups of outside names and addresses get a denial, instead of waiting for an upstream server that does not exist.
pub fn outside_names_are_denied_at_once(lab: &Lab) -> Result {
    // DNS questions in wire format: example.com, type A, and 192.0.2.1, type PTR.
    const QUESTIONS: [&str; 2] = [
        r"\x07example\x03com\x00\x00\x01",
        r"\x011\x012\x010\x03192\x07in-addr\x04arpa\x00\x00\x0c",
    ];
    // Sends the query with bash alone, and prints the response's first bytes. CoreDNS would wait 2 s for an upstream server.
    const QUERY: &str = r"
        exec 3<>/dev/udp/10.96.0.10/53
        printf '\x12\x34\x01\x00\x00\x01\x00\x00\x00\x00\x00\x00QUESTION\x00\x01' >&3
        timeout 1.5 head --bytes 4 <&3 | od -An -tx1 | tr -d ' \n'";
    for question in QUESTIONS {
        let query = format!("bash -c {}", quote(&QUERY.replace("QUESTION", question)));
        eventually(|| {
            // The last hex digit of the flags is the response code. 3 is NXDOMAIN.
            let answer = lab.ssh("w1", &query)?;
            expect(
                answer.ends_with('3'),
                format_args!("no such name as {question}, not {answer:?}"),
            )
        })?;
    }
    Ok(())
}

/// A pod with `hostUsers: false` starts, and its root is not the node's.
pub fn pods_can_have_user_namespaces(lab: &Lab) -> Result {
    let map = lab.ssh("m1", include_str!("platform/userns.sh"))?;
    let fields: Vec<_> = map.split_whitespace().collect();
    let is_mapped = matches!(fields[..], ["0", outside, "65536"] if outside != "0");
    expect(
        is_mapped,
        format_args!("root mapped to another user: {map}"),
    )
}

/// Neither systemd nor the container runtime resets the node's timer slack.
pub fn pods_coalesce_their_timers(lab: &Lab) -> Result {
    equal(
        lab.ssh("m1", "cat /proc/$(pgrep --exact etcd)/timerslack_ns")?,
        "2000000\n",
    )
}

/// CoreDNS and pause run as the users of upstream's images, and CoreDNS has a CA bundle for `forward . tls://`.
pub fn built_images_are_like_upstreams(lab: &Lab) -> Result {
    equal(
        lab.ssh("w1", include_str!("platform/users.sh"))?,
        "coredns 65532, pause 65535, CA bundle\n",
    )
}

/// No mirrored release follows a built one, so a restart stands in for the upgrade.
pub fn a_built_kube_proxy_leaves_upstreams_no_table(lab: &Lab) -> Result {
    lab.ssh(
        "w1",
        "nft add set ip kube-proxy earlier '{ type ipv4_addr; }'",
    )?;
    lab.ssh(
        "w1",
        include_str!("../../src/reconcile/scripts/delete-proxy-tables-on-exit.sh"),
    )?;
    let table = || lab.ssh("w1", "nft list table ip kube-proxy");
    contains(table()?, "earlier")?;
    lab.ssh("w1", "pkill --exact kube-proxy")?;
    eventually(|| lacks(table()?, "earlier"))?;
    eventually(|| lab.ssh("w1", &format!("{IN_A_POD} {ASK} https://10.96.0.1/readyz"))).map(drop)
}

/// kube-proxy reads its predecessor's rules from the kernel and removes those it cannot parse. That would be all of them
/// if its image lacked the protocol names.
pub fn services_survive_a_restart_of_kube_proxy(lab: &Lab) -> Result {
    const RESTART: &str = "
        pkill -KILL -x kube-proxy
        turns=180
        until curl --silent --max-time 2 http://127.0.0.1:10249/metrics |
            grep -q '^kubeproxy_sync_proxy_rules_last_timestamp_seconds.*IPv4.* [1-9]'; do
            turns=$((turns - 1))
            [ $turns -gt 0 ] || { echo 'kube-proxy has not written its rules for 90 s' >&2; exit 1; }
            sleep 0.5
        done
        for turn in 1 2 3 4 5; do
            ASK
        done";
    let restart = RESTART.replace("ASK", &format!("{IN_A_POD} {ASK} https://10.96.0.1/readyz"));
    let restarts = NODES.map(|node| Background::start(lab.command(&ssh_line(node, &restart))?));
    for restart in restarts {
        let output = restart?.finish()?;
        expect(output.stdout == b"okokokokok", printed(&output))?;
    }
    Ok(())
}

/// A verification's in-cluster client recovers as soon as a dead backend leaves its Service. conntrack keeps routing
/// the source ports of unanswered requests to that backend. If the client let the kernel choose from this small port
/// range, later requests would reuse those ports.
pub fn a_dead_backend_does_not_outlast_its_endpoint(lab: &Lab) -> Result {
    const ASKS: &str = r#"
export KUBECONFIG=/etc/kubernetes/admin.conf
trap 'kubectl delete --ignore-not-found pod/asks service/asks endpointslice/dead' EXIT
service=$(kubectl create service clusterip asks --tcp 80:8080 --output 'jsonpath={.spec.clusterIP}')
kubectl create --filename - <<end
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: dead, labels: {kubernetes.io/service-name: asks}}
addressType: IPv4
ports: [{name: 80-8080, port: 8080}]
endpoints: [{addresses: [NOBODY]}]
---
apiVersion: v1
kind: Pod
metadata: {name: asks, labels: {app: asks}}
spec:
  nodeName: w1
  terminationGracePeriodSeconds: 0
  securityContext: {sysctls: [{name: net.ipv4.ip_local_port_range, value: 40000 40015}]}
  containers: [{name: probe, image: "regent.internal/probe:1", args: ["-service=$service:80", -patience=1s]}]
end
# Waits until $1 of the last 40 questions have ended with $2: for half as long as conntrack remembers.
until_told() {
    end=$(($(date +%s) + 60))
    until [ "$(kubectl logs asks | grep ^pod-service | tail -n 40 | grep -c " $2$")" -ge "$1" ]; do
        [ "$(date +%s)" -lt $end ] || { echo "not $1 of the last 40 questions are '$2'" >&2; exit 1; }
        sleep 0.5
    done
}
until_told 10 timeout
kubectl delete endpointslice/dead
until_told 40 good"#;
    let unused = lab
        .get("node m1", ".spec.podCIDR")?
        .replace(".0/24", ".254");
    lab.ssh("m1", &ASKS.replace("NOBODY", &unused)).map(drop)
}

/// Storage drivers and node-exporter need this in both directions.
pub fn mounts_propagate_between_node_and_pod(lab: &Lab) -> Result {
    lab.apply(
        "
apiVersion: v1
kind: Pod
metadata: {name: propagation}
spec:
  nodeName: w1
  terminationGracePeriodSeconds: 0
  containers:
  - name: pause
    image: registry.k8s.io/pause:3.10.1
    securityContext: {privileged: true}
    volumeMounts:
    - {name: root, mountPath: /host, mountPropagation: HostToContainer}
    - {name: kubelet, mountPath: /kubelet, mountPropagation: Bidirectional}
  volumes: [{name: root, hostPath: {path: /}}, {name: kubelet, hostPath: {path: /var/lib/kubelet}}]
",
    )?;
    lab.run("kubectl wait --for=condition=Ready --timeout=120s pod/propagation")?;
    lab.run("kubectl delete pod/propagation").map(drop)
}

/// `systemctl reboot` prints no error, and the node comes back by itself.
pub fn a_node_reboots(lab: &Lab) -> Result {
    let started = || lab.ssh("w1", "cut -d ' ' -f 22 /proc/1/stat");
    let before = started()?;
    // The connection may drop before the command returns.
    let reboot = lab.output("ssh w1 'systemctl reboot 2>&1'")?;
    expect(reboot.stdout.is_empty(), printed(&reboot))?;
    eventually_within(RECOVERED, || expect(started()? != before, "a new boot"))
}

/// `regent reboot` of one node of each role, in a lab.
pub fn a_patch_day_is_rehearsed(lab: &Lab) -> Result {
    const NODES: [&str; 3] = ["lb1", "m2", "w1"];
    let started = |node| lab.ssh(node, "cut -d ' ' -f 22 /proc/1/stat");
    let before = NODES.map(started);
    lab.run(&format!(
        "reboot {} --run 'echo done >/root/patched'",
        NODES.join(" ")
    ))?;
    for (node, before) in NODES.into_iter().zip(before) {
        expect(
            started(node)? != before?,
            format_args!("a new boot of {node}"),
        )?;
        contains(lab.ssh(node, "cat /root/patched")?, "done")?;
    }
    equal(lab.get("nodes", "..unschedulable")?, "")?;
    lab.is_unchanged()
}
