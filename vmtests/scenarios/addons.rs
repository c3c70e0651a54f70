//! The add-ons and Flannel, with an application that needs a volume and a LoadBalancer address.

use crate::harness::cluster::Seen;
use crate::harness::lab::Result;
use crate::harness::program::{FAILED, Program, ROLLOUT, USAGE};
use crate::scenarios::{expect, patiently};
use regent::store::image::NodeImage;

/// A web server whose page is written once, on its volume. It names no StorageClass.
const APP: &str = r#"
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: app}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: v1
kind: Service
metadata: {name: app}
spec: {type: LoadBalancer, selector: {app: app}, ports: [{port: 80}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: app}
spec:
  selector: {matchLabels: {app: app}}
  template:
    metadata: {labels: {app: app}}
    spec:
      terminationGracePeriodSeconds: 1
      tolerations: [{key: node-role.kubernetes.io/control-plane}]
      containers:
      - name: web
        image: regent.internal/busybox:1
        command: [sh, -c, "cd /www; [ -e index.html ] || hostname >index.html; exec httpd -f"]
        volumeMounts: [{name: www, mountPath: /www}]
      volumes: [{name: www, persistentVolumeClaim: {claimName: app}}]
"#;

const STORAGE_AND_ADDRESSES: &str = "addons: {storage: true, loadBalancer: true}";

fn file(masters: u8, workers: u8, more: &str) -> String {
    format!(
        "apiVersion: regent/v1\nname: addons\nhypervisor: {{driver: lxc}}\ncontrolPlane: {{count: {masters}}}\nworkers: {{count: {workers}}}\n{more}\n"
    )
}

/// Runs kubectl with arguments that contain no spaces.
fn kubectl(program: &Program, words: &str) -> Result<String> {
    let words: Vec<_> = ["kubectl"].into_iter().chain(words.split(' ')).collect();
    program.says(&words)
}

/// Fetches the application's page at its LoadBalancer address, from a node outside Kubernetes.
fn page(program: &Program, address: &str) -> Result<String> {
    let curl = format!("curl --silent --show-error --fail --max-time 2 http://{address}/");
    patiently(|| program.says(&["ssh", "lb1", &curl]))
}

fn contains(text: &str, expected: &str) -> Result {
    expect(text.contains(expected), format!("`{expected}` in: {text}"))
}

fn is_unchanged(program: &Program) -> Result {
    contains(&program.says(&["up", "--json"])?, r#""up":"unchanged""#)
}

/// The application works right after `up`, and through the loss of a control-plane node. Its volume stops `replace`,
/// and outlives the add-on.
pub fn addons_serve_an_application(_: &NodeImage) -> Seen {
    let program = Program::with(&file(3, 2, STORAGE_AND_ADDRESSES))?;
    program.down_after(serves(&program))
}

fn serves(program: &Program) -> Seen {
    const ADDRESS: &str = "198.18.0.13";
    program.says(&["up"])?;
    program.deploys(&APP.replace("tolerations:", "# "))?;
    let written = page(program, ADDRESS)?;
    contains(&written, "app-")?;
    is_unchanged(program)?;

    program.says(&["node", "power-cut", "m1"])?;
    expect(page(program, ADDRESS)? == written, "the page without m1")?;
    program.says(&["up"])?;

    let holder = kubectl(program, "get pods --output=jsonpath={..nodeName}")?;
    let refusal = program.refuses(&["replace", holder.trim()], USAGE)?;
    contains(&refusal, "claim default/app")?;
    let other = if holder.trim() == "w1" { "w2" } else { "w1" };
    program.says(&["replace", other])?;
    program.is_healthy()?;

    program.write(&file(3, 2, ""))?;
    contains(&program.says(&["up", "--dry-run"])?, "remove add-ons")?;
    program.says(&["up"])?;
    let left = kubectl(program, "get storageclasses,crds --output=name")?;
    expect(!left.contains("local-path"), left)?;

    let moved = "addons: {storage: true, loadBalancer: true, loadBalancerRange: 198.18.0.200/30}";
    program.write(&file(3, 2, moved))?;
    program.says(&["up"])?;
    kubectl(program, "rollout restart deployment/app")?;
    program.says(&ROLLOUT)?;
    let kept = page(program, "198.18.0.200")?;
    expect(kept == written, format!("the first page, not {kept}"))?;
    Ok("kept its page".to_owned())
}

/// One node runs every add-on on Flannel. Then a worker joins and takes them over.
pub fn addons_run_on_flannel(_: &NodeImage) -> Seen {
    let program = Program::with(&file(1, 0, FLANNEL))?;
    program.down_after(on_flannel(&program))
}

const FLANNEL: &str = "network: {cni: flannel}\naddons: {storage: true, loadBalancer: true}";

fn on_flannel(program: &Program) -> Seen {
    program.says(&["up"])?;
    program.deploys(APP)?;
    let written = page(program, "198.18.0.13")?;

    // An object of the user's own installation is not taken over.
    let own = "serviceaccount metrics-server --namespace=kube-system";
    kubectl(program, &format!("create {own}"))?;
    let all = FLANNEL.replace("{storage", "{metricsServer: true, storage");
    program.write(&file(1, 1, &all))?;
    let refusal = program.refuses(&["up"], FAILED)?;
    contains(&refusal, "regent did not create it")?;
    kubectl(program, &format!("delete {own}"))?;

    program.says(&["up"])?;
    patiently(|| contains(&kubectl(program, "top node w1")?, "Mi"))?;
    // Now w1 announces the address, and reaches the pod on m1 through VXLAN.
    expect(page(program, "198.18.0.13")? == written, "the same page")?;
    let link = program.says(&["ssh", "w1", "ip -details link show flannel.1"])?;
    contains(&link, "vxlan")?;

    kubectl(program, "delete storageclass local-path")?;
    program.says(&["up"])?;
    kubectl(program, "get storageclass local-path")?;
    is_unchanged(program)?;
    Ok("served through VXLAN".to_owned())
}
