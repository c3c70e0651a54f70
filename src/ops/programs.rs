//! `regent exec`, `kubectl` and `ssh`: prepares a program that talks to the cluster. The caller runs it.

use std::process::Command;
use std::sync::Arc;

use camino::Utf8Path;
use regent_infra::lab::Lab;
use regent_infra::site::SiteError;
use regent_infra::{host_checks, provider};
use regent_model::config::Architecture;
use regent_model::file::write_whole;
use regent_model::name::NodeName;
use regent_model::plan::{NodeKind, NodePlan};
use regent_model::program;
use regent_store::image::{HostPart, NodeImage};

use super::kubeconfig::warn_if_expired;
use super::{CommandError, LockMode, Session, admin_kubeconfig, resolve_node};

/// A command with `KUBECONFIG` set, ready for the user's arguments.
#[derive(Debug)]
pub struct Program {
    pub command: Command,
    /// The lab, which must stay open while the command runs.
    pub lab: Arc<Lab>,
}

impl Program {
    fn new(lab: Arc<Lab>, mut command: Command) -> Result<Self, CommandError> {
        command.env("KUBECONFIG", lab.kubeconfig_for_commands()?);
        for variable in host_checks::PROXIES {
            // Proxies are for downloads; a lab is never reached through one.
            command.env_remove(variable);
        }
        Ok(Self { command, lab })
    }
}

/// Any program, in the lab's network.
pub fn exec(session: &Session, program: &str) -> Result<Program, CommandError> {
    let lab = session.open(LockMode::Look)?.lab;
    warn_if_expired(session, lab.paths());
    let command = lab.command(program);
    Program::new(lab, command)
}

/// The kubectl of the nodes' image, or the host's if the cluster was only adopted.
pub fn kubectl(session: &Session) -> Result<Program, CommandError> {
    let opened = session.open(LockMode::Look)?;
    let kubectl_of = |image: &NodeImage| image.program("kubectl", Architecture::Amd64);
    let own = opened
        .record
        .image
        .as_ref()
        .and_then(|it| kubectl_of(it).ok());
    let kubectl = match own.or_else(|| program::find("kubectl")) {
        Some(kubectl) => kubectl,
        // Another operator's machine has installed the nodes.
        None if opened.plan.installs_hosts() => {
            kubectl_of(&session.part_for_this_machine(&opened, HostPart::Kubernetes)?)?
        }
        None => return Err(CommandError::NoKubectl),
    };
    admin_kubeconfig(opened.lab.paths())?;
    warn_if_expired(session, opened.lab.paths());
    let command = opened.lab.command(kubectl.as_str());
    Program::new(opened.lab, command)
}

/// The host's `ssh`, set up to log in to a node as root.
pub fn ssh(session: &Session, node: NodeName) -> Result<Program, CommandError> {
    let opened = session.open(LockMode::Look)?;
    let name = resolve_node(node, opened.record.nodes());
    let node = opened
        .node(&name)
        .ok_or_else(|| CommandError::no_such_node(&opened.plan, &name))?;
    let options = ssh_options(&opened.lab, node)?;
    let mut command = match node.kind().is_on_server() {
        // A server is reached from the host's network, with the user's own SSH settings.
        true => Command::new("ssh"),
        false => opened.lab.command("ssh"),
    };
    command.args(options).arg(format!("root@{}", node.address));
    Program::new(opened.lab, command)
}

/// Writes the client key and the pinned host key, and returns the options that make `ssh` use only those.
///
/// The files go into the lab's directory (mode 0700, removed by `down`), which already holds the same secrets.
fn ssh_options(lab: &Lab, node: &NodePlan) -> Result<Vec<String>, CommandError> {
    let secrets = lab.secrets();
    let host = secrets
        .hosts
        .get(&node.name)
        .ok_or_else(|| SiteError::NoHostKey(node.name.clone()))?;
    let key = lab.paths().root().join("ssh_key");
    // Sessions to different nodes may run at the same time.
    let per_node = |name: &str| lab.paths().root().join(format!("{name}_{}", node.name));
    let known_hosts = per_node("ssh_known_hosts");
    let known = format!("{} {}\n", node.address, host.public);
    for (path, text) in [(&key, &secrets.client.private), (&known_hosts, &known)] {
        write_whole(path, text.as_bytes(), 0o600).map_err(CommandError::cannot_write(path))?;
    }
    let mut options = vec![
        "-F".to_owned(),
        "none".to_owned(),
        format!("-oIdentityFile={}", quote_path(&key)),
        format!("-oUserKnownHostsFile={}", quote_path(&known_hosts)),
        "-oStrictHostKeyChecking=yes".to_owned(),
        "-oIdentitiesOnly=yes".to_owned(),
        "-oLogLevel=ERROR".to_owned(),
    ];
    if let Some(machine) = &node.machine {
        let proxy = match node.kind() {
            NodeKind::Lab | NodeKind::ServerContainer => {
                provider::way_in(machine).proxy_command(None)
            }
            NodeKind::Host | NodeKind::Adopted => {
                let transport = provider::way_to_host(machine, host, &secrets.client);
                let path = per_node("ssh_told");
                write_whole(&path, &transport.preamble, 0o600)
                    .map_err(CommandError::cannot_write(&path))?;
                transport.proxy_command(Some(&path))
            }
        };
        options.push(format!("-oProxyCommand={}", escape_percent(&proxy)));
    }
    Ok(options)
}

/// Quotes a path as the value of an `ssh` option, which a space would otherwise end.
fn quote_path(path: &Utf8Path) -> String {
    format!("\"{}\"", escape_percent(path.as_str()))
}

/// Keeps `ssh` from expanding `%` tokens.
fn escape_percent(text: &str) -> String {
    text.replace('%', "%%")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_state_directory_may_contain_spaces_and_percent_signs() {
        let path = Utf8Path::new("/srv/my labs/50%/ssh_known_hosts_m1");
        assert_eq!(quote_path(path), "\"/srv/my labs/50%%/ssh_known_hosts_m1\"");
    }
}
