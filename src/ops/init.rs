//! `regent init`: writes a `cluster.yaml`, for a lab or for existing servers.

mod disk;
mod from;
mod name;

use std::io::{ErrorKind, Write};
use std::net::Ipv4Addr;
use std::time::Duration;

use camino::Utf8PathBuf;
use regent_adopt::import::Omission;
use regent_infra::host::output;
use regent_infra::server_checks;
use regent_model::config::{self, Destination, Diagnostics, KubernetesVersion, Machine, TEMPLATE};
use regent_model::plan::ElectionTimeout;

use super::{CommandError, Session, newest_patch, servers};
pub use from::Inputs;

pub const NOTHING_WRITTEN: &str = "no file was written";

/// The servers of a new cluster.
#[derive(Debug)]
pub struct Servers {
    pub control_plane: Vec<Destination>,
    pub workers: Vec<Destination>,
    pub endpoint: Ipv4Addr,
    /// Whether the endpoint is an existing load balancer.
    pub external_endpoint: bool,
    /// The network interface to use. The default is the one that reaches the other servers.
    pub interface: Option<String>,
}

#[derive(Debug, thiserror::Error)]
pub enum InitError {
    #[error("{0} already exists")]
    Exists(Utf8PathBuf),
    /// One line per server that refused the login.
    #[error("{}", .0.join("\n"))]
    Login(Vec<String>),
    #[error("the servers do not make a valid cluster.yaml")]
    Invalid(Box<Diagnostics>),
}

/// Writes the session's file: the commented template, a description of `servers`, or the conversion of `inputs`.
/// Overwrites only with `force`. Returns the inputs' settings that the file lacks.
pub fn run(
    session: &Session,
    servers: Option<Servers>,
    inputs: Inputs,
    force: bool,
) -> Result<Vec<Omission>, CommandError> {
    let path = &session.file;
    let exists = || InitError::Exists(path.clone()).into();
    let (text, omissions) = match servers {
        _ if !force && path.exists() => return Err(exists()),
        servers if !inputs.files.is_empty() => from::convert(session, inputs, servers)?,
        Some(servers) => (describe(session, servers)?, Vec::new()),
        None => {
            let fsync = disk::fsync_time(&session.state).unwrap_or_default();
            (template(newest_patch::for_init(), fsync), Vec::new())
        }
    };
    let text = name::make_unique(session, &text)?;
    let written = match force {
        true => output::write(path, text),
        false => output::create_new(path).and_then(|mut file| file.write_all(text.as_bytes())),
    };
    written.map_err(|error| match error.kind() {
        ErrorKind::AlreadyExists => exists(),
        _ => CommandError::cannot_write(path)(error),
    })?;
    Ok(omissions)
}

/// Returns the commented template, with `version` in place of the default one, and with etcd timers if the lab's disk
/// takes too long for an `fsync`. The round trip between a lab's nodes is negligible.
fn template(version: KubernetesVersion, fsync: Duration) -> String {
    let line = |version| format!("\nkubernetes: {version}\n");
    let text = TEMPLATE.replace(&line(KubernetesVersion::default()), &line(version));
    let timeout = ElectionTimeout::for_latency(Duration::ZERO, fsync);
    if timeout == ElectionTimeout::SHORTEST {
        return text;
    }
    let timers = format!(
        "\nkubeadm:\n  # An fsync took {} ms on this host, which is too long for the etcd timers of `tuning: fastest`.\n  extraArgs: {{etcd: {}}}\n",
        fsync.as_millis(),
        timeout.as_extra_args()
    );
    text.replace("\n# kubeadm:\n", &timers)
}

/// Logs in to all servers, and returns them in the same order.
fn inspect(
    session: &Session,
    hosts: &[Destination],
    interface: Option<&str>,
) -> Result<Vec<server_checks::Machine>, CommandError> {
    let inspection = server_checks::inspect_servers(hosts, interface, None);
    let inspected = session.wait(NOTHING_WRITTEN, inspection)??;
    if !inspected.closed.is_empty() {
        let failures = inspected
            .closed
            .iter()
            .map(|(host, why)| format!("{host}: {why}"));
        return Err(InitError::Login(failures.collect()).into());
    }
    servers::note_interfaces(session, &inspected);
    Ok(inspected.machines)
}

/// Inspects the servers, and returns a valid file for them.
fn describe(session: &Session, servers: Servers) -> Result<String, CommandError> {
    let control_plane = servers.control_plane.len();
    let hosts = [servers.control_plane, servers.workers].concat();
    let machines = inspect(session, &hosts, servers.interface.as_deref())?;
    let (endpoint, external) = (servers.endpoint, servers.external_endpoint);
    let version = newest_patch::for_init();
    let text = server_checks::describe_with(&machines, control_plane, endpoint, external, version)?;
    let loaded = config::load(&text, session.file.as_str(), &Machine::default());
    let loaded = loaded.map_err(|errors| InitError::Invalid(Box::new(errors)))?;
    session.frontend.file_warnings(&loaded.warnings);
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_disk_gets_longer_etcd_timers() {
        let etcd_flags = |fsync_ms| {
            let text = template(
                KubernetesVersion::default(),
                Duration::from_millis(fsync_ms),
            );
            let spec = config::load(&text, "", &Machine::default()).unwrap().spec;
            Vec::from_iter(spec.kubeadm.extra_args.etcd.into_values())
        };
        assert_eq!(etcd_flags(25), [""; 0]);
        assert_eq!(etcd_flags(42), ["450", "45"]);
    }
}
