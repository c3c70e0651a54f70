//! Adds, removes and recreates nodes by editing `cluster.yaml` while clients use the cluster.

use crate::harness::prelude::*;
use crate::scenarios::operations::THREE;
use crate::scenarios::settings::{FLAG, has_the_flag};

/// A Deployment of two pods with a PodDisruptionBudget of one, and a pod without a controller. Every node has their
/// image.
const APP: &str = "\
apiVersion: apps/v1
kind: Deployment
metadata: {name: app, namespace: default}
spec:
  replicas: 2
  selector: {matchLabels: {app: app}}
  template:
    metadata: {labels: {app: app}}
    spec:
      topologySpreadConstraints:
      - {maxSkew: 1, topologyKey: kubernetes.io/hostname, whenUnsatisfiable: ScheduleAnyway, labelSelector: {matchLabels: {app: app}}}
      containers: [{name: pause, image: \"registry.k8s.io/pause:3.10.1\"}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: app, namespace: default}
spec: {minAvailable: 1, selector: {matchLabels: {app: app}}}
---
apiVersion: v1
kind: Pod
metadata: {name: alone, namespace: default}
spec:
  nodeName: w2
  containers: [{name: pause, image: \"registry.k8s.io/pause:3.10.1\"}]
";

/// A second worker joins. It is then drained and removed, together with two of three control-plane nodes. A pod without a
/// controller first stops that.
pub fn nodes_leave_under_load(lab: &Lab) -> Result {
    lab.write(&nodes(3, 2))?;
    lab.run("up")?;
    lab.deploy(APP)?;
    contains_all(
        lab.get("pods --selector=app=app", ".items[*].spec.nodeName")?,
        &["w1", "w2"],
    )?;
    lab.write(THREE)?;
    lab.refuses("up", USAGE, &["default/alone"])?;
    lab.run("kubectl delete pod alone --now")?;
    // Cancel the removal of w2.
    lab.write(&nodes(3, 2))?;
    lab.run("up")?;

    lab.write(&nodes(1, 1))?;
    lab.passes_during("regent up")?;
    lab.has_nodes("m1 w1")?;
    lab.run(ROLLOUT)?;
    let status = lab.status_with("")?;
    lacks(&status, "w2").and(lacks(&status, "m2"))?;
    lab.run("kubectl delete deployment,pdb app").map(drop)
}

/// The join token and the uploaded certificates from `kubeadm init` have expired.
pub fn masters_join_under_load(lab: &Lab) -> Result {
    lab.run("kubectl -n kube-system delete --ignore-not-found secret/kubeadm-certs")?;
    lab.run(
        "kubectl -n kube-system delete secrets --field-selector=type=bootstrap.kubernetes.io/token",
    )?;
    lab.write(THREE)?;
    lab.passes_during("regent up").map(drop)
}

pub fn the_control_plane_grows_to_five_and_shrinks(lab: &Lab) -> Result {
    for count in [5, 3] {
        lab.write(&nodes(count, 1))?;
        lab.passes_during("exec regent up")?;
    }
    Ok(())
}

/// After a Debian package is added to the node image, nodes stay unchanged until `up --renew`. The control plane also gets
/// a new flag, and the worker more memory.
pub fn every_node_is_recreated_under_load(lab: &Lab) -> Result {
    let mut lock: Value = include_str!("../../regent.lock").parse()?;
    let mut packages = lock["packages"].as_array_mut().into_iter().flatten();
    let busybox = packages.find(|package| package["name"] == "busybox-static");
    busybox.ok_or("machines boot with busybox")?["for"] = json!(["node", "boot"]);
    lab.put("regent.lock", lock.to_string())?;
    lab.refuses("up", 0, &[" up --renew`", "nothing was changed"])?;
    lab.run_for_hours("store build")?;

    lab.edit("workers: {count: 1}", "workers: {count: 1, memory: 3GiB}")?;
    lab.append(FLAG)?;
    lab.passes_during("exec regent up --renew")?;
    ["m1", "m2", "m3", "w1"]
        .into_iter()
        .try_for_each(|node| lab.ssh(node, "busybox true").map(drop))?;
    has_the_flag(lab)?;
    equal(
        lab.ssh("w1", "free -b | awk '/Mem/ {print $2}'")?.trim(),
        (3_u64 << 30).to_string(),
    )?;
    lab.is_unchanged()
}

/// Stops etcd on a joining node as it starts, so that its member stays a learner. The cluster keeps working, and `up`
/// reports what it waited for. The next `up` removes the member and joins the node.
pub fn a_learner_never_starts(lab: &Lab) -> Result {
    lab.edit_into(
        "fewer.yaml",
        "controlPlane: {count: 2}",
        "controlPlane: {count: 1}",
    )?;
    lab.run("-f fewer.yaml up")?;
    let up = Background::start(lab.command("up")?)?;
    // This fails until the node has booted.
    eventually(|| lab.ssh("m2", "until pkill -STOP -x etcd; do sleep 0.02; done"))?;
    let up = up.finish()?;
    expect(up.status.code() == Some(FAILED), printed(&up))?;
    contains_all(printed(&up), &["kubeadm join", "not started"])?;
    lab.store("beside-a-learner")?;
    lab.run("up")?;
    lab.has_stored("beside-a-learner")
}
