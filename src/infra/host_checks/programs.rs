//! Checks the installed programs and libvirt drivers.

use std::path::Path;
use std::process::Command;

use regent_model::program;

use super::{Finding, State, doubtful, finding, fine, missing};
use crate::lab::egress::STACK;
use crate::lab::holder::libvirt_driver;

/// The oldest Go tried (Debian 12's). It only fetches the toolchain that `regent.lock` names.
const GO: (u32, u32) = (1, 19);

/// Checks what `network.egress` needs. Unless it is `needed`, a lack is only a warning.
pub fn for_egress(needed: bool) -> Finding {
    const TUN: &str = "/dev/net/tun";
    let lack = |what: String, remedy: String| {
        lacking(needed, format!("{what}; `network.egress` needs it"), remedy)
    };
    let state = match program::find(STACK) {
        None => lack(
            format!("`{STACK}` is not installed"),
            format!("apt-get install {STACK}"),
        ),
        Some(_) if !Path::new(TUN).exists() => {
            lack(format!("{TUN} is missing"), "modprobe tun".to_owned())
        }
        Some(path) => fine(path.to_string()),
    };
    finding(STACK, state)
}

pub(super) fn program_finding(&(program, package, needed): &(&str, &str, bool)) -> Finding {
    let state = match program::find(program) {
        Some(path) => fine(path.to_string()),
        None => {
            let what = format!("`{program}` is not installed");
            lacking(needed, what, format!("apt-get install {package}"))
        }
    };
    finding(program, state)
}

/// A failure if the thing is `needed`, and otherwise a warning.
fn lacking(needed: bool, what: String, remedy: String) -> State {
    match needed {
        true => missing(what, remedy),
        false => doubtful(what, remedy),
    }
}

pub(super) fn libvirt_driver_finding(name: &str, package: &str) -> Finding {
    let state = match libvirt_driver(name).unwrap_or_default() {
        Some(path) => fine(path.to_string()),
        None => missing(
            format!("libvirt's {name} driver is not installed"),
            format!("apt-get install {package}"),
        ),
    };
    finding(format!("{name} driver"), state)
}

pub(super) fn go() -> Finding {
    let remedy = "apt-get install golang-go";
    let printed = Command::new("go").arg("version").output();
    let printed = printed.map(|output| String::from_utf8_lossy(&output.stdout).trim().to_owned());
    let state = match printed {
        Ok(text) if program::go_version(&text).is_some_and(|version| version >= GO) => fine(text),
        Ok(text) => doubtful(
            format!(
                "{text}: building images needs Go {}.{} or later",
                GO.0, GO.1
            ),
            remedy,
        ),
        Err(_) => doubtful("`go` is not installed; building images needs it", remedy),
    };
    finding("go", state)
}
