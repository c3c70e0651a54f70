//! Checks a server's distribution and processor.

use regent_model::config::Architecture;

use super::Machine;
use crate::host_checks::{State, doubtful, missing};
use crate::os::{FAMILIES, Family};

/// The checks for a host node. `planned` is the architecture that `cluster.yaml` gives it, if there is a file.
pub(super) fn for_host(machine: &Machine, planned: Option<Architecture>) -> Vec<State> {
    let (system, processor) = (&machine.system, &machine.architecture);
    let untried = |what: String| {
        doubtful(
            format!("regent's support for {what} follows its documentation, and is untried"),
            "try it on a server that you can reinstall",
        )
    };
    let of_system = match Family::of(system) {
        None => Some(unsupported(system)),
        Some(family) => (!family.is_tested).then(|| untried(system.clone())),
    };
    let of_processor = match (Architecture::from_uname(processor), planned) {
        (None, _) => Some(missing(
            format!("regent's nodes do not support the architecture {processor}"),
            "use an x86-64 or arm64 server",
        )),
        (Some(has), Some(planned)) if has != planned => Some(missing(
            format!("the server has the architecture {processor}, and cluster.yaml says {planned}"),
            format!("set `architecture: {has}` in its entry"),
        )),
        (Some(Architecture::Amd64), _) => None,
        (Some(_), _) => Some(untried(format!("the architecture {processor}"))),
    };
    of_system.into_iter().chain(of_processor).collect()
}

fn unsupported(system: &str) -> State {
    let known: Vec<_> = FAMILIES.iter().flat_map(|it| it.systems()).collect();
    missing(
        format!("regent does not support {system}"),
        format!("use one of {}", known.join(", ")),
    )
}
