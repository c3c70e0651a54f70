//! What a verification takes from the file, what it leaves behind, and its exit code.

use crate::harness::prelude::*;
use crate::harness::verdicts::{entry, has};

/// Secrets are planted in a journal, a command, checks and the environment. The command fails, so that the nodes'
/// logs are collected.
pub fn no_planted_secret_is_in_the_evidence_or_the_archive(lab: &Lab) -> Result {
    const CHECKS: &str = "checks:
- {name: api, http: 'https://ada:PLANTED1@kubernetes.default/readyz?a=PLANTED2', headers: {X-Tenant: PLANTED3}, budget: 30s}
- {name: program, exec: ['true', --password, PLANTED4], budget: 30s}";
    const LOGS: &str = "logger PLANTED5
        systemd-run --wait --unit regent-test echo kept password=PLANTED6 PLANTED2 PLANTED3 PLANTED4";
    const RUN: &str = r#"set -eu; umask 077
        ! PIN=PLANTED7 regent verify --out out --during 'true https://ada:PLANTED8@h; echo PLANTED8 $PIN; false' >/dev/null
        regent doctor --archive out/support.tar.gz >/dev/null
        find out -perm /077; find out -name '*PLANTED*'
        tar -xf out/support.tar.gz -C out
        grep -r PLANTED out || true
        grep -rl 'kept password=' out | grep -o '[a-z]*/m1/journal.txt' | sort"#;
    lab.append(CHECKS)?;
    lab.ssh("m1", LOGS)?;
    let found = lab.shell(RUN)?;
    equal(found, "bundle/m1/journal.txt\nnodes/m1/journal.txt\n")
}

pub fn a_budget_applies_without_up(lab: &Lab) -> Result {
    lab.append("budgets: {hangingRequests: 1ms}")?;
    let verdict = lab.verdict("verify --fault restart-load-balancer --hold 2")?;
    let budget = entry(&verdict["budgets"], "budget", "hanging_requests")?;
    has(budget, &json!({"limit_ms": 1, "held": false}))
}

pub fn a_cell_that_cannot_run_fails_its_shard(lab: &Lab) -> Result {
    let row = "- {faults: [disk-full], targets: [m1], expect: returns}";
    lab.put("matrix.yaml", row)?;
    let line = "verify --matrix matrix.yaml --shard 1/1";
    lab.refuses(line, 1, &["CANNOT RUN"]).map(drop)
}

pub fn an_outage_fails_a_probe_without_a_budget(lab: &Lab) -> Result {
    let outage = "regent ssh lb1 'systemctl stop haproxy; sleep 3; systemctl start haproxy'";
    let line = format!("exec -- regent probe --during {}", quote(outage));
    lab.refuses(&line, 1, &["outage of writes", "the budget is 2 s"])
        .map(drop)
}
