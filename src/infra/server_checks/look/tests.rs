use super::*;
use crate::testing::{sh, stdout};

fn parsed(facts: &str) -> Machine {
    let at = Timestamp::UNIX_EPOCH;
    read(&"m1".parse().unwrap(), facts, (at, at))
}

#[test]
fn facts_are_parsed_and_skew_excludes_the_check_s_duration() {
    let at = |seconds| Timestamp::from_second(seconds).unwrap();
    let output = |(begin, end): (&str, &str)| {
        format!(
            "begin={begin}\nsystem=debian 13\nmemory=2097152\nport=6443\nport=2379\nsync=0.0015\nend={end}\n"
        )
    };
    let read = |clock| read(&"m1".parse().unwrap(), &output(clock), (at(100), at(103)));
    let machine = read(("100.5", "102.5"));
    assert_eq!((&*machine.system, machine.memory_mib), ("debian 13", 2048));
    assert_eq!(machine.ports, ["6443", "2379"]);
    assert_eq!(machine.sync, Some(Duration::from_micros(1500)));
    // The second clock is behind; the third is ahead by less than the check's duration.
    let clocks = [("100.5", "102.5"), ("98", "100"), ("102.5", "105")];
    let skews = clocks.map(|clock| read(clock).skew.as_secs());
    assert_eq!(skews, [0, 2, 2]);
}

/// A compromised server must not inject commands into other servers through its address.
#[test]
fn an_invalid_address_is_dropped() {
    for (address, taken) in [
        ("10.0.0.2", "10.0.0.2"),
        ("10.0.0.2; do reboot; done; for peer in", ""),
        ("$(reboot)", ""),
    ] {
        assert_eq!(parsed(&format!("address={address}\n")).address, taken);
    }
}

/// Without a default route, every server with Docker would otherwise report the same address, and skip the peer test.
#[test]
fn without_a_default_route_a_machine_has_the_address_that_was_logged_in_to() {
    const STANDS_IN: &str = "systemctl() { :; }
        ip() { [ $4 = get ] || printf '%s\\n' '2: docker0 inet 172.17.0.1/16' '3: eth0 inet 10.0.0.2/24'; }";
    let (until_known, _) = LOOK.split_once("echo \"mtu=").unwrap();
    let script = format!("{STANDS_IN}\n{until_known}");
    for (connection, taken) in [
        ("10.0.0.9 50000 10.0.0.2 22", "10.0.0.2"),
        // The address is translated, or `SSH_CONNECTION` is unset.
        ("192.0.2.9 50000 192.0.2.2 22", "172.17.0.1"),
        ("", "172.17.0.1"),
    ] {
        let machine = parsed(&stdout(sh(&script).env("SSH_CONNECTION", connection)));
        assert_eq!((&*machine.address, machine.routed), (taken, false));
    }
}

/// A busy disk must not make the check time out.
#[test]
fn a_slow_disk_is_judged_by_the_writes_that_it_takes_in_a_while() {
    // Each read of the clock advances it by a second.
    const STANDS_IN: &str = r#"
        mktemp() { echo file; }
        read() { echo >>clock; eval "$2=$(wc -l <clock)"; }
        dd() { echo "2300 bytes copied, 0.$(wc -l <clock) s, 1 kB/s"; }
    "#;
    let (_, writes) = LOOK.split_once(" && file=").unwrap();
    let (writes, _) = writes.split_once("\nfi\n").unwrap();
    let directory = tempfile::tempdir().unwrap();
    let script = format!("{STANDS_IN}\nif file={writes}\nfi");
    assert_eq!(stdout(sh(&script).current_dir(&directory)), "sync=0.9\n");
}

/// On such a server `up` would succeed, but its pods would be unreachable.
#[test]
fn a_forward_drop_policy_is_found_in_nftables_too() {
    const STANDS_IN: &str = r#"iptables() { echo "-P FORWARD POLICY"; }
        nft() { [ "$3" != "$family" ] || echo 'type filter hook forward priority filter; policy drop;'; }"#;
    let (_, asks) = LOOK.split_once("/ip_forward)\"\n").unwrap();
    let (asks, _) = asks.split_once("ip -o link").unwrap();
    for (policy, family, drops) in [
        ("ACCEPT", "none", false),
        ("DROP", "none", true),
        ("ACCEPT", "ip", true),
        ("ACCEPT", "inet", true),
        // Docker sets this policy for IPv6 only.
        ("ACCEPT", "ip6", false),
    ] {
        let stands_in = STANDS_IN.replace("POLICY", policy);
        let facts = stdout(sh(&format!("{stands_in}\n{asks}")).env("family", family));
        assert_eq!(parsed(&facts).drops, drops, "{policy} {family}");
    }
}

#[test]
fn failures_are_grouped_by_peer() {
    let output = "packet=10.0.0.3\ndropped=10.0.0.2 2380\nrefused=10.0.0.2 6443\ndropped=10.0.0.2 2379\npacket=10.0.0.2\n\
                refused=10.0.0.2 10250\nrefused=10.0.0.4 6443\n";
    // A refusal on an open port means a firewall.
    let open = BTreeSet::from(["10.0.0.2 6443".to_owned()]);
    let peer = |address: &str, ports: &[&str]| Peer {
        address: address.to_owned(),
        ports: ports.iter().map(|port| (*port).to_owned()).collect(),
        packets: true,
    };
    let wanted = [
        peer("10.0.0.2", &["2379", "2380", "6443"]),
        peer("10.0.0.3", &[]),
    ];
    assert_eq!(unreached(output, &open), wanted);
}

#[test]
fn a_member_may_be_dead_but_not_behind_a_firewall() {
    let members = ["10.0.0.1".to_owned()];
    let ports = ["6443"].into_iter().chain(PORTS);
    let dropped: String = ports
        .map(|port| format!("dropped=10.0.0.1 {port}\n"))
        .collect();
    let dead = format!("{dropped}unpinged=10.0.0.1");
    for (output, members, counts) in [
        (&*dead, &members[..], (0, 0)),
        (&dead, &[], (1, 1)),
        (&dropped, &members, (1, 0)),
        ("dropped=10.0.0.1 2380\nunpinged=10.0.0.1", &members, (1, 1)),
        ("packet=10.0.0.1", &members, (1, 0)),
    ] {
        let (lost, unpinged) = out_of_reach(output, &BTreeSet::new(), members);
        assert_eq!((lost.len(), unpinged.len()), counts, "{output}");
    }
}
