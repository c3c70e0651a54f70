//! The effect of each action on the model, complete or up to a kill.

use std::fmt::Write as _;

use regent_clients::etcd;
use regent_clients::kubernetes::Named;
use regent_model::name::NodeName;
use regent_model::plan::NodeRole;
use regent_model::plan::render::kubeadm::sans;

use super::kubeadm::{Stage, member};
use super::model::{Data, Machine, Model, State, dead, failed};
use crate::observe::state::kubeadm::KEYS;
use crate::{Action, ReconcileError, fingerprint};

/// The CA of a backup whose cluster the lab does not know.
const OF_BACKUP: u64 = u64::MAX;

impl Model {
    /// Runs an action, up to a scheduled kill.
    pub(super) fn run_until_killed(&self, action: &Action) -> Result<(), ReconcileError> {
        let (kill, before) = {
            let mut state = self.state.borrow_mut();
            if state.dead {
                return Err(dead());
            }
            let number = state.acted;
            state.acted += 1;
            let kill = state.kills.iter().position(|kill| kill.action == number);
            let kill = kill.map(|at| state.kills.swap_remove(at));
            let _ = writeln!(state.trace, "{number}. {action} {kill:?}");
            (kill, state.clone())
        };
        self.check(action, &before);
        let stages = self.stages(action);
        let result = match kill {
            Some(kill) if kill.stage < stages.len().max(1) => {
                let (done, left) = stages.split_at(kill.stage.min(stages.len()));
                let result = self.go(action, done);
                self.die(action, left, kill.node);
                result
            }
            kill => {
                let result = self
                    .go(action, &stages)
                    .and_then(|()| self.apply_atomically(action));
                if kill.is_some() {
                    self.state.borrow_mut().dead = true;
                }
                result
            }
        };
        let after = self.state.borrow();
        let (had, has) = (self.quorum(&before), self.quorum(&after));
        let killed_node = kill.is_some_and(|kill| kill.node);
        assert!(
            !had || has || killed_node,
            "{action} cost etcd its quorum\n{}",
            after.trace
        );
        if !killed_node {
            self.assert_api_stays_reachable(action, &before, &after);
        }
        result
    }

    fn go(&self, action: &Action, stages: &[Stage]) -> Result<(), ReconcileError> {
        for (at, stage) in stages.iter().enumerate() {
            let node = action.node().unwrap();
            // The model runs a round's actions in turn, so a node that waits for the others continues in the background.
            if *stage == Stage::Meet
                && matches!(action, Action::InitTogether(_))
                && !self.can_meet()
            {
                let kubeadms = stages[at..].iter().filter(|it| **it != Stage::Kubeconfig);
                self.machine(node).busy = kubeadms.copied().collect();
                return Ok(());
            }
            self.stage(node, *stage)?;
        }
        Ok(())
    }

    /// regent dies. kubeadm continues unless its node dies too.
    fn die(&self, action: &Action, left: &[Stage], node: bool) {
        let mut state = self.state.borrow_mut();
        state.dead = true;
        let Some(machine) = action.node().and_then(|node| state.machines.get_mut(node)) else {
            return;
        };
        if node {
            (machine.runs, machine.balancing) = (false, None);
            machine.busy.clear();
        } else if left.contains(&Stage::Listed) && matches!(action, Action::JoinEtcd(_)) {
            // regent adds the member itself, and only then starts kubeadm.
        } else if matches!(
            action,
            Action::Init(_)
                | Action::InitTogether(_)
                | Action::FoundEtcd(_)
                | Action::JoinEtcd(_)
                | Action::JoinControlPlane(_)
                | Action::JoinWorker(_)
                | Action::Restore(_)
        ) {
            let regents = match action {
                Action::JoinEtcd(_) => Stage::Promote,
                _ => Stage::Kubeconfig,
            };
            let kubeadms = left.iter().filter(|stage| **stage != regents);
            machine.busy.extend(kubeadms);
        }
    }

