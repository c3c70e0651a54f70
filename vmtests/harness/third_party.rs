//! Programs that other projects built. `./setup` installs them from conda-forge.

use camino::Utf8PathBuf;

use crate::harness::check::Result;

/// Holds those programs, the mirror's files and the servers' operating systems.
pub const CACHE: &str = "/var/cache/regent-tests";

pub const HELM: &str = "/var/cache/regent-tests/helm-3.19.0/bin/helm";
pub const KUBECTL: &str = "/var/cache/regent-tests/kubernetes-1.34.3/bin/kubectl";
pub const SEAWEEDFS: &str = "/var/cache/regent-tests/production/bin/weed";

/// Returns the directory with the binaries of a Kubernetes release.
pub fn kubernetes(version: &str) -> Result<Utf8PathBuf> {
    let binaries = Utf8PathBuf::from(format!("{CACHE}/kubernetes-{version}/bin"));
    match binaries.exists() {
        true => Ok(binaries),
        false => Err(format!("{binaries} is missing; run `sudo ./setup soak`").into()),
    }
}
