//! regent turns one `cluster.yaml` into a highly available kubeadm cluster, and proves that the cluster survives the
//! loss of a control-plane node. Every folder next to this file is a crate; `docs/design.md` describes them.
//!
//! From the file to a verdict:
//!
//! 1. `regent_cli` parses the arguments, and calls one use case of `regent_ops`.
//! 2. `regent_ops::cluster_file` reads `cluster.yaml`, and `regent_model::plan::derive` derives the `Plan` from it.
//! 3. `regent_store::image::realise` builds the image that nodes boot.
//! 4. `regent_ops::enter` locks the `Lab`, and `regent_infra::site::Site` connects to its provider and nodes.
//! 5. `regent_reconcile::up` observes the cluster, chooses actions and runs them, until nothing is left to do.
//! 6. `regent_verify::run` injects a fault under load and writes evidence, from which `judge` computes the verdict.

fn main() {
    regent_infra::host_checks::set_umask();
    regent_model::program::complete_path();
    regent_model::program::declare_regent();
    // This fails only if a crypto provider is already installed, which is just as good.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let code = regent_cli::run::run(std::env::args_os());
    // Exit at once, even if a library still waits for something.
    regent_cli::interrupt::exit_immediately(code)
}
