//! Nodes on servers keep their numbers and names through any edit of `cluster.yaml`.

use std::net::Ipv4Addr;

use proptest::prelude::*;
use regent_infra::lab::fixture::recorded;
use regent_model::config::{Diagnostics, Driver, Loaded, Machine, Overrides, load_with};
use regent_model::plan::derive::{
    self, ReferencedFiles, ServerConflict, Servers, assign, with_containers, without_server,
};
use regent_model::plan::{NodeKind, NodePlan, Plan, Reach, difference, render};
use regent_store::image::{HostPart, Needs};

/// A `cluster.yaml` whose servers are given by the last byte of their address, with more keys after a space.
pub(crate) fn file(top: &str, control_plane: &[&str], workers: &[&str]) -> String {
    let list = |entries: &[&str]| {
        let entries = entries.iter().map(|entry| {
            let entry = entry.replacen(' ', ", ", 1);
            format!("{{address: 192.0.2.{entry}}}")
        });
        let entries: Vec<_> = entries.collect();
        match entries.is_empty() {
            true => "{count: 0}".to_owned(),
            false => format!("{{machines: [{}]}}", entries.join(", ")),
        }
    };
    format!(
        "apiVersion: regent/v1\nname: demo\n{top}\ncontrolPlane: {}\nworkers: {}\n\
         loadBalancer: {{on: controlPlane, address: 192.0.2.250}}\nnetwork: {{cidr: 192.0.2.0/24}}\n",
        list(control_plane),
        list(workers)
    )
}

fn load_after(now: Option<&Plan>, text: &str) -> Result<Loaded, Diagnostics> {
    let existing = now.map(|now| recorded(Some(now), None).existing());
    let existing = existing.unwrap_or_default();
    load_with(text, "", &Machine::default(), &Overrides::new(), &existing)
}

/// The plan that an earlier release made of a file: its servers are numbered by their position.
fn released(text: &str) -> Plan {
    let spec = load_after(None, text).unwrap().spec;
    derive::plan(&spec, Driver::Lxc, ReferencedFiles::default())
}

/// An existing cluster of container nodes.
pub(crate) fn containers(control_plane: &[&str], workers: &[&str]) -> Plan {
    released(&file("install: container", control_plane, workers))
}

/// The file's plan and conversions for a cluster that has reached `now`. The server 192.0.2.N is called sN.
pub(crate) fn planned_after(
    now: Option<&Plan>,
    text: &str,
    lost: &[&str],
) -> Result<(Plan, Vec<Ipv4Addr>), ServerConflict> {
    let spec = load_after(now, text).unwrap().spec;
    let mut plan = derive::plan(&spec, Driver::Lxc, ReferencedFiles::default());
    let called = |node: &NodePlan| {
        let name = format!("s{}", node.address.octets()[3]);
        (node.address, name.parse().unwrap())
    };
    let servers = Servers {
        known: now.map_or_else(Vec::new, |now| recorded(Some(now), None).servers()),
        lost: lost.iter().map(|name| name.parse().unwrap()).collect(),
        unnamed: spec.unnamed_hosts(),
        host_names: plan.nodes.iter().map(called).collect(),
    };
    let converted = assign(&mut plan, &servers)?;
    Ok((plan, converted))
}

fn after(now: Option<&Plan>, top: &str, control_plane: &[&str], workers: &[&str]) -> Plan {
    let text = file(top, control_plane, workers);
    planned_after(now, &text, &[]).unwrap().0
}

/// Each node as `NAME`, or as `NAME=SHORT-NAME`.
fn names(plan: &Plan) -> String {
    let names = plan.nodes.iter().map(|node| match node.alias() {
        Some(alias) => format!("{}={alias}", node.name),
        None => node.name.to_string(),
    });
    names.collect::<Vec<_>>().join(" ")
}

fn text_of(plan: &Plan, path: &str) -> Option<String> {
    let mut files = render::files(plan, &[]).unwrap().into_iter();
    files.find(|file| file.0 == path).map(|file| file.1)
}

