//! Checks that libvirt can share directories with virtual machines.

use std::fs;

use serde::Deserialize;

use super::{Finding, finding, fine, missing};

/// Where libvirt looks for descriptions of QEMU's helpers (`docs/interop/vhost-user.json` in QEMU).
const DIRECTORIES: [&str; 2] = ["/etc/qemu/vhost-user", "/usr/share/qemu/vhost-user"];

#[derive(Deserialize)]
struct Helper {
    #[serde(rename = "type")]
    kind: String,
    binary: String,
}

/// Checks what `mounts` needs on virtual machines.
pub fn for_machine_mounts() -> Finding {
    let files = DIRECTORIES
        .iter()
        .flat_map(fs::read_dir)
        .flatten()
        .flatten();
    let mut helpers = files
        .filter_map(|file| serde_json::from_slice::<Helper>(&fs::read(file.path()).ok()?).ok());
    let state = match helpers.find(|helper| helper.kind == "fs") {
        Some(helper) => fine(helper.binary),
        None => missing(
            "virtiofsd is not installed; `mounts` needs it on virtual machines",
            "apt-get install virtiofsd",
        ),
    };
    finding("virtiofsd", state)
}
