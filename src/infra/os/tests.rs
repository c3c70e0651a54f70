use std::fs;
use std::process::Command;

use regent_store as store;
use regent_testing::{TempDir, skipped, write_file};

use super::*;

const ROCKY: &str = "ID=\"rocky\"\nID_LIKE=\"rhel centos fedora\"\nVERSION_ID=\"9.4\"\n";

/// Stand-ins for the RHEL family's programs. Only `/usr/bin/kubelet` belongs to a package.
const RPM: &str = include_str!("fixtures/rpm.sh");

/// Runs `commands` on a system with this os-release file.
fn on(release: &str, commands: &str) -> String {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, release).unwrap();
    let mut shell = Command::new("sh");
    shell.args(["-euc", &format!("{SCRIPT}\n{commands}")]);
    let output = shell.env("OS_RELEASE", file.path()).output().unwrap();
    assert!(output.status.success(), "{commands}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn systems_have_their_family() {
    for (system, family) in [
        ("debian 13", Some(&DEBIAN)),
        ("ubuntu 24.04", Some(&DEBIAN)),
        ("rocky 9.4", Some(&RHEL)),
        ("centos 10", Some(&RHEL)),
        ("ubuntu 24.10", None),
        ("rocky 8.10", None),
        ("arch ", None),
        ("", None),
    ] {
        assert_eq!(Family::of(system), family, "{system}");
    }
    assert_eq!(RHEL.install_command("tar"), "dnf install tar");
}

#[test]
fn every_family_has_every_function() {
    let of = |family: &str| -> Vec<_> {
        let names = SCRIPT.lines().filter_map(|line| line.split_once("() {"));
        let names = names.filter_map(|(name, _)| name.strip_prefix(family));
        names.collect()
    };
    assert!(of("unknown_").len() > 10);
    assert_eq!(of("debian_"), of("unknown_"));
    assert_eq!(of("rhel_"), of("unknown_"));
}

#[test]
fn the_family_follows_from_os_release_and_the_package_manager() {
    let has_every_program = "command() { :; }";
    for (release, family) in [
        (ROCKY, "rhel"),
        ("ID=rhel\nID_LIKE=fedora", "rhel"),
        ("ID=ubuntu\nID_LIKE=debian", "debian"),
        ("ID=alpine", "unknown"),
        ("", "unknown"),
    ] {
        let found = on(release, &format!("{has_every_program}\nos_family"));
        assert_eq!(found.trim(), family, "{release}");
    }
    assert_eq!(on("ID=debian", "PATH=/nowhere; os_family"), "unknown\n");
}

#[test]
fn the_rhel_family_uses_rpm_dnf_and_restorecon() {
    let commands = "os owner /usr/bin/kubelet; os owner /opt/x || echo none
        os owned /opt/x /usr/bin/kubelet; os install kubelet-1.33.4; os remove kubelet
        os undivert /usr/bin/kubelet; os relabel /opt/regent; os kubelet_defaults";
    assert_eq!(
        on(ROCKY, &format!("{RPM}{commands}")),
        "kubelet-1.33.4-150500.1.1\nnone\n/usr/bin/kubelet\n\
         dnf --quiet --assumeyes --refresh --disableexcludes=all --setopt=install_weak_deps=False install kubelet-1.33.4\n\
         rpm --erase kubelet\nrestorecon -RF /opt/regent\n/etc/sysconfig/kubelet\n"
    );
}

#[test]
fn the_debian_family_finds_the_packages_of_files() {
    if on("ID=debian", "os_family") != "debian\n" {
        return skipped::because("needs dpkg");
    }
    let commands = "os owner /usr/bin/dpkg | cut -d= -f1; os owner /opt/x || echo none
        os owned /opt/x /usr/bin/dpkg; os packages | grep -x dpkg";
    assert_eq!(
        on("ID=debian", commands),
        "dpkg\nnone\n/usr/bin/dpkg\ndpkg\n"
    );
}

#[test]
fn the_rhel_family_unpacks_without_dpkg() {
    let scratch = TempDir::new();
    let part = scratch.join("part");
    write_file(part.join("file"), "content");
    let Ok(packed) = store::packed(&part) else {
        return skipped::because("needs zstd");
    };
    let commands = format!("{RPM} os reads_packed; os unpack <{packed} | tar -xO ./file");
    assert_eq!(on(ROCKY, &commands), "content");
}