#[test]
fn container_nodes_stay_and_every_new_server_is_a_host_node() {
    let now = containers(&["1", "2", "3"], &["4"]);
    for top in ["", "install: container"] {
        let text = file(top, &["1", "2", "3"], &["4"]);
        assert_eq!(
            planned_after(Some(&now), &text, &[]),
            Ok((now.clone(), Vec::new()))
        );
    }
    let grown = after(Some(&now), "", &["1", "2", "3"], &["4", "5"]);
    assert_eq!(names(&grown), "m1 m2 m3 w1 s5=w2");
    assert_eq!(grown.nodes[4].kind(), NodeKind::Host);
}

#[test]
fn a_new_container_node_is_refused() {
    let text = file("install: container", &["1"], &["2"]);
    let (hosts, smaller) = (after(None, "", &["1"], &["2"]), containers(&["1"], &[]));
    for (now, server) in [(None, 1), (Some(&hosts), 1), (Some(&smaller), 2)] {
        let refused = ServerConflict::NewContainer(Ipv4Addr::new(192, 0, 2, server));
        assert_eq!(planned_after(now, &text, &[]), Err(refused));
    }
}

/// A file with one control-plane node and two dedicated load balancers, whose entries have these further keys.
fn with_balancers(top: &str, [first, second]: [&str; 2]) -> String {
    let machines =
        format!("machines: [{{address: 192.0.2.8, {first}}}, {{address: 192.0.2.9, {second}}}]");
    file(top, &["1 name: s1"], &[]).replace("on: controlPlane", &machines)
}

#[test]
fn a_new_load_balancer_is_a_host_node_without_kubernetes() {
    let (plan, _) = planned_after(None, &with_balancers("", ["", "name: edge"]), &[]).unwrap();
    assert_eq!(names(&plan), "s8=lb1 edge=lb2 s1=m1");
    let parts = HostPart::for_node(&plan, &plan.nodes[0]);
    assert_eq!(parts, [HostPart::Tools, HostPart::Balancer]);
    assert!(!Needs::of(&plan, None).root);
    super::snapshots::review("load-balancers-on-servers", &plan);
}

/// `init --ssh` wrote `install: host` into files whose load balancers became containers.
#[test]
fn a_load_balancer_is_converted_only_by_its_own_entry() {
    let now = released(&with_balancers("", ["install: container"; 2]));
    let after = |entries| {
        planned_after(Some(&now), &with_balancers("install: host", entries), &[]).unwrap()
    };
    assert_eq!(after(["", ""]), (now.clone(), Vec::new()));
    let (wanted, converted) = after(["", "install: host"]);
    assert_eq!(names(&wanted), "lb1 s9=lb2 s1=m1");
    assert_eq!(converted, [now.nodes[1].address]);
}

#[test]
fn a_node_has_its_servers_name() {
    let plan = after(None, "", &["1", "2 name: Db.Example.ORG", "3"], &["4"]);
    assert_eq!(names(&plan), "s1=m1 db.example.org=m2 s3=m3 s4=w1");
    // The record outlasts the entry's `name`, and a new host name.
    assert_eq!(after(Some(&plan), "", &["1", "2", "3"], &["4"]), plan);
}

#[test]
fn a_server_called_like_a_short_name_gets_that_number() {
    let plan = after(None, "", &["1", "2 name: m1", "3 name: w1"], &["4"]);
    assert_eq!(names(&plan), "m1 s1=m2 w1=m3 s4=w2");
}

#[test]
fn the_first_server_leaves_and_a_new_one_is_inserted() {
    let (control_plane, workers) = (["1", "2", "3"], ["4", "5"]);
    for (now, expected) in [
        (
            after(None, "", &control_plane, &workers),
            "s2=m2 s3=m3 s9=m4 s5=w2",
        ),
        (containers(&control_plane, &workers), "m2 m3 s9=m4 w2"),
    ] {
        let wanted = after(Some(&now), "", &["3", "9", "2"], &["5"]);
        assert_eq!(names(&wanted), expected);
        let changes = difference(&now, &wanted);
        assert!(
            changes.iter().all(|it| it.reach == Reach::Up),
            "{changes:?}"
        );
        let first = format!("nodes/{}/kubeadm-init.yaml", wanted.nodes[0].name);
        assert!(text_of(&wanted, &first).is_some());
        // The number is free once its node has left.
        let later = after(Some(&wanted), "", &["3", "9", "2", "8"], &["5"]);
        assert_eq!(later.nodes[0].address.octets()[3], 8);
    }
}

