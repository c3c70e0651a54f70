//! Checks on the shared cluster what workloads expect of any cluster. Requests from a pod use the network namespace of
//! a node's CoreDNS.

use std::error::Error;
use std::time::{Duration, Instant};

use regent::name::NodeName;
use regent::plan::NodePlan;

use crate::harness::cluster::{Cluster, RECOVERED, Seen};
use crate::scenarios::expect;

/// A prefix that runs a command in the network namespace of one of the node's pods.
const IN_A_POD: &str = "nsenter --net --target \"$(pgrep -x coredns | head -n 1)\"";

/// A `curl` with retries, because a shared machine sometimes drops a connection.
const ASK: &str = "curl --silent --show-error --fail --insecure --max-time 5 --retry 5 --retry-delay 1 --retry-all-errors";

/// The nodes that run pods.
fn pod_hosts(cluster: &Cluster) -> impl Iterator<Item = &NodePlan> {
    let nodes = cluster.site.plan.nodes.iter();
    nodes.filter(|node| node.pod_subnet.is_some())
}

/// Every Node has its planned `podCIDR`. CNI plugins read it, and upstream's e2e_kubeadm checks it.
pub async fn case_e2e(cluster: &Cluster) -> Seen {
    let path = r#"jsonpath={range .items[*]}{.metadata.name}={.spec.podCIDR}{"\n"}{end}"#;
    let said = cluster.regent(&["kubectl", "get", "nodes", "--output", path], 0)?;
    let mut planned: Vec<_> = pod_hosts(cluster)
        .filter_map(|node| Some(format!("{}={}", node.name, node.pod_subnet?)))
        .collect();
    planned.sort();
    let said: Vec<_> = said.lines().collect();
    expect(said == planned, format!("{planned:?}, not {said:?}"))?;
    Ok(said.join(", "))
}

/// Pods can reach the control plane endpoint, which every kubeconfig names.
pub async fn case_pod_to_lb(cluster: &Cluster) -> Seen {
    let endpoint = cluster.site.plan.endpoint();
    for node in pod_hosts(cluster) {
        let ask = format!("{IN_A_POD} {ASK} https://{endpoint}/readyz");
        let answer = cluster.node(node.name.as_str())?.script(ask).run().await?;
        expect(
            answer == "ok",
            format!("`ok` in a pod on {}, not {answer:?}", node.name),
        )?;
    }
    Ok(format!("from every node's pods to {endpoint}"))
}

/// CoreDNS runs on every node, so that a pod's queries stay on its node.
pub async fn case_dns(cluster: &Cluster) -> Seen {
    let path = r#"jsonpath={range .items[*]}{.spec.nodeName}{"\n"}{end}"#;
    let labels = [
        "--namespace",
        "kube-system",
        "--selector",
        "k8s-app=kube-dns",
    ];
    let get = ["kubectl", "get", "pods", "--output", path];
    let said = cluster.regent(&[&get[..], &labels[..]].concat(), 0)?;
    for node in pod_hosts(cluster) {
        let here = said
            .lines()
            .filter(|name| *name == node.name.as_str())
            .count();
        expect(
            here == 1,
            format!("one CoreDNS on {}, not {here}", node.name),
        )?;
    }
    Ok("one on every node".to_owned())
}

/// Services keep working after kube-proxy is killed and restarts on every node. kube-proxy reads its predecessor's
/// rules from the kernel and removes those it cannot parse. That would be all of them if its image lacked the protocol
/// names.
pub async fn services_survive_a_restart_of_kube_proxy(cluster: &Cluster) -> Seen {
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
    let path = "jsonpath={.spec.clusterIP}";
    let service = cluster.regent(
        &["kubectl", "get", "service", "kubernetes", "--output", path],
        0,
    )?;
    let ask = format!("{IN_A_POD} {ASK} https://{service}/readyz");
    let nodes = pod_hosts(cluster).map(async |node| {
        let restart = RESTART.replace("ASK", &ask);
        let answers = cluster
            .node(node.name.as_str())?
            .script(restart)
            .deadline(RECOVERED)
            .run();
        Ok::<_, Box<dyn Error>>((&node.name, answers.await?))
    });
    for answer in futures::future::join_all(nodes).await {
        let (node, answers) = answer?;
        expect(
            answers == "ok".repeat(5),
            format!("five times `ok` in a pod on {node}, not {answers:?}"),
        )?;
    }
    Ok(format!("https://{service} answers in a pod of every node"))
}

/// A verification's in-cluster client recovers as soon as a dead backend leaves its Service. conntrack keeps routing
/// the source ports of unanswered requests to that backend. If the client let the kernel choose from this small port
/// range, later requests would reuse those ports.
pub async fn a_dead_backend_does_not_outlast_its_endpoint(cluster: &Cluster) -> Seen {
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
    let unused = pod_hosts(cluster).find_map(|node| node.pod_subnet?.hosts().next_back());
    let asks = ASKS.replace("NOBODY", &unused.ok_or("no pods")?.to_string());
    let asks = cluster.node("m1")?.script(asks);
    asks.deadline(RECOVERED).run().await?;
    Ok("40 good answers in a row".to_owned())
}

