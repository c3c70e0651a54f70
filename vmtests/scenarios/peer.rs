//! A recreated or added node works like its peers.

use crate::harness::prelude::*;

const EXCLUDE_LB: &str = "node.kubernetes.io/exclude-from-external-load-balancers";

/// The kubelet flag has the same effect as `serverTLSBootstrap: true`.
pub fn kubelets_come_up_with_serving_certificates(workspace: &Workspace) -> Result<Lab> {
    let flag = "kubeadm: {extraArgs: {kubelet: {rotate-server-certificates: \"true\"}}}\n";
    let lab = Lab::new(workspace)?.up(&(nodes(1, 1) + flag))?;
    logs_work(&lab, "m1").map(|()| lab)
}

/// `kubectl logs` needs the kubelet's certificate to be approved.
fn logs_work(lab: &Lab, node: &str) -> Result {
    let pods = "kubectl get pods -n kube-system -l k8s-app=kube-proxy -o name --field-selector";
    let pod = lab.run(&format!("{pods} spec.nodeName={node},status.phase=Running"))?;
    expect(
        !lab.run(&format!("kubectl logs -n kube-system {pod}"))?
            .is_empty(),
        format_args!("logs on {node}"),
    )
}

pub fn a_recreated_node_keeps_annotations_and_cordon(lab: &Lab) -> Result {
    lab.run(
        "kubectl annotate node w1 example.com/owner=a flannel.alpha.coreos.com/public-ip=192.0.2.1",
    )?;
    lab.run("kubectl cordon w1")?;
    lab.run("replace w1")?;
    equal(lab.get("node w1", ".spec.unschedulable")?, "true")?;
    // It registered with a taint, which neither the Node nor kubelet's next start has.
    lab.ssh(
        "w1",
        "grep -q regent/joining /proc/$(pgrep -x kubelet)/cmdline",
    )?;
    let flags = lab.ssh("w1", "cat /var/lib/kubelet/kubeadm-flags.env")?;
    lacks(flags + &lab.get("node w1", ".spec")?, "joining")?;
    let annotations = lab.get("node w1", ".metadata.annotations")?;
    contains(&annotations, r#""example.com/owner":"a""#)?;
    lacks(&annotations, "flannel").and(lacks(&annotations, "regent/"))?;
    logs_work(lab, "w1")
}

/// metrics-server, for one, verifies kubelets against the cluster's CA.
pub fn serving_certificates_follow_a_ca_rotation(lab: &Lab) -> Result {
    const ASK: &str = "curl -sS --retry 10 --retry-delay 1 --retry-connrefused --cacert /etc/kubernetes/pki/ca.crt https://w1:10250/healthz";
    for _step in 1..=2 {
        lab.run("rotate ca")?;
        equal(lab.ssh("m1", ASK)?.trim(), "Unauthorized")?;
    }
    Ok(())
}

pub fn new_masters_lack_the_label_that_their_peer_lacks(lab: &Lab) -> Result {
    lab.run(&format!("kubectl label node m1 {EXCLUDE_LB}-"))?;
    lab.edit("controlPlane: {count: 1}", "controlPlane: {count: 2}")?;
    for line in ["up", "replace m2"] {
        lab.run(line)?;
        lacks(lab.get("node m2", ".metadata.labels")?, EXCLUDE_LB)?;
        // It has kubeadm's taint, and no cordon.
        let spec = lab.get("node m2", ".spec")?;
        contains(&spec, "control-plane").and(lacks(&spec, "unschedulable"))?;
        logs_work(lab, "m2")?;
    }
    lab.is_unchanged()
}