#[test]
fn a_lost_node_s_number_passes_to_the_new_server() {
    let now = containers(&["1", "2", "3", "4"], &[]);
    let now = after(Some(&now), "", &["2", "3", "4"], &[]);
    let wanted = planned_after(Some(&now), &file("", &["2", "9", "4"], &[]), &["m3"]);
    assert_eq!(names(&wanted.unwrap().0), "m2 s9=m3 m4");
    let now = after(None, "", &["1", "2", "3"], &[]);
    let text = file("", &["1", "9 name: s2", "3"], &[]);
    let wanted = planned_after(Some(&now), &text, &["s2"]);
    assert_eq!(names(&wanted.unwrap().0), "s1=m1 s2=m2 s3=m3");
}

#[test]
fn conflicts_name_their_cause() {
    let now = after(None, "", &["1", "2", "3"], &["4"]);
    for (control_plane, workers, expected) in [
        (
            &["1", "2", "3"][..],
            &["4", "5 name: s6", "6"][..],
            "would both be the node s6",
        ),
        (
            &["1", "9 name: s2", "3"],
            &["4"],
            "192.0.2.9 and 192.0.2.2 would both be",
        ),
        (
            &["1", "2", "3"],
            &["4", "5 name: m2"],
            "the short name of s2",
        ),
        (&["1", "2 name: db", "3"], &["4"], "cannot be renamed to db"),
        (&["1", "2", "4"], &[], "s4, which cannot change its role"),
    ] {
        let text = file("", control_plane, workers);
        let conflict = planned_after(Some(&now), &text, &[]).unwrap_err();
        assert!(conflict.to_string().contains(expected), "{conflict}");
    }
    let nine = ["1", "2", "3", "4", "5", "6", "7", "8", "9"];
    let now = after(None, "", &nine, &[]);
    let swapped = file("", &[&nine[1..], &["10"]].concat(), &[]);
    let conflict = planned_after(Some(&now), &swapped, &[]).unwrap_err();
    assert!(matches!(conflict, ServerConflict::NoNumber(_)));
}

#[test]
fn misplaced_keys_are_refused() {
    let lab = "apiVersion: regent/v1\nname: demo\ninstall: host\n".to_owned();
    let now = containers(&["7"], &[]);
    for (text, expected) in [
        (lab, "host nodes need servers"),
        (file("install: hosts", &["1"], &[]), "did you mean `host`"),
        (
            file("", &["7 name: a"], &[]),
            "only host nodes can be named",
        ),
        (
            file("", &["1 name: a"], &["2 name: A"]),
            "two nodes have the name a",
        ),
        (file("", &["1 name: a_b"], &[]), "is not a node name"),
    ] {
        let errors = load_after(Some(&now), &text).unwrap_err();
        assert!(errors.to_string().contains(expected), "{errors}");
    }
}

#[test]
fn a_converted_node_keeps_its_number_and_pods() {
    let now = containers(&["1", "2", "3"], &["4"]);
    let text = file("", &["1", "2 install: host", "3"], &["4 install: host"]);
    let (wanted, converted) = planned_after(Some(&now), &text, &[]).unwrap();
    assert_eq!(names(&wanted), "m1 s2=m2 m3 s4=w1");
    assert_eq!(converted, [now.nodes[1].address, now.nodes[3].address]);
    assert_eq!(wanted.nodes[1].pod_subnet, now.nodes[1].pod_subnet);
    assert_eq!(with_containers(&wanted, &converted), now);
    // If regent is killed after the container has left, only the record's note keeps the number.
    let without = without_server(&without_server(&now, converted[0]), now.nodes[0].address);
    let mut record = recorded(Some(&without), None);
    record.converting = Some(regent_infra::lab::Conversion {
        from: now.nodes[1].name.clone(),
        address: converted[0],
    });
    let servers = Servers {
        known: record.servers(),
        ..Servers::default()
    };
    assert_eq!(servers.number_of(&wanted.nodes[1]), Ok(Some(2)));
}

/// The server's names, resolver and CAs apply, because no planned file replaces them.
#[test]
fn a_host_node_keeps_its_servers_names_and_resolver() {
    let text = file("", &["1"], &["2"]).replace("cidr:", "cni: none, cidr:");
    let (plan, _) = planned_after(None, &text, &[]).unwrap();
    for file in &plan.nodes[1].files {
        assert!(file.path.as_str().contains("/regent"), "{}", file.path);
    }
    let join = text_of(&plan, "nodes/s2/kubeadm-join.yaml").unwrap();
    assert!(!join.contains("resolv-conf"), "{join}");
    let bridged = after(None, "", &["1"], &["2"]);
    for file in bridged.nodes.iter().flat_map(|node| &node.files) {
        assert!(!["/etc/hosts", "/etc/resolv.conf"].contains(&file.path.as_str()));
    }
}