/// DNS lookups of outside names and addresses fail at once, instead of waiting for an upstream server that does not
/// exist.
pub async fn case_dns_outside(cluster: &Cluster) -> Seen {
    // DNS questions in wire format: example.com, type A, and 192.0.2.1, type PTR.
    const QUESTIONS: [&str; 2] = [
        r"\x07example\x03com\x00\x00\x01",
        r"\x011\x012\x010\x03192\x07in-addr\x04arpa\x00\x00\x0c",
    ];
    // Sends the query with bash alone, and prints the response's first bytes and its latency.
    let ask = r#"
        exec 3<>/dev/udp/SERVER/53
        begin=$(date +%s%N)
        printf '\x12\x34\x01\x00\x00\x01\x00\x00\x00\x00\x00\x00QUESTION\x00\x01' >&3
        answer=$(timeout 5 head --bytes 4 <&3 | od -An -tx1 | tr -d ' \n')
        echo "$answer $(( ($(date +%s%N) - begin) / 1000000 ))"
    "#;
    let server = cluster.regent(
        &[
            "kubectl",
            "get",
            "service",
            "kube-dns",
            "--namespace",
            "kube-system",
            "--output",
            "jsonpath={.spec.clusterIP}",
        ],
        0,
    )?;
    let worker: NodeName = "w1".parse()?;
    let ask = format!(
        "bash -c '{}'",
        ask.replace("SERVER", &server).replace('\'', r"'\''")
    );
    let mut best = u64::MAX;
    for question in QUESTIONS.into_iter().cycle().take(10) {
        let said = cluster
            .node(worker.as_str())?
            .script(ask.replace("QUESTION", question))
            .run()
            .await?;
        let (answer, ms) = said.trim().split_once(' ').ok_or("no answer")?;
        // The last hex digit of the flags is the response code. 3 is NXDOMAIN.
        expect(
            answer.ends_with('3'),
            format!("no such name as {question}, not {answer:?}"),
        )?;
        best = best.min(ms.parse()?);
    }
    expect(best < 100, format!("an answer within 100 ms, not {best}"))?;
    Ok(format!("denied within {best} ms"))
}

/// Mount propagation works between a node and its pods, as storage drivers and node-exporter require.
pub async fn case_propagation(cluster: &Cluster) -> Seen {
    let pod = r#"{
        "apiVersion": "v1", "kind": "Pod", "metadata": { "name": "propagation", "namespace": "default" },
        "spec": {
            "nodeName": "w1", "terminationGracePeriodSeconds": 0,
            "containers": [{
                "name": "pause", "image": "PAUSE", "imagePullPolicy": "Never", "securityContext": { "privileged": true },
                "volumeMounts": [
                    { "name": "root", "mountPath": "/host", "mountPropagation": "HostToContainer" },
                    { "name": "kubelet", "mountPath": "/kubelet", "mountPropagation": "Bidirectional" }
                ]
            }],
            "volumes": [
                { "name": "root", "hostPath": { "path": "/" } },
                { "name": "kubelet", "hostPath": { "path": "/var/lib/kubelet" } }
            ]
        }
    }"#;
    let first = cluster.node("m1")?;
    let images = first
        .script("ctr --namespace k8s.io images list --quiet")
        .run()
        .await?;
    let pause = images
        .lines()
        .find(|name| name.contains("/pause:"))
        .ok_or("no pause image")?;
    first
        .command([
            "kubectl",
            "--kubeconfig=/etc/kubernetes/admin.conf",
            "apply",
            "--filename",
            "-",
        ])
        .stdin(pod.replace("PAUSE", pause))
        .run()
        .await?;
    let named = ["pod", "propagation", "--namespace", "default"];
    let wait = ["kubectl", "wait", "--for=condition=Ready", "--timeout=120s"];
    let running = cluster.regent(&[&wait[..], &named[..]].concat(), 0);
    cluster.regent(&[&["kubectl", "delete"], &named[..]].concat(), 0)?;
    running?;
    Ok("both directions, of / and /var/lib/kubelet".to_owned())
}

/// `systemctl reboot` on a node prints no error, and the node reboots and comes back by itself.
pub async fn case_reboot(cluster: &Cluster) -> Seen {
    let name: NodeName = "w1".parse()?;
    let before = cluster.site.provider.boot_identity(&name).await?;
    let asked = cluster
        .node(name.as_str())?
        .command(["systemctl", "reboot"])
        .output()
        .await;
    if let Ok(output) = asked {
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        expect(said.is_empty(), format!("no complaint, not {said:?}"))?;
    }
    let begun = Instant::now();
    loop {
        let now = cluster.site.provider.boot_identity(&name).await?;
        if now.is_some() && now != before {
            break;
        }
        expect(begun.elapsed() < RECOVERED, "w1 boots again by itself")?;
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
    cluster.healthy(RECOVERED).await?;
    Ok(format!(
        "healthy {:.1} s later",
        begun.elapsed().as_secs_f64()
    ))
}
