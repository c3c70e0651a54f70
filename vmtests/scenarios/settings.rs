//! Clusters with settings other than the defaults, and changes to the settings of a running cluster.

use crate::harness::images::Images;
use crate::harness::prelude::*;
use crate::scenarios::recovery::RAISE_ALARM;

/// The load balancer tuning from kubeadm's guide, other address ranges, interdependent manifests, flags, patches and images.
const SETTINGS: &str = r#"controlPlane: {count: 2, labels: {disk: ssd}, taints: ['dedicated=etcd:PreferNoSchedule']}
network: {cidr: 198.19.7.0/24, podSubnet: 10.32.0.0/16, serviceSubnet: 10.33.0.0/16, extraSans: [api.example.com]}
encryption: {secrets: secretbox}
manifests: apps
images: [app.tar]
kubeadm:
  patches: patches
  extraArgs:
    apiServer: {audit-log-maxage: "7"}
    controllerManager: {v: "1"}
    scheduler: {v: "1"}
    etcd: {snapshot-count: "5000"}
    kubelet: {max-pods: "50"}
"#;

const IMAGE: &str = "lab.example.com/app:1";

/// A CRD, and a custom resource in a namespace that only the next manifest creates.
pub const WIDGET: &str = "\
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.com}
spec:
  group: example.com
  names: {kind: Widget, plural: widgets}
  scope: Namespaced
  versions:
  - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}
---
apiVersion: example.com/v1
kind: Widget
metadata: {name: first, namespace: later}
";

pub const LATER: &str = "\
apiVersion: v1
kind: Namespace
metadata: {name: later}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: notes, namespace: default}
data: {applied: last}
";

/// Creates a cluster with those settings, this many load balancers and more keys.
pub fn with_other_settings(lab: Lab, balancers: u8, keys: &str) -> Result<Lab> {
    lab.put("apps/10-widget.yaml", WIDGET)?;
    lab.put("apps/20-later.yaml", LATER)?;
    lab.put(
        "patches/kube-scheduler+json.yaml",
        "- {op: add, path: /metadata/labels/owner, value: lab}\n",
    )?;
    lab.put(
        "patches/kubeletconfiguration.yaml",
        "nodeStatusMaxImages: 7\n",
    )?;
    let saved = Images::new(lab.directory())?.write(IMAGE, "saved", 0)?;
    lab.shell(&format!(
        "[ -e app.tar ] || skopeo copy docker-archive:{saved} oci-archive:app.tar:{IMAGE}"
    ))?;
    lab.up(&format!(
        "{SETTINGS}loadBalancer: {{tuning: kubeadm-docs, count: {balancers}}}\n{keys}"
    ))
}

/// The certificates are copied from node to node, and a backup is taken every minute.
pub fn a_cluster_with_other_settings_comes_up(workspace: &Workspace) -> Result<Lab> {
    let lab = Lab::new(workspace)?;
    let backup = format!(
        "backup: {{recipient: {}, every: 1m, keep: 1}}",
        lab.age_recipient()?
    );
    with_other_settings(
        lab,
        1,
        &format!("workers: {{count: 1}}\ncertificates: copy\n{backup}\n"),
    )
}

pub fn every_setting_has_taken_effect(lab: &Lab) -> Result {
    lab.is_unchanged()?;
    equal(lab.get("configmap notes", ".data.applied")?, "last")?;
    lab.run("kubectl get widget first --namespace later")?;
    equal(
        lab.get("nodes --selector disk=ssd", ".items[*].metadata.name")?,
        "m1 m2",
    )?;
    contains_all(
        lab.get("node m2", ".spec.taints[*].key")?,
        &["dedicated", "node-role.kubernetes.io/control-plane"],
    )?;
    equal(lab.get("node m2", ".status.capacity.pods")?, "50")?;
    has_image(lab, "m2", IMAGE)?;
    lab.run("kubectl create secret generic sealed --from-literal=word=plain")?;
    let on_m2 = "cd /etc/kubernetes/manifests
        grep -q -e --audit-log-maxage=7 kube-apiserver.yaml
        grep -q -e --v=1 kube-controller-manager.yaml
        grep -q -e --v=1 kube-scheduler.yaml
        grep -q 'owner: lab' kube-scheduler.yaml
        grep -q 'nodeStatusMaxImages: 7' /var/lib/kubelet/config.yaml
        curl -sS --resolve api.example.com:6443:198.19.7.10 --cacert ../pki/ca.crt https://api.example.com:6443/readyz
        for node in m1 m2; do kubectl --server https://$node:6443 get secret sealed --output 'jsonpath= {.data.word}'; done";
    equal(
        lab.ssh("m2", &format!("set -x; {on_m2}"))?,
        "ok cGxhaW4= cGxhaW4=",
    )?;

    // etcd's extra flag, and the first bytes of the Secret as etcd stores it.
    let on_member = "grep -ho -e --snapshot-count=5000 /etc/kubernetes/manifests/etcd.yaml
        cd /etc/kubernetes/pki/etcd
        etcdctl --cacert ca.crt --cert peer.crt --key peer.key --endpoints https://127.0.0.1:2379 \
            get /registry/secrets/default/sealed --print-value-only | head -c 26";
    let member = if lab.text()?.contains("external") {
        "e3"
    } else {
        "m2"
    };
    equal(
        lab.ssh(member, on_member)?,
        "--snapshot-count=5000\nk8s:enc:secretbox:v1:key1:",
    )
}