#[test]
fn only_a_named_endpoint_may_change_its_address() {
    let at = |balancer: &str| {
        let text = file("", &["1"], &["2"]);
        let text = text.replace("on: controlPlane, address: 192.0.2.250", balancer);
        planned_after(None, &text, &[]).unwrap().0
    };
    let now = at("external: 192.0.2.8, name: api.example.org");
    let moved = at("external: 192.0.2.9, name: api.example.org");
    assert!(
        now.nodes
            .iter()
            .map(|it| &it.settings)
            .eq(moved.nodes.iter().map(|it| &it.settings))
    );
    let changes = difference(&now, &moved);
    assert!(matches!(&changes[..], [only] if only.reach == Reach::Up));
    let changes = difference(&at("external: 192.0.2.8"), &at("external: 192.0.2.9"));
    assert!(matches!(&changes[..], [only] if only.reach == Reach::Never));
}

#[test]
fn only_servers_protect_their_disks() {
    let lab = regent_model::fixture::planned(|_| {});
    let twin = derive::twin(&after(None, "", &["1 name: m1"], &[])).unwrap();
    for (plan, is_protected) in [
        (after(None, "", &["1 name: m1"], &[]), true),
        (containers(&["1"], &[]), true),
        (twin, false),
        (lab, false),
    ] {
        let init = text_of(&plan, "nodes/m1/kubeadm-init.yaml").unwrap();
        for key in ["imageGCHighThresholdPercent", "evictionHard"] {
            assert_ne!(init.contains(key), is_protected, "{init}");
        }
    }
}

#[test]
fn pod_traffic_that_leaves_the_cluster_is_masqueraded() {
    for plan in [after(None, "", &["1"], &["2"]), containers(&["1"], &["2"])] {
        let mut files = plan.nodes[1].files.iter();
        let rules = files.find(|it| it.path == render::network::MASQUERADE);
        let rule = "ip saddr 10.244.16.0/24 ip daddr != 10.244.0.0/16";
        assert!(rules.unwrap().content.contains(rule));
    }
}

#[test]
fn the_twin_of_host_nodes_has_their_names_and_numbers() {
    let now = after(None, "", &["1", "2 name: db-1", "3"], &["4"]);
    let twin = derive::twin(&after(Some(&now), "", &["2", "3"], &["4"])).unwrap();
    assert_eq!(names(&twin), "db1=m2 s3=m3 s4=w1");
    for node in &twin.nodes {
        assert_eq!(node.kind(), NodeKind::Lab);
        assert!(node.files.iter().any(|file| file.path == "/etc/hosts"));
    }
}

#[test]
fn the_files_of_host_nodes() {
    let now = containers(&["1", "2", "3"], &["4"]);
    let plan = after(
        Some(&now),
        "install: host",
        &["1", "2", "3 install: container"],
        &["4"],
    );
    super::snapshots::review("host-nodes-3+1", &plan);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, ..ProptestConfig::default() })]

    /// After any edits of the list, a server that stays keeps its node, and no two nodes share a number.
    #[test]
    fn numbers_survive_any_edit(
        lists in prop::collection::vec(prop::sample::subsequence(vec!["1", "2", "3", "4", "5", "6"], 1..5).prop_shuffle(), 2..5),
        has_containers: bool,
    ) {
        let mut now = has_containers.then(|| containers(&["1", "2"], &[]));
        for list in lists {
            let wanted = after(now.as_ref(), "", &list, &[]);
            let all: Vec<_> = now.iter().chain([&wanted]).flat_map(|plan| &plan.nodes).collect();
            for one in &all {
                for other in &all {
                    let is_same = one.address == other.address;
                    prop_assert_eq!(one.name == other.name, is_same);
                    prop_assert_eq!(one.number == other.number, is_same);
                    prop_assert_eq!(one.pod_subnet == other.pod_subnet, is_same);
                }
            }
            now = Some(wanted);
        }
    }
}
