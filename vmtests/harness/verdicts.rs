//! Runs verifications and clients, and checks what they report.

use std::process::Command;

use regent_verify::{Ledger, RegistersReport, WatchReport};
use serde_json::Value;

use crate::harness::check::{Result, eventually, expect};
use crate::harness::process::{Background, finish, printed, quote};
use crate::harness::regent::{Regent, last_line};
use crate::harness::retry::Retries;

/// The longest outage that counts as serving on a machine that runs other clusters too, in seconds.
const SERVING: f64 = 30.0;

pub trait Verify: Regent {
    /// Runs `verify` or `rehearse`, and returns the verdict without checking it.
    fn verdict(&self, line: &str) -> Result<Value> {
        judge(|| self.command(&format!("--json {line}")))
    }

    /// Requires the verdict `pass`, and a healthy cluster afterwards. A step that calls this must run alone.
    #[track_caller]
    fn passes(&self, line: &str) -> Result<Value> {
        let verdict = self.verdict(line)?;
        expect(
            verdict["verdict"] == "pass",
            format_args!("a pass: {}", verdict["reasons"]),
        )?;
        self.is_healthy().map(|()| verdict)
    }

    /// Like `passes`, for a script under load.
    #[track_caller]
    fn passes_during(&self, script: &str) -> Result<Value> {
        self.passes(&format!("verify --during {}", quote(script)))
    }

    /// Requires that a command under load succeeds, that no data is lost, and that the API keeps serving. A busy machine
    /// may make the verdict itself anything.
    #[track_caller]
    fn keeps_serving(&self, line: &str) -> Result<Value> {
        let verdict = self.verdict(line)?;
        let is_done = verdict["operation"]["status"] == 0;
        let is_well = is_done && keeps_data(&verdict)? && longest_outage(&verdict) < SERVING;
        expect(
            is_well,
            format_args!("success without lost data: {}", verdict["reasons"]),
        )?;
        Ok(verdict)
    }

    /// Runs `up` while `regent probe` sends requests. Unlike `verify`, that needs no healthy cluster at the start.
    /// Returns the clients' results.
    #[track_caller]
    fn up_amid_clients(&self, budget: &str) -> Result<Value> {
        // This timeout lowers the rate to five requests a second, which a verification also uses on two processors.
        let until = quote(": >probing; until [ -e probed ]; do sleep 0.1; done; rm probing probed");
        let probe =
            format!("exec -- regent probe --json --budget={budget} --timeout=2h --during {until}");
        let probe = Background::start(self.command(&probe)?)?;
        let is_probing = || expect(self.directory().join("probing").exists(), probe.printed()?);
        let up = eventually(is_probing).and_then(|()| self.run("up"));
        self.put("probed", "")?;
        let output = probe.finish()?;
        up?;
        expect(output.status.success(), printed(&output))?;
        last_line(&String::from_utf8(output.stdout)?)
    }
}

impl<T: Regent> Verify for T {}

/// Runs a verification, and prints and returns its verdict. A void run is retried, unless its command has already changed
/// the cluster: a second run would find nothing to do, and prove nothing.
pub fn judge(command: impl Fn() -> Result<Command>) -> Result<Value> {
    let mut retries = Retries::default();
    loop {
        let output = finish(command()?)?;
        let verdict = last_line(&String::from_utf8_lossy(&output.stdout)).ok();
        let verdict = verdict.filter(|verdict| verdict["verdict"].is_string());
        let verdict = verdict.ok_or_else(|| format!("no verdict: {}", printed(&output)))?;
        if let Ok(parsed) = serde_json::from_value(verdict.clone()) {
            println!("        {}", regent_verify::headline(&parsed));
        }
        let ruling = serde_json::from_value(verdict["verdict"].clone())?;
        let is_repeatable =
            verdict["phases"]["fault_us"].is_null() || verdict["operation"].is_null();
        if !(is_repeatable && retries.again(ruling, &verdict["reasons"])) {
            return Ok(verdict);
        }
    }
}

/// Returns true if the verdict shows no violation of a data guarantee. A watch that had to relist has lost nothing.
pub fn keeps_data(verdict: &Value) -> Result<bool> {
    let ledger: Ledger = serde_json::from_value(verdict["ledger"].clone())?;
    let watch: WatchReport = serde_json::from_value(verdict["watch"].clone())?;
    let registers: RegistersReport = serde_json::from_value(verdict["registers"].clone())?;
    let watch = WatchReport {
        relisted: 0,
        ..watch
    };
    Ok(ledger.read && ledger.is_sound() && watch.is_sound() && registers.is_sound())
}

/// One figure of each probe.
fn of_probes<'a>(clients: &'a Value, pointer: &'a str) -> impl Iterator<Item = f64> {
    let probes = clients["probes"].as_object().into_iter().flatten();
    probes.filter_map(move |(_, probe)| probe.pointer(pointer)?.as_f64())
}

/// The longest outage of any probe, in seconds.
pub fn longest_outage(verdict: &Value) -> f64 {
    of_probes(verdict, "/outage_ms").fold(0.0, f64::max) / 1e3
}

/// Requires that the clients sent requests and that none failed, except up to `closed` on connections that the server
/// had just closed.
#[track_caller]
pub fn no_request_failed(clients: &Value, closed: u8) -> Result {
    let [sent, failed, excused] =
        ["/samples", "/failed", "/failures/closed"].map(|it| of_probes(clients, it).sum::<f64>());
    let is_flawless = sent > 0.0 && failed <= excused.min(closed.into());
    expect(
        is_flawless,
        format_args!("no failed request: {}", clients["probes"]),
    )
}

/// Requires that a command's verdict is no `fail`, unless only because many requests were slow. Nodes that start on the
/// same two cores cause that. The longest time without a good response must still be within the budget.
#[track_caller]
pub fn is_at_worst_slow(verdict: &Value) -> Result {
    let mut reasons = verdict["reasons"].as_array().into_iter().flatten();
    let is_partial = |reason: &Value| reason.to_string().contains("more than 1 request in 20");
    let limit_ms = entry(&verdict["budgets"], "budget", "write_outage")?["limit_ms"].as_f64();
    let is_slow = reasons.all(is_partial) && Some(longest_outage(verdict) * 1e3) <= limit_ms;
    expect(verdict["verdict"] != "fail" || is_slow, &verdict["reasons"])
}

/// Returns the first object of a list whose `key` starts with this text.
pub fn entry<'a>(list: &'a Value, key: &str, start: &str) -> Result<&'a Value> {
    let mut entries = list.as_array().into_iter().flatten();
    let found = entries.find(|entry| entry[key].as_str().is_some_and(|it| it.starts_with(start)));
    Ok(found.ok_or_else(|| format!("expected {key} {start} in {list}"))?)
}

/// Requires that an object has these keys with these values.
#[track_caller]
pub fn has(object: &Value, expected: &Value) -> Result {
    let mut keys = expected.as_object().into_iter().flatten();
    expect(
        keys.all(|(key, value)| object[key] == *value),
        format_args!("{expected} in {object}"),
    )
}
