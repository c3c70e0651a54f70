//! `regent init --from`, and the keys that it writes, on a real cluster.

use std::fs;

use regent::store::image::NodeImage;

use crate::harness::cluster::Seen;
use crate::harness::lab::Result;
use crate::harness::mirror::Mirror;
use crate::harness::program::Program;
use crate::scenarios::expect;

const KIND: &str = r#"
kind: Cluster
apiVersion: kind.x-k8s.io/v1alpha4
name: omicron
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

/// The lab has the configuration's version, labels, kubelet setting, audit policy and kube-proxy mode.
pub fn a_kind_configuration_becomes_a_lab(image: &NodeImage) -> Seen {
    let mirror = Mirror::start(image, &["1.34.3"])?;
    let program = Program::new()?.environment(mirror.environment());
    let directory = program.directory()?;
    fs::write(directory.join("kind.yaml"), KIND)?;
    fs::write(directory.join("audit.yaml"), POLICY)?;
    let said = program.says(&["init", "--force", "--from", "kind.yaml"])?;
    expect(!said.contains("not carried over"), said)?;
    // No test reaches outside, or changes the user's kubeconfig.
    let sealed = fs::read_to_string(program.file()?)?.replace(": true\n", ": false\n");
    let driver = "hypervisor: {driver: lxc}\n";
    program.write(&format!("{sealed}{driver}{}", mirror.login()?))?;
    program.down_after(has_the_settings(&program).map(|()| "1.34.3 with iptables".to_owned()))
}

fn has_the_settings(program: &Program) -> Result {
    program.says(&["up"])?;
    program.is_as_planned()?;
    let shown = "--output=jsonpath={range .items[*]}{.status.nodeInfo.kubeletVersion} \
                 {.status.capacity.pods} {.metadata.labels.tier};{end}";
    let nodes = program.says(&["kubectl", "get", "nodes", shown])?;
    expect(nodes == "v1.34.3 77 ;v1.34.3 77 frontend;", nodes)?;
    program.note("audited")?;
    program.says(&["ssh", "m1", "grep -q audited /var/log/audit/audit.log"])?;
    program.says(&["ssh", "w1", "nft list chain ip nat KUBE-SERVICES"])?;
    Ok(())
}
