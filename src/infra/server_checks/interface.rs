//! Chooses the interface that a cluster uses on each server: the named one, or else the one that reaches the others.

use std::collections::BTreeSet;

use futures::future::join_all;
use ipnet::Ipv4Net;

use super::ssh_session::SshSession;
use crate::node::{ScriptFile, script_file};

/// Lists a server's interfaces and addresses.
pub(super) const LIST: ScriptFile = script_file!("../scripts/list-interfaces.sh");

/// Prints the peers that do not answer ARP.
const SILENT_PEERS: ScriptFile = script_file!("../scripts/silent-peers.sh");

/// An address of a server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Interface {
    /// Such as `eth0`.
    pub name: String,
    /// The address with its prefix length.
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

/// Returns the servers' interfaces for each network in which all have distinct addresses, in the first server's order.
/// That excludes Docker's bridge.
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

/// Returns each server's interface in the network where most of them reach each other. `None` if they share none, or
/// there is only one server.
pub(super) async fn choose<'a>(
    machines: &'a [Vec<Interface>],
    sessions: &mut [SshSession],
) -> Option<Vec<&'a Interface>> {
    let mut networks = shared(machines);
    if machines.len() < 2 || networks.len() < 2 {
        return networks.pop().filter(|all| all.len() > 1);
    }
    let probes = sessions.iter_mut().enumerate().map(async |(own, session)| {
        let all = networks.iter().flat_map(|all| all.iter().enumerate());
        let peers = all.filter(|(place, _)| *place != own);
        let peers: Vec<_> = peers
            .map(|(_, one)| one.address.addr().to_string())
            .collect();
        // A server that fails here also fails the main check, which reports it.
        let output = session.run(&SILENT_PEERS.with_arguments(peers)).await;
        output.unwrap_or_default()
    });
    let silent = join_all(probes).await.concat();
    best(networks, &silent)
}

/// The first network with the fewest addresses among the lines of `silent`.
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
    fn the_network_in_which_servers_reach_each_other_is_chosen() {
        let machines: [Vec<_>; 2] = [
            "docker0 172.17.0.1/16\nout 203.0.113.1/24\nvpn 10.8.0.1/24\nin 10.0.0.1/24",
            "eth0 10.0.0.2/24\ndocker0 172.17.0.1/16\neth1 203.0.113.2/24",
        ]
        .map(|output| output.lines().filter_map(Interface::read).collect());
        let taken = |silent| {
            let all = best(shared(&machines), silent).unwrap();
            format!("{} {}", all[0].name, all[1].name)
        };
        assert_eq!(taken(""), "out eth1");
        assert_eq!(taken("203.0.113.2\n"), "in eth0");
        assert_eq!(taken("203.0.113.2\n10.0.0.1\n203.0.113.1\n"), "in eth0");
    }
}
