//! The add-ons and Flannel, with an application that needs a volume and a LoadBalancer address.

use crate::harness::prelude::*;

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

const ADDONS: &str = "addons: {storage: true, loadBalancer: true}\n";

/// The first address that MetalLB hands out.
const ADDRESS: &str = "198.18.0.13";

/// Fetches the application's page at its LoadBalancer address, from a node outside Kubernetes.
fn page(lab: &Lab, address: &str) -> Result<String> {
    eventually(|| {
        lab.ssh(
            "lb1",
            &format!("curl --silent --show-error --fail --max-time 2 http://{address}/"),
        )
    })
}

pub fn a_lab_with_addons_comes_up(workspace: &Workspace) -> Result<Lab> {
    Lab::new(workspace)?.up(&(nodes(1, 2) + ADDONS))
}

/// The application works right after `up`. Its volume stops `replace`, and outlives the add-on.
pub fn addons_serve_an_application(lab: &Lab) -> Result {
    lab.deploy(&APP.replace("tolerations:", "# "))?;
    let written = page(lab, ADDRESS)?;
    contains(&written, "app-")?;
    lab.is_unchanged()?;

    let holder = lab.get("pods", "..nodeName")?;
    lab.refuses(&format!("replace {holder}"), USAGE, &["claim default/app"])?;
    lab.run(if holder == "w1" {
        "replace w2"
    } else {
        "replace w1"
    })?;
    lab.is_healthy()?;

    lab.write(&nodes(1, 2))?;
    contains(lab.run("up --dry-run")?, "remove add-ons")?;
    lab.run("up")?;
    lacks(
        lab.run("kubectl get storageclasses,crds --output=name")?,
        "local-path",
    )?;

    lab.append("addons: {storage: true, loadBalancer: true, loadBalancerRange: 198.18.0.200/30}")?;
    lab.run("up")?;
    lab.run("kubectl rollout restart deployment/app")?;
    lab.run(ROLLOUT)?;
    equal(page(lab, "198.18.0.200")?, written)
}

pub fn one_node_comes_up_with_flannel(workspace: &Workspace) -> Result<Lab> {
    Lab::new(workspace)?.up(&format!(
        "{}network: {{cni: flannel}}\n{ADDONS}",
        nodes(1, 0)
    ))
}

/// One node runs every add-on. Then a worker joins and takes them over.
pub fn addons_run_on_flannel(lab: &Lab) -> Result {
    lab.deploy(APP)?;
    let written = page(lab, ADDRESS)?;

    // An object of the user's own installation is not taken over.
    lab.run("kubectl -n kube-system create serviceaccount metrics-server")?;
    lab.edit("{storage", "{metricsServer: true, storage")?;
    lab.edit("workers: {count: 0}", "workers: {count: 1}")?;
    lab.refuses("up", FAILED, &["regent did not create it"])?;
    lab.run("kubectl -n kube-system delete serviceaccount metrics-server")?;

    lab.run("up")?;
    eventually(|| contains(lab.run("kubectl top node w1")?, "Mi"))?;
    // Now w1 announces the address, and reaches the pod on m1 through VXLAN.
    equal(page(lab, ADDRESS)?, written)?;
    contains(lab.ssh("w1", "ip -details link show flannel.1")?, "vxlan")?;

    lab.run("kubectl delete storageclass local-path")?;
    lab.run("up")?;
    lab.run("kubectl get storageclass local-path")?;
    lab.is_unchanged()
}
