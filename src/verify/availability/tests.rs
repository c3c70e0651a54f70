use jiff::civil::date;
use regent_testing::authority::Authority;

use super::*;

fn node(name: &str, control_plane: bool) -> NodeStatus {
    NodeStatus {
        name: name.to_owned(),
        ready: true,
        control_plane,
        address: Some(format!(
            "192.0.2.{}",
            name.len() + usize::from(name.as_bytes()[1])
        )),
        kubelet: "v1.37.2".to_owned(),
        ..NodeStatus::default()
    }
}

fn pod(name: &str, node: &str) -> PodStatus {
    PodStatus {
        name: format!("{name}-{node}"),
        uid: String::new(),
        node: Some(node.to_owned()),
        ready: true,
        terminating: false,
        containers: Vec::new(),
        obstacle: None,
    }
}

/// A cluster as regent creates it.
fn good() -> ObservedCluster {
    let masters = ["m1", "m2", "m3"];
    let nodes = masters.map(|name| node(name, true)).into_iter();
    ObservedCluster {
        nodes: nodes.chain([node("w1", false)]).collect(),
        by_kubeadm: true,
        endpoint: Some("api.example.com:6443".to_owned()),
        balancers: vec!["lb1".to_owned(), "lb2".to_owned()],
        serving: masters.map(str::to_owned).into(),
        members: masters.map(|on| pod("etcd", on)).into(),
        without_fsync: Vec::new(),
        left: Some(BTreeSet::new()),
        dns: vec![pod("coredns", "m1"), pod("coredns", "w1")],
        flags: vec![
            "kube-apiserver".to_owned(),
            "--etcd-servers=https://127.0.0.1:2379".to_owned(),
            "--default-unreachable-toleration-seconds=10".to_owned(),
            "--node-monitor-grace-period=20s".to_owned(),
        ],
        shown: vec![Some(vec![1]), Some(vec![2]), Some(vec![3])],
        unproven: 0,
        uploaded: Some(false),
        certified_until: Some("2027-11-01T00:00:00Z".parse().unwrap()),
    }
}

#[test]
fn a_member_on_an_unready_node_is_not_called_down() {
    let found =
        examined(|cluster| (cluster.members[1].ready, cluster.nodes[1].ready) = (false, false));
    let etcd = found.iter().find(|it| it.subject == "etcd").unwrap();
    let is_unknown =
        matches!(&etcd.state, State::Missing { what, .. } if what.contains("etcd-m2 is unknown"));
    assert!(is_unknown, "{etcd:?}");
}

fn examined(change: impl FnOnce(&mut ObservedCluster)) -> Vec<Finding> {
    let mut cluster = good();
    change(&mut cluster);
    examine(&cluster, "2026-12-20T00:00:00Z".parse().unwrap())
}

/// Returns the subject and text of each finding that is not fine.
fn wrong(change: impl FnOnce(&mut ObservedCluster)) -> Vec<(String, String)> {
    let wrong = examined(change)
        .into_iter()
        .filter_map(|finding| match finding.state {
            State::Fine { .. } => None,
            State::Doubtful { what, .. } | State::Missing { what, .. } => {
                Some((finding.subject, what))
            }
        });
    wrong.collect()
}

/// Checks that a change causes exactly one finding, which has this subject and contains `what`.
#[track_caller]
fn finds(subject: &str, what: &str, change: impl FnOnce(&mut ObservedCluster)) {
    let wrong = wrong(change);
    let is_named = matches!(&*wrong, [(of, text)] if of == subject && text.contains(what));
    assert!(is_named, "{wrong:?}");
}

#[test]
fn a_single_load_balancer_is_a_finding() {
    finds("endpoint", "lb1 is the only load balancer", |cluster| {
        cluster.balancers.truncate(1);
    });
    assert_eq!(wrong(|cluster| cluster.balancers.clear()), []);
}

