//! The pass criteria for an operation under load. The long suite runs on an idle machine and also judges timing. Other
//! runs require only that the operation succeeds and that all data guarantees hold.

use std::process::Command;

use regent::verify::{Ledger, RegistersReport, WatchReport};
use serde_json::Value;

use crate::harness::lab::Result;
use crate::harness::program::{judged, passes};
use crate::harness::runner::in_full;
use crate::scenarios::expect;

/// Runs a command under load and returns the verdict. The long suite requires `pass`. Other runs require that the
/// command succeeded and no data was lost.
pub fn goes_well(command: impl Fn() -> Result<Command>) -> Result<Value> {
    if in_full() {
        return passes(command);
    }
    let verdict = judged(command)?;
    let done = verdict["operation"]["status"] == 0;
    let well = done && keeps_data(&verdict)?;
    expect(
        well,
        format!("done, and no data lost: {}", verdict["reasons"]),
    )?;
    Ok(verdict)
}

/// Returns true if the verdict shows no violation of a data guarantee. A watch that had to relist has lost nothing.
fn keeps_data(verdict: &Value) -> Result<bool> {
    let ledger: Ledger = serde_json::from_value(verdict["ledger"].clone())?;
    let watch: WatchReport = serde_json::from_value(verdict["watch"].clone())?;
    let registers: RegistersReport = serde_json::from_value(verdict["registers"].clone())?;
    let watch = WatchReport {
        relisted: 0,
        ..watch
    };
    Ok(ledger.sound() && watch.sound() && registers.sound())
}
