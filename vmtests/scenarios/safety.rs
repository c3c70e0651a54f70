//! The preflight and the data check against a real API server, with real budgets, webhooks and volumes.

use crate::harness::prelude::*;

/// A single replica with a hostPath volume and a budget, a volume that no pod uses, and a log collector.
const WORKLOADS: &str = "\
apiVersion: apps/v1
kind: Deployment
metadata: {name: app, namespace: default}
spec:
  selector: {matchLabels: {app: app}}
  template:
    metadata: {labels: {app: app}}
    spec:
      containers: [{name: pause, image: \"registry.k8s.io/pause:3.10.1\", volumeMounts: [{name: db, mountPath: /db}]}]
      volumes: [{name: db, hostPath: {path: /srv/db, type: DirectoryOrCreate}}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: app, namespace: default}
spec: {minAvailable: 1, selector: {matchLabels: {app: app}}}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: orders}
spec:
  accessModes: [ReadWriteOnce]
  capacity: {storage: 1Gi}
  hostPath: {path: /srv/orders}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchFields: [{key: metadata.name, operator: In, values: [w1]}]}]}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: orders, namespace: default}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: logs, namespace: default}
spec:
  selector: {matchLabels: {app: logs}}
  template:
    metadata: {labels: {app: logs}}
    spec:
      containers: [{name: pause, image: \"registry.k8s.io/pause:3.10.1\", volumeMounts: [{name: logs, mountPath: /logs}]}]
      volumes: [{name: logs, hostPath: {path: /var/log}}]
";

/// Everything that a drain, a deletion and a join write. Each has its own dry run.
const RESOURCES: [&str; 8] = [
    "secrets",
    "roles",
    "certificatesigningrequests",
    "nodes",
    "leases",
    "pods",
    "pods/eviction",
    "configmaps",
];

/// A fail-closed webhook for each of the [`RESOURCES`], whose Service does not exist. It sees only dry runs, so that the
/// cluster keeps working.
fn webhooks() -> String {
    let webhooks = RESOURCES.map(|resource| {
        json!({
            "name": format!("{}.example.com", resource.replace('/', "-")),
            "admissionReviewVersions": ["v1"], "sideEffects": "None", "failurePolicy": "Fail",
            "clientConfig": { "service": { "namespace": "default", "name": "gone" } },
            "matchConditions": [{ "name": "dry-run", "expression": "request.dryRun" }],
            "rules": [{ "apiGroups": ["*"], "apiVersions": ["*"], "operations": ["CREATE"], "resources": [resource] }],
        })
    });
    let configuration = json!({
        "apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration",
        "metadata": { "name": "gone" }, "webhooks": webhooks,
    });
    configuration.to_string()
}

/// `replace` names all data, budgets and webhooks in its way, and touches nothing. With consent, the node is replaced.
pub fn preflight_protects_workloads(lab: &Lab) -> Result {
    let uids = || lab.get("nodes", ".items[*].metadata.uid");
    let before = uids()?;
    contains_all(
        lab.run("replace w1 --dry-run")?,
        &["w1: cordon", "w1: kubeadm join"],
    )?;

    lab.deploy(WORKLOADS)?;
    lab.run("kubectl wait --for=jsonpath={.status.phase}=Bound pv/orders")?;
    lab.ssh("w1", "echo 1 >/srv/db/table")?;
    lab.apply(&webhooks())?;
    let webhooks = RESOURCES.map(|it| format!("\"{}.example.com\"", it.replace('/', "-")));
    let mut expected = vec![
        "--discard-data w1:/srv/db",
        "Pod default/app-",
        "--discard-data pv/orders",
        "PodDisruptionBudget default/app",
    ];
    expected.extend(
        webhooks
            .iter()
            .map(String::as_str)
            .filter(|it| !it.contains("configmaps")),
    );
    let refusal = eventually(|| lab.refuses("replace w1", USAGE, &expected))?;
    lacks(&refusal, "/var/log").and(lacks(&refusal, "configmaps"))?;
    lab.refuses(
        "replace m2",
        FAILED,
        &["cannot create a bootstrap token", "secrets.example.com"],
    )?;
    equal(&uids()?, &before)?;
    equal(lab.ssh("w1", "cat /srv/db/table")?, "1\n")?;

    lab.run("kubectl delete validatingwebhookconfiguration/gone pdb/app")?;
    lab.run("replace w1 --discard-data w1:/srv/db --discard-data pv/orders")?;
    expect(uids()? != before, "a new Node w1")?;
    lab.run("kubectl delete deployment/app daemonset/logs pvc/orders pv/orders")
        .map(drop)
}

/// The pod's preStop hook takes longer than three minutes, and runs to its end.
pub fn a_drain_waits_for_a_slow_pod(lab: &Lab) -> Result {
    /// A pod that needs longer than three minutes to stop.
    const SLOW_POD: &str = "\
apiVersion: apps/v1
kind: Deployment
metadata: {name: app, namespace: default}
spec:
  selector: {matchLabels: {app: app}}
  template:
    metadata: {labels: {app: app}}
    spec:
      terminationGracePeriodSeconds: 300
      containers: [{name: pause, image: \"registry.k8s.io/pause:3.10.1\", lifecycle: {preStop: {sleep: {seconds: 200}}}}]
";
    lab.mark_as_spent();
    lab.deploy(SLOW_POD)?;
    let begun = Instant::now();
    lab.run("replace w1")?;
    expect(
        begun.elapsed() > Duration::from_secs(200),
        format_args!("a wait of 200 s, not {:?}", begun.elapsed()),
    )
}

/// Creates pods that are never scheduled, and a volume for every tenth.
pub fn add_idle_pods(lab: &Lab, numbers: std::ops::Range<u32>) -> Result {
    let pods = numbers.clone().map(|number| {
        let spec = json!({"schedulerName": "none", "containers": [{"name": "app", "image": "app"}]});
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": format!("app-{number}")}, "spec": spec})
    });
    let volumes = (numbers.start / 10..numbers.end / 10).map(|number| {
        let path = json!({"path": format!("/srv/{number}")});
        let spec = json!({"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}, "hostPath": path});
        json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": format!("data-{number}")}, "spec": spec})
    });
    create_all(lab, &pods.chain(volumes).collect::<Vec<_>>())
}

pub fn create_all(lab: &Lab, items: &[Value]) -> Result {
    lab.put(
        "objects.json",
        json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string(),
    )?;
    lab.run("kubectl create --validate=false --filename objects.json")
        .map(drop)
}

/// With 5,000 pods, the preflight still finds the volume on the last page, the verifier watches every pod, and a budget
/// for a Service that does not exist still stops `verify` before its fault.
pub fn every_page_of_a_large_cluster_is_read(lab: &Lab) -> Result {
    add_idle_pods(lab, 0..5000)?;
    lab.ssh("w1", "mkdir -p /srv/499; touch /srv/499/table")?;
    lab.refuses("replace w1", USAGE, &["pv/data-499"])?;
    let probed =
        crate::harness::regent::last_line(&lab.run("exec -- regent probe --for 1s --json")?)?;
    equal(&probed["workloads"]["watched"]["pods"], 5000)?;
    lab.append("budgets: {services: {default/shpo: 1s}}")?;
    lab.refuses(
        "verify --fault restart-load-balancer",
        1,
        &["VOID", "names default/shpo, but no such Service"],
    )
    .map(drop)
}
