//! The values of the `hypervisor` section: the driver and the libvirt connection.

use std::fmt;
use std::str::FromStr;

use serde::Serialize;
use serde_json::{Value, json};

use super::{choose, words};
use crate::config::diagnostic::ValueError;
use crate::config::remote::{self, RemoteUri};
use crate::config::rule::{Spelling, serde_as_text};

/// The value of `hypervisor.driver`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DriverChoice {
    /// qemu where hardware virtualisation runs a guest, else lxc.
    Auto,
    /// A specific driver.
    Fixed(Driver),
}

words!(
    DriverChoice, "a driver",
    "auto" => Self::Auto,
    "qemu" => Self::Fixed(Driver::Qemu),
    "lxc" => Self::Fixed(Driver::Lxc),
);

/// A kind of node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Driver {
    /// Virtual machines.
    Qemu,
    /// System containers.
    Lxc,
}

words!(Driver, "a driver", "qemu" => Self::Qemu, "lxc" => Self::Lxc);

/// The selected driver and the reason. It is printed and stored in the evidence.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct DriverDecision {
    /// The driver.
    pub driver: Driver,
    /// The reason, as a clause: `cluster.yaml asks for it`.
    pub reason: String,
}

impl DriverChoice {
    /// Selects the driver. Calls `machine` for this host's best driver only if the file leaves the choice open.
    pub fn resolve(
        self,
        connect: &Connect,
        machine: impl FnOnce() -> DriverDecision,
    ) -> DriverDecision {
        match (self, connect.driver()) {
            (Self::Fixed(driver), _) => DriverDecision {
                driver,
                reason: "cluster.yaml asks for it".to_owned(),
            },
            (Self::Auto, Some(driver)) => DriverDecision {
                driver,
                reason: match connect {
                    Connect::Machines => "nodes on servers need no hypervisor".to_owned(),
                    _ => format!("libvirt at {connect} supports no other driver"),
                },
            },
            (Self::Auto, None) => machine(),
        }
    }
}

/// The libvirt daemon that runs the nodes, if any.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Connect {
    /// A private daemon for the lab.
    Private,
    /// An existing daemon on this host, by URI.
    Uri(String),
    /// A daemon on another host.
    Remote(RemoteUri),
    /// No libvirt: the nodes run on existing servers, reached by SSH.
    Machines,
}

impl Connect {
    /// Returns the driver that this connection implies. A private daemon supports both, and returns `None`.
    pub fn driver(&self) -> Option<Driver> {
        match self {
            Self::Private => None,
            Self::Uri(uri) if uri.starts_with("qemu:") => Some(Driver::Qemu),
            Self::Uri(_) => Some(Driver::Lxc),
            Self::Remote(_) => Some(Driver::Qemu),
            Self::Machines => Some(Driver::Lxc),
        }
    }

    /// The URI of a libvirt on another host.
    pub fn remote(&self) -> Option<&RemoteUri> {
        match self {
            Self::Remote(uri) => Some(uri),
            Self::Private | Self::Uri(_) | Self::Machines => None,
        }
    }
}

impl fmt::Display for Connect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Private => "private",
            Self::Uri(uri) => uri,
            Self::Remote(uri) => uri.as_str(),
            Self::Machines => MACHINES,
        })
    }
}

impl FromStr for Connect {
    type Err = ValueError;
    /// Accepts `private`, `lxc:///system` or `qemu:///system` with or without a query (such as `?socket=PATH`), and a
    /// [`RemoteUri`].
    fn from_str(text: &str) -> Result<Self, ValueError> {
        match text {
            "private" => return Ok(Self::Private),
            MACHINES => return Ok(Self::Machines),
            _ => {}
        }
        let scheme = text.split(':').next().unwrap_or_default();
        if scheme == remote::SCHEME {
            return text.parse().map(Self::Remote);
        }
        let (base, query) = text.split_once('?').unwrap_or((text, ""));
        let known = matches!(base, "lxc:///system" | "qemu:///system");
        if known && query.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Ok(Self::Uri(text.to_owned()));
        }
        let other = "write `qemu+ssh://root@HOST/system` for virtual machines on another host";
        let (message, hint) = match scheme {
            _ if !text.contains("://") => (
                format!("`{text}` is neither `private` nor a libvirt URI"),
                LOCAL,
            ),
            "lxc" | "qemu" => (
                format!("`{text}` is not the system URI of the {scheme} driver"),
                LOCAL,
            ),
            _ if scheme.starts_with("lxc+") => (
                "containers use their host's files, so they cannot run on a remote host".to_owned(),
                other,
            ),
            _ if scheme.starts_with("qemu+") => (
                format!(
                    "`{scheme}` is not supported: regent reaches a remote host and its nodes by SSH"
                ),
                other,
            ),
            _ => (
                format!("`{scheme}` is not a supported libvirt driver"),
                LOCAL,
            ),
        };
        Err(ValueError::new(message).hint(hint))
    }
}

/// The serialized form of [`Connect::Machines`]. `cluster.yaml` selects it by listing machines.
const MACHINES: &str = "machines";

/// The hint for an invalid local URI.
const LOCAL: &str = "write `private`, `lxc:///system` or `qemu:///system`";

impl Spelling for Connect {
    fn schema() -> Value {
        let pattern = format!(
            r"^(private|(lxc|qemu):///system(\?[!-~]*)?|{})$",
            remote::PATTERN
        );
        json!({
            "type": "string",
            "pattern": pattern,
            "examples": ["private", "lxc:///system", "qemu:///system", "qemu+ssh://root@host/system"],
        })
    }
}

serde_as_text!(Connect, "a libvirt connection");

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn auto_probes_the_host_only_if_the_file_leaves_the_driver_open() {
        let machine = || DriverDecision {
            driver: Driver::Qemu,
            reason: "the machine".to_owned(),
        };
        for (choice, connect, driver, is_probed) in [
            ("auto", "private", Driver::Qemu, true),
            ("lxc", "private", Driver::Lxc, false),
            ("auto", "lxc:///system", Driver::Lxc, false),
            ("auto", "qemu:///system?socket=/x", Driver::Qemu, false),
            ("auto", "qemu+ssh://root@host/system", Driver::Qemu, false),
        ] {
            let choice: DriverChoice = choice.parse().unwrap();
            let decision = choice.resolve(&connect.parse().unwrap(), machine);
            let found = (decision.driver, decision.reason == "the machine");
            assert_eq!(found, (driver, is_probed), "{choice} {connect}");
        }
    }

    #[test]
    fn choices_round_trip() {
        let text = serde_json::to_string(&Driver::Qemu).unwrap();
        assert_eq!(serde_json::from_str::<Driver>(&text).unwrap(), Driver::Qemu);
        serde_json::from_str::<Driver>("\"kvm\"").unwrap_err();
    }
}