#[track_caller]
fn has_image(lab: &Lab, node: &str, image: &str) -> Result {
    contains(
        lab.ssh(node, "ctr --namespace k8s.io images list --quiet")?,
        &format!("{image}\n"),
    )
}

/// `up` reapplies a CRD and its custom resource, and reloads an image although containerd is stopped.
pub fn deleted_objects_and_images_come_back(lab: &Lab) -> Result {
    lab.run("kubectl delete customresourcedefinition --all")?;
    lab.up_changes_it()?;
    lab.run("kubectl get widget first --namespace later")?;
    let remove = format!("ctr --namespace k8s.io images remove {IMAGE}; systemctl stop containerd");
    equal(lab.ssh("m1", &remove)?.trim(), IMAGE)?;
    lab.up_changes_it()?;
    has_image(lab, "m1", IMAGE)
}

/// `up` loads a newly listed archive once, but refuses a new patch for an object that only `kubeadm init` creates.
pub fn a_new_image_is_loaded_and_a_late_patch_refused(lab: &Lab) -> Result {
    Images::new(lab.directory())?.write("later:2", "later", 0)?;
    lab.edit("[app.tar]", "[app.tar, later.tar]")?;
    lab.up_changes_it()?;
    for node in ["m1", "m2"] {
        has_image(lab, node, IMAGE).and(has_image(lab, node, "docker.io/library/later:2"))?;
    }
    lab.is_unchanged()?;
    lab.put(
        "patches/corednsdeployment.yaml",
        "spec: {minReadySeconds: 1}\n",
    )?;
    let refusal = lab.refuses("up", USAGE, &["kubeadm.patches, corednsdeployment.yaml"]);
    fs::remove_file(lab.directory().join("patches/corednsdeployment.yaml"))?;
    refusal.map(drop)
}

/// Prints how often the API servers of m1 and m2 have a flag.
fn count_flag(lab: &Lab, flag: &str) -> Result<String> {
    let count = format!("grep -c -e {flag} /etc/kubernetes/manifests/kube-apiserver.yaml || true");
    Ok(lab.ssh("m1", &count)? + &lab.ssh("m2", &count)?)
}

pub fn a_removed_flag_leaves_every_api_server(lab: &Lab) -> Result {
    lab.edit("    apiServer: {audit-log-maxage: \"7\"}\n", "")?;
    lab.run("up")?;
    equal(count_flag(lab, "--audit-log-maxage")?, "0\n0\n")
}

/// The line that gives the API servers a flag.
pub const FLAG: &str = "kubeadm: {extraArgs: {apiServer: {profiling: \"false\"}}}";

/// What differs once a Node has been recreated.
pub fn node_uids(lab: &Lab) -> Result<String> {
    lab.get("nodes", ".items[*].metadata.uid")
}

/// An unknown flag is refused up front.
pub fn a_new_flag_reaches_the_control_plane_in_place(lab: &Lab) -> Result {
    let before = node_uids(lab)?;
    lab.store("before-the-flag")?;
    lab.append(&FLAG.replace("profiling", "profilling"))?;
    lab.refuses("up", USAGE, &["apiServer: unknown flag: --profilling"])?;
    lab.edit("profilling", "profiling")?;
    lab.run("up")?;
    has_the_flag(lab)?;
    equal(node_uids(lab)?, before)?;
    lab.is_healthy()?;
    lab.has_stored("before-the-flag")
}

#[track_caller]
pub fn has_the_flag(lab: &Lab) -> Result {
    equal(count_flag(lab, "--profiling=false")?, "1\n1\n")
}

