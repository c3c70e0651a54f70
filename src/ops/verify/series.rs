//! Runs one fault once or several times, and saves the measurements or compares them with a baseline.

use std::time::{Duration, Instant};

use camino::Utf8PathBuf;
use regent_infra::site::Site;
use regent_model::config::Connect;
use regent_verify::{
    self as verify, Baseline, CheckRegression, Regression, Ruling, Scenario, Series, Verdict,
};

use super::consent::Planned;
use super::{Options, Refusal, Result, Run, VerificationError, prepare, run, target};
use crate::{CommandError, LockMode, Opened, Session};

/// What to run, and how often.
#[derive(Debug)]
pub struct Request {
    pub scenario: Scenario,
    pub times: usize,
    /// Where to save the measurements as a baseline.
    pub save: Option<Utf8PathBuf>,
    /// The baseline to compare with.
    pub against: Option<Utf8PathBuf>,
}

/// A result that is shown as soon as it is known.
pub enum SeriesUpdate<'a> {
    Run(&'a Run),
    /// The summary of several runs.
    Series(&'a Series),
    /// The comparison with the baseline, on a machine that is `slower` times slower than the baseline's.
    Comparison {
        regressions: &'a [Regression],
        of_checks: &'a [CheckRegression],
        slower: f64,
    },
}

/// What the runs so far have measured.
struct Measured {
    verdicts: Vec<Verdict>,
    /// This machine's speed before each run, in milliseconds per calibration.
    calibrations: Vec<f64>,
    /// How many times slower this machine is than the baseline's.
    slower: f64,
}

/// Runs the series, passes each update to `show`, and returns whether the series passed.
pub fn run<E>(
    session: &Session<'_>,
    options: &Options,
    mut request: Request,
    show: impl Fn(SeriesUpdate<'_>) -> Result<(), E>,
) -> Result<bool, E>
where
    E: From<VerificationError> + From<CommandError>,
{
    let (opened, baseline) = request.open(session, options)?;
    let (times, baseline, name) = (request.times, baseline.as_ref(), request.name());
    session.on_opened(opened, async |site| {
        target::check_located(&site, &request.scenario, false).await?;
        target::check_supported(&site, &request.scenario).await?;
        let mut measured = Measured { verdicts: Vec::new(), calibrations: Vec::new(), slower: 1.0 };
        let mut retries = 0;
        while verify::series_continues(&measured.verdicts, times, request.is_saved_or_compared()) {
            let run = request.run_next(session, &site, options, baseline, &mut measured).await?;
            if run.verdict.verdict == Ruling::Void && run::retries(session, options, &run, &mut retries) {
                continue;
            }
            retries = 0;
            show(SeriesUpdate::Run(&run))?;
            measured.verdicts.push(run.verdict);
        }
        let Measured { verdicts, calibrations, slower } = measured;
        let series = verify::series(&verdicts);
        if times > 1 {
            show(SeriesUpdate::Series(&series))?;
        }
        if request.is_saved_or_compared() && series.runs - series.void < times {
            session.events.warn("too many runs were void: there is nothing to save or compare");
            return Ok(false);
        }
        let now = Baseline::of(name, &verdicts, &calibrations);
        if let Some(path) = &request.save {
            now.write(path).map_err(|error| VerificationError::WriteBaseline(error.into()))?;
        }
        let regressions = baseline.map(|baseline| baseline.regressions(&now, slower));
        let of_checks = baseline.map(|baseline| baseline.worse_checks(&now, slower)).unwrap_or_default();
        if let Some(regressions) = &regressions {
            warn_of_unmatched_checks(session, baseline)?;
            show(SeriesUpdate::Comparison { regressions, of_checks: &of_checks, slower })?;
        }
        let tolerated = request.is_saved_or_compared() && series.passed < times && verify::series_is_within_budget(&verdicts);
        if tolerated {
            session.events.warn(format!(
                "{} of {times} runs exceeded a budget, by at most a factor of two; so few do not fail the series, but their figures count",
                times - series.passed
            ));
        }
        let regressed = regressions.is_some_and(|found| !found.is_empty()) || !of_checks.is_empty();
        Ok((series.passed == times || tolerated) && !regressed)
    })
}

impl Request {
    /// Whether the series is saved or compared. Such a series repeats void runs.
    fn is_saved_or_compared(&self) -> bool {
        self.save.is_some() || self.against.is_some()
    }

    /// The fault and target, as a baseline stores them.
    fn name(&self) -> String {
        format!(
            "{} {}",
            self.scenario.fault_description(),
            self.scenario.target()
        )
    }

    /// Checks the request, locks the cluster and reads the baseline.
    fn open(
        &mut self,
        session: &Session<'_>,
        options: &Options,
    ) -> Result<(Opened, Option<Baseline>)> {
        if !self.scenario.heal && (self.times > 1 || self.is_saved_or_compared()) {
            return Err(Refusal::SeriesWithoutHeal.into());
        }
        session.checks()?;
        let mut opened = session.open(LockMode::Change)?;
        target::resolve_name(&mut self.scenario, &opened.plan);
        // An impossible target is refused before the user is asked to confirm it.
        target::check_exists(&opened.plan, &self.scenario)?;
        prepare(
            session,
            options,
            &mut opened,
            Planned::Fault(&self.scenario),
        )?;
        let read = |path: &Utf8PathBuf| Baseline::read(path, &self.name(), self.times);
        let baseline = self.against.as_ref().map(read).transpose();
        let baseline = baseline.map_err(|error| VerificationError::ReadBaseline(error.into()))?;
        self.scenario.rate_hz = baseline.as_ref().and_then(|baseline| baseline.rate_hz);
        self.scenario.dense = baseline.as_ref().is_none_or(|baseline| baseline.dense);
        warn_of_unmatched_checks(session, baseline.as_ref())?;
        Ok((opened, baseline))
    }

    async fn run_next(
        &mut self,
        session: &Session<'_>,
        site: &Site,
        options: &Options,
        baseline: Option<&Baseline>,
        measured: &mut Measured,
    ) -> Result<Run> {
        // Pods that the previous run moved must have settled.
        run::await_rest(session, site).await?;
        if self.is_saved_or_compared() && self.scenario.rate_hz.is_none() {
            self.scenario.rate_hz = Some(verify::lasting_rate_hz().await);
        }
        // The calibration measures this machine, which says nothing about nodes that run elsewhere.
        let is_local = matches!(site.plan.connect, Connect::Private | Connect::Uri(_));
        if self.is_saved_or_compared() && is_local {
            measured
                .calibrations
                .push(calibrate(session, baseline).await?);
        }
        if let Some(baseline) = baseline {
            let slower = baseline.slower(&measured.calibrations);
            measured.slower =
                slower.map_err(|error| VerificationError::OtherMachine(error.into()))?;
        }
        let directory = run::directory(&options.out, site, &self.scenario);
        let run = run::healing_on_interrupt(session, site, &self.scenario, None, directory).await?;
        if run.verdict.verdict != Ruling::Void {
            // Runs at different request rates cannot be compared.
            self.scenario.rate_hz = Some(run.verdict.load.rate_hz);
        }
        Ok(run)
    }
}

/// Names the checks that only the baseline or only `cluster.yaml` has. It is called before the runs, and again next to
/// the result.
fn warn_of_unmatched_checks(session: &Session<'_>, baseline: Option<&Baseline>) -> Result<()> {
    if let Some(baseline) = baseline {
        for warning in baseline.unmatched_checks(&session.checks()?.names()) {
            session.events.warn(warning);
        }
    }
    Ok(())
}

/// Measures this machine's speed. With a baseline, it repeats every second until the speed has
/// [settled](Baseline::settled).
async fn calibrate(session: &Session<'_>, baseline: Option<&Baseline>) -> Result<f64> {
    let Some(baseline) = baseline else {
        return Ok(verify::calibration_ms());
    };
    let (started, mut samples) = (Instant::now(), Vec::new());
    loop {
        samples.push(verify::calibration_ms());
        if let Some(settled) = baseline.settled(&samples, started.elapsed()) {
            return Ok(settled);
        }
        if let ([_first], Err(mismatch)) = (samples.as_slice(), baseline.slower(&samples)) {
            let most = verify::SETTLING.as_secs();
            session.events.warn(format!(
                "{mismatch}; waiting up to {most} s for that to pass"
            ));
        }
        let pause = tokio::time::sleep(Duration::from_secs(1));
        session.or_interrupt(run::UNCHANGED, pause).await?;
    }
}
