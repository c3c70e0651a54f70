//! The user's checks on a real cluster: cluster DNS, Service routing, forwarded ports and `kubectl`.

use crate::harness::prelude::*;
use crate::harness::verdicts::{entry, has};

const CHECKS: &str = r#"checks:
- {name: shop, http: "http://shop.default/healthz", budget: 2s}
- {name: db, tcp: "db.default:5432", budget: 30s}
- {name: orders, exec: [./place-order.sh], every: 500ms, budget: 10s}
- {name: pod, tcp: "db-0.db.default.svc.cluster.local:5432", budget: 2s}
- {name: api, http: "https://kubernetes.default.svc/readyz", contains: ok, every: 1s, budget: 5s}
- name: rows
  ledger:
    write: [bash, -c, 'exec 3<>/dev/tcp/$SHOP_HOST/$SHOP_PORT; printf "GET / HTTP/1.0\r\n\r\n" >&3; grep -q good <&3 && echo $REGENT_RECORD >>rows']
    list: [cat, rows]
  forward: {SHOP: "shop:80"}
  timeout: 2s
"#;

pub fn one_master_and_one_worker_come_up(workspace: &Workspace) -> Result<Lab> {
    Lab::new(workspace)?.up(&nodes(1, 1))
}

/// The worker loses power. The Service with a second pod only loses a share of its requests, and the single pod is out.
pub fn checks_judge_an_application(lab: &Lab) -> Result {
    lab.shell("printf '#!/bin/sh\\nexec kubectl get --raw /readyz\\n' >place-order.sh; chmod +x place-order.sh")?;
    lab.append(&CHECKS.replacen("checks", "chekcs", 1))?;
    lab.refuses("verify", USAGE, &["did you mean `checks`"])?;

    // The checks need no `up`, and wait for the application to start.
    lab.edit("chekcs", "checks")?;
    lab.is_unchanged()?;
    lab.apply(include_str!("checks/shop.yaml"))?;
    let verdict = lab.verdict("verify --target w1 --hold 8")?;
    expect(verdict["verdict"] == "fail", &verdict["reasons"])?;
    let check = |name| entry(&verdict["checks"], "name", name);
    for (name, from, held) in [
        ("shop", "m1", true),
        ("orders", "host", true),
        ("pod", "m1", false),
        ("api", "m1", true),
        ("rows", "m1", true),
    ] {
        has(check(name)?, &json!({"held": held, "from": [from]}))?;
    }
    let (shop, db, ledger) = (check("shop")?, check("db")?, &check("rows")?["ledger"]);
    expect(
        shop["failed"].as_u64() > Some(10),
        format_args!("a dead endpoint: {shop}"),
    )?;
    expect(
        db["outage_ms"].as_f64() > Some(8000.0),
        format_args!("an outage until the healing: {db}"),
    )?;
    let is_verified = ledger["listed"] == true && ledger["acknowledged"].as_u64() > Some(20);
    expect(is_verified, format_args!("a verified ledger: {ledger}"))?;

    // For 120 s, conntrack sends a reused source port to the dead pod, so the checks could void the next steps' runs.
    lab.write(&nodes(1, 1))
}
