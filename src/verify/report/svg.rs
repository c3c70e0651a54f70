//! Draws the timeline as SVG without scripts or fonts, for light and dark screens and for paper. `data-` attributes
//! carry what the page's script needs to zoom and to hide lanes.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::time::Duration;

use super::lanes::{Colour, Content, Lane, State};
use super::share::intervals;
use crate::clock::Moment;
use crate::evidence::RunRecord;
use crate::outage::Window;
use crate::sample::Sample;

/// Width of the drawing; the page scales it.
const WIDTH: f64 = 1160.0;
/// The left edge of the lanes; labels are to its left.
const LEFT: f64 = 190.0;
/// The right edge of the lanes.
const RIGHT: f64 = WIDTH - 20.0;
/// Room for the legend and the phase names above the lanes.
const TOP: f64 = 50.0;
/// Room for the time axis below the lanes.
const BOTTOM: f64 = 26.0;
/// Height of a lane of samples and of one of states.
const TALL: f64 = 30.0;
const FLAT: f64 = 18.0;
/// Height of the mark for one failed or slow request, at the top of its lane.
const MARK: f64 = 3.0;
/// Height of a column in which every request failed or was slow.
const FULL: f64 = TALL - MARK - 1.0;
/// The space between two lanes.
const GAP: f64 = 5.0;
/// The approximate width of a character in a label.
const CHARACTER: f64 = 6.2;

