use regent_model::fixture::planned;

use super::*;
use crate::server_checks::tests::{machine, messages, servers};
use crate::server_checks::{Machine, obstacles};

fn plan(kubernetes: &str) -> Plan {
    let mut plan = planned(|spec| {
        spec.control_plane.machines = vec!["root@10.0.0.1".parse().unwrap()];
        (spec.control_plane.count, spec.workers.count) = (1, 0);
    });
    plan.kubernetes = kubernetes.parse().unwrap();
    plan
}

/// Returns the findings for facts that are separated by commas. An error starts with `!`.
fn findings(kubernetes: &str, facts: &str) -> String {
    findings_for(kubernetes, facts, true)
}

fn findings_for(kubernetes: &str, facts: &str, joins: bool) -> String {
    let (facts, plan) = (&facts.replace(',', "\n"), &plan(kubernetes));
    let show = |state| match state {
        State::Missing { what, remedy } => format!("!{what}; {remedy}"),
        State::Doubtful { what, remedy } => format!("?{what}; {remedy}"),
        State::Fine { what } => what,
    };
    let states = Inspected { facts, plan, joins }.states().into_iter();
    states.map(show).collect::<Vec<_>>().join("\n")
}

#[test]
fn a_server_may_have_what_suits_the_cluster() {
    for facts in [
        "",
        "containerd=1.7.24~ds1,containerd-busy=yes",
        "containerd=2.1.4,containerd-proxy=missing",
        "kubeadm=1.34.3,kubelet=1.34.3",
        "missing=iptables,image-space=15,kubelet-space=10",
        "firewalld=trusted,cni-config=/etc/cni/net.d/87-podman.conflist",
    ] {
        assert_eq!(findings("1.34.3", facts), "", "{facts}");
    }
}

#[test]
fn only_a_dual_stack_cluster_needs_ipv6_forwarding() {
    let (facts, mut plan) = ("ipv6-forwarding=off", plan("1.34.3"));
    assert_eq!(findings("1.34.3", facts), "");
    plan.network.pod_subnet_v6 = Some(regent_model::config::Ipv6Range {
        range: "fd00:10:244::/56".parse().unwrap(),
        first: false,
    });
    let states = Inspected {
        facts,
        plan: &plan,
        joins: true,
    }
    .states();
    assert!(matches!(states[..], [State::Missing { .. }]));
}

#[test]
fn each_obstacle_is_named_with_its_fix() {
    let docker =
        "containerd=1.7.28,containerd-config=/etc/containerd/config.toml,containerd-problem=cri";
    let idle = format!("{docker},containerd-adjustable=yes");
    let busy = format!("{idle},containerd-busy=yes");
    for (kubernetes, facts, start, fix) in [
        (
            "1.34.3",
            &*idle,
            "?the server's containerd has its CRI",
            "regent adjusts",
        ),
        (
            "1.34.3",
            &busy,
            "!the server's containerd has its CRI",
            "remove \"cri\"",
        ),
        (
            "1.34.3",
            docker,
            "!the server's containerd has its CRI",
            "in /etc/containerd/config.toml",
        ),
        (
            "1.34.3",
            "containerd=1.6.20~ds1",
            "!the server has containerd 1.6.20",
            "installs its own",
        ),
        (
            "1.38.0",
            "containerd=1.7.28",
            "!the server has containerd 1.7.28",
            "needs 2.0",
        ),
        (
            "1.34.3",
            "containerd=,containerd-problem=unit",
            "!the server's containerd is incomplete",
            "repair",
        ),
        (
            "1.34.3",
            "system=rocky 9.4,kubelet=1.33.1",
            "!the server has kubelet 1.33.1",
            "dnf remove kubeadm",
        ),
        (
            "1.31.4",
            "system=rocky 9.4,missing=iptables,missing=ss",
            "!the server lacks",
            "dnf install iptables iproute",
        ),
        ("1.34.3", "image-space=14", "!only 14%", "evictionHard"),
        (
            "1.34.3",
            "cni-config=/etc/cni/net.d/05-cilium.conflist",
            "!containerd would",
            "move that file",
        ),
        ("1.34.3", "selinux=enforcing", "?SELinux", "setenforce 0"),
        (
            "1.34.3",
            "firewalld=no zone",
            "!firewalld",
            "--zone=trusted --add-source=10.",
        ),
        (
            "1.34.3",
            "joined=yes,kubelet=1.30.0",
            "!the server is a Kubernetes node",
            "kubeadm reset",
        ),
        (
            "1.34.3",
            "joined=yes,record=old/m1",
            "!the server is a Kubernetes node",
            UNINSTALL,
        ),
        (
            "1.34.3",
            "etcd=/data/member",
            "!the server was",
            "rm -r /data/member",
        ),
        (
            "1.34.3",
            "record=old/m1",
            "?the server has an unused host node",
            UNINSTALL,
        ),
    ] {
        let found = findings(kubernetes, facts);
        assert!(
            found.starts_with(start) && found.contains(fix),
            "{facts}: {found}"
        );
        assert_eq!(found.lines().count(), 1, "{facts}: {found}");
    }
}

#[test]
fn an_unsupported_or_untried_platform_is_named() {
    let on = |system: &str, architecture: &str| {
        let server = Machine {
            system: system.to_owned(),
            architecture: architecture.to_owned(),
            ..machine(1)
        };
        messages(obstacles(&servers(vec![server]), &plan("1.34.3"))).concat()
    };
    assert_eq!(on("debian 13", "x86_64"), "");
    for (system, architecture, words) in [
        ("rocky 9.4", "x86_64", "is untried"),
        ("fedora 43", "x86_64", "does not support fedora 43"),
        ("debian 13", "aarch64", "set `architecture: arm64`"),
        ("debian 13", "riscv64", "do not support the architecture"),
    ] {
        let found = on(system, architecture);
        assert!(found.contains(words), "{found}");
    }
}

#[test]
fn a_dedicated_load_balancer_needs_nothing_that_only_pods_need() {
    let facts = "containerd=1.6.20,kubelet=1.30.1,image-space=5,missing=iptables,cni-config=/etc/cni/net.d/00-own.conf";
    assert_eq!(findings_for("1.31.0", facts, true).lines().count(), 5);
    assert_eq!(findings_for("1.31.0", facts, false), "");
    assert!(findings_for("1.31.0", "missing=gzip", false).starts_with('!'));
}
