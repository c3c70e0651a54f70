//! What the rules know of one node, and those for a node that is out of reach or misconfigured.

use regent_clients::kubernetes::NodeStatus;
use regent_infra::provider::DomainState;
use regent_model::event::abridged;
use regent_model::name::NodeName;
use regent_model::plan::{NodeKind, NodePlan, NodeRole};

use super::{Facts, Found};
use crate::diagnosis::evidence::{Component, Exit, NodeEvidence, Process, quote};
use crate::diagnosis::why_it_may_hang;
use crate::{CheckKind, Inside, NodeObservation, Stage};

/// Kubelet waits for up to five minutes before it restarts a container.
const RECENT_SECONDS: i64 = 360;

pub(super) struct NodeFacts<'a> {
    pub(super) all: &'a Facts<'a>,
    pub(super) node: &'a NodePlan,
    pub(super) guest: Option<&'a NodeObservation>,
    pub(super) evidence: Option<&'a NodeEvidence>,
}

impl<'a> NodeFacts<'a> {
    pub(super) fn of(all: &'a Facts<'a>, node: &'a NodePlan) -> Self {
        let (guest, evidence) = (
            all.observed.guest(&node.name),
            all.evidence.nodes.get(&node.name),
        );
        Self {
            all,
            node,
            guest,
            evidence,
        }
    }

    pub(super) fn name(&self) -> &NodeName {
        &self.node.name
    }

    /// A command on this node, ready to paste.
    pub(super) fn ssh(&self, command: &str) -> String {
        format!("`regent ssh {} '{command}'`", self.name())
    }

    pub(super) fn components(&self) -> impl Iterator<Item = &Component> {
        self.evidence.into_iter().flat_map(|it| &it.components)
    }

    /// Its Node, if the API answers and has it.
    pub(super) fn in_api(&self) -> Option<&NodeStatus> {
        self.all.api_nodes.get(self.name().as_str()).copied()
    }

    /// Whether the other members have a quorum, and so every acknowledged write. `replace` checks the pods' data itself.
    pub(super) fn is_replaceable(&self) -> bool {
        let etcd = &self.all.observed.etcd;
        let is_spare = etcd
            .member(self.node)
            .is_none_or(|member| etcd.can_lose(member).is_ok());
        etcd.quorum && is_spare && self.node.kind().is_installed_by_regent()
    }

    /// Whether kubeadm has finished here. Until then, kubelet exits again and again.
    pub(super) fn has_joined(&self) -> bool {
        !matches!(
            self.all.observed.stage(self.node),
            Some(Stage::Blank | Stage::Busy)
        )
    }
}

pub(super) fn recent_exit(component: &Component) -> Option<&Exit> {
    component
        .last_exit
        .as_ref()
        .filter(|it| it.seconds_ago < RECENT_SECONDS)
}

pub(super) fn fault(it: &NodeFacts<'_>) -> Option<Found> {
    let active = it
        .all
        .evidence
        .faults
        .iter()
        .find(|fault| fault.node == *it.name())?;
    Some(Found::new(
        format!("the fault {} is active", active.fault),
        format!("run `{}`", active.revert),
    ))
}

pub(super) fn down(it: &NodeFacts<'_>) -> Option<Found> {
    let name = it.name();
    match it.all.observed.domain(name) {
        DomainState::Running => None,
        _ if it.node.kind().is_host() => Some(Found::new(
            "the server does not answer on SSH",
            format!(
                "check its power and network; if it is gone for good, list another in cluster.yaml and run `regent up --lost {name}`"
            ),
        )),
        DomainState::Undefined => Some(Found::new("the node does not exist", "run `regent up`")),
        state => Some(Found::new(
            format!("the node is {state}"),
            "run `regent up`",
        )),
    }
}