/// Labels, taints and certificate names are applied without recreating nodes. Labels and taints can be removed again.
pub fn labels_and_names_reach_a_running_cluster(lab: &Lab) -> Result {
    let started = || lab.ssh("m1", "cut -d ' ' -f 22 /proc/1/stat");
    let before = started()?;
    let named = "workers: {count: 1, labels: {disk: ssd}, taints: ['dedicated=batch:NoSchedule']}\n\
                 network: {extraSans: [api.example.com]}";
    lab.edit_into("named.yaml", "workers: {count: 1}", named)?;
    lab.run("-f named.yaml up")?;
    let marks = || lab.get("node w1", ".metadata.labels.disk} {.spec.taints[*].key");
    equal(marks()?, "ssd dedicated")?;
    let names = "openssl x509 -noout -ext subjectAltName -in /etc/kubernetes/pki/apiserver.crt";
    contains(lab.ssh("m1", names)?, "api.example.com")?;
    lab.run("up")?;
    equal(marks()?.trim(), "")?;
    equal(started()?, before)
}

/// A setting of each kind, and a file that a flag names.
const NEW_SETTINGS: &str = r#"kubeadm:
  extraArgs:
    apiServer: {audit-policy-file: /etc/kubernetes/audit.yaml, audit-log-path: "-"}
    etcd: {quota-backend-bytes: "4294967296"}
    kubelet: {node-status-max-images: "7"}
  kubeletConfig: {maxPods: 77}
  files:
  - {path: /etc/kubernetes/audit.yaml, content: "apiVersion: audit.k8s.io/v1\nkind: Policy\nrules: [{level: None}]"}
"#;

/// The processes of a node run with [`NEW_SETTINGS`].
#[track_caller]
fn runs_with_new_settings(lab: &Lab, node: &str) -> Result {
    let mut flags = vec!["--node-status-max-images=7"];
    if node.starts_with('m') {
        flags.extend(["--audit-policy-file=", "--quota-backend-bytes=4294967296"]);
    }
    contains_all(lab.ssh(node, "ps -eww -o args")?, &flags)?;
    equal(
        lab.get(&format!("node {node}"), ".status.capacity.pods")?,
        "77",
    )
}

/// etcd refuses writes meanwhile. A flag with which the API server exits is taken back.
pub fn the_only_master_gets_new_settings_in_place(lab: &Lab) -> Result {
    let before = node_uids(lab)?;
    lab.store("before-the-settings")?;
    lab.ssh("m1", RAISE_ALARM)?;
    lab.append(NEW_SETTINGS)?;
    lab.up_changes_it()?;
    runs_with_new_settings(lab, "m1")?;
    lab.edit_into(
        "broken.yaml",
        "audit-log-path: \"-\"",
        "storage-backend: nothing",
    )?;
    lab.refuses(
        "-f broken.yaml up",
        FAILED,
        &["back at its previous settings"],
    )?;
    lab.run("rollback")?;
    lab.is_unchanged()?;
    equal(node_uids(lab)?, before)?;
    lab.has_stored("before-the-settings")
}

/// The steps before this one have stopped the lab, and cut its power.
pub fn new_settings_outlive_restarts_and_reach_later_nodes(lab: &Lab) -> Result {
    runs_with_new_settings(lab, "m1")?;
    lab.write(&(nodes(1, 0) + NEW_SETTINGS))?;
    lab.run("snapshot save changed")?;
    lab.run("snapshot restore changed")?;
    runs_with_new_settings(lab, "m1")?;
    lab.is_unchanged()?;
    lab.write(&(nodes(2, 1) + NEW_SETTINGS))?;
    lacks(lab.run("up --dry-run")?, "new settings")?;
    lab.run("up")?;
    runs_with_new_settings(lab, "m2").and(runs_with_new_settings(lab, "w1"))
}

pub fn a_running_cluster_starts_to_encrypt_its_secrets(lab: &Lab) -> Result {
    const STORED: &str = "cd /etc/kubernetes/pki/etcd
        etcdctl --cacert ca.crt --cert peer.crt --key peer.key get /registry/secrets/default/early --print-value-only | head -c 26";
    let before = node_uids(lab)?;
    lab.run("kubectl create secret generic early --from-literal=word=plain")?;
    lab.append("encryption: {secrets: secretbox}")?;
    lab.run("up")?;
    equal(lab.ssh("m1", STORED)?, "k8s:enc:secretbox:v1:key1:")?;
    equal(lab.get("secret early", ".data.word")?, "cGxhaW4=")?;
    equal(node_uids(lab)?, before)
}
