//! Loads `br_netfilter`, a module in Debian's kernel. Without it, a reply from a pod on the same node bypasses the
//! Service's rules and is lost, so pods have no DNS.

use std::fs;
use std::process::Command;

use camino::Utf8Path;

/// The module's settings, below `/proc/sys`.
const SETTINGS: &str = "net/bridge";

/// A container has no modules for `modprobe`. But the kernel loads this one by itself when it first sees a rule that
/// needs it (`physdev_mt_check` in `net/netfilter/xt_physdev.c`). The rule ends with its namespace.
const LOAD: &str = "modprobe br_netfilter || unshare --net iptables --append FORWARD --match physdev --physdev-is-bridged";

/// What a user is told after [`load`].
pub(crate) const LOADED: &str =
    "loaded br_netfilter until the next reboot, and disabled it for this host's own bridges";

/// `sysctl` is `/proc/sys`.
pub(crate) fn is_loaded(sysctl: &Utf8Path) -> bool {
    sysctl.join(SETTINGS).exists()
}

/// Whether `modprobe` would find the module.
pub(crate) fn is_installed() -> bool {
    let found = Command::new("modprobe")
        .args(["--dry-run", "br_netfilter"])
        .output();
    found.is_ok_and(|output| output.status.success())
}

/// Loads the module, and returns whether that has worked. The host's own bridges stay unfiltered.
pub(crate) fn load(sysctl: &Utf8Path) -> bool {
    load_with(Command::new("sh"), sysctl)
}

fn load_with(mut shell: Command, sysctl: &Utf8Path) -> bool {
    // The rule is accepted even if the kernel finds no module, so only the settings tell.
    let _ = shell.args(["-c", LOAD]).output();
    for family in ["ip", "ip6", "arp"] {
        // New network namespaces, such as the lab's, still have filtering on.
        let _ = fs::write(
            sysctl.join(format!("{SETTINGS}/bridge-nf-call-{family}tables")),
            "0",
        );
    }
    is_loaded(sysctl)
}

#[cfg(test)]
mod tests {
    use regent_testing::TempDir;

    use super::*;

    /// A script stands in for the rule and the kernel.
    #[test]
    fn without_modprobe_a_rule_loads_the_module() {
        for (kernel, loads) in [("/bin/mkdir -p net/bridge", true), (":", false)] {
            let sysctl: &Utf8Path = &TempDir::new();
            regent_testing::write_scripts(&[(
                sysctl.join("unshare"),
                format!("#!/bin/sh\n{kernel}\n"),
            )]);
            let mut shell = Command::new("/bin/sh");
            shell.env("PATH", sysctl).current_dir(sysctl);
            assert_eq!(load_with(shell, sysctl), loads);
            let setting = fs::read_to_string(sysctl.join("net/bridge/bridge-nf-call-iptables"));
            assert_eq!(setting.ok().as_deref(), loads.then_some("0"));
        }
    }
}
