//! Programs that other projects built. `./setup` installs them from conda-forge.

pub const HELM: &str = "/var/cache/regent-tests/helm-3.19.0/bin/helm";
pub const KUBECTL: &str = "/var/cache/regent-tests/kubernetes-1.34.3/bin/kubectl";
