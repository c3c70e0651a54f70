//! Builds the scripts that inject and revert faults on a node, and has the parts that several faults share. No I/O.
//!
//! `snapshots/fault` shows every script in full.

use std::collections::BTreeSet;

use regent_clients::etcd;

use super::definition::{Measurement, Revert};
use super::{Fault, Impairment, Reach, ServerImpact};
use crate::provider::Strength;

/// Where a node keeps what it needs to revert its faults. Like the faults, it does not survive a reboot.
pub(super) const STATE_DIR: &str = "/run/regent-fault";

/// Shell text that defines `left`, which prints a node's available memory in MiB.
pub const MEMORY_LEFT: &str = include_str!("scripts/memory-left.sh");

/// The ports of etcd and the kubelet.
const PORTS: [u16; 3] = [etcd::PORT, etcd::PEER_PORT, 10250];

/// Succeeds if the system is known not to be a container, and so has its own disk and clock.
pub(super) const IS_NO_CONTAINER: &str =
    "[ \"$(systemd-detect-virt --container || true)\" = none ]";

/// Expands a script file of the catalogue: drops its comments and indentation, and replaces `${STATE_DIR}` and each
/// `${NAME}` of `values`. The values are not quoted, so they must not be text from a user or a cluster.
pub(super) fn expand(file: &str, values: &[(&str, &str)]) -> String {
    let lines = file.split_inclusive('\n').map(str::trim_start);
    let mut script: String = lines.filter(|line| !line.starts_with('#')).collect();
    for (name, value) in values.iter().chain(&[("STATE_DIR", STATE_DIR)]) {
        script = script.replace(&format!("${{{name}}}"), value);
    }
    script
}

/// The script that injects a fault. On a server, a timer reverts it after `limit` in case regent never does.
pub(super) fn inject(impairment: Impairment, reach: Reach, limit: &str) -> String {
    let fault = impairment.definition();
    let on_server = matches!(reach, Reach::Server { .. });
    let timer = match on_server && impairment.lasts() {
        true => revert_timer(limit),
        false => String::new(),
    };
    let guard = match on_server && fault.about().on_server == ServerImpact::WholeServer {
        true => format!(
            "{IS_NO_CONTAINER} || {{ echo 'its disk and clock are those of its host' >&2; exit 1; }}\n"
        ),
        false => String::new(),
    };
    format!(
        "{guard}mkdir -p {STATE_DIR}\n{timer}{}",
        fault.inject(reach)
    )
}

/// Starts a systemd timer that reverts all faults after `limit`.
fn revert_timer(limit: &str) -> String {
    let revert = revert_all();
    let values = [("REVERT", revert.trim_end()), ("LIMIT", limit)];
    expand(include_str!("scripts/revert-timer.sh"), &values)
}

/// Every fault's part of [`revert_all`], in order.
fn reverts() -> Vec<Revert> {
    let reverts = Fault::ALL.into_iter().filter_map(|fault| match fault {
        Fault::Within(impairment) => Some(impairment.definition().revert()),
        Fault::Outside(_) => None,
    });
    let mut reverts: Vec<_> = reverts.collect();
    reverts.sort_by_key(|revert| revert.stage);
    reverts
}

/// The script that reverts all faults. It changes nothing on a node that has none.
pub(super) fn revert_all() -> String {
    let reverts = reverts();
    let (mut units, mut tables, mut commands) =
        (vec!["regent-revert.timer"], Vec::new(), Vec::new());
    for revert in &reverts {
        units.extend_from_slice(revert.units);
        tables.extend_from_slice(revert.tables);
        commands.push(revert.commands.as_str());
    }
    // Related faults share their commands.
    commands.dedup();
    let (units, tables, commands) = (units.join(" "), tables.join(" "), commands.concat());
    format!(
        "systemctl stop {units} 2>/dev/null || true\n\
         for table in {tables}; do nft delete table inet $table 2>/dev/null || true; done\n\
         {commands}rm -rf {STATE_DIR}\n"
    )
}

/// The strength of a fault that uses [`exempt_inbound`] or [`exempt_outbound`].
pub(super) fn packet_strength(reach: Reach) -> Strength {
    match reach {
        Reach::Lab { .. } => Strength::Full,
        Reach::Server { .. } => {
            Strength::Weaker("on a server, only packets on Kubernetes' own ports are affected")
        }
    }
}

/// Rules that accept the incoming packets that a fault must not affect.
pub(super) fn exempt_inbound(reach: Reach) -> String {
    match reach {
        Reach::Lab { spared, .. } => format!("ip saddr {spared} tcp dport 22 accept"),
        Reach::Server { endpoint, api, .. } => exempt_other_services([endpoint, api]),
    }
}

