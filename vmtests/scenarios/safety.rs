//! The preflight and the data check against a real API server, with real budgets, webhooks and volumes.

use std::time::{Duration, Instant};

use regent::store::image::NodeImage;

use crate::harness::cluster::Seen;
use crate::harness::lab::Result;
use crate::harness::program::{FAILED, Program, USAGE};
use crate::scenarios::{expect, patiently};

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
        serde_json::json!({
            "name": format!("{}.example.com", resource.replace('/', "-")),
            "admissionReviewVersions": ["v1"], "sideEffects": "None", "failurePolicy": "Fail",
            "clientConfig": { "service": { "namespace": "default", "name": "gone" } },
            "matchConditions": [{ "name": "dry-run", "expression": "request.dryRun" }],
            "rules": [{ "apiGroups": ["*"], "apiVersions": ["*"], "operations": ["CREATE"], "resources": [resource] }],
        })
    });
    let configuration = serde_json::json!({
        "apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration",
        "metadata": { "name": "gone" }, "webhooks": webhooks,
    });
    configuration.to_string()
}

fn contains_all(text: &str, words: &[&str]) -> Result {
    let missing = words.iter().filter(|word| !text.contains(*word));
    let missing: Vec<_> = missing.collect();
    expect(missing.is_empty(), format!("{missing:?} in: {text}"))
}

/// `replace` names all data, budgets and webhooks in its way, and touches nothing. With consent, the node is replaced.
pub fn preflight_protects_workloads(program: &Program) -> Seen {
    program.is_as_planned()?;
    let uids = || {
        program.says(&[
            "kubectl",
            "get",
            "nodes",
            "--output=jsonpath={.items[*].metadata.uid}",
        ])
    };
    let before = uids()?;
    let begun = Instant::now();
    contains_all(
        &program.says(&["replace", "w1", "--dry-run"])?,
        &["w1: cordon", "w1: kubeadm join"],
    )?;
    let dry_run = begun.elapsed();

    program.deploys(WORKLOADS)?;
    program.says(&[
        "kubectl",
        "wait",
        "--for=jsonpath={.status.phase}=Bound",
        "pv/orders",
    ])?;
    program.says(&["ssh", "w1", "echo 1 >/srv/db/table"])?;
    let file = program.directory()?.join("webhooks.json");
    std::fs::write(&file, webhooks())?;
    program.says(&["kubectl", "apply", "--filename", file.as_str()])?;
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
    let refusal = patiently(|| {
        let refusal = program.refuses(&["replace", "w1"], USAGE)?;
        contains_all(&refusal, &expected).map(|()| refusal)
    })?;
    expect(
        !refusal.contains("/var/log") && !refusal.contains("configmaps"),
        refusal,
    )?;
    let refusal = program.refuses(&["replace", "m2"], FAILED)?;
    contains_all(
        &refusal,
        &["cannot create a bootstrap token", "secrets.example.com"],
    )?;
    expect(uids()? == before, "the refusals deleted no Node")?;
    expect(
        program.says(&["ssh", "w1", "cat /srv/db/table"])? == "1\n",
        "the data is still there",
    )?;

    program.says(&[
        "kubectl",
        "delete",
        "validatingwebhookconfiguration/gone",
        "pdb/app",
    ])?;
    program.says(&[
        "replace",
        "w1",
        "--discard-data",
        "w1:/srv/db",
        "--discard-data",
        "pv/orders",
    ])?;
    expect(uids()? != before, "w1 is a new Node")?;
    program.says(&[
        "kubectl",
        "delete",
        "deployment/app",
        "daemonset/logs",
        "pvc/orders",
        "pv/orders",
    ])?;
    program.is_healthy()?;
    Ok(format!("dry run in {dry_run:.1?}"))
}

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

/// A drain waits for a pod's whole grace period.
pub fn drain_waits_for_a_slow_pod(program: &Program) -> Seen {
    program.is_as_planned()?;
    program.deploys(SLOW_POD)?;
    let begun = Instant::now();
    program.says(&["replace", "w1"])?;
    let took = begun.elapsed();
    expect(
        took > Duration::from_secs(200),
        format!("the pod's preStop hook ran to its end, not for {took:.0?}"),
    )?;
    program.says(&["kubectl", "scale", "deployment/app", "--replicas=0"])?;
    program.says(&[
        "kubectl",
        "delete",
        "pods",
        "--selector=app=app",
        "--force",
        "--ignore-not-found",
    ])?;
    program.says(&["kubectl", "delete", "deployment/app"])?;
    program.is_healthy()?;
    Ok(format!("replaced in {took:.0?}"))
}

/// Reports how long a dry run takes as the cluster grows to 5,000 pods and 500 volumes. The pods are never scheduled.
pub fn preflight_time_by_cluster_size(_: &NodeImage) -> Seen {
    let program =
        Program::with("apiVersion: regent/v1\nname: omicron\nhypervisor: { driver: lxc }\n")?;
    program.down_after(time_by_cluster_size(&program))
}

fn time_by_cluster_size(program: &Program) -> Seen {
    program.is_as_planned()?;
    let median = || -> Result<Duration> {
        let mut times = Vec::new();
        for _ in 0..5 {
            let begun = Instant::now();
            program.says(&["replace", "w1", "--dry-run"])?;
            times.push(begun.elapsed());
        }
        times.sort();
        Ok(times[2])
    };
    let mut figures = vec![format!("0 pods {:.2?}", median()?)];
    let file = program.directory()?.join("objects.json");
    for (first, end) in [(0, 1250), (1250, 2500), (2500, 5000)] {
        let pods = (first..end).map(|number| {
            let spec = serde_json::json!({ "schedulerName": "none", "containers": [{ "name": "app", "image": "app" }] });
            serde_json::json!({ "apiVersion": "v1", "kind": "Pod", "metadata": { "name": format!("app-{number}") }, "spec": spec })
        });
        let volumes = (first / 10..end / 10).map(|number| {
            let spec = serde_json::json!({ "accessModes": ["ReadWriteOnce"], "capacity": { "storage": "1Gi" }, "hostPath": { "path": format!("/srv/{number}") } });
            serde_json::json!({ "apiVersion": "v1", "kind": "PersistentVolume", "metadata": { "name": format!("data-{number}") }, "spec": spec })
        });
        let items: Vec<_> = pods.chain(volumes).collect();
        std::fs::write(
            &file,
            serde_json::json!({ "apiVersion": "v1", "kind": "List", "items": items }).to_string(),
        )?;
        program.says(&[
            "kubectl",
            "create",
            "--validate=false",
            "--filename",
            file.as_str(),
        ])?;
        figures.push(format!("{end} pods {:.2?}", median()?));
    }
    // The last volume is on the last page.
    program.says(&["ssh", "w1", "mkdir -p /srv/499 && touch /srv/499/table"])?;
    contains_all(
        &program.refuses(&["replace", "w1"], USAGE)?,
        &["pv/data-499"],
    )?;
    Ok(figures.join(", "))
}
