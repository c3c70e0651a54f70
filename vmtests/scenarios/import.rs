//! `regent init --from`, and the keys that it writes, on a real cluster.

use crate::harness::prelude::*;

const KIND: &str = r#"
kind: Cluster
apiVersion: kind.x-k8s.io/v1alpha4
networking: {kubeProxyMode: iptables}
kubeadmConfigPatches:
- |
  kind: KubeletConfiguration
  maxPods: 77
- |
  kind: ClusterConfiguration
  apiServer:
    extraArgs: {audit-policy-file: /etc/kubernetes/audit.yaml, audit-log-path: /logs/audit.log}
    extraVolumes: [{name: logs, hostPath: /var/log/audit, mountPath: /logs, pathType: DirectoryOrCreate}]
nodes:
- role: control-plane
  image: kindest/node:v1.34.3
  extraMounts: [{hostPath: audit.yaml, containerPath: /etc/kubernetes/audit.yaml}]
- role: worker
  labels: {tier: frontend}
"#;

const POLICY: &str = "\
apiVersion: audit.k8s.io/v1
kind: Policy
rules: [{level: Metadata, resources: [{group: '', resources: [configmaps]}]}]
";

pub fn a_kind_configuration_becomes_a_lab(workspace: &Workspace) -> Result<Lab> {
    let lab = Lab::new(workspace)?.with_mirror(&["1.34.3"])?;
    lab.put("kind.yaml", KIND)?;
    lab.put("audit.yaml", POLICY)?;
    lacks(
        lab.run("init --force --from kind.yaml")?,
        "not carried over",
    )?;
    // No test reaches outside, or changes the user's kubeconfig.
    let keys = lab
        .shell("grep -v -e ^apiVersion: -e ^name: -e ^hypervisor: -e driver: cluster.yaml")?
        .replace(": true\n", ": false\n");
    lab.up(&keys)
}

/// It has the version, labels, kubelet setting, audit policy and kube-proxy mode.
pub fn the_lab_has_kinds_settings(lab: &Lab) -> Result {
    lab.is_unchanged()?;
    let fields = "range .items[*]}{.status.nodeInfo.kubeletVersion} {.status.capacity.pods} {.metadata.labels.tier};{end";
    equal(
        lab.get("nodes", fields)?,
        "v1.34.3 77 ;v1.34.3 77 frontend;",
    )?;
    lab.store("audited")?;
    lab.ssh("m1", "grep -q audited /var/log/audit/audit.log")?;
    lab.ssh("w1", "nft list chain ip nat KUBE-SERVICES")
        .map(drop)
}
