//! The `regent` binary. All logic is in the library.

fn main() {
    regent::infra::host_checks::set_umask();
    regent::program::complete_path();
    regent::program::declare_regent();
    // This fails only if a crypto provider is already installed, which is just as good.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let code = regent::cli::run::run(std::env::args_os());
    // Exit at once, even if a library still waits for something.
    regent::cli::interrupt::leave(code)
}
