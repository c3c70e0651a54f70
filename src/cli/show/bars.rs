//! The terminal display: a spinner or bar for each running activity, and finished lines above them.

use std::collections::BTreeMap;
use std::time::Duration;

use indicatif::{MultiProgress, ProgressBar, ProgressDrawTarget, ProgressStyle};
use regent_model::event::Event;

use super::line::prefix;

/// The spinners' interval: short enough to look alive, long enough to cost no CPU time.
const TICK: Duration = Duration::from_millis(120);

pub(super) struct Bars {
    multi: MultiProgress,
    /// The bars of steps, builds and transfers, by their text.
    active: BTreeMap<String, ProgressBar>,
    /// The spinners of phases, by the phase's name.
    phases: BTreeMap<&'static str, ProgressBar>,
}

impl Bars {
    /// Whether standard error is a terminal that can move its cursor. Elsewhere indicatif also drops printed lines.
    pub(super) fn are_shown() -> bool {
        !ProgressDrawTarget::stderr().is_hidden()
    }

    pub(super) fn new() -> Self {
        Self {
            multi: MultiProgress::with_draw_target(ProgressDrawTarget::stderr()),
            active: BTreeMap::new(),
            phases: BTreeMap::new(),
        }
    }

    /// Adds, advances or removes the bar that an event is about.
    pub(super) fn update(&mut self, event: &Event) {
        match event {
            Event::BuildStarted { derivation } => self.spin(format!("build {derivation}")),
            Event::BuildFinished { derivation, .. } => self.end(&format!("build {derivation}")),
            Event::StepStarted { step, node } => self.spin(format!("{}{step}", prefix(node))),
            Event::StepFinished { step, node, .. } | Event::StepUnchanged { step, node } => {
                self.end(&format!("{}{step}", prefix(node)));
            }
            Event::Progress { what, done, total } => self.advance(what, *done, *total),
            _ => {}
        }
    }

    /// Shows one spinner for each of these phases, and removes those of other phases.
    pub(super) fn set_phases(&mut self, phases: impl Iterator<Item = (&'static str, String)>) {
        let mut previous = std::mem::take(&mut self.phases);
        for (name, text) in phases {
            let bar = previous.remove(name).unwrap_or_else(|| self.spinner());
            bar.set_message(text);
            self.phases.insert(name, bar);
        }
        previous.values().for_each(ProgressBar::finish_and_clear);
    }

    /// Prints a line above the bars. Errors are ignored: the display must never break the work.
    pub(super) fn print(&self, line: &str) {
        let _ = self.multi.println(line);
    }

    /// Removes every bar from the screen.
    pub(super) fn clear(&mut self) {
        self.set_phases(std::iter::empty());
        for (_, bar) in std::mem::take(&mut self.active) {
            bar.finish_and_clear();
        }
        let _ = self.multi.clear();
    }

    fn spinner(&self) -> ProgressBar {
        let bar = self.multi.add(ProgressBar::new_spinner());
        if let Ok(style) = ProgressStyle::with_template("{elapsed:>8}  {spinner} {wide_msg}") {
            bar.set_style(style);
        }
        bar.enable_steady_tick(TICK);
        bar
    }

    fn spin(&mut self, text: String) {
        let bar = self.spinner();
        bar.set_message(text.clone());
        self.active.insert(text, bar);
    }

    fn advance(&mut self, what: &str, done: u64, total: u64) {
        if done >= total {
            return self.end(what);
        }
        let bar = self.active.entry(what.to_owned()).or_insert_with(|| {
            let bar = self.multi.add(ProgressBar::new(total));
            if let Ok(style) =
                ProgressStyle::with_template("{elapsed:>8}  {bar:30} {percent:>3}% {msg}")
            {
                bar.set_style(style);
            }
            bar.set_message(what.to_owned());
            bar
        });
        bar.set_length(total);
        bar.set_position(done);
    }

    fn end(&mut self, text: &str) {
        if let Some(bar) = self.active.remove(text) {
            bar.finish_and_clear();
        }
    }
}
