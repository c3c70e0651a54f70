//! The timeline's lane for the host's CPUs.

use super::lanes::{Colour, Lane, State};
use crate::host::{HostSample, mean};

/// Shows when the host was stalled. None for evidence without measurements of the host.
pub(super) fn lane(samples: &[HostSample]) -> Option<Lane> {
    let periods = samples.chunk_by(|one, next| one.is_stalled() == next.is_stalled());
    let states: Vec<_> = periods.filter_map(state).collect();
    (!states.is_empty()).then(|| Lane::of_states("this host's CPUs".to_owned(), states))
}

fn state(period: &[HostSample]) -> Option<State> {
    let (first, last) = (period.first()?, period.last()?);
    let percent = |share| mean(period, share).unwrap_or(0.0) * 100.0;
    let busy = format!("{:.0} % busy", percent(|it| it.busy));
    let pressure = match first.pressure {
        Some(_) => format!(
            ", pressure {:.0} %",
            percent(|it| it.pressure.unwrap_or(0.0))
        ),
        None => String::new(),
    };
    let nodes = match first.others {
        Some(_) => format!(" ({:.0} % by the nodes)", percent(HostSample::of_nodes)),
        None => String::new(),
    };
    let title = format!(
        "{busy}{nodes}{pressure}, steal {:.0} %, timer {:.0} % late",
        percent(|it| it.stolen),
        percent(|it| it.late),
    );
    let (colour, label) = match first.is_stalled() {
        true => (Colour::Doubtful, "stalled".to_owned()),
        false => (Colour::Good, busy),
    };
    Some(State {
        from: first.start,
        to: last.end,
        colour,
        label,
        title,
    })
}
