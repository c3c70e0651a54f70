//! Migrates a single-node control plane to high availability in place, while clients use it.

use crate::harness::prelude::*;
use crate::harness::verdicts::no_request_failed;
use crate::scenarios::operations::{ONE, THREE};

/// How many requests may fail on a closed connection when a healthy API server shuts down. The server closes idle
/// connections, and HTTP/1.1 cannot announce that in advance. Kubernetes' own clients use HTTP/2, which can.
const CROSSED: u8 = 2;

/// Polls the new endpoint twenty times a second, on a new connection each time, from its first response until the file
/// `stop` exists. Prints the numbers of all requests and of the failed ones.
const POLL: &str = r#"
sed -n 's/^ *certificate-authority-data: //p' "$KUBECONFIG" | base64 -d >ca.crt
until curl -s -m 5 --fail --cacert ca.crt -o /dev/null https://198.18.0.10:6443/readyz || [ -e stop ]; do sleep 0.05; done
curl -s -m 5 --cacert ca.crt --http1.1 --no-sessionid -H 'Connection: close' --rate 20/s \
    -o /dev/null -w '%{stderr}%{http_code}\n' 'https://198.18.0.10:6443/readyz?[1-100000]' 2>codes &
until [ -e stop ]; do sleep 0.5; done
kill $!
echo "$(wc -l <codes) $(grep -cv '^200$' codes)"
"#;

/// One control-plane node without an endpoint, as plain `kubeadm init` creates it.
pub fn one_master_comes_up_with_an_application(workspace: &Workspace) -> Result<Lab> {
    let lab = Lab::new(workspace)?.up(ONE)?;
    lab.deploy(APP).map(|()| lab)
}

pub fn an_interrupted_migration_is_rolled_back(lab: &Lab) -> Result {
    let pods = lab.run(PODS)?;
    lab.write(THREE)?;
    lab.dies_at("up", "endpoint/after")?;
    lab.run("rollback")?;
    lab.write(ONE)?;
    lab.is_unchanged()?;
    lacks(lab.status_with("")?, "lb1")?;
    equal(lab.run(PODS)?, pods)
}

/// No request fails at the old or the new endpoint, and no pod restarts.
pub fn one_becomes_three(lab: &Lab) -> Result {
    let pods = lab.run(PODS)?;
    lab.write(THREE)?;
    let poll = Background::start(lab.command(&format!("exec -- sh -c {}", quote(POLL)))?)?;
    let verdict = lab.passes_during("exec regent up");
    lab.put("stop", "")?;
    let counts = String::from_utf8(poll.finish()?.stdout)?;
    let verdict = verdict?;
    no_request_failed(&verdict, 0)?;
    expect(
        counts.ends_with(" 0\n") && counts != "0 0\n",
        format_args!("requests and no failure, not {counts}"),
    )?;
    // While etcd had two voting members, every write needed both.
    let two = &verdict["two_members"];
    expect(
        two["length_ms"].is_number() && two["writes"]["p50_ms"].is_number(),
        two,
    )?;
    equal(lab.run(PODS)?, pods)?;
    only_m1_names_the_old_address(lab)
}

fn only_m1_names_the_old_address(lab: &Lab) -> Result {
    /// Lists the kubeadm files that contain the API server's old address.
    const NAMES: &str = "grep -rlF 198.18.0.21:6443 /etc/kubernetes /root/.kube /var/lib/kubelet/config.yaml 2>/dev/null | sort | xargs";
    let own = [
        "controller-manager.conf",
        "kubelet.conf",
        "manifests/kube-apiserver.yaml",
        "scheduler.conf",
    ];
    equal(
        lab.ssh("m1", NAMES)?.trim(),
        own.map(|file| format!("/etc/kubernetes/{file}")).join(" "),
    )?;
    for node in ["m2", "m3", "w1"] {
        equal(lab.ssh(node, NAMES)?.trim(), "")?;
    }
    lacks(
        lab.run("kubectl -n kube-system get configmap kubeadm-config kube-proxy -o yaml")?,
        "198.18.0.21",
    )?;
    lacks(
        lab.run("kubectl -n kube-public get configmap cluster-info -o yaml")?,
        "198.18.0.21",
    )
}

pub fn the_original_node_can_be_lost(lab: &Lab) -> Result {
    lab.passes("verify --target m1 --hold 10").map(drop)
}

/// A control-plane node has died with its disk. Other scenarios measure the failure itself, so the node is not the etcd
/// leader and the clients start after the failure.
pub fn a_dead_node_is_replaced_unnoticed(lab: &Lab) -> Result {
    let dead = if lab.leader()? == "m2" { "m3" } else { "m2" };
    lab.lose_disks(&[dead])?;
    eventually(|| contains(&lab.status()?["checks"], &format!("server not up: {dead}")))?;
    eventually(|| lab.run("kubectl get --raw=/readyz --request-timeout=3s"))?;
    // Write more data than the leader's stream to the dead member can buffer.
    lab.run(&format!(
        "kubectl create configmap large --from-literal=large={}",
        "x".repeat(100_000)
    ))?;
    no_request_failed(&lab.up_amid_clients("2s")?, 0)?;
    lab.is_healthy()?;
    lab.is_unchanged()
}

/// m1 created the CA.
pub fn the_original_node_is_replaced_unnoticed(lab: &Lab) -> Result {
    no_request_failed(&lab.passes_during("exec regent replace m1")?, CROSSED)
}

pub fn etcd_is_defragmented_unnoticed(lab: &Lab) -> Result {
    lab.passes_during("regent etcd defrag").map(drop)
}
