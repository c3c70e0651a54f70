//! What kubeadm does to the model, stage by stage.

use regent_clients::etcd::{self, Member};
use regent_clients::kubernetes::Named;
use regent_model::name::NodeName;
use regent_model::plan::NodeRole;
use regent_model::plan::render::kubeadm::sans;

use super::model::{Data, Model, failed};
use crate::actions::init_together;
use crate::observe::state::kubeadm::{
    DERIVED, ETCD_CLIENT, KEYS, KUBECONFIGS, KUBELET, STATIC_PODS, made_on,
};
use crate::{Action, ReconcileError};

/// One stage of an action. A kill can follow any stage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    Files(&'static [&'static str]),
    Authority,
    Found,
    /// Waits for a majority of the new members, and gets data.
    Meet,
    Listed,
    Data,
    Promote,
    Kubelet,
    Known,
    Marked,
    Addons,
    Kubeconfig,
}

impl Model {
    pub(super) fn stages(&self, action: &Action) -> Vec<Stage> {
        let mut stages = Self::of(action);
        if matches!(action, Action::Authority(_)) && init_together::is_possible(&self.plan) {
            stages.extend([Stage::Files(&KEYS), Stage::Files(&["pki/sa.pub"])]);
        }
        let planned = action.node().and_then(|node| self.plan.node(node));
        if planned.is_some_and(|node| node.external_etcd) {
            let etcd = [Stage::Found, Stage::Listed, Stage::Data, Stage::Promote];
            stages.retain(|stage| !etcd.contains(stage));
        }
        stages
    }

    fn of(action: &Action) -> Vec<Stage> {
        let (etcd, others) = STATIC_PODS.split_at(1);
        match action {
            Action::FoundEtcd(_) => vec![
                Stage::Files(&KEYS),
                Stage::Files(&DERIVED),
                Stage::Found,
                Stage::Files(&STATIC_PODS),
                Stage::Kubelet,
            ],
            Action::JoinEtcd(_) => vec![
                Stage::Files(&KEYS),
                Stage::Listed,
                Stage::Files(&DERIVED),
                Stage::Files(&STATIC_PODS),
                Stage::Data,
                Stage::Kubelet,
                Stage::Promote,
            ],
            Action::Authority(_) => vec![Stage::Authority],
            Action::InitTogether(node) => {
                let mut stages = vec![
                    Stage::Authority,
                    Stage::Files(&KEYS),
                    Stage::Files(&DERIVED),
                    Stage::Files(&KUBECONFIGS),
                    Stage::Files(&["kubelet.conf"]),
                    Stage::Files(others),
                    Stage::Meet,
                    Stage::Files(etcd),
                    Stage::Files(&[KUBELET]),
                    Stage::Kubelet,
                    Stage::Known,
                    Stage::Marked,
                ];
                if node.as_str() == "m1" {
                    stages.extend([Stage::Addons, Stage::Kubeconfig]);
                }
                stages
            }
            Action::Init(_) => vec![
                Stage::Files(&KEYS),
                Stage::Files(&DERIVED),
                Stage::Files(&KUBECONFIGS),
                Stage::Files(&["kubelet.conf", KUBELET]),
                Stage::Files(others),
                Stage::Kubelet,
                Stage::Found,
                Stage::Files(etcd),
                Stage::Known,
                Stage::Marked,
                Stage::Addons,
                Stage::Kubeconfig,
            ],
            // kubelet starts first, which is allowed when all nodes have one version.
            Action::JoinControlPlane(node) if node.as_str() != "m3" => vec![
                Stage::Authority,
                Stage::Files(&KEYS),
                Stage::Files(&DERIVED),
                Stage::Files(&KUBECONFIGS),
                Stage::Files(&["kubelet.conf", KUBELET]),
                Stage::Kubelet,
                Stage::Known,
                Stage::Listed,
                Stage::Files(etcd),
                Stage::Data,
                Stage::Promote,
                Stage::Files(others),
                Stage::Marked,
            ],
            Action::JoinControlPlane(_) => vec![
                Stage::Authority,
                Stage::Files(&KEYS),
                Stage::Files(&DERIVED),
                Stage::Files(&KUBECONFIGS),
                Stage::Files(&["bootstrap-kubelet.conf"]),
                Stage::Files(&STATIC_PODS),
                Stage::Listed,
                Stage::Data,
                Stage::Promote,
                Stage::Files(&["kubelet.conf", KUBELET]),
                Stage::Kubelet,
                Stage::Known,
                Stage::Marked,
            ],
            Action::JoinWorker(_) => vec![
                Stage::Authority,
                Stage::Files(&["bootstrap-kubelet.conf", "pki/ca.crt", KUBELET]),
                Stage::Files(&[
                    "kubelet.conf",
                    "/var/lib/kubelet/pki/kubelet-client-current.pem",
                ]),
                Stage::Kubelet,
                Stage::Known,
            ],
            Action::Restore(_) => vec![
                Stage::Files(&DERIVED),
                Stage::Files(&KUBECONFIGS),
                Stage::Files(&STATIC_PODS),
                Stage::Files(&["kubelet.conf", KUBELET]),
                Stage::Kubelet,
            ],
            _ => Vec::new(),
        }
    }

