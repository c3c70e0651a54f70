//! Which of a machine's interfaces a cluster is to use: the one that is named, else the one that reaches the others.

use std::collections::BTreeSet;

use futures::future::join_all;
use ipnet::Ipv4Net;

use super::ssh_session::SshSession;
use crate::infra::node::{ScriptFile, script_file};

/// Prints a line of name and address for each, those of the default route first: kubeadm would take that one.
pub(super) const LIST: ScriptFile = script_file!("../scripts/list-interfaces.sh");

/// Prints those of its arguments that do not answer for their address, which they do behind any firewall.
const SILENT_PEERS: ScriptFile = script_file!("../scripts/silent-peers.sh");

/// An address of a machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Interface {
    /// Such as `eth0`.
    pub name: String,
    /// With the length of its network's prefix.
    pub address: Ipv4Net,
}

impl Interface {
    /// Reads a line of [`LIST`].
    pub(super) fn read(line: &str) -> Option<Self> {
        let (name, address) = line.split_once(' ')?;
        Some(Self {
            name: name.to_owned(),
            address: address.parse().ok()?,
        })
    }
}

/// For each network in which every machine has an address of its own, these; in the first machine's order. Docker's is the same on all.
fn shared(machines: &[Vec<Interface>]) -> Vec<Vec<&Interface>> {
    let of_all = |first: &Interface| {
        let is_there = |one: &&Interface| one.address.trunc() == first.address.trunc();
        let all = machines.iter().map(|has| has.iter().find(is_there));
        let all: Vec<_> = all.collect::<Option<_>>()?;
        let addresses: BTreeSet<_> = all.iter().map(|one| one.address).collect();
        (addresses.len() == all.len()).then_some(all)
    };
    let first = machines.first().into_iter().flatten();
    first.filter_map(of_all).collect()
}

/// The interface of each machine in the network where most hear one another; none where they share none, or one is alone.
pub(super) async fn choose<'a>(
    machines: &'a [Vec<Interface>],
    sessions: &mut [SshSession],
) -> Option<Vec<&'a Interface>> {
    let mut networks = shared(machines);
    if machines.len() < 2 || networks.len() < 2 {
        return networks.pop().filter(|all| all.len() > 1);
    }
    let asked = sessions.iter_mut().enumerate().map(async |(own, session)| {
        let all = networks.iter().flat_map(|all| all.iter().enumerate());
        let peers = all.filter(|(place, _)| *place != own);
        let peers: Vec<_> = peers
            .map(|(_, one)| one.address.addr().to_string())
            .collect();
        // Who fails here fails the look too, which tells of it.
        let said = session.run(&SILENT_PEERS.with(peers)).await;
        said.unwrap_or_default()
    });
    let silent = join_all(asked).await.concat();
    best(networks, &silent)
}

/// The first of those networks of whose addresses the fewest lines have one.
fn best<'a>(networks: Vec<Vec<&'a Interface>>, silent: &str) -> Option<Vec<&'a Interface>> {
    networks.into_iter().min_by_key(|all| {
        let is_there = |line: &&str| all.iter().any(|one| line.parse() == Ok(one.address.addr()));
        silent.lines().filter(is_there).count()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_network_is_taken_in_which_they_hear_one_another() {
        let machines: [Vec<_>; 2] = [
            "docker0 172.17.0.1/16\nout 203.0.113.1/24\nvpn 10.8.0.1/24\nin 10.0.0.1/24",
            "eth0 10.0.0.2/24\ndocker0 172.17.0.1/16\neth1 203.0.113.2/24",
        ]
        .map(|said| said.lines().filter_map(Interface::read).collect());
        let taken = |silent| {
            let all = best(shared(&machines), silent).unwrap();
            format!("{} {}", all[0].name, all[1].name)
        };
        assert_eq!(taken(""), "out eth1");
        assert_eq!(taken("203.0.113.2\n"), "in eth0");
        assert_eq!(taken("203.0.113.2\n10.0.0.1\n203.0.113.1\n"), "in eth0");
    }
}
