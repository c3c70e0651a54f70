//! Where nodes run and how regent reaches them: labs, providers, SSH, faults, and checks of hosts and servers.

pub mod fault;
pub mod host;
pub mod host_checks;
pub mod lab;
pub mod node;
pub mod os;
pub mod provider;
pub mod server_checks;
pub mod site;
#[cfg(test)]
mod testing;