/// Sets a background, because browsers show a standalone SVG on white even in dark mode.
const STYLE: &str = "
.t{font:11px system-ui,sans-serif;fill:#1f2328}.s{fill:#656d76}.e{text-anchor:end}.m{text-anchor:middle}
svg{background:#fff}.b{fill:#f6f8fa}.g{stroke:#d0d7de;stroke-width:1}.f{fill:#cf222e;fill-opacity:.09}.h{fill:#0969da;fill-opacity:.09}
.ok,.key{stroke:#2da44e;stroke-width:1;fill:none}.bad{fill:#cf222e}.slow{fill:#d4a72c}
.good{fill:#aceebb}.doubt{fill:#f5d67b}.down{fill:#ff8182}
.p0{fill:#b6e3ff}.p1{fill:#ecd8ff}.p2{fill:#ffd8b5}.p3{fill:#c4f0e8}.p4{fill:#ffd3eb}
@media (prefers-color-scheme:dark){svg{background:#0d1117}.t{fill:#e6edf3}.s{fill:#8d96a0}.b{fill:#161b22}.g{stroke:#30363d}
.f{fill-opacity:.22}.h{fill-opacity:.22}.ok,.key{stroke:#3fb950}.good{fill:#1f6f36}.doubt{fill:#845306}.down{fill:#a40e26}
.p0{fill:#0a4d8c}.p1{fill:#5a3a8c}.p2{fill:#7a3d0c}.p3{fill:#0f5d55}.p4{fill:#7d2457}}
@media print{.t{fill:#000}}";

/// Draws the lanes within `window`. Times are seconds from the fault, or from the start of the load if there is none.
pub(super) fn draw(lanes: &[Lane], run: &RunRecord, window: Window) -> String {
    let heights: f64 = lanes.iter().map(|lane| height(lane) + GAP).sum();
    let mut drawing = Drawing {
        text: String::new(),
        window,
        origin: run.phases.origin(),
        period: run.load.period(),
        bottom: TOP + heights,
    };
    let whole = drawing.bottom + BOTTOM;
    let [from, to] = [window.from, window.to].map(|end| end.millis_from(drawing.origin) / 1e3);
    let _ = write!(
        drawing.text,
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {whole}\" role=\"img\" data-from=\"{from}\" data-to=\"{to}\">\
         <style>{STYLE}\n</style>\n"
    );
    drawing.legend();
    drawing.axis();
    drawing.phases(run);
    let mut top = TOP;
    for lane in lanes {
        drawing.lane(lane, top);
        top += height(lane) + GAP;
    }
    drawing.text.push_str("</svg>\n");
    drawing.text
}

fn height(lane: &Lane) -> f64 {
    match lane.content {
        Content::Samples(_) => TALL,
        Content::States(_) => FLAT,
    }
}

struct Drawing {
    text: String,
    window: Window,
    origin: Moment,
    /// The time between two requests of a probe.
    period: Duration,
    bottom: f64,
}

impl Drawing {
    /// Returns a moment's x coordinate, clamped to the lanes and rounded to a tenth of a pixel.
    fn x(&self, moment: Moment) -> f64 {
        let share =
            moment.since(self.window.from).as_secs_f64() / self.window.length().as_secs_f64();
        round(LEFT + share.clamp(0.0, 1.0) * (RIGHT - LEFT))
    }

    /// Draws the legend with paths, because the page's script moves every rectangle when it zooms.
    fn legend(&mut self) {
        const LINES: &str = "v-4m3 4v-10m3 10v-6m3 6v-4";
        const SQUARE: &str = "v-10h10v10z";
        const MARKS: &str = "m0-7v-3h2v3zm4 0v-3h2v3zm4 0v-3h2v3z";
        let mut x = LEFT;
        for (class, shape, label) in [
            ("key", LINES, "successful request (taller is slower)"),
            ("bad", SQUARE, "share that failed (full height is 100 %)"),
            ("slow", SQUARE, "share that took over 1 s"),
            ("bad", MARKS, "single failed or slow requests"),
        ] {
            let _ = writeln!(
                self.text,
                "<path class=\"{class}\" d=\"M{x} 17{shape}\"/><text class=\"t\" x=\"{}\" y=\"16\">{label}</text>",
                x + 15.0
            );
            x = (x + 30.0 + label.len() as f64 * CHARACTER).round();
        }
    }

    fn axis(&mut self) {
        let step = step(self.window.length().as_secs_f64());
        // Subtracting from zero avoids the label `-0 s`.
        let first = 0.0 - (self.origin.millis_from(self.window.from) / 1e3 / step).floor() * step;
        let last = self.window.to.millis_from(self.origin) / 1e3;
        let (bottom, label) = (self.bottom, self.bottom + 16.0);
        let _ = writeln!(self.text, "<g class=\"axis\" data-bottom=\"{bottom}\">");
        let mut second = first;
        while second <= last {
            let micros = self.origin.0 as f64 + second * 1e6;
            let x = self.x(Moment(micros.max(0.0) as u64));
            let _ = writeln!(
                self.text,
                "<path class=\"g\" d=\"M{x} {TOP}V{bottom}\"/><text class=\"t s m\" x=\"{x}\" y=\"{label}\">{second} s</text>"
            );
            second += step;
        }
        self.text.push_str("</g>\n");
    }

    fn phases(&mut self, run: &RunRecord) {
        let phases = run.phases;
        let Some(fault) = phases.fault else {
            return;
        };
        let what = match run.operation {
            Some(_) => "command",
            None => "fault",
        };
        self.band("f", what, fault, run.over());
        if let Some(heal) = phases.heal {
            self.band("h", "healing", heal, phases.serving.unwrap_or(phases.end));
        }
    }

    fn band(&mut self, class: &str, name: &str, from: Moment, to: Moment) {
        let (x, end) = (self.x(from), self.x(to));
        let width = round(end - x);
        if width <= 0.0 {
            return;
        }
        let height = self.bottom - TOP + 18.0;
        let (top, label) = (TOP - 18.0, TOP - 5.0);
        let _ = writeln!(
            self.text,
            "<rect class=\"{class}\" x=\"{x}\" y=\"{top}\" width=\"{width}\" height=\"{height}\"><title>{name}: {} to {} s</title></rect>\
             <text class=\"t s\" x=\"{}\" y=\"{label}\">{name}</text>",
            self.seconds(from),
            self.seconds(to),
            x + 4.0,
        );
    }

    fn lane(&mut self, lane: &Lane, top: f64) {
        let (width, height) = (RIGHT - LEFT, height(lane));
        let (label, middle) = (escape(&lane.label), round(top + height / 2.0 + 4.0));
        let client = match lane.content {
            Content::Samples(_) => format!(" data-client=\"{label}\""),
            Content::States(_) => String::new(),
        };
        let _ = writeln!(
            self.text,
            "<g data-high=\"{}\"{client}>\n<text class=\"t e\" x=\"{}\" y=\"{middle}\">{label}</text>\
             <rect class=\"b\" x=\"{LEFT}\" y=\"{top}\" width=\"{width}\" height=\"{height}\" fill-opacity=\".5\"/>",
            height + GAP,
            LEFT - 8.0,
        );
        match &lane.content {
            Content::Samples(samples) => {
                self.samples(samples, top);
                self.shares(samples, top);
            }
            Content::States(states) => {
                for state in states {
                    self.state(state, top);
                }
            }
        }
        self.text.push_str("</g>\n");
    }

    /// Draws the samples in one group for each API server.
    fn samples(&mut self, samples: &[Sample], top: f64) {
        let servers: BTreeSet<_> = samples.iter().map(|sample| sample.server).collect();
        let Window { from, to } = self.window;
        let visible = samples.iter().filter(|it| it.end >= from && it.start < to);
        for server in servers {
            let own = visible.clone().filter(|sample| sample.server == server);
            let which = server.map(|place| format!(" data-server=\"{place}\""));
            let _ = writeln!(self.text, "<g{}>", which.unwrap_or_default());
            self.good(own.clone().filter(|sample| !sample.bad()), top);
            self.bad(own.filter(|sample| sample.bad()), top);
            self.text.push_str("</g>\n");
        }
    }

    /// Draws successful requests as thin lines whose height is the latency (1 ms to 1 s, logarithmic).
    fn good<'a>(&mut self, samples: impl Iterator<Item = &'a Sample>, top: f64) {
        let base = top + TALL;
        let mut path = String::new();
        let mut last = (f64::NAN, 0.0);
        for sample in samples {
            let decades = (sample.latency().as_secs_f64() * 1e3).max(1.0).log10() / 3.0;
            let height = round(3.0 + decades.min(1.0) * (TALL - 5.0));
            let x = round_to_half_pixel(self.x(sample.start));
            if last.0 == x && last.1 >= height {
                continue;
            }
            last = (x, height);
            let _ = write!(path, "M{x} {base}v-{height}");
        }
        let _ = writeln!(self.text, "<path class=\"ok\" d=\"{path}\"/>");
    }

    /// Draws a column for each interval: the share of failed requests, with the share of slow ones on top.
    fn shares(&mut self, samples: &[Sample], top: f64) {
        for interval in intervals(samples, self.window, self.origin, self.period) {
            let Window { from, to } = interval.window;
            let (x, width) = (self.x(from), round(self.x(to) - self.x(from)));
            let (from, to, requests) = (self.seconds(from), self.seconds(to), interval.requests);
            let mut y = top + TALL;
            for (class, count, what) in [
                ("bad", interval.failed, "failed"),
                ("slow", interval.slow, "took over 1 s"),
            ] {
                if count == 0 {
                    continue;
                }
                let share = f64::from(count) / f64::from(requests);
                let height = round(share * FULL).max(1.0);
                y = round(y - height);
                let _ = writeln!(
                    self.text,
                    "<rect class=\"{class}\" x=\"{x}\" y=\"{y}\" width=\"{width}\" height=\"{height}\">\
                     <title>{from} to {to} s: {count} of {requests} requests {what} ({:.0} %)</title></rect>",
                    share * 100.0
                );
            }
        }
    }

    /// Marks the start of each failed or slow request.
    fn bad<'a>(&mut self, samples: impl Iterator<Item = &'a Sample>, top: f64) {
        let mut before = None;
        for sample in samples {
            let x = self.x(sample.start);
            let class = if sample.slow() { "slow" } else { "bad" };
            // Skip marks that would overlap: a ten-minute outage has tens of thousands, too many for a browser.
            let looks = Some((class, round_to_half_pixel(x)));
            if looks == before {
                continue;
            }
            before = looks;
            let _ = writeln!(
                self.text,
                "<rect class=\"{class}\" x=\"{x}\" y=\"{top}\" width=\"1.5\" height=\"{MARK}\"><title>{} s: {} after {:.0} ms</title></rect>",
                self.seconds(sample.start),
                sample.outcome,
                sample.latency().as_secs_f64() * 1e3,
            );
        }
    }

    fn state(&mut self, state: &State, top: f64) {
        if state.to <= self.window.from || state.from >= self.window.to {
            return;
        }
        let (x, end) = (self.x(state.from), self.x(state.to));
        let width = round((end - x).max(1.0));
        let class = match state.colour {
            Colour::Good => "good".to_owned(),
            Colour::Doubtful => "doubt".to_owned(),
            Colour::Bad => "down".to_owned(),
            Colour::Plain(number) => format!("p{}", number % 5),
        };
        let (title, label) = (escape(&state.title), escape(&state.label));
        // A hidden label may fit after zooming in.
        let shown = match state.label.chars().count() as f64 * CHARACTER + 6.0 <= width {
            true => "",
            false => " display=\"none\"",
        };
        let _ = writeln!(
            self.text,
            "<rect class=\"{class}\" x=\"{x}\" y=\"{top}\" width=\"{width}\" height=\"{FLAT}\"><title>{title}</title></rect>\
             <text class=\"t\" x=\"{}\" y=\"{}\"{shown}>{label}</text>",
            round(x + 4.0),
            top + 13.0
        );
    }

    fn seconds(&self, moment: Moment) -> String {
        format!("{:+.2}", moment.millis_from(self.origin) / 1e3)
    }
}

fn round(value: f64) -> f64 {
    (value * 10.0).round() / 10.0
}

/// Rounds to half a pixel, the finest visible difference.
fn round_to_half_pixel(value: f64) -> f64 {
    (value * 2.0).round() / 2.0
}

/// Returns a step of the axis that gives at most 16 labels.
fn step(seconds: f64) -> f64 {
    const STEPS: [f64; 9] = [0.5, 1.0, 2.0, 5.0, 10.0, 20.0, 30.0, 60.0, 120.0];
    let fits = |step: &f64| seconds / step <= 16.0;
    STEPS.into_iter().find(fits).unwrap_or(300.0)
}

/// Whether a character must be left out of XML. Output from a command or a node may contain colour codes.
pub(super) fn is_invalid_in_xml(character: char) -> bool {
    (character.is_control() && character != '\n') || matches!(character, '\u{fffe}' | '\u{ffff}')
}

/// Escapes text for XML.
fn escape(text: &str) -> String {
    text.replace(is_invalid_in_xml, "")
        .replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace('"', "&quot;")
}
