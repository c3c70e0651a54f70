//! `regent ssh`

use std::iter;
use std::process::Command;

use camino::Utf8Path;
use clap::Args;

use super::context::Context;
use super::exec::become_program;
use super::failure::{Failure, Outcome};
use super::lab::no_such_node;
use crate::file::write_whole;
use crate::infra::lab::Lab;
use crate::infra::provider;
use crate::infra::site::SiteError;
use crate::ops::LockMode;
use crate::plan::NodePlan;

/// Log in to a node, or run a command there
///
/// Uses the system's `ssh` with the lab's key and the node's pinned host key.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  regent ssh m1                    a shell
  regent ssh m1 uptime
  regent ssh w1 'journalctl -u kubelet | tail'")]
pub struct Ssh {
    /// The node: `m1`, `w2`, `lb1`; `master1` means `m1`
    node: super::node::NodeArg,
    /// The command and its arguments
    #[arg(
        value_name = "CMD",
        trailing_var_arg = true,
        allow_hyphen_values = true
    )]
    command: Vec<String>,
}

impl Ssh {
    pub(super) fn run(self, context: &Context) -> Result<Outcome, Failure> {
        let opened = context.opened(LockMode::Look)?;
        let name = self.node.of(|name| opened.node(name).is_some());
        let node = opened
            .node(&name)
            .ok_or_else(|| no_such_node(&opened.plan, &name))?;
        let lab = &opened.lab;
        let host = format!("root@{}", node.address);
        let options = options(lab, node)?;
        let args = options.iter().chain(iter::once(&host)).chain(&self.command);
        let ssh = match node.machine {
            // The user's own `ssh` leads to the machine, and not from within the lab's network.
            Some(_) => Command::new("ssh"),
            None => lab.command("ssh"),
        };
        become_program(lab, ssh, args)
            .map_err(|failure| failure.hint("apt-get install openssh-client"))
    }
}

/// Writes the key and the pinned host key for `ssh`, into the lab's own directory (0700; `down` removes it), where
/// the same secrets are kept anyway; returns the options that make `ssh` use them and nothing else.
fn options(lab: &Lab, node: &NodePlan) -> Result<Vec<String>, Failure> {
    let secrets = lab.secrets();
    let host = secrets
        .hosts
        .get(&node.name)
        .ok_or_else(|| SiteError::NoHostKey(node.name.clone()))?;
    let key = lab.paths().root().join("ssh_key");
    // Several may be at work, each with a node of its own.
    let of_node = |name: &str| lab.paths().root().join(format!("{name}_{}", node.name));
    let known_hosts = of_node("ssh_known_hosts");
    let known = format!("{} {}\n", node.address, host.public);
    for (path, text) in [(&key, &secrets.client.private), (&known_hosts, &known)] {
        write_whole(path, text.as_bytes(), 0o600)
            .map_err(|error| Failure::operation(format!("cannot write {path}: {error}")))?;
    }
    let mut options = vec![
        "-F".to_owned(),
        "none".to_owned(),
        format!("-oIdentityFile={}", value(&key)),
        format!("-oUserKnownHostsFile={}", value(&known_hosts)),
        "-oStrictHostKeyChecking=yes".to_owned(),
        "-oIdentitiesOnly=yes".to_owned(),
        "-oLogLevel=ERROR".to_owned(),
    ];
    if let Some(machine) = &node.machine {
        let way = match node.adopted {
            false => provider::way_in(machine).proxy_command(None),
            true => {
                let transport = provider::way_to_host(machine, host, &secrets.client);
                let path = of_node("ssh_told");
                write_whole(&path, &transport.preamble, 0o600)
                    .map_err(|error| Failure::operation(format!("cannot write {path}: {error}")))?;
                transport.proxy_command(Some(&path))
            }
        };
        options.push(format!("-oProxyCommand={}", plain(&way)));
    }
    Ok(options)
}

/// A path as the value of an option: a blank would end it.
fn value(path: &Utf8Path) -> String {
    format!("\"{}\"", plain(path.as_str()))
}

/// A text in which `ssh` puts nothing in, as it does where there is a `%`.
fn plain(text: &str) -> String {
    text.replace('%', "%%")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whoever keeps his labs there was told that a node's host key is not known.
    #[test]
    fn a_lab_s_directory_may_have_any_name() {
        let path = Utf8Path::new("/srv/my labs/50%/ssh_known_hosts_m1");
        assert_eq!(value(path), "\"/srv/my labs/50%%/ssh_known_hosts_m1\"");
    }
}
