//! A fault as a matrix writes it: its name and an optional argument, such as `packet-loss 30%`.

use std::fmt;
use std::str::FromStr;

use super::{Arguments, Fault, Parameter};

/// A default amount is left out. A component is always named.
impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())?;
        let arguments = self.arguments();
        match self.about().parameter {
            Some(parameter)
                if parameter == Parameter::Component || arguments != Arguments::DEFAULT =>
            {
                write!(f, " {}", parameter.format(arguments))
            }
            _ => Ok(()),
        }
    }
}

impl FromStr for Fault {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        let (name, argument) = match text.split_once(' ') {
            Some((name, argument)) => (name, Some(argument.trim())),
            None => (text, None),
        };
        let fault = Self::named(name).ok_or_else(|| {
            let names = Self::ALL.map(Self::name).join(", ");
            format!("unknown fault `{name}`: expected {names}")
        })?;
        match (argument, fault.about().parameter) {
            (None, _) => Ok(fault),
            (Some(_), None) => Err(format!("`{text}`: `{name}` takes no argument")),
            (Some(argument), Some(parameter)) => match parameter.parse(argument) {
                Some(arguments) => Ok(fault.with_arguments(arguments)),
                None => Err(format!("`{text}`: `{name}` takes {}", parameter.expected())),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::provider;

    #[test]
    fn a_fault_is_written_with_its_argument() {
        for text in [
            "kill",
            "packet-loss",
            "packet-loss 30%",
            "packet-delay 500ms",
            "clock-ahead 1m",
            "clock-behind 1m",
            "outbound-loss 100%",
            "component-kill kubelet",
            "component-pause kube-apiserver",
        ] {
            assert_eq!(text.parse::<Fault>().unwrap().to_string(), text);
        }
        let usual: Fault = "packet-loss 20%".parse().unwrap();
        assert_eq!(usual.to_string(), "packet-loss");
        for bad in [
            "fire",
            "kill 5%",
            "packet-loss 0%",
            "packet-loss 30",
            "packet-delay 0s",
            "clock-ahead 1ms",
            "disk-read-only 5%",
            "component-stop nginx",
        ] {
            assert!(bad.parse::<Fault>().is_err(), "{bad}");
        }
    }

    #[test]
    fn every_fault_is_distinct_and_documented() {
        let names: BTreeSet<_> = Fault::ALL.iter().map(|fault| fault.name()).collect();
        assert_eq!(names.len(), Fault::ALL.len());
        let words: BTreeSet<_> = Fault::ALL.iter().map(|fault| fault.of("m1")).collect();
        assert_eq!(words.len(), Fault::ALL.len());
        let outside = Fault::ALL
            .iter()
            .filter(|fault| matches!(fault, Fault::Outside(_)));
        assert_eq!(outside.count(), provider::Fault::ALL.len());
        let page = include_str!("../../../docs/reference/faults.md");
        for name in names {
            assert!(
                page.contains(&format!("`{name}`")),
                "docs/reference/faults.md does not list {name}"
            );
        }
    }

    /// A fault's entry in the catalogue and its definition must name the same argument.
    #[test]
    fn a_fault_carries_exactly_the_argument_that_it_declares() {
        for (parameter, text) in [
            (Parameter::Percent, "7%"),
            (Parameter::Delay, "7ms"),
            (Parameter::Offset, "7s"),
            (Parameter::Component, "etcd"),
        ] {
            let arguments = parameter.parse(text).unwrap();
            for fault in Fault::ALL {
                let carries = fault.with_arguments(arguments).arguments() == arguments;
                assert_eq!(
                    carries,
                    fault.about().parameter == Some(parameter),
                    "{fault}: {text}"
                );
            }
        }
    }
}
