//! Runs a scenario on a dedicated cluster, and tests a cluster with non-default settings.

use std::collections::BTreeMap;
use std::error::Error;
use std::fs::File;
use std::io;
use std::sync::Arc;
use std::thread;
use std::time::Instant;

use camino::Utf8Path;
use futures::FutureExt;
use futures::future::LocalBoxFuture;
use regent::config::{
    CertificateMode, ClusterSpec, Driver, ExtraArgs, SecretsCipher, Taint, Tuning,
};
use regent::event::Events;
use regent::infra::lab::Lab;
use regent::infra::site::Site;
use regent::ops::referenced_files;
use regent::plan::Plan;
use regent::plan::derive;
use regent::reconcile::{Outcome, rotate_secrets_key};
use regent::store::Sha256;
use regent::store::image::NodeImage;
use serde_json::{Value, json};

use crate::harness::cluster::{Cluster, RECOVERED, Seen};
use crate::harness::lab::State;
use crate::scenarios::expect;
use crate::scenarios::keys::the_old_key_for_tokens_stays;

/// A scenario for a dedicated cluster. The cluster is not running when the scenario starts.
type Scenario = for<'a> fn(&'a Cluster) -> LocalBoxFuture<'a, Seen>;

/// Runs a scenario on a cluster with its own state directory, then deletes the cluster and checks that nothing is left.
pub fn run(plan: &Plan, image: &NodeImage, scenario: Scenario) -> Seen {
    let state = State::new()?;
    let result = within(&state, plan, image, scenario)?;
    state.down(plan)?;
    state.nothing_is_left()?;
    Ok(result)
}

/// Runs a scenario on a lab that may already exist, and keeps the lab.
pub fn within(state: &State, plan: &Plan, image: &NodeImage, scenario: Scenario) -> Seen {
    // Use a new thread, because a thread that enters a lab's network namespace stays there.
    let result = thread::scope(|scope| {
        let run = || on_lab(state, plan, image, scenario).map_err(|error| error.to_string());
        let thread = thread::Builder::new().stack_size(Lab::STACK);
        Ok::<_, Box<dyn Error>>(thread.spawn_scoped(scope, run)?.join())
    });
    Ok(result?.map_err(|_| "an assertion does not hold, see above")??)
}

fn on_lab(state: &State, plan: &Plan, image: &NodeImage, scenario: Scenario) -> Seen {
    let lab = Arc::new(Lab::enter(&state.lab(plan), plan, &Events::none())?);
    let runtime = lab.runtime()?;
    lab.enter_network()?;
    let result = runtime.block_on(async {
        let parts = image.parts.clone();
        let site = Site::open(plan.clone(), lab, parts, Events::none()).await?;
        scenario(&Cluster::on(site, image.clone())).await
    });
    // A libvirt call that hangs must not keep the scenario from ending.
    runtime.shutdown_background();
    result
}

/// A cluster works with the settings that the shared cluster does not use, including certificates copied from node to
/// node.
pub fn the_other_choices_make_a_cluster(image: &NodeImage) -> Seen {
    let copied = |spec: &mut ClusterSpec| spec.certificates = CertificateMode::Copy;
    with_other_choices(image, copied, |cluster| {
        other_choices(cluster).boxed_local()
    })
}

