//! Operating system families. Everything that depends on a server's package manager is here.
//!
//! A family is a [`Family`] for messages, and one shell file with the functions that `os/family.sh` lists.

macro_rules! script {
    () => {
        concat!(
            include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/os/family.sh")),
            include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/os/debian.sh")),
            include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/os/rhel.sh")),
        )
    };
}
/// The text of [`SCRIPT`] as a literal, for `concat!`.
pub(crate) use script;

/// Shell text that defines `os FUNCTION ARGUMENT…` for the server that runs it.
pub const SCRIPT: &str = script!();

/// A family of Linux distributions.
#[derive(Debug, PartialEq, Eq)]
pub struct Family {
    /// The supported distributions, by their `ID` in os-release(5), with their versions.
    systems: &'static [(&'static str, &'static [&'static str])],
    /// The package manager's command.
    manager: &'static str,
    /// The package with `ip` and `ss`.
    iproute: &'static str,
    /// Whether regent's tests run on a system of this family.
    pub(crate) is_tested: bool,
}

pub const DEBIAN: Family = Family {
    systems: &[("debian", &["12", "13"]), ("ubuntu", &["24.04", "26.04"])],
    manager: "apt-get",
    iproute: "iproute2",
    is_tested: true,
};

const RHEL_VERSIONS: &[&str] = &["9", "10"];

pub(crate) const RHEL: Family = Family {
    systems: &[
        ("rhel", RHEL_VERSIONS),
        ("centos", RHEL_VERSIONS),
        ("rocky", RHEL_VERSIONS),
        ("almalinux", RHEL_VERSIONS),
    ],
    manager: "dnf",
    iproute: "iproute",
    is_tested: false,
};

/// Every family.
pub(crate) const FAMILIES: [&Family; 2] = [&DEBIAN, &RHEL];

impl Family {
    /// Returns the family of a supported system, given as `ID VERSION_ID`: `debian 13`, `rocky 9.4`.
    pub fn of(system: &str) -> Option<&'static Self> {
        let (id, version) = system.split_once(' ')?;
        let major = version.split_once('.').map_or(version, |(major, _)| major);
        let is_it = |(known, versions): &(&str, &[&str])| {
            *known == id && (versions.contains(&version) || versions.contains(&major))
        };
        let mut families = FAMILIES.into_iter();
        families.find(|family| family.systems.iter().any(is_it))
    }

    /// Lists the supported systems, such as `debian 12`.
    pub(crate) fn systems(&self) -> impl Iterator<Item = String> {
        let systems = self.systems.iter();
        systems.flat_map(|(id, versions)| versions.iter().map(move |one| format!("{id} {one}")))
    }

    /// Returns the package of a program that a host node needs.
    pub(crate) fn package_of<'a>(&self, program: &'a str) -> &'a str {
        match program {
            "ip" | "ss" => self.iproute,
            "awk" => "gawk",
            "cmp" => "diffutils",
            "find" | "xargs" => "findutils",
            "flock" | "losetup" | "mount" => "util-linux",
            "sha256sum" => "coreutils",
            same => same,
        }
    }

    /// Returns the command with which an administrator installs packages.
    pub fn install_command(&self, packages: &str) -> String {
        format!("{} install {packages}", self.manager)
    }

    /// Returns the command with which an administrator removes packages.
    pub(crate) fn remove_command(&self, packages: &str) -> String {
        format!("{} remove {packages}", self.manager)
    }
}

#[cfg(test)]
mod tests;