#[test]
fn an_etcd_that_does_not_sync_is_a_finding() {
    finds("etcd fsync", "`unsafe-no-fsync` on m2", |cluster| {
        cluster.without_fsync.push("m2".to_owned());
    });
}

#[test]
fn an_external_etcd_needs_three_endpoints() {
    finds("etcd", "only https://a:2379", |cluster| {
        cluster.members.clear();
        cluster.flags[1] = "--etcd-servers=https://a:2379".to_owned();
    });
}

/// Right after `up`, the member that joined last must not be reported as a defect.
#[test]
fn a_member_is_waited_for_while_its_kubelet_reports() {
    let mut cluster = good();
    let waits =
        |cluster: &ObservedCluster| starting::may_be_starting(&cluster.members, &cluster.nodes);
    assert!(!waits(&cluster));
    cluster.members[1].ready = false;
    assert!(waits(&cluster));
    cluster.nodes[1].ready = false;
    assert!(!waits(&cluster));
}

#[test]
fn each_defect_is_named_with_what_it_means() {
    assert_eq!(wrong(|_| {}), []);
    let what = "1 of 4 new connections reached";
    finds("certificates", what, |cluster| {
        cluster.unproven = 1;
    });
    let what = "1 of 3 new connections got no response";
    finds("connections", what, |cluster| {
        cluster.shown[1] = None;
    });
    let what = "all 20 new connections went to only 1 of 3";
    finds("connections", what, |cluster| {
        cluster.shown = vec![Some(vec![1]); 20];
    });
    let what = "all 20 new connections went to only 2 of 3";
    finds("connections", what, |cluster| {
        cluster.shown = vec![Some(vec![1]); 19];
        cluster.shown.push(Some(vec![2]));
    });
    finds("endpoint", "is not set", |cluster| cluster.endpoint = None);
    finds("endpoint", "kubeadm did not create", |cluster| {
        (cluster.by_kubeadm, cluster.endpoint) = (false, None);
    });
    finds("endpoint", "is m1's own address", |cluster| {
        let own = cluster.nodes[0].address.clone().unwrap();
        cluster.endpoint = Some(format!("{own}:6443"));
    });
    finds("endpoint", "is m2's own address", |cluster| {
        cluster.endpoint = Some("m2".to_owned());
    });
    let what =
        "the pod etcd-m2 is not ready; ready members: 2, quorum: 2; no further member can fail";
    finds("etcd", what, |cluster| {
        cluster.members[1].ready = false;
    });
    let what = "a member at 192.0.2.9, which has no pod: quorum is 3 of 4, and 3 are ready, of which none can fail";
    finds("etcd", what, |cluster| {
        cluster.left = Some(["192.0.2.9".to_owned()].into());
    });
    finds("etcd", "no etcd pod exists", |cluster| {
        cluster.members.clear();
    });
    finds("API servers", "m3 is not serving", |cluster| {
        cluster.serving.retain(|name| name != "m3");
    });
    finds("nodes", "w1 is not Ready", |cluster| {
        cluster.nodes[3].ready = false;
    });
    let what = "every CoreDNS pod is on m1: if that node fails, DNS is down for 30 s";
    finds("DNS", what, |cluster| {
        cluster.dns[1].node = Some("m1".to_owned());
    });
    finds("DNS", "no CoreDNS pod is ready", |cluster| {
        cluster.dns.clear();
    });
    finds("lost workers", "after 350 s", |cluster| {
        cluster.flags.truncate(2);
    });
    finds("versions", "v1.36.3 and v1.37.2", |cluster| {
        cluster.nodes[3].kubelet = "v1.36.3".to_owned();
    });
    finds("certificates", "until 2027-01-02", |cluster| {
        cluster.certified_until = Some("2027-01-02T00:00:00Z".parse().unwrap());
    });
    finds("certificates", "could not be read", |cluster| {
        cluster.certified_until = None;
    });
    let what = "no node has the control-plane role";
    finds("control plane", what, |cluster| {
        for node in &mut cluster.nodes {
            node.control_plane = false;
        }
    });
}

