use serde_json::{Value, from_value, json};

use super::*;
use crate::kubernetes::inventory::tests::{inventory, pod};

/// A Deployment in `shop` with a Ready pod on each of these nodes. The pods have the labels `app=NAME` and `tier=front`.
fn deployment(name: &str, nodes: &[&str]) -> Vec<Value> {
    let pods = nodes.iter().enumerate().map(|(number, node)| {
        let mut pod = pod(&format!("{name}-{number}"), node, "ReplicaSet");
        let meta = &mut pod["metadata"];
        meta["ownerReferences"][0]["name"] = json!(format!("{name}-5d8f"));
        meta["labels"] =
            json!({ "app": name, "tier": "front", "number": number.to_string(), "pod-template-hash": "5d8f" });
        pod
    });
    let deployment = json!({
        "kind": "Deployment", "metadata": { "namespace": "shop", "name": name },
        "spec": { "replicas": nodes.len(), "selector": { "matchLabels": { "app": name } }, "template": {} },
    });
    [deployment].into_iter().chain(pods).collect()
}

fn service(name: &str, selector: Value) -> Service {
    let metadata = json!({ "namespace": "shop", "name": name });
    from_value(json!({ "metadata": metadata, "spec": { "selector": selector } })).unwrap()
}

fn web_service() -> [Service; 1] {
    [service("web", json!({ "app": "web" }))]
}

fn risks(objects: &[Value], services: &[Service]) -> Vec<Risk> {
    inventory(objects).risks(services, &[], Timestamp::UNIX_EPOCH)
}

#[test]
fn replicas_on_one_node_are_a_risk_to_their_service() {
    for count in [1, 3] {
        let expected = Risk {
            kind: RiskKind::OneNode {
                ready: count,
                wanted: count,
            },
            object: "Deployment shop/web".to_owned(),
            services: vec!["shop/web".to_owned()],
            node: "w2".to_owned(),
            namespace: "shop".to_owned(),
            selector: "app=web".to_owned(),
        };
        let objects = deployment("web", &vec!["w2"; count]);
        assert_eq!(risks(&objects, &web_service()), [expected]);
    }
    let mut objects = deployment("web", &["w1", "w2"]);
    assert_eq!(risks(&objects, &web_service()), []);
    objects[1]["status"]["conditions"] = json!([]);
    let (ready, wanted) = (1, 2);
    let found = risks(&objects, &web_service());
    assert_eq!(found[0].kind, RiskKind::OneNode { ready, wanted });
}

#[test]
fn a_service_that_can_fail_over_and_an_add_on_are_not_reported() {
    let canary = [deployment("web", &["w1"]), deployment("canary", &["w2"])].concat();
    let front = service("front", json!({ "tier": "front" }));
    assert_eq!(risks(&canary, &[front]), []);
    let primary = service("primary", json!({ "app": "db", "number": "0" }));
    assert_eq!(risks(&deployment("db", &["w1", "w2"]), &[primary]), []);
    assert_eq!(risks(&[pod("job", "w1", "Job")], &[]), []);
    let mut addon = deployment("controller", &["w1"]);
    assert_eq!(risks(&addon, &[]).len(), 1);
    addon[0]["metadata"]["labels"] = json!({ "regent/addon": "storage" });
    assert_eq!(risks(&addon, &[]), []);
}

#[test]
fn only_a_fail_closed_webhook_on_one_node_is_a_risk() {
    for (policy, nodes, expected) in [
        (json!(null), ["w1", "w1"], true),
        (json!("Fail"), ["w1", "w1"], true),
        (json!("Ignore"), ["w1", "w1"], false),
        (json!("Fail"), ["w1", "w2"], false),
    ] {
        let client = json!({ "service": { "namespace": "shop", "name": "web" } });
        let hook = json!({ "clientConfig": client, "failurePolicy": policy });
        let all = json!({ "metadata": { "name": "policy" }, "webhooks": [hook, hook] });
        let backends = Vec::from_iter(from_value::<Webhooks>(all).unwrap().fail_closed("Hooks"));
        let inventory = inventory(&deployment("web", &nodes));
        let mut found = inventory.risks(&web_service(), &backends, Timestamp::UNIX_EPOCH);
        found.retain(|risk| risk.kind == RiskKind::Webhook { backends: 2 });
        assert_eq!(found.len(), usize::from(expected), "{policy} {nodes:?}");
    }
}

#[test]
fn a_bound_volume_is_shown_by_its_own_pod() {
    let mut objects = deployment("web", &["w1", "w2"]);
    objects[2]["spec"]["volumes"] = json!([{ "persistentVolumeClaim": { "claimName": "data" } }]);
    let volume = |source: &str| {
        let claim = json!({ "namespace": "shop", "name": "data" });
        let from = json!({ "path": "/srv", "server": "nas" });
        vec![
            json!({ "kind": "PersistentVolume", "metadata": { "name": "pv1" }, "spec": { source: from, "claimRef": claim } }),
        ]
    };
    assert_eq!(risks(&[objects.clone(), volume("nfs")].concat(), &[]), []);
    let found = risks(&[objects, volume("hostPath")].concat(), &web_service());
    let (claims, spread) = (vec!["shop/data".to_owned()], true);
    assert_eq!(found[0].kind, RiskKind::Volumes { claims, spread });
    assert_eq!([&found[0].node, &found[0].selector], ["w2", "web-1"]);
    assert_eq!(found[0].services, ["shop/web"]);
}

#[test]
fn a_budget_that_blocks_every_drain_is_reported_once() {
    let with_budget = |desired: i32| {
        let tier = json!({ "key": "tier", "operator": "NotIn", "values": ["a", "b"] });
        let mut objects = deployment("web", &["w1", "w2"]);
        objects.push(json!({
            "kind": "PodDisruptionBudget", "metadata": { "namespace": "shop", "name": "web" },
            "spec": { "selector": { "matchLabels": { "app": "web" }, "matchExpressions": [tier] } },
            "status": { "expectedPods": 2, "desiredHealthy": desired, "currentHealthy": 2, "disruptionsAllowed": 2 - desired },
        }));
        risks(&objects, &web_service())
    };
    assert_eq!(with_budget(1), []);
    let [found] = <[Risk; 1]>::try_from(with_budget(2)).unwrap();
    assert_eq!(found.object, "PodDisruptionBudget shop/web");
    assert_eq!(found.selector, "app=web,tier notin (a,b)");
    assert_eq!(found.services, ["shop/web"]);
}