/// Runs a scenario on a cluster with non-default settings: the load balancer tuning from kubeadm's guide,
/// interdependent manifests, other address ranges, flags, patches and images. `choose` can change more.
pub fn with_other_choices(
    image: &NodeImage,
    choose: impl FnOnce(&mut ClusterSpec),
    scenario: Scenario,
) -> Seen {
    let mut spec = ClusterSpec::new("mu".parse()?);
    (spec.control_plane.count, spec.workers.count) = (2, 0);
    spec.load_balancer.tuning = Tuning::KubeadmDocs;
    spec.network.cidr = "198.19.7.0/24".parse()?;
    spec.network.pod_subnet = "10.32.0.0/16".parse()?;
    spec.network.service_subnet = "10.33.0.0/16".parse()?;
    spec.network.extra_sans = vec!["api.example.com".to_owned()];
    spec.control_plane.labels = BTreeMap::from([("disk".to_owned(), "ssd".to_owned())]);
    spec.control_plane.taints = vec![Taint {
        key: "dedicated".to_owned(),
        value: "etcd".to_owned(),
        effect: "PreferNoSchedule".to_owned(),
    }];
    let flag = |name: &str, value: &str| BTreeMap::from([(name.to_owned(), value.to_owned())]);
    spec.kubeadm.extra_args = ExtraArgs {
        api_server: flag("audit-log-maxage", "7"),
        controller_manager: flag("v", "1"),
        scheduler: flag("v", "1"),
        etcd: flag("snapshot-count", "5000"),
        kubelet: flag("max-pods", "50"),
    };
    spec.encryption.secrets = SecretsCipher::Secretbox;
    spec.manifests = Some("apps".into());
    spec.kubeadm.patches = Some("patches".into());
    spec.images = vec!["app.tar".into()];
    choose(&mut spec);
    let directory = tempfile::tempdir()?;
    let root = Utf8Path::from_path(directory.path()).ok_or("a path that is no text")?;
    for (path, text) in [
        ("apps/10-widget.yaml", WIDGET),
        ("apps/20-later.yaml", LATER),
        ("patches/kube-scheduler+json.yaml", SCHEDULER_PATCH),
        ("patches/kubeletconfiguration.yaml", KUBELET_PATCH),
    ] {
        std::fs::create_dir_all(root.join(path).with_file_name(""))?;
        std::fs::write(root.join(path), text)?;
    }
    write_layout(&root.join("app.tar"), APP)?;
    let beside = referenced_files::read(&spec, &root.join("cluster.yaml"))?;
    let plan = derive::plan(&spec, Driver::Lxc, beside);
    run(&plan, image, scenario)
}

/// Checks that the settings of `with_other_choices` have taken effect in the cluster.
pub async fn wishes(cluster: &Cluster) -> Result<(), Box<dyn Error>> {
    let m2 = cluster.node("m2")?;
    let address = cluster.site.plan.network.endpoint;
    let script = format!(
        r#"
        export KUBECONFIG=/etc/kubernetes/admin.conf
        curl -s --resolve api.example.com:6443:{address} --cacert /etc/kubernetes/pki/ca.crt https://api.example.com:6443/readyz
        echo
        kubectl get nodes --selector disk=ssd --no-headers | wc -l
        kubectl get node m2 --output jsonpath='{{.spec.taints[*].key}} {{.status.capacity.pods}}'
        echo
        kubectl get widget first --namespace later --output jsonpath='{{.metadata.name}}'
        echo
        cd /etc/kubernetes/manifests
        grep -ho -e --audit-log-maxage=7 kube-apiserver.yaml
        grep -ho -e --v=1 kube-controller-manager.yaml kube-scheduler.yaml
        ctr --namespace k8s.io images list --quiet | grep {APP}
        grep -ho 'owner: lab' kube-scheduler.yaml
        grep -ho 'nodeStatusMaxImages: 7' /var/lib/kubelet/config.yaml
        kubectl create secret generic sealed --from-literal=word=plain >/dev/null
        for node in m1 m2; do
            kubectl --server https://$node:6443 get secret sealed --output jsonpath='{{.data.word}}'
            echo
        done
        "#
    );
    let said = m2.script(script).run().await?;
    let mut lines: Vec<_> = said.lines().collect();
    // The API may return the taints in either order.
    let both = [
        "dedicated node-role.kubernetes.io/control-plane 50",
        "node-role.kubernetes.io/control-plane dedicated 50",
    ];
    let taints = (lines.len() > 2).then(|| lines.remove(2));
    expect(
        taints.is_some_and(|taints| both.contains(&taints)),
        format!("both taints and 50 pods: {taints:?}, {said}"),
    )?;
    let wanted = [
        "ok",
        "2",
        "first",
        "--audit-log-maxage=7",
        "--v=1",
        "--v=1",
        APP,
        "owner: lab",
        "nodeStatusMaxImages: 7",
        "cGxhaW4=",
        "cGxhaW4=",
    ];
    expect(lines == wanted, format!("{wanted:?}, not {said}"))?;
    let members = cluster.site.plan.etcd_nodes();
    let last = members.last().ok_or("no member of etcd")?;
    let said = cluster.node(last.name.as_str())?.script(ETCD).run().await?;
    expect(
        said == "--snapshot-count=5000\nk8s:enc:secretbox:v1:key1:",
        said,
    )
}

