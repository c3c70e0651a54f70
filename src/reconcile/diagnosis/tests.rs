mod of_differences;
mod of_leads;

use std::collections::BTreeSet;

use jiff::Timestamp;
use proptest::prelude::*;
use regent_clients::kubernetes::{DeadWebhook, NodeStatus, PodStatus};
use regent_infra::lab::ActiveFault;
use regent_infra::provider::DomainState;
use regent_model::config::Driver;
use regent_model::fixture::planned;

use super::*;
use crate::fixture::{api, assert_contains, guest};
use crate::planner::after_up;
use crate::{Api, Inside};

const NOW: i64 = 1_800_000_000;

/// What a healthy master prints. A case's lines come first, and so take precedence.
const HEALTHY: &str = "now=1800000000
forwarding=1
disk=rw 10000000000 9000000000 1000000 900000 /var/lib/etcd
process=etcd S
process=kube-apiserver S
memory=1200 2048
fsync-sum=1.0
fsync-count=1000
backup-mount=/mnt/backups
";

struct Case {
    plan: Plan,
    observed: ObservedState,
    evidence: Evidence,
}

fn name(node: &str) -> NodeName {
    node.parse().unwrap()
}

impl Case {
    fn new() -> Self {
        let plan = planned(|spec| {
            spec.backup.recipient =
                "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p"
                    .parse()
                    .ok();
            spec.backup.to = "/mnt/backups".into();
        });
        let at = Timestamp::constant(NOW, 0);
        let nodes = ["m1", "m2", "m3"].map(|node| (name(node), evidence::parse(HEALTHY, at)));
        let evidence = Evidence {
            nodes: nodes.into(),
            at,
            ..Evidence::default()
        };
        let mut observed = after_up(&plan);
        observed.checks = vec![CheckKind::Etcd.result(None)];
        Self {
            plan,
            observed,
            evidence,
        }
    }

    fn prints(mut self, node: &str, lines: &str) -> Self {
        let parsed = evidence::parse(&format!("{lines}\n{HEALTHY}"), self.evidence.at);
        self.evidence.nodes.insert(name(node), parsed);
        self
    }

    /// A component has exited two seconds ago.
    fn exits(self, node: &str, component: &str, reason: &str, said: &str) -> Self {
        let status = format!(
            r#"{{"Version":"v1","FinishedAt":{}000000000,"ExitCode":2,"Reason":"{reason}","Message":""}}"#,
            NOW - 2
        );
        self.prints(node, &format!("process={component} none \nexit={component} /var/log/pods/p/3.log {status}\nsaid={said}"))
    }

    fn with(mut self, change: impl FnOnce(&mut Self)) -> Self {
        change(&mut self);
        self
    }

    fn member(&mut self, node: &str) -> &mut regent_clients::etcd::MemberStatus {
        self.observed.etcd.statuses.get_mut(&name(node)).unwrap()
    }

    fn node(&mut self, node: &str) -> &mut NodeStatus {
        let mut nodes = api(&mut self.observed).nodes.iter_mut();
        nodes.find(|it| it.name == node).unwrap()
    }

    fn with_unready_node(self, reason: &str, message: &str) -> Self {
        self.with(|it| {
            let node = it.node("m2");
            (node.ready, node.reason, node.message) =
                (false, Some(reason.into()), Some(message.into()));
        })
    }

    fn with_failing_pod(self, obstacle: &str) -> Self {
        self.with(|it| {
            let (name, obstacle) = ("coredns-1".into(), Some(obstacle.into()));
            api(&mut it.observed).dns_pods.push(PodStatus {
                name,
                obstacle,
                ..PodStatus::default()
            });
            it.observed
                .checks
                .push(CheckKind::Dns.result(Some("coredns 0 of 1".into())));
        })
    }

    fn while_healthy(&self) -> Vec<Diagnosis> {
        apply(&self.plan, &self.observed, &self.evidence)
    }

    fn while_failing(mut self) -> Vec<Diagnosis> {
        self.observed
            .checks
            .push(CheckKind::Nodes.result(Some("not ready".to_owned())));
        self.while_healthy()
    }
}