    /// The nodes whose kubeadm waits for a first quorum.
    fn waiting(&self) -> Vec<NodeName> {
        let state = self.state.borrow();
        let waiting = state
            .machines
            .iter()
            .filter(|(_, it)| it.busy.first() == Some(&Stage::Meet));
        waiting.map(|(name, _)| name.clone()).collect()
    }

    /// Whether one more node would find a majority.
    pub(super) fn can_meet(&self) -> bool {
        let state = self.state.borrow();
        let present = self.waiting().len()
            + state
                .machines
                .values()
                .filter_map(|it| self.runs(it, &state))
                .count();
        present >= self.plan.control_plane().count() / 2
    }

    /// Gives a node its data, and those that have waited for it their data and static pods.
    fn meet(&self, node: &NodeName) -> Result<(), ReconcileError> {
        if !self.can_meet() {
            return Err(failed(node, "no first quorum"));
        }
        let mut state = self.state.borrow_mut();
        if state.members.is_empty() {
            for planned in self.plan.control_plane() {
                state.last_id += 1;
                let own = member(
                    state.last_id,
                    &planned.name,
                    &etcd::peer_url(planned.address),
                    false,
                );
                state.members.push(own);
            }
            state.cluster = state.last_id;
        }
        drop(state);
        for other in self.waiting() {
            self.stage(&other, Stage::Data)?;
            self.stage(&other, Stage::Files(&STATIC_PODS))?;
            self.machine(&other).busy.remove(0);
        }
        self.stage(node, Stage::Data)
    }

    /// Applies one stage.
    pub(super) fn stage(&self, node: &NodeName, stage: Stage) -> Result<(), ReconcileError> {
        if stage == Stage::Meet {
            return self.meet(node);
        }
        let planned = self.planned(node);
        let peer = etcd::peer_url(planned.address);
        let mut guard = self.state.borrow_mut();
        let state = &mut *guard;
        let quorum = self.quorum(state);
        let needs = |holds: bool, what: &str| match holds {
            true => Ok(()),
            false => Err(failed(node, what)),
        };
        let last_id = state.last_id + 1;
        let ca = self.authority(state);
        let machine = state.machines.get_mut(node).unwrap();
        match stage {
            Stage::Files(files) => {
                if files.contains(&"pki/apiserver.crt")
                    && !machine.files.contains("pki/apiserver.crt")
                {
                    machine.sans = sans(&self.plan).into_iter().collect();
                }
                if files.contains(&"manifests/etcd.yaml") {
                    machine.founds = machine.data.is_none() && state.members.is_empty();
                }
                let kubeconfig = match planned.role {
                    NodeRole::Worker => "kubelet.conf",
                    _ => "admin.conf",
                };
                if files.contains(&kubeconfig) {
                    machine.server = Some(self.plan.network.endpoint);
                }
                let made = match planned.role {
                    NodeRole::ControlPlane | NodeRole::Etcd => made_on(planned, files),
                    _ => files.to_vec(),
                };
                machine.files.extend(made.into_iter().map(str::to_owned));
                if planned.external_etcd {
                    machine.files.extend(ETCD_CLIENT.map(str::to_owned));
                }
                if files.contains(&"kubelet.conf") {
                    machine.emptied = false;
                    machine.files.remove("bootstrap-kubelet.conf");
                }
            }
            Stage::Authority => {
                if ca.is_none() {
                    state.last_id = last_id;
                }
                machine.ca = Some(ca.unwrap_or(last_id));
                if planned.role == NodeRole::ControlPlane {
                    machine.files.insert("pki/ca.key".to_owned());
                    machine.files.insert("pki/ca.crt".to_owned());
                }
            }
            Stage::Found if machine.data.is_none() => {
                self.founded(state, node);
            }
            Stage::Found | Stage::Meet => {}
            Stage::Listed => {
                needs(quorum, "no quorum")?;
                let stable = state.named.configuration.is_some() || planned.role == NodeRole::Etcd;
                needs(stable, "no stable controlPlaneEndpoint address")?;
                // kubeadm reuses a member that is already listed.
                if state.members.iter().all(|member| member.peer != peer) {
                    state.last_id = last_id;
                    state.members.push(member(last_id, node, &peer, true));
                }
            }
            Stage::Data => {
                let own = state.members.iter().find(|member| member.peer == peer);
                let own = own.ok_or_else(|| failed(node, "no member"))?;
                machine.data = Some(Data {
                    cluster: state.cluster,
                    member: own.id,
                    rebootstrapped: false,
                });
            }
            Stage::Promote => {
                needs(quorum, "no quorum")?;
                let mut own = state.members.iter_mut();
                if let Some(own) = own.find(|member| member.peer == peer) {
                    own.learner = false;
                }
            }
            Stage::Kubelet => machine.kubelet = true,
            Stage::Known => {
                needs(self.api_lives(state), "the API does not answer")?;
                state.nodes.entry(node.to_string()).or_default();
            }
            Stage::Marked => {
                needs(self.api_lives(state), "the API does not answer")?;
                state.nodes.insert(node.to_string(), true);
            }
            Stage::Addons => (state.addons, state.named) = (true, Named::of(&self.plan)),
            Stage::Kubeconfig => {
                (state.kubeconfig, state.lab_server) = (Some(ca), machine.server);
            }
        }
        Ok(())
    }
}

pub(super) fn member(id: u64, node: &NodeName, peer: &str, learner: bool) -> Member {
    Member {
        id,
        name: node.to_string(),
        peer: peer.to_owned(),
        learner,
    }
}
