//! Observations of the model.

use jiff::Timestamp;
use regent_clients::etcd::{MemberList, MemberStatus};
use regent_clients::kubernetes::{Leaving, Named, NodeStatus};
use regent_infra::provider::DomainState;
use regent_model::name::NodeName;
use regent_model::plan::NodeRole;
use regent_model::plan::render::kubeadm::sans;

use super::model::{Machine, Model, State, dead, starts_etcd};
use crate::control_loop::{Outcome, ReconcileTarget};
use crate::observe::state::{
    Api, ApiObservation, Etcd, Inside, Kubeadm, Kubeconfig, NodeObservation, ObservedState,
    ReconcileProgress,
};
use crate::observe::{MemberAnswers, merge_answers};
use crate::{Action, CheckKind, ReconcileError};

/// Every clock of the model.
const NOW: Timestamp = Timestamp::constant(1_764_000_000, 0);

impl Model {
    /// How the model differs from the planned cluster.
    pub(super) fn missing(&self) -> Vec<String> {
        let state = self.state.borrow();
        let mut missing = Vec::new();
        for node in &self.plan.nodes {
            let Some(machine) = state.machines.get(&node.name) else {
                missing.push(format!("{} is not there", node.name));
                continue;
            };
            let known = state.nodes.get(node.name.as_str());
            let elsewhere = machine
                .server
                .is_some_and(|server| server != self.plan.network.endpoint);
            let covered = sans(&self.plan)
                .iter()
                .all(|name| machine.sans.contains(name));
            if elsewhere || (node.role == NodeRole::ControlPlane && !covered) {
                missing.push(format!("{} is of another endpoint", node.name));
            }
            let healthy = machine.runs
                && !machine.ended
                && !machine.mute
                && (machine.balancing.is_some() || !node.balances())
                && match node.role {
                    NodeRole::LoadBalancer => true,
                    NodeRole::Worker => machine.kubelet && known.is_some(),
                    NodeRole::ControlPlane | NodeRole::Etcd => {
                        let member = self.runs(machine, &state);
                        let votes = member.is_some_and(|member| !member.learner);
                        let marked = !node.joins() || known == Some(&true);
                        machine.kubelet && marked && (votes || node.external_etcd)
                    }
                };
            if !healthy {
                missing.push(format!("{} is unhealthy", node.name));
            }
        }
        let all = state.machines.keys().map(NodeName::as_str);
        for name in all.chain(state.nodes.keys().map(String::as_str)) {
            let planned = self.plan.nodes.iter().any(|it| it.name.as_str() == name);
            if !planned || state.drained.contains(name) {
                missing.push(format!("{name} is unplanned or drained"));
            }
        }
        if state.named != Named::of(&self.plan) {
            missing.push("the API names another endpoint".to_owned());
        }
        if state.members.len() != self.plan.etcd_nodes().count() {
            missing.push("etcd has unplanned members".to_owned());
        }
        missing
    }

    /// etcd as its members report it.
    fn see_etcd(&self, state: &State) -> Etcd {
        let answers = state.machines.iter().filter_map(|(name, machine)| {
            let data = machine.data.filter(|_| starts_etcd(machine))?;
            let mut list = MemberList {
                cluster: state.cluster,
                members: state.members.clone(),
            };
            let (learner, revision, agreed) = if data.rebootstrapped {
                list.members.retain(|member| member.id == data.member);
                (false, 3, true)
            } else {
                let written = state.addons || !state.nodes.is_empty();
                let learner = self.runs(machine, state)?.learner;
                (learner, if written { 9 } else { 1 }, self.quorum(state))
            };
            let status = MemberStatus {
                id: data.member,
                cluster: state.cluster,
                leader: 1,
                term: 1,
                revision,
                raft_index: 1,
                learner,
                ..MemberStatus::default()
            };
            Some(MemberAnswers {
                error: None,
                node: name.clone(),
                status: Some(status),
                own: Some(list.clone()),
                agreed: agreed.then_some(list),
            })
        });
        merge_answers(answers.collect())
    }