fn webhook(lacks_endpoint: bool) -> Option<DeadWebhook> {
    let (name, configuration) = (
        "policy.example.org".into(),
        "validatingwebhookconfigurations/policy".into(),
    );
    Some(DeadWebhook {
        name,
        configuration,
        index: 1,
        error: "connection refused".into(),
        blocks_leases: true,
        lacks_endpoint,
    })
}

const TORN: &str = "panic: freepages: failed to get all reachable pages";

#[test]
fn each_rule_names_its_cause_and_nothing_else() {
    let new = Case::new;
    let fault = ActiveFault::now(name("m2"), "power-cut", "regent node start m2");
    let off = |it: &mut Case| {
        it.observed.domains.insert(name("m2"), DomainState::Off);
    };
    let silent = |it: &mut Case| {
        it.observed
            .nodes
            .insert(name("w1"), Inside::Silent("no answer".into()));
    };
    let cases = [
        new().with(off).with(|it| it.evidence.faults.push(fault)),
        new().with(off),
        new().prints("m2", "disk=ro 9000000000 9000000000 0 0 /var/lib/etcd"),
        new().prints("m2", "disk=rw 300000000 0 0 0 /var/lib/etcd\nprocess=etcd none"),
        new().prints("m2", "disk=rw 9000000000 9000000000 5000 0 /var/log"),
        new().exits("m1", "etcd", "OOMKilled", "").exits("m2", "etcd", "OOMKilled", ""),
        new().prints("m2", "now=1800003600"),
        new().with(|it| {
            let (now, guest) = (it.evidence.at, guest(&mut it.observed, "m2"));
            (guest.earlier_clock, guest.certificates) = (Some(now), vec![("CN=a".into(), now)]);
        }),
        new().prints("w1", "unit=containerd inactive \nunit=kubelet activating E0105 1 run.go:72] no runtime"),
        new().prints("w1", r#"unit=kubelet activating E0105 03:00:31.38 18 run.go:72] "command failed" err="failed to run Kubelet: running with swap on is not supported""#),
        new().prints("w1", "unit=kubelet failed E0105 03:00:31.38 18 kubelet.go:1] something `new`"),
        new().prints("w1", "unit=kubelet paused"),
        new().with(|it| guest(&mut it.observed, "lb1").is_closed = true),
        new().prints("m2", "process=kube-controller-manager T"),
        new().with(|it| assert!(guest(&mut it.observed, "m2").kubeadm.files.remove("manifests/etcd.yaml"))),
        new().exits("m2", "etcd", "Error", TORN),
        new().exits("m2", "kube-apiserver", "Error", "Error: unknown flag: --foo"),
        new().exits("m2", "kube-apiserver", "Error", "Error: listen tcp 0.0.0.0:6443: bind: address already in use"),
        new().exits("m2", "kube-scheduler", "Error", "Error: something new"),
        new().prints("m2", "process=etcd none E0105 03:00:31.38 18 pod_workers.go:1] cannot pull the image"),
        new().prints("m2", "process=kube-apiserver none \nedited=kube-apiserver"),
        new().with(|it| it.member("m2").leader = 0),
        new().with_unready_node("NodeStatusUnknown", "").prints("m2", "report-error=timeout").with(|it| drop(it.observed.etcd.statuses.remove(&name("m2")))),
        new().prints("w1", "forwarding=0"),
        new().with(silent),
        new().with(silent).prints("w1", ""),
        new().with(|it| it.member("m2").errors.push("memberID:1 alarm:NOSPACE".into())),
        new().with(|it| it.evidence.webhook = webhook(true)),
        new().prints("m2", "disk=rw 252000000000 36000000000 0 0 /var/lib/containerd").with(|it| it.node("m2").conditions.push("DiskPressure".into())),
        new().with(|it| it.node("m2").conditions.push("MemoryPressure".into())),
        new().prints("w1", "").with_failing_pod("Unschedulable: 0/4 nodes are available").with(|it| api(&mut it.observed).nodes.retain(|node| node.name != "w1")),
        new().with_unready_node("KubeletNotReady", "PLEG is not healthy"),
        new().with_unready_node("NodeStatusUnknown", "Kubelet stopped posting node status.").prints("m2", r#"report-error=E0105 03:00:31.38 18 controller.go:251] "Failed to update lease" err="Unauthorized""#),
        new().with_unready_node("KubeletNotReady", "").with_failing_pod("Unschedulable: 0/5 nodes are available").with(|it| drop(guest(&mut it.observed, "m2").files.insert("/etc/cni/net.d/10-regent.conflist".into(), String::new()))),
        new().with(|it| {
            api(&mut it.observed).proxy_pods.clear();
            it.observed.checks.push(CheckKind::KubeProxy.result(Some("not seen running: w2".into())));
            it.evidence.refused_pods = vec![("other".into(), "old".into()), ("kube-proxy".into(), "violates PodSecurity".into())];
        }),
        new().with_failing_pod("CrashLoopBackOff: back-off 3s restarting failed container=coredns"),
        new().with_failing_pod("Unschedulable: 0/5 nodes are available"),
        new().with(|it| drop(guest(&mut it.observed, "lb1").files.insert("/etc/haproxy/haproxy.cfg".into(), String::new()))),
        new().prints("m2", "disk=rw 10000000000 1500000000 0 0 /var/lib/containerd"),
        new().prints("m2", "memory=150 2048"),
        new().prints("m1", "encrypts=0").prints("m2", "encrypts=1"),
        new().with(|it| it.member("m2").size = 1966 << 20),
        new().prints("m2", "fsync-sum=40"),
        new().with(|it| guest(&mut it.observed, "m2").backups.is_stopped = true),
        new().prints("m2", "backup-mount=/\nfstab=/\nfstab=/mnt/backups"),
        new().with(|it| guest(&mut it.observed, "m2").backups.newest = Some("demo-0a0a0a0a-20270101T000000Z.age".into())),
        new().with(|it| (it.plan.backup, it.plan.connect) = (None, regent_model::config::Connect::Machines)),
    ];
    let (mut unused, mut text) = (BTreeSet::from_iter(rules::names()), String::new());
    for case in cases {
        let found = case.while_failing();
        let [one] = &*found else {
            panic!("{found:#?} after {text}")
        };
        unused.remove(one.rule);
        text += &format!(
            "{:?} {}{}\n    {one}\n",
            one.severity,
            one.rule,
            if one.lasts { ", lasting" } else { "" }
        );
    }
    assert_eq!(unused, BTreeSet::new());
    assert_eq!(new().while_failing(), []);
    let _settings = regent_testing::snapshots_in("snapshots/diagnosis");
    insta::assert_snapshot!("rules", text);
}

#[test]
fn a_large_disk_is_low_only_where_kubelet_evicts_for_it() {
    let warnings = [Driver::Lxc, Driver::Qemu].map(|driver| {
        let case = Case::new().prints("m2", "disk=rw 252000000000 43000000000 0 0 /var/log");
        case.with(|it| it.plan.driver = driver)
            .while_healthy()
            .len()
    });
    assert_eq!(warnings, [0, 1]);
}

#[test]
fn what_needs_an_unusable_api_server_is_no_cause() {
    let cases = [
        Case::new()
            .with_unready_node("NodeStatusUnknown", "")
            .prints("m2", "report-error=refused"),
        Case::new().exits("m2", "kube-scheduler", "Error", "Error: lost the lease"),
        Case::new().with_failing_pod("CrashLoopBackOff"),
    ];
    let unready = CheckKind::ApiServers.result(Some("not ready: m2".into()));
    for case in cases {
        assert_eq!(
            case.with(|it| it.observed.checks.push(unready.clone()))
                .while_failing(),
            []
        );
    }
}

#[test]
fn a_kubelet_that_waits_for_its_restarted_api_server_is_no_cause() {
    let case = Case::new().with_unready_node("NodeStatusUnknown", "");
    let case = case.prints("m2", "report-error=refused\nedited=kube-apiserver");
    assert_eq!(case.while_failing(), []);
}

#[test]
fn a_pod_that_waits_for_its_predecessor_is_no_cause() {
    let case = Case::new().with_failing_pod("Unschedulable: 0/5 nodes are available");
    let case = case.with(|it| api(&mut it.observed).dns_pods[0].terminating = true);
    assert_eq!(case.while_failing(), []);
}

#[test]
fn a_pod_that_waits_for_a_starting_kubelet_is_no_cause() {
    let obstacle = "CreateContainerConfigError: services have not yet been read at least once";
    assert_eq!(Case::new().with_failing_pod(obstacle).while_failing(), []);
}

#[test]
fn coredns_is_no_cause_while_kube_proxy_fails() {
    let missing = CheckKind::KubeProxy.result(Some("not seen running: w1".into()));
    let case = Case::new().with_failing_pod("CrashLoopBackOff");
    let case = case.with(|it| it.observed.checks.push(missing));
    assert_eq!(case.while_failing(), []);
}

#[test]
fn the_manual_has_every_rule() {
    for rule in rules::names() {
        assert_contains(
            include_str!("../../../docs/reference/diagnosis.md"),
            &format!("`{rule}`"),
        );
    }
}

/// The API servers exit too, but only because etcd is gone.
#[test]
fn damaged_members_without_a_quorum_are_not_to_be_replaced() {
    let case = Case::new()
        .exits("m1", "etcd", "Error", TORN)
        .exits("m2", "etcd", "Error", TORN);
    let case = case.exits(
        "m3",
        "kube-apiserver",
        "Error",
        "F0105 03:00:19.69 29 instance.go:226] Error creating leases",
    );
    let found = case
        .with(|it| (it.observed.etcd.quorum, it.observed.api) = (false, Api::default()))
        .while_failing();
    let [one] = &*found else { panic!("{found:#?}") };
    assert_eq!(one.nodes, [name("m1"), name("m2")]);
    assert!(
        one.remedy.starts_with("`regent restore`") && !one.remedy.contains("replace"),
        "{one}"
    );
}

#[test]
fn while_every_check_passes_a_cause_is_a_warning() {
    let found = Case::new()
        .exits("m2", "etcd", "OOMKilled", "")
        .while_healthy();
    assert_eq!(
        Vec::from_iter(found.iter().map(|it| it.severity)),
        [Severity::Warning]
    );
}

#[test]
fn a_cause_on_a_worker_hides_no_failure_of_the_control_plane() {
    let (plan, found) = (
        Case::new().plan,
        Case::new().prints("w1", "forwarding=0").while_failing(),
    );
    let explained = [CheckKind::PodNetwork, CheckKind::Etcd, CheckKind::Versions]
        .map(|it| found[0].explains(&plan, it));
    assert_eq!(explained, [true, false, false]);
}

/// That check leaves out the Nodes that are not ready.
#[test]
fn an_unready_node_hides_no_failure_to_reach_kubelets() {
    let case = Case::new().with_unready_node("KubeletNotReady", "PLEG is not healthy");
    let found = case.while_failing();
    let explained =
        [CheckKind::Nodes, CheckKind::Kubelets].map(|it| found[0].explains(&Case::new().plan, it));
    assert_eq!(explained, [true, false]);
}

#[test]
fn a_wait_ends_at_the_second_sight_of_a_lasting_cause() {
    let found = |lacks_endpoint| {
        Case::new()
            .with(|it| it.evidence.webhook = webhook(lacks_endpoint))
            .while_failing()
    };
    let mut lookout = Lookout::new();
    let lacks_endpoint = [false, false, true, true];
    assert_eq!(
        lacks_endpoint.map(|it| lookout.is_repeated(&found(it))),
        [false, false, false, true]
    );
}

proptest! {
    #![proptest_config(regent_testing::seeded(64))]

    #[test]
    fn no_answer_of_a_node_breaks_a_line_or_adds_a_command(
        parts in prop::collection::vec(r"\n(unit=kubelet failed|process=etcd none|said=|now=|memory=|disk=r[ow]|fstab=)|-?9223372036854775807|0| |/|`evil`|\x1b|é|\] ", 0..24),
    ) {
        for found in Case::new().prints("m2", &parts.concat()).while_failing() {
            let line = found.to_string();
            prop_assert!(!line.contains("`evil") && !line.contains(char::is_control), "{}", line);
        }
    }
}