pub(super) fn silent(it: &NodeFacts<'_>) -> Option<Found> {
    let Inside::Silent(why) = it.all.observed.nodes.get(it.name())? else {
        return None;
    };
    let (why, is_in_lab) = (quote(why)?, it.node.kind() == NodeKind::Lab);
    // A container has no reset button.
    let restart = format!(
        "restart it with `regent node power-cut {} && regent up`",
        it.name()
    );
    if it.evidence.is_some() {
        let mut remedy = why_it_may_hang(it.name());
        if is_in_lab {
            remedy += &format!(", and if it stays so, {restart}");
        }
        return Some(Found::late(
            format!("the node answers on SSH, but regent cannot read its state ({why})"),
            remedy,
        ));
    }
    let remedy = match is_in_lab {
        true => format!("if this host is not overloaded, {restart}"),
        false => "check the server's load and network".to_owned(),
    };
    Some(Found::late(
        format!("the node runs, but does not answer ({why})"),
        remedy,
    ))
}

pub(super) fn expired_certificates(it: &NodeFacts<'_>) -> Option<Found> {
    let first = it.guest?.expired_certificates().map(|(_, end)| end).min()?;
    Some(Found::new(
        format!(
            "certificates have expired, the first on {}",
            first.strftime("%F")
        ),
        "run `regent up`",
    ))
}

/// A firewall, a certificate and a flag all look the same from outside.
fn look_at_member(it: &NodeFacts<'_>) -> String {
    let (log, ports) = (
        it.ssh("tail -n 20 /var/log/containers/etcd-*"),
        it.ssh("ss -ltn; nft list ruleset"),
    );
    format!("read its log with {log}; {ports} shows where it listens, and the firewall")
}

pub(super) fn silent_member(it: &NodeFacts<'_>) -> Option<Found> {
    let etcd = &it.all.observed.etcd;
    let member = etcd.member(it.node).filter(|member| !member.learner)?;
    let runs = it
        .components()
        .any(|it| it.name == "etcd" && it.process == Process::Running);
    let remedy = format!("unless it has just started, {}", look_at_member(it));
    (etcd.quorum && runs && !etcd.answers(member)).then(|| {
        Found::late(
            "its etcd member runs, but does not answer on port 2379",
            remedy,
        )
        .open()
    })
}

pub(super) fn cut_off_member(it: &NodeFacts<'_>) -> Option<Found> {
    let etcd = &it.all.observed.etcd;
    let status = etcd.statuses.get(it.name())?;
    (etcd.quorum && status.leader == 0 && !status.learner).then(|| {
        Found::new(
            "its etcd member runs, but does not hear the others' leader on port 2380",
            look_at_member(it),
        )
        .open()
    })
}

pub(super) fn no_forwarding(it: &NodeFacts<'_>) -> Option<Found> {
    let remedy = format!("run {}", it.ssh("sysctl -w net.ipv4.ip_forward=1"));
    let is_off = it.node.joins() && it.has_joined() && !it.evidence?.forwards?;
    is_off.then(|| {
        Found::lasting(
            "IP forwarding is off, so its pods reach no other node",
            remedy,
        )
    })
}

pub(super) fn changed_files_of_failing_node(it: &NodeFacts<'_>) -> Option<Found> {
    let fails = match it.node.role {
        NodeRole::LoadBalancer => it.all.fails(CheckKind::LoadBalancer),
        _ => it.in_api().is_some_and(|node| !node.ready),
    };
    changed_files(it).filter(|_| fails)
}

pub(super) fn changed_files(it: &NodeFacts<'_>) -> Option<Found> {
    let guest = it.guest.filter(|guest| guest.was_configured_as(it.node))?;
    let paths = Vec::from_iter(
        guest
            .changed_files(it.node)
            .map(|file| file.path.to_string()),
    );
    let problem = format!(
        "changed or deleted since regent wrote it: {}",
        abridged(&paths, 3)
    );
    (!paths.is_empty()).then(|| Found::new(problem, "run `regent up`"))
}