    fn see_node(&self, machine: &Machine) -> Inside {
        if machine.mute {
            return Inside::Silent("no answer within 4s".to_owned());
        }
        let archives = self.plan.images.iter().filter(|_| machine.loaded);
        let images = archives.clone().flat_map(|archive| &archive.names);
        Inside::Answers(Box::new(NodeObservation {
            configured: machine.configured.clone(),
            kubeadm: Kubeadm {
                busy: !machine.busy.is_empty(),
                files: machine.files.clone(),
                emptied: machine.emptied,
                data: machine.data.is_some(),
                founds: machine.founds && machine.files.contains("manifests/etcd.yaml"),
            },
            kubeconfigs: machine
                .server
                .filter(|_| {
                    machine.files.contains("admin.conf") || machine.files.contains("kubelet.conf")
                })
                .map(|server| ("admin.conf".to_owned(), format!("https://{server}:6443")))
                .into_iter()
                .collect(),
            sans: machine
                .files
                .contains("pki/apiserver.crt")
                .then(|| machine.sans.clone()),
            kubelet: machine.kubelet,
            ca: machine.ca.map(|ca| ca.to_string()),
            archives: archives.map(|archive| archive.sha256.clone()).collect(),
            images: images.cloned().collect(),
            balancing: machine.balancing.map(|ca| ca.to_string()),
            earlier_clock: Some(NOW),
            certificates: match (machine.ended, machine.ending) {
                (true, _) => vec![("CN=ended".to_owned(), NOW)],
                (false, true) => {
                    let tomorrow = NOW + jiff::SignedDuration::from_hours(24);
                    vec![("CN=ending".to_owned(), tomorrow)]
                }
                (false, false) => Vec::new(),
            },
            ..NodeObservation::default()
        }))
    }
}

impl ReconcileTarget for Model {
    fn begun(&self) -> ReconcileProgress {
        ReconcileProgress {
            lost: self.lost.clone(),
            backup: self.backup,
            ..ReconcileProgress::default()
        }
    }

    async fn observe(&self) -> Result<ObservedState, ReconcileError> {
        if self.state.borrow().dead {
            return Err(dead());
        }
        self.rebootstrap();
        let missing = self.missing();
        let state = self.state.borrow();
        let mut observed = ObservedState {
            etcd: self.see_etcd(&state),
            kubeconfig: match state.kubeconfig {
                None => Kubeconfig::Missing,
                Some(None) => Kubeconfig::Unusable("it is damaged".to_owned()),
                Some(Some(_)) if state.lab_server != Some(self.plan.network.endpoint) => {
                    Kubeconfig::Unusable("it is of another endpoint".to_owned())
                }
                Some(Some(ca)) => Kubeconfig::Usable { ca: ca.to_string() },
            },
            checks: vec![
                CheckKind::Nodes.result((!missing.is_empty()).then(|| missing.join("; "))),
            ],
            trusted: state.kubeconfig.flatten().map(|ca| ca.to_string()),
            saved: state.saved.clone(),
            ..ObservedState::default()
        };
        for (name, machine) in state.machines.iter().filter(|(_, machine)| machine.defined) {
            let domain = if machine.runs {
                DomainState::Running
            } else {
                DomainState::Off
            };
            observed.domains.insert(name.clone(), domain);
            if machine.runs && self.plan.node(name).is_some() {
                observed.nodes.insert(name.clone(), self.see_node(machine));
            }
        }
        let server = state
            .lab_server
            .filter(|_| matches!(state.kubeconfig, Some(Some(_))));
        if server.is_some_and(|server| self.answers_at(&state, server)) {
            let nodes = state.nodes.iter().map(|(name, control_plane)| NodeStatus {
                name: name.clone(),
                control_plane: *control_plane,
                ready: state.machines.iter().any(|(machine, of)| {
                    machine.as_str() == name && of.runs && of.kubelet && !of.mute
                }),
                leaving: state.drained.contains(name).then_some(Leaving::Drained),
                ..NodeStatus::default()
            });
            observed.api = Api::Answers(Box::new(ApiObservation {
                ready: true,
                nodes: nodes.collect(),
                unfounded: Vec::from_iter((!state.addons).then(|| "add-ons".to_owned())),
                endpoint: state.named.clone(),
                manifests: state.manifests.clone(),
                ..ApiObservation::default()
            }));
        }
        Ok(observed)
    }

    async fn act(&self, action: &Action) -> Result<Outcome, ReconcileError> {
        self.run_until_killed(action)?;
        Ok(action.outcome())
    }
}
