//! `regent init --from`: converts other tools' files to a `cluster.yaml`.

use std::net::Ipv4Addr;

use camino::{Utf8Path, Utf8PathBuf};
use regent_adopt::Inventory;
use regent_adopt::import::{Draft, ImportError, Input, Omission, ansible, kind, kubeadm};
use regent_model::config::{SshSpec, yaml};
use regent_model::file;

use super::{NOTHING_WRITTEN, Servers};
use crate::{CommandError, Session, newest_patch};

/// The files to convert, and the options that complete an inventory.
#[derive(Debug)]
pub struct Inputs {
    pub files: Vec<Utf8PathBuf>,
    pub endpoint: Option<Ipv4Addr>,
    pub interface: Option<String>,
    pub ssh: SshSpec,
}

/// Returns the file's text, and the settings that it lacks. It describes `servers`, an inventory's servers, or a lab.
pub(super) fn convert(
    session: &Session,
    inputs: Inputs,
    servers: Option<Servers>,
) -> Result<(String, Vec<Omission>), CommandError> {
    let mut read = Vec::new();
    for path in &inputs.files {
        read.push((path, Input::read(path)?));
    }
    let directory = camino::absolute_utf8(file::directory(&session.file))?;
    let inventories = read.iter().filter(|(_, it)| matches!(it, Input::Inventory));
    let inventories: Vec<_> = inventories.map(|(path, _)| *path).collect();
    let has_kind = read.iter().any(|(_, it)| matches!(it, Input::Kind(_)));
    let conflict = |why| Err(ImportError::Conflict(why).into());
    let mut draft = match (servers, &inventories[..]) {
        (None, []) if inputs.endpoint.is_some() => {
            return conflict("`--endpoint` needs servers, from `--ssh` or from an inventory");
        }
        (None, []) => Draft::lab(newest_patch::for_init(), &directory)?,
        _ if has_kind => {
            return conflict("a kind configuration describes a lab, so it cannot go with servers");
        }
        (Some(servers), []) => {
            let document = yaml::from_str(&super::describe(session, servers)?);
            Draft::new(document.map_err(ImportError::from)?, &directory)?
        }
        (None, [inventory]) => from_inventory(session, inventory, &inputs, &directory)?,
        _ => return conflict("name the servers once: with `--ssh`, or with one inventory"),
    };
    for (path, input) in read {
        match input {
            Input::Kubeadm(documents) => {
                kubeadm::convert(&mut draft, documents, file::directory(path));
            }
            Input::Kind(document) => kind::convert(&mut draft, document, file::directory(path)),
            Input::Inventory => {}
        }
    }
    let names = inputs
        .files
        .iter()
        .map(|it| it.file_name().unwrap_or(it.as_str()));
    Ok(draft.finish(&Vec::from_iter(names).join(" and "))?)
}

/// Describes an inventory's servers. Logs in to them only if it lacks an address.
fn from_inventory(
    session: &Session,
    path: &Utf8Path,
    inputs: &Inputs,
    directory: &Utf8Path,
) -> Result<Draft, CommandError> {
    let inventory = Inventory::read(Some(path), inputs.ssh.clone());
    let inventory = session.wait(NOTHING_WRITTEN, inventory)??;
    let mut nodes = ansible::Nodes::of(&inventory)?;
    let mut cidr = None;
    if inputs.interface.is_some() || nodes.hosts.iter().any(|host| host.address.is_none()) {
        let logins: Vec<_> = nodes.hosts.iter().map(|host| host.login.clone()).collect();
        let machines = super::inspect(session, &logins, inputs.interface.as_deref())?;
        for (host, machine) in nodes.hosts.iter_mut().zip(machines) {
            let interface = machine.interface.ok_or(ImportError::Conflict(
                "a server has no interface that reaches the others; give each host an `ip` variable",
            ))?;
            host.address = Some(interface.address.addr());
            cidr.get_or_insert(interface.address.trunc());
        }
    }
    Ok(nodes.draft((inputs.endpoint, cidr), newest_patch::for_init(), directory)?)
}
