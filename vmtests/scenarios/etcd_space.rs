//! Recovery from a full etcd database.

use crate::harness::cluster::Seen;
use crate::harness::program::Program;
use crate::harness::runner::in_full;
use crate::scenarios::expect;

/// The exit code of `kubectl` when the API rejects a request.
const REFUSED: i32 = 1;

/// Raises the NOSPACE alarm, as etcd does when its quota is exhausted. etcd then rejects all writes.
const RAISE: &str = r#"
cd /etc/kubernetes/pki/etcd
ask() { curl -sS --fail --cacert ca.crt --cert healthcheck-client.crt --key healthcheck-client.key "https://127.0.0.1:2379/v3/maintenance/$1" -d "$2"; }
member=$(ask status '{}' | sed 's/.*"member_id":"\([0-9]*\)".*/\1/')
ask alarm '{"action": "ACTIVATE", "alarm": "NOSPACE", "memberID": "'"$member"'"}'
"#;

/// Writes fail, `status` names the alarm, and `etcd defrag` clears it. The long suite also checks that clients do not
/// notice a defragmentation under load.
pub fn etcd_is_out_of_space(program: &Program) -> Seen {
    program.is_as_planned()?;
    program.says(&["ssh", "m1", RAISE])?;
    let store = [
        "kubectl",
        "create",
        "configmap",
        "full",
        "--request-timeout=5s",
    ];
    let refused = program.refuses(&store, REFUSED)?;
    expect(refused.contains("database space exceeded"), refused)?;
    let status = program.says(&["status"])?;
    expect(
        status.contains("NOSPACE") && status.contains(" etcd defrag`"),
        format!("status names it, and what ends it: {status}"),
    )?;
    let said = program.says(&["etcd", "defrag"])?;
    expect(said.contains("1 alarm cleared"), said)?;
    program.note("full")?;
    program.says(&["kubectl", "delete", "configmap", "full"])?;
    program.is_healthy()?;
    if !in_full() {
        return Ok("writes again after the alarm".to_owned());
    }
    let verdict = program.passes_during(&program.file()?, "@regent etcd defrag")?;
    let outage = verdict["probes"]["write"]["outage_ms"]
        .as_f64()
        .unwrap_or_default()
        / 1e3;
    program.is_as_planned()?;
    Ok(format!(
        "writes again after the alarm; under load no write for {outage:.2} s"
    ))
}