/// Rules that accept the outgoing packets that a fault must not affect.
pub(super) fn exempt_outbound(reach: Reach) -> String {
    match reach {
        Reach::Lab { spared, .. } => format!("ip daddr {spared} tcp sport 22 accept"),
        Reach::Server { endpoint, api, .. } => exempt_other_services([endpoint, api]),
    }
}

fn exempt_other_services(api_ports: [u16; 2]) -> String {
    let ports: BTreeSet<_> = PORTS.into_iter().chain(api_ports).collect();
    let ports: Vec<_> = ports.iter().map(u16::to_string).collect();
    exempt_all_but(&ports.join(", "))
}

/// Rules that accept every packet but TCP from or to these ports.
pub(super) fn exempt_all_but(ports: &str) -> String {
    format!(
        "meta l4proto != tcp accept\ntcp sport != {{ {ports} }} tcp dport != {{ {ports} }} accept"
    )
}

/// Recreates an nftables table that applies `rule` to every packet of `hook`, except loopback and `exempt` ones.
pub(super) fn table(name: &str, hook: &str, exempt: &str, rule: &str) -> String {
    let link = if hook == "input" { "iif" } else { "oif" };
    let values = [
        ("NAME", name),
        ("HOOK", hook),
        ("LINK", link),
        ("EXEMPT", exempt),
        ("RULE", rule),
    ];
    expand(include_str!("scripts/table.sh"), &values)
}

/// Prints how many packets a table has dropped.
pub(super) fn count_dropped(table: &str) -> String {
    format!(
        "nft list table inet {table} 2>/dev/null | sed -n 's/.*counter packets \\([0-9]*\\).*/\\1/p'"
    )
}

/// The proof for [`count_dropped`].
pub(super) fn has_dropped(measured: &Measurement<'_>) -> (String, bool) {
    let Measurement { node, value, .. } = *measured;
    (format!("{node} has dropped packets ({value})"), value > 0)
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;
    use std::time::Duration;

    use regent_model::config::Driver;

    use super::*;

    const LAB: Reach = Reach::Lab {
        driver: Driver::Qemu,
        spared: Ipv4Addr::new(198, 18, 0, 1),
    };
    const SERVER: Reach = Reach::Server {
        address: Ipv4Addr::new(192, 0, 2, 11),
        endpoint: 8443,
        api: 6443,
        is_host: true,
    };

    /// Every script, with the revert timer shortened to one line.
    fn scripts(reach: Reach) -> String {
        let within = Fault::ALL.into_iter().filter_map(|fault| match fault {
            Fault::Within(what) => Some((fault, what)),
            Fault::Outside(_) => None,
        });
        let scripts = within.map(|(fault, what)| {
            let injection =
                inject(what, reach, "1800s").replace(&revert_timer("1800s"), "SWITCH\n");
            let (name, measurement) = (fault.name(), what.definition().measure(reach));
            format!("=== {name}\n{injection}--- is seen by\n{measurement}\n")
        });
        scripts.collect()
    }

    #[test]
    fn scripts_match_their_snapshots() {
        let _settings = regent_testing::snapshots_in("snapshots/fault");
        insta::assert_snapshot!("lab", scripts(LAB));
        let server = format!("{}=== SWITCH\n{}", scripts(SERVER), revert_timer("1800s"));
        insta::assert_snapshot!("server", server);
    }

    /// In a lab only SSH is exempt, because the probes come from the same address. Without that exemption, a delay of
    /// half a second could not be reverted. On a server, everything but Kubernetes' ports is exempt.
    #[test]
    fn only_ssh_and_other_services_are_exempt() {
        let accepted = |what, reach| -> Vec<String> {
            let script = inject(what, reach, "10s");
            let accepted = script.lines().filter(|line| line.ends_with("accept"));
            accepted.map(str::to_owned).collect()
        };
        let lost = Impairment::PacketLoss(20);
        let way_in = "ip saddr 198.18.0.1 tcp dport 22 accept";
        assert_eq!(accepted(lost, LAB), ["iif lo accept", way_in]);
        let late = Impairment::PacketDelay(Duration::from_millis(500));
        let way_out = "ip daddr 198.18.0.1 tcp sport 22 accept";
        assert_eq!(accepted(late, LAB), ["oif lo accept", way_out]);
        let ports = "{ 2379, 2380, 6443, 8443, 10250 }";
        let others = format!("tcp sport != {ports} tcp dport != {ports} accept");
        let tcp = "meta l4proto != tcp accept";
        assert_eq!(accepted(lost, SERVER), ["iif lo accept", tcp, &others]);
    }

    /// A node that stops during a fault cannot clean up its server's network, so its removal must.
    #[test]
    fn every_table_has_the_prefix_that_the_removal_of_a_node_looks_for() {
        let tables = reverts().into_iter().flat_map(|revert| revert.tables);
        for table in tables {
            assert!(table.starts_with("regent-"), "{table}");
        }
    }
}
