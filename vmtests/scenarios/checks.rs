//! The user's checks on a real cluster: cluster DNS, Service routing, forwarded ports and `kubectl`.

use std::os::unix::fs::PermissionsExt as _;

use regent::store::image::NodeImage;
use serde_json::{Value, json};

use crate::harness::cluster::Seen;
use crate::harness::lab::Result;
use crate::harness::program::{Program, USAGE};
use crate::scenarios::expect;

const CLUSTER: &str = "\
apiVersion: regent/v1
name: omicron
hypervisor: { driver: lxc }
controlPlane: { count: 1 }
workers: { count: 1 }
";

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

/// The worker loses power. The Service with a second pod only loses a share of its requests, and the single pod is out.
pub fn checks_judge_an_application(_: &NodeImage) -> Seen {
    let program = Program::with(CLUSTER)?;
    program.down_after(lose_the_worker(&program))
}

fn lose_the_worker(program: &Program) -> Seen {
    let script = program.directory()?.join("place-order.sh");
    std::fs::write(&script, "#!/bin/sh\nexec kubectl get --raw /readyz\n")?;
    std::fs::set_permissions(&script, std::fs::Permissions::from_mode(0o755))?;
    let manifest = program.directory()?.join("shop.yaml");
    std::fs::write(&manifest, include_str!("checks/shop.yaml"))?;
    program.says(&["up"])?;

    program.write(&format!(
        "{CLUSTER}{}",
        CHECKS.replacen("checks", "chekcs", 1)
    ))?;
    let refused = program.refuses(&["verify"], USAGE)?;
    expect(refused.contains("did you mean `checks`"), refused)?;

    // The checks need no `up`, and wait for the application to start.
    program.write(&format!("{CLUSTER}{CHECKS}"))?;
    program.is_as_planned()?;
    program.says(&["kubectl", "apply", "-f", manifest.as_str()])?;
    let fault = ["--target", "w1", "--hold", "8"];
    let verdict = program.judged(&[&["verify", "--json"][..], &fault[..]].concat())?;
    let reasons = &verdict["reasons"];
    expect(
        verdict["verdict"] == "fail",
        format!("a failure: {reasons}"),
    )?;
    for (name, from, held) in [
        ("shop", "m1", true),
        ("orders", "host", true),
        ("pod", "m1", false),
        ("api", "m1", true),
        ("rows", "m1", true),
    ] {
        let check = check(&verdict, name)?;
        let is_expected = check["held"] == held && check["from"] == json!([from]);
        expect(is_expected, format!("held: {held}, from {from}: {check}"))?;
    }
    let [shop, db, rows] = ["shop", "db", "rows"].map(|name| check(&verdict, name));
    let (shop, db, ledger) = (shop?, db?, &rows?["ledger"]);
    let has_failures = shop["failed"].as_u64() > Some(10);
    expect(has_failures, format!("a dead endpoint: {shop}"))?;
    let is_out = db["outage_ms"].as_f64() > Some(8000.0);
    expect(is_out, format!("an outage until the healing: {db}"))?;
    let is_verified = ledger["listed"] == true && ledger["acknowledged"].as_u64() > Some(20);
    expect(is_verified, format!("a verified ledger: {ledger}"))?;
    Ok(format!(
        "the replicated Service was out for {} ms, the single pod for {} ms",
        shop["outage_ms"], db["outage_ms"]
    ))
}

fn check<'a>(verdict: &'a Value, name: &str) -> Result<&'a Value> {
    let mut checks = verdict["checks"].as_array().into_iter().flatten();
    let found = checks.find(|check| check["name"] == name);
    Ok(found.ok_or_else(|| format!("the verdict has no check {name}"))?)
}