/// Prints etcd's extra flag and the first bytes of the Secret as etcd stores it.
const ETCD: &str = "
grep -ho -e --snapshot-count=5000 /etc/kubernetes/manifests/etcd.yaml
cd /etc/kubernetes/pki/etcd
etcdctl --cacert ca.crt --cert peer.crt --key peer.key --endpoints https://127.0.0.1:2379 \
    get /registry/secrets/default/sealed --print-value-only | head -c 26
";

/// An image archive that is being written.
struct Archive(tar::Builder<File>);

impl Archive {
    fn add(&mut self, name: &str, content: &[u8]) -> io::Result<()> {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o644);
        self.0.append_data(&mut header, name, content)
    }

    fn blob(&mut self, kind: &str, content: &[u8]) -> io::Result<Value> {
        let digest = Sha256::of(content);
        self.add(&format!("blobs/sha256/{digest}"), content)?;
        Ok(json!({
            "mediaType": format!("application/vnd.oci.image.{kind}"),
            "digest": format!("sha256:{digest}"),
            "size": content.len(),
        }))
    }

    /// Starts an archive for an empty image. Also returns the descriptors of its configuration and its layer.
    fn begin(path: &Utf8Path) -> io::Result<(Self, Value, Value)> {
        let mut archive = Self(tar::Builder::new(File::create(path)?));
        // An empty layer is just the tar end-of-archive marker.
        let layer = archive.blob("layer.v1.tar", &[0; 1024])?;
        let config = json!({
            "architecture": "amd64",
            "os": "linux",
            "rootfs": {"type": "layers", "diff_ids": [layer["digest"]]},
        });
        let config = archive.blob("config.v1+json", config.to_string().as_bytes())?;
        Ok((archive, config, layer))
    }
}

