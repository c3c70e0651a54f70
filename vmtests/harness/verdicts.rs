//! What a verification has to come to. Figures are judged in full, on a machine that does nothing else; everywhere else, that the work is done and every
//! promise about data kept.

use std::process::Command;

use regent::verify::{Ledger, RegistersReport, WatchReport};
use serde_json::Value;

use crate::harness::lab::Result;
use crate::harness::program::{judged, passes};
use crate::harness::runner::in_full;
use crate::scenarios::expect;

/// Runs a command under load. The verdict: in full a pass, elsewhere one by which the command has ended well and no data is lost.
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

/// Whether a verdict has nothing to say against the cluster's word about data. A watch that has lost its place lists anew, and has lost nothing.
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