/// A member whose node was removed has no pod, but still counts for etcd's quorum.
#[test]
fn an_unchecked_member_list_is_reported() {
    let findings = examined(|cluster| cluster.left = None);
    let etcd = findings.iter().find(|finding| finding.subject == "etcd");
    assert!(matches!(&etcd.unwrap().state, State::Fine { what } if what.contains("not checked")));
}

/// A member that is rebooting keeps its pod.
#[test]
fn etcd_s_log_names_members_without_a_pod() {
    let ObservedCluster { nodes, members, .. } = good();
    let complaint = |address: &str| {
        format!(
            r#"{{"level":"warn","msg":"prober detected unhealthy status","error":"dial tcp {address}:2380: connect: no route to host"}}"#
        )
    };
    let reboots = complaint(nodes[1].address.as_ref().unwrap());
    let other = r#"{"level":"info","msg":"established TCP streaming connection"}"#;
    let gone = complaint("192.0.2.9");
    let log = [&*reboots, other, &gone, &gone].join("\n");
    let left = left::named(&log, &nodes, &members);
    assert_eq!(left, ["192.0.2.9".to_owned()].into());
}

/// External etcd, and the single control-plane node of a typical tutorial.
#[test]
fn etcd_may_be_elsewhere_and_one_node_has_everything() {
    let external = wrong(|cluster| {
        cluster.members.clear();
        cluster.flags[1] = "--etcd-servers=https://a:2379,https://b:2379,https://c:2379".to_owned();
    });
    assert_eq!(external, []);
    let tutorial = wrong(|cluster| {
        cluster.nodes.drain(1..3);
        cluster.members.truncate(1);
        (cluster.endpoint, cluster.serving) = (None, ["m1".to_owned()].into());
        cluster.shown = vec![Some(vec![1]); 20];
    });
    assert_eq!(
        tutorial[2].1,
        "etcd has one member and tolerates no failure"
    );
    let subjects: Vec<_> = tutorial.iter().map(|(subject, _)| &**subject).collect();
    assert_eq!(subjects, ["control plane", "endpoint", "etcd"]);
}

/// With Vagrant, for example, kubelets report the address of the NAT network.
#[test]
fn an_api_server_is_where_it_says() {
    let flags = ["kube-apiserver", "--advertise-address=192.168.56.10"];
    let api_servers = BTreeMap::from([("m1".to_owned(), flags.map(str::to_owned).into())]);
    let nodes = located(vec![node("m1", true), node("w1", false)], &api_servers);
    assert_eq!(nodes[0].address.as_deref(), Some("192.168.56.10"));
    assert_eq!(nodes[1], node("w1", false));
}

/// One node's certificate was renewed, and the node with the old one responds later.
#[test]
fn the_certificate_that_expires_first_counts() {
    let authority = Authority::new();
    let shown = |year| {
        let leaf = authority.leaf(Vec::new(), Some(date(year, 1, 2)));
        Some(leaf.certificate.der().to_vec())
    };
    let end = first_expiry(&[shown(2028), None, shown(2027), shown(2028)]);
    assert_eq!(end, Some("2027-01-02T00:00:00Z".parse().unwrap()));
    assert_eq!(first_expiry(&[None]), None);
}

#[test]
fn a_managed_cluster_is_not_told_to_adopt() {
    let mut cluster = good();
    cluster.nodes = vec![node("m1", true)];
    cluster.endpoint = Some("m1:6443".to_owned());
    let advice = |is_managed| {
        format!(
            "{:?}",
            examine_as(&cluster, Timestamp::UNIX_EPOCH, is_managed)
        )
    };
    assert_eq!(advice(false).matches("regent adopt").count(), 2);
    let managed = advice(true);
    assert!(managed.contains("`controlPlane.count`"), "{managed}");
    assert!(!managed.contains("regent adopt"), "{managed}");
}
