//! `regent lab-service KIND CONFIG`: runs one of regent's own lab services. Only regent starts this command.

use std::io;

use camino::Utf8Path;
use regent_infra::lab::access::port;
use regent_infra::lab::egress::proxy;
use regent_infra::lab::services::relay;

/// Runs a service until it is killed.
pub fn run(kind: &str, config: &Utf8Path) -> io::Result<()> {
    match kind {
        relay::KIND => relay::run(config),
        port::KIND => port::run(config),
        proxy::KIND => proxy::run(config),
        _ => Err(io::Error::other(format!("there is no service `{kind}`"))),
    }
}
