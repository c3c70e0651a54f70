//! `regent verify` of one fault: once, or several times in a row, and compared with earlier runs.

use std::time::{Duration, Instant};

use jiff::Timestamp;

use super::{UNTOUCHED, Verify, at_rest, conclude, healed_at_interrupt, target};
use crate::cli::context::Context;
use crate::cli::failure::{Failure, Outcome};
use crate::config::Connect;
use crate::ops::Opened;
use crate::verify::{self, Baseline, BaselineError, Ruling, Verdict};

impl Verify {
    /// Does the fault as often as was asked for.
    pub(super) fn repeat(&self, context: &Context, opened: Opened) -> Result<Outcome, Failure> {
        let mut scenario = self.scenario();
        let what = format!("{} {}", scenario.what(), scenario.target());
        let times = usize::try_from(self.times).unwrap_or(usize::MAX);
        let before = self.against.as_ref();
        let before = before.map(|path| Baseline::read(path, &what, times));
        let before = before.transpose().map_err(Failure::usage)?;
        scenario.rate_hz = before.as_ref().and_then(|before| before.rate_hz);
        let measures = self.save.is_some() || before.is_some();
        // How fast another machine is cannot be measured on this one.
        let here = matches!(opened.plan.connect, Connect::Private | Connect::Uri(_));
        context.on_opened(opened, async |site| {
            target::check_possible(&site, &scenario).await?;
            let mut verdicts: Vec<Verdict> = Vec::new();
            let (mut calibrations, mut slower) = (Vec::new(), 1.0);
            while verify::goes_on(&verdicts, times, measures) {
                // What the run before has moved has to be at rest again.
                at_rest(context, &site).await?;
                if measures && scenario.rate_hz.is_none() {
                    scenario.rate_hz = Some(verify::lasting_rate_hz().await);
                }
                if measures && here {
                    calibrations.push(calibrate(context, before.as_ref()).await?);
                }
                if let Some(before) = &before {
                    slower = before.slower(&calibrations).map_err(other_machine)?;
                }
                let out = self
                    .out
                    .join(verify::run_name(Timestamp::now(), &site.plan, &scenario));
                let verdict = healed_at_interrupt(context, &site, &scenario, None, &out).await?;
                conclude(context, &verdict, Some(&out))?;
                if verdict.verdict != Ruling::Void {
                    // Figures of clients that ask less often cannot be compared.
                    scenario.rate_hz = Some(verdict.load.rate_hz);
                }
                verdicts.push(verdict);
            }
            let series = verify::series(&verdicts);
            if self.times > 1 {
                context.print(&format!("\n{}", series.text()), &series)?;
            }
            if measures && series.runs - series.void < times {
                let few = "too many runs showed nothing: there is nothing to keep or to compare";
                context.events().warn(few);
                return Ok(Outcome::NotPassed);
            }
            let now = Baseline::of(what, &verdicts, &calibrations);
            let as_before = self.as_before(context, before.as_ref(), &now, slower)?;
            let borne = measures && series.passed < times && verify::is_bearable(&verdicts);
            if borne {
                let (over, events) = (times - series.passed, context.events());
                events.warn(format!(
                    "{over} of {times} runs took longer than a budget allows, at most twice as long: so few count by their figures alone"
                ));
            }
            Ok(match (series.passed == times || borne) && as_before {
                true => Outcome::Done,
                false => Outcome::NotPassed,
            })
        })
    }

    /// Keeps what was measured, if that was asked for. Returns false if it is worse than `before`, on a machine so many times slower.
    fn as_before(
        &self,
        context: &Context,
        before: Option<&Baseline>,
        now: &Baseline,
        slower: f64,
    ) -> Result<bool, Failure> {
        if let Some(path) = &self.save {
            now.write(path).map_err(Failure::operation)?;
        }
        let Some(before) = before else {
            return Ok(true);
        };
        let worse = before.worse(now, slower);
        context.print(&verify::compared(&worse, slower), &worse)?;
        Ok(worse.is_empty())
    }
}

/// Measures how fast this machine is: every second, for as long as it has not [settled](Baseline::settled).
async fn calibrate(context: &Context, before: Option<&Baseline>) -> Result<f64, Failure> {
    let Some(before) = before else {
        return Ok(verify::calibration_ms());
    };
    let (begun, mut taken) = (Instant::now(), Vec::new());
    loop {
        taken.push(verify::calibration_ms());
        if let Some(settled) = before.settled(&taken, begun.elapsed()) {
            return Ok(settled);
        }
        if let ([_first], Err(other)) = (taken.as_slice(), before.slower(&taken)) {
            let most = verify::SETTLING.as_secs();
            let waiting = format!("{other}; waiting up to {most} s for that to pass");
            context.events().warn(waiting);
        }
        tokio::select! {
            () = tokio::time::sleep(Duration::from_secs(1)) => {}
            () = context.interrupt.cancelled() => return Err(Failure::interrupted(UNTOUCHED)),
        }
    }
}

/// A machine that cannot be compared is not the cluster's fault: the exit code says so.
fn other_machine(error: BaselineError) -> Failure {
    Failure::machine(error)
        .hint("make a baseline on this machine with `--save`, or see what else it is busy with")
}