    /// Applies the actions that the model treats as atomic.
    fn apply_atomically(&self, action: &Action) -> Result<(), ReconcileError> {
        if let Action::Await(node) = action {
            let left = std::mem::take(&mut self.machine(node).busy);
            // kubeadm's failure is ignored here: the next observation shows its result.
            let _ = self.go(action, &left);
            return Ok(());
        }
        let lives = self.api_lives(&self.state.borrow());
        let mut guard = self.state.borrow_mut();
        let state = &mut *guard;
        let ca = self.authority(state);
        match action {
            Action::Start(node) => {
                let machine = state.machines.entry(node.clone()).or_default();
                if machine.mute {
                    return Err(failed(node, "runs and does not answer"));
                }
                (machine.runs, machine.defined) = (true, true);
                let alone = self
                    .known(node)
                    .is_some_and(|node| node.role == NodeRole::Etcd);
                machine.kubelet = alone || machine.files.contains("kubelet.conf");
                machine.busy.clear();
            }
            Action::Configure(node) => {
                let mark = fingerprint::of_node(self.planned(node));
                state.machines.get_mut(node).unwrap().configured = Some(mark);
            }
            Action::Load(node) => state.machines.get_mut(node).unwrap().loaded = true,
            Action::Renew(node) => {
                let machine = state.machines.get_mut(node).unwrap();
                (machine.ended, machine.ending) = (false, false);
            }
            Action::Forget { peer, .. } => state.members.retain(|member| member.peer != *peer),
            Action::Reset(node) => {
                let planned = self.planned(node);
                let founded = match planned.external_etcd {
                    true => self.others_have_keys(state, node),
                    false => !state.members.is_empty(),
                };
                let machine = state.machines.get_mut(node).unwrap();
                let spared = !founded && planned.role == NodeRole::ControlPlane;
                machine
                    .files
                    .retain(|file| spared && file.starts_with("pki/ca."));
                machine.ca = machine.ca.filter(|_| spared);
                (machine.data, machine.kubelet, machine.foreign) = (None, false, false);
                (machine.emptied, machine.ended, machine.ending) = (false, false, false);
            }
            Action::DeleteNode(node) if lives => {
                state.nodes.remove(node.as_str());
                state.drained.remove(node.as_str());
            }
            Action::Drain(node) if lives => {
                state.drained.insert(node.to_string());
            }
            Action::Stay(node) if lives => {
                state.drained.remove(node.as_str());
            }
            Action::Remove(node) | Action::Release(node) | Action::SetAside(node) => {
                state.machines.remove(node);
            }
            Action::Balance(node) => {
                state.machines.get_mut(node).unwrap().balancing = ca;
            }
            Action::Revive(node) => {
                let machine = self.founded(state, node);
                machine.kubelet = true;
            }
            Action::Recover(node) => {
                let known = state.kubeconfig.flatten().or(Some(OF_BACKUP));
                let machine = self.founded(state, node);
                machine.files.extend(KEYS.map(str::to_owned));
                machine.ca = known;
            }
            Action::Kubeconfig(node) => {
                let machine = &state.machines[node];
                (state.kubeconfig, state.lab_server) = (Some(machine.ca), machine.server);
            }
            Action::Save(node) => drop(state.saved.insert(node.clone())),
            Action::Certify(node) => {
                let names = sans(&self.plan).into_iter().collect();
                state.machines.get_mut(node).unwrap().sans = names;
            }
            Action::Repoint(node) => {
                state.machines.get_mut(node).unwrap().server = Some(self.plan.network.endpoint);
            }
            Action::Endpoint if lives => state.named = Named::of(&self.plan),
            Action::Kubelet(node) => state.machines.get_mut(node).unwrap().kubelet = true,
            Action::Register(node) if lives => {
                state.nodes.entry(node.to_string()).or_default();
            }
            Action::Mark(node) if lives => {
                state.nodes.insert(node.to_string(), true);
            }
            Action::Manifests if lives => {
                state.manifests = Some(fingerprint::of_manifests(&self.plan.manifests));
            }
            Action::AwaitApi if lives => {}
            Action::Settle => {
                drop(guard);
                let missing = self.missing();
                if !missing.is_empty() {
                    return Err(ReconcileError::Unhealthy {
                        after: std::time::Duration::ZERO,
                        checks: missing,
                        failed_members: Vec::new(),
                    });
                }
            }
            Action::AwaitEtcd(_)
            | Action::Connectivity
            | Action::Trust
            | Action::Configuration
            | Action::KubeletAccess
            | Action::Label(_)
            | Action::Upgrade(_)
            | Action::Reconfigure(_)
            | Action::ReconfigureEtcd(_)
            | Action::ClearAlarm
            | Action::Addons
            | Action::Authority(_)
            | Action::Init(_)
            | Action::InitTogether(_)
            | Action::Restore(_)
            | Action::FoundEtcd(_)
            | Action::JoinEtcd(_)
            | Action::JoinControlPlane(_)
            | Action::JoinWorker(_)
            | Action::Await(_) => {}
            Action::DeleteNode(_)
            | Action::Drain(_)
            | Action::Stay(_)
            | Action::Register(_)
            | Action::Mark(_)
            | Action::Endpoint
            | Action::Manifests
            | Action::InstallAddons
            | Action::AwaitApi => {
                return Err(ReconcileError::Mismatch(
                    "the API does not answer".to_owned(),
                ));
            }
        }
        Ok(())
    }

    /// Makes etcd a new single-member cluster on this node.
    pub(super) fn founded<'s>(&self, state: &'s mut State, node: &NodeName) -> &'s mut Machine {
        state.last_id += 1;
        let (last_id, peer) = (state.last_id, etcd::peer_url(self.planned(node).address));
        state.cluster = last_id;
        state.members = vec![member(last_id, node, &peer, false)];
        let machine = state.machines.get_mut(node).unwrap();
        machine.data = Some(Data {
            cluster: last_id,
            member: last_id,
            rebootstrapped: false,
        });
        machine
    }
}
