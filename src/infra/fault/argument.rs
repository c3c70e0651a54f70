//! The arguments of faults: their defaults, and how a matrix writes them.

use std::time::Duration;

use regent_model::config::Limit;

use super::Component;

/// The argument that a fault takes. Each selects one field of [`Arguments`], and has one command-line flag.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Parameter {
    Percent,
    Delay,
    Offset,
    Component,
}

/// A value for every [`Parameter`]. A fault reads only its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Arguments {
    pub percent: u8,
    pub delay: Duration,
    pub offset: Duration,
    pub component: Component,
}

impl Arguments {
    pub const DEFAULT: Self = Self {
        percent: 20,
        delay: Duration::from_millis(200),
        offset: Duration::from_secs(300),
        component: Component::Kubelet,
    };
}

impl Parameter {
    /// Parses a value such as `30%`, `500ms` or `etcd`. Returns `None` if it is malformed or out of range.
    pub(super) fn parse(self, text: &str) -> Option<Arguments> {
        let at_least = |least| Some(text.parse::<Limit>().ok()?.0).filter(|time| *time >= least);
        let mut arguments = Arguments::DEFAULT;
        match self {
            Self::Percent => {
                let percent = text.strip_suffix('%')?.trim_end().parse().ok();
                arguments.percent = percent.filter(|percent| (1..=100).contains(percent))?;
            }
            Self::Delay => arguments.delay = at_least(Duration::from_millis(1))?,
            Self::Offset => arguments.offset = at_least(Duration::from_secs(1))?,
            Self::Component => arguments.component = text.parse().ok()?,
        }
        Some(arguments)
    }

    /// The inverse of [`parse`](Self::parse).
    pub(super) fn format(self, arguments: Arguments) -> String {
        match self {
            Self::Percent => format!("{}%", arguments.percent),
            Self::Delay => Limit(arguments.delay).to_string(),
            Self::Offset => Limit(arguments.offset).to_string(),
            Self::Component => arguments.component.to_string(),
        }
    }

    /// The valid values, for an error message.
    pub(super) fn expected(self) -> String {
        match self {
            Self::Percent => "a percentage from `1%` to `100%`".to_owned(),
            Self::Delay => "a duration of at least `1ms`, such as `500ms`".to_owned(),
            Self::Offset => "a duration of at least `1s`, such as `60s`".to_owned(),
            Self::Component => format!("one of {}", Component::names()),
        }
    }
}