/// Writes an image archive in OCI layout.
fn write_layout(path: &Utf8Path, name: &str) -> io::Result<()> {
    let (mut archive, config, layer) = Archive::begin(path)?;
    let manifest = json!({"schemaVersion": 2, "config": config, "layers": [layer]});
    let mut manifest = archive.blob("manifest.v1+json", manifest.to_string().as_bytes())?;
    manifest["annotations"] = json!({"io.containerd.image.name": name});
    let index = json!({"schemaVersion": 2, "manifests": [manifest]});
    archive.add("oci-layout", br#"{"imageLayoutVersion": "1.0.0"}"#)?;
    archive.add("index.json", index.to_string().as_bytes())?;
    archive.0.finish()
}

/// Writes an image archive in the format that `docker save` used before OCI layouts.
fn write_saved(path: &Utf8Path, name: &str) -> io::Result<()> {
    let (mut archive, config, layer) = Archive::begin(path)?;
    let file = |blob: &Value| {
        let digest = blob["digest"].as_str().unwrap_or_default();
        format!("blobs/{}", digest.replace(':', "/"))
    };
    let saved = json!([{"Config": file(&config), "RepoTags": [name], "Layers": [file(&layer)]}]);
    archive.add("manifest.json", saved.to_string().as_bytes())?;
    archive.0.finish()
}

/// The name of an image that `cluster.yaml` lists from the start.
const APP: &str = "lab.example.com/app:1";

/// An image that is added later: its name for `docker save`, and its name in containerd.
const LATER_APP: (&str, &str) = ("later:2", "docker.io/library/later:2");

const SCHEDULER_PATCH: &str = "- {op: add, path: /metadata/labels/owner, value: lab}\n";

const KUBELET_PATCH: &str = "nodeStatusMaxImages: 7\n";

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

async fn other_choices(cluster: &Cluster) -> Seen {
    let begun = Instant::now();
    expect(
        cluster.up().await? == Outcome::Changed,
        "a cluster was made",
    )?;
    let took = begun.elapsed();
    cluster.until_noted("applied", RECOVERED).await?;
    wishes(cluster).await?;
    cluster.is_as_planned().await?;
    objects_come_back(cluster).await?;
    images_come_back(cluster).await?;
    let rotated = rotate_secrets_key(&cluster.site).await?;
    let told = format!("a second key, and Secrets by it: {rotated:?}");
    expect(rotated.key == 2 && rotated.rewritten > 0, told)?;
    cluster.is_as_planned().await?;
    the_old_key_for_tokens_stays(cluster).await?;
    the_file_changes(cluster).await?;
    Ok(format!("up in {took:.1?}"))
}

/// `up` reapplies deleted manifest objects: a CRD and its custom resource.
async fn objects_come_back(cluster: &Cluster) -> Result<(), Box<dyn Error>> {
    let m1 = cluster.node("m1")?;
    let kubectl = "export KUBECONFIG=/etc/kubernetes/admin.conf\nkubectl";
    let delete = format!("{kubectl} delete customresourcedefinition --all --output name");
    m1.script(delete).run().await?;
    expect(
        cluster.up().await? == Outcome::Changed,
        "`up` brings it back",
    )?;
    let show = format!("{kubectl} get widget first --namespace later --output name");
    let shown = m1.script(show).run().await?;
    expect(shown.contains("first"), shown)?;
    cluster.is_as_planned().await
}

/// `up` reloads a deleted image, even if containerd was stopped after the deletion.
async fn images_come_back(cluster: &Cluster) -> Result<(), Box<dyn Error>> {
    let m1 = cluster.node("m1")?;
    let remove = format!("ctr --namespace k8s.io images remove {APP}\nsystemctl stop containerd");
    expect(
        m1.script(remove).run().await?.trim() == APP,
        "an image was removed by hand",
    )?;
    expect(
        cluster.up().await? == Outcome::Changed && has_image(cluster, "m1", APP).await?,
        "`up` brings it back",
    )
}

/// `up` loads a newly listed image archive, but refuses a new patch for an object that only `kubeadm init` creates.
async fn the_file_changes(cluster: &Cluster) -> Result<(), Box<dyn Error>> {
    let directory = tempfile::tempdir()?;
    let root = Utf8Path::from_path(directory.path()).ok_or("a path that is no text")?;
    write_saved(&root.join("later.tar"), LATER_APP.0)?;
    let mut spec = ClusterSpec::new(cluster.site.plan.cluster.clone());
    spec.images = vec!["later.tar".into()];
    let beside = referenced_files::read(&spec, &root.join("cluster.yaml"))?;
    let grown = cluster.wanted(|plan| plan.images.extend(beside.images));
    expect(
        grown.up().await? == Outcome::Changed,
        "a further archive is loaded",
    )?;
    for node in ["m1", "m2"] {
        let all =
            has_image(cluster, node, APP).await? && has_image(cluster, node, LATER_APP.1).await?;
        expect(all, format!("{node} has both images"))?;
    }
    // The next `up` must not load the archive again.
    grown.is_as_planned().await?;
    let patch = ("corednsdeployment.yaml".to_owned(), String::new());
    let patched = grown.wanted(|plan| plan.patches.push(patch));
    let refused = patched.up().await.err().map(|error| error.to_string());
    let words = "kubeadm.patches, corednsdeployment.yaml";
    expect(
        refused.as_ref().is_some_and(|said| said.contains(words)),
        format!("another patch is refused: {refused:?}"),
    )
}

async fn has_image(cluster: &Cluster, node: &str, image: &str) -> Result<bool, Box<dyn Error>> {
    let node = cluster.node(node)?;
    let list = node.script("ctr --namespace k8s.io images list --quiet");
    Ok(list.run().await?.lines().any(|line| line == image))
}
