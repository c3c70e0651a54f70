//! The model: the true state of everything that an action touches.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::net::Ipv4Addr;

use regent_clients::etcd::{self, Member};
use regent_clients::kubernetes::Named;
use regent_model::name::NodeName;
use regent_model::plan::{NodePlan, Plan};

use super::kubeadm::Stage;
use crate::ReconcileError;
use crate::observe::state::kubeadm::{KEYS, SECRETS_KEY, made_on};

/// A kill during the action with this number, after this many stages. It hits regent, and with `node` the action's node
/// too.
#[derive(Debug, Clone, Copy)]
pub(super) struct Kill {
    pub(super) action: usize,
    pub(super) stage: usize,
    pub(super) node: bool,
}

/// A node with its disk.
#[derive(Debug, Clone, Default)]
pub(super) struct Machine {
    pub(super) runs: bool,
    pub(super) defined: bool,
    /// The node never answers again.
    pub(super) mute: bool,
    pub(super) configured: Option<String>,
    pub(super) files: BTreeSet<String>,
    pub(super) emptied: bool,
    pub(super) ca: Option<u64>,
    pub(super) kubelet: bool,
    /// The CA that the node's haproxy trusts, if it runs.
    pub(super) balancing: Option<u64>,
    pub(super) loaded: bool,
    /// The node's certificates have expired.
    pub(super) ended: bool,
    /// The node's certificates expire soon.
    pub(super) ending: bool,
    /// The API address in the node's kubeconfigs.
    pub(super) server: Option<Ipv4Addr>,
    /// The names in the API server's certificate.
    pub(super) sans: BTreeSet<String>,
    /// The remaining stages of a kubeadm that outlived regent.
    pub(super) busy: Vec<Stage>,
    pub(super) data: Option<Data>,
    /// The node's etcd would bootstrap a cluster if it found no data.
    pub(super) founds: bool,
    /// Another cluster was initialised on the node by hand.
    pub(super) foreign: bool,
}

impl Machine {
    /// A machine whose domain exists but whose disk is lost.
    pub(super) fn blank() -> Self {
        Self {
            defined: true,
            ..Self::default()
        }
    }
}

/// etcd's data on a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Data {
    pub(super) cluster: u64,
    pub(super) member: u64,
    /// The data was lost, and etcd bootstrapped again with the same IDs.
    pub(super) rebootstrapped: bool,
}

#[derive(Debug, Clone, Default)]
pub(super) struct State {
    pub(super) machines: BTreeMap<NodeName, Machine>,
    pub(super) members: Vec<Member>,
    pub(super) cluster: u64,
    pub(super) nodes: BTreeMap<String, bool>,
    /// Nodes that were drained.
    pub(super) drained: BTreeSet<String>,
    pub(super) addons: bool,
    pub(super) manifests: Option<String>,
    pub(super) kubeconfig: Option<Option<u64>>,
    /// The API address in the lab's kubeconfig.
    pub(super) lab_server: Option<Ipv4Addr>,
    pub(super) named: Named,
    pub(super) saved: BTreeSet<NodeName>,
    pub(super) last_id: u64,
    /// How many actions were carried out.
    pub(super) acted: usize,
    pub(super) kills: Vec<Kill>,
    pub(super) dead: bool,
    pub(super) trace: String,
}

/// The model of a lab.
#[derive(Clone)]
pub(super) struct Model {
    pub(super) plan: Plan,
    pub(super) recorded: Option<Plan>,
    /// The target of an unfinished `up`.
    pub(super) target: Option<Plan>,
    /// Nodes whose members the user gives up.
    pub(super) lost: BTreeSet<NodeName>,
    /// There is a backup, with the cluster's CA.
    pub(super) backup: bool,
    pub(super) state: RefCell<State>,
}

impl Model {
    pub(super) fn new(plan: &Plan) -> Self {
        Self {
            plan: plan.clone(),
            recorded: None,
            target: None,
            lost: BTreeSet::new(),
            backup: false,
            state: RefCell::default(),
        }
    }

    /// Records the current plan as applied, and wants another.
    pub(super) fn replan(&mut self, wanted: Plan) {
        self.recorded = Some(std::mem::replace(&mut self.plan, wanted));
    }

    pub(super) fn kill(&self, kills: Vec<Kill>) {
        let mut state = self.state.borrow_mut();
        (state.kills, state.acted) = (kills, 0);
    }

    /// Brings regent back to life, if it died.
    pub(super) fn revive(&self) -> bool {
        std::mem::take(&mut self.state.borrow_mut().dead)
    }

    pub(super) fn trace(&self) -> String {
        self.state.borrow().trace.clone()
    }

    pub(super) fn note(&self, what: &str) {
        let _ = writeln!(self.state.borrow_mut().trace, "{what}");
    }

    pub(super) fn planned(&self, node: &NodeName) -> &NodePlan {
        self.plan.node(node).unwrap()
    }

    /// A node that is planned, or was.
    pub(super) fn known(&self, node: &NodeName) -> Option<&NodePlan> {
        let plans = [
            Some(&self.plan),
            self.recorded.as_ref(),
            self.target.as_ref(),
        ];
        plans.into_iter().flatten().find_map(|plan| plan.node(node))
    }

    pub(super) fn machine(&self, node: &NodeName) -> std::cell::RefMut<'_, Machine> {
        std::cell::RefMut::map(self.state.borrow_mut(), |state| {
            state.machines.get_mut(node).unwrap()
        })
    }

    pub(super) fn authority(&self, state: &State) -> Option<u64> {
        let nodes = self.plan.control_plane();
        let machines = nodes.filter_map(|node| state.machines.get(&node.name));
        let has = machines.filter(|machine| machine.ca.is_some());
        // Falls back to another cluster's CA, as the planner does.
        let best = has.min_by_key(|machine| (machine.foreign, machine.data.is_none()));
        best.and_then(|machine| machine.ca)
    }

    /// The member on a machine, if its etcd runs.
    pub(super) fn runs<'a>(&self, machine: &Machine, state: &'a State) -> Option<&'a Member> {
        let data = machine.data.filter(|data| !data.rebootstrapped)?;
        let own = data.cluster == state.cluster && starts_etcd(machine);
        let mut members = state.members.iter().filter(|_| own);
        members.find(|member| member.id == data.member)
    }

    /// A member that lost its data bootstraps a cluster with its old IDs, unless it is configured to join an existing
    /// one.
    pub(super) fn rebootstrap(&self) {
        let mut guard = self.state.borrow_mut();
        let state = &mut *guard;
        for (name, machine) in &mut state.machines {
            let Some(planned) = self.plan.node(name).filter(|node| node.has_member()) else {
                continue;
            };
            let peer = etcd::peer_url(planned.address);
            let mut members = state.members.iter();
            let before = members.find(|member| member.peer == peer);
            let founds = machine.founds && machine.busy.is_empty() && starts_etcd(machine);
            if let (None, true, Some(before)) = (machine.data, founds, before) {
                machine.data = Some(Data {
                    cluster: state.cluster,
                    member: before.id,
                    rebootstrapped: true,
                });
            }
        }
    }

    pub(super) fn quorum(&self, state: &State) -> bool {
        let votes = |member: &&Member| !member.learner;
        let voters = state.members.iter().filter(votes).count();
        let up = state
            .machines
            .values()
            .filter_map(|it| self.runs(it, state));
        // While kubeadm works on a node its etcd has been started by the same kubelet.
        voters > 0 && up.filter(votes).count() > voters / 2
    }

    pub(super) fn api_lives(&self, state: &State) -> bool {
        self.answers_at(state, self.plan.network.endpoint)
    }

    /// Whether an API server answers at an address, with a certificate for it.
    pub(super) fn answers_at(&self, state: &State, address: Ipv4Addr) -> bool {
        let known = |name: &NodeName| self.known(name);
        let mut machines = state.machines.iter();
        let own =
            machines.find(|(name, _)| known(name).is_some_and(|node| node.address == address));
        let serves = |machine: &Machine| {
            let server = machine.files.contains("manifests/kube-apiserver.yaml");
            let lives = machine.runs && !machine.mute && machine.kubelet | !machine.busy.is_empty();
            let external = !machine.files.contains("manifests/etcd.yaml");
            server && lives && (external || self.runs(machine, state).is_some())
        };
        let named = |machine: &Machine| machine.sans.contains(&address.to_string());
        // Any load balancer can take the endpoint's address.
        let balances = |(name, machine): (&NodeName, &Machine)| {
            let balancer = known(name).is_some_and(NodePlan::balances);
            balancer && machine.runs && !machine.mute && machine.balancing.is_some()
        };
        let mut all = state.machines.values();
        self.quorum(state)
            && match own {
                // kubeadm puts a node's own address into its certificate.
                Some((_, machine)) => serves(machine),
                None => {
                    state.machines.iter().any(balances)
                        && all.any(|machine| serves(machine) && named(machine))
                }
            }
    }
}

/// Whether a machine's kubelet runs etcd, with whatever data.
pub(super) fn starts_etcd(machine: &Machine) -> bool {
    let kubelet = machine.kubelet | !machine.busy.is_empty();
    machine.runs && !machine.mute && kubelet && machine.files.contains("manifests/etcd.yaml")
}

pub(super) fn dead() -> ReconcileError {
    ReconcileError::Mismatch("killed".to_owned())
}

pub(super) fn failed(node: &NodeName, what: &str) -> ReconcileError {
    ReconcileError::Mismatch(format!("{node}: {what}"))
}

/// Whether a node has the data and keys to restart its etcd.
pub(super) fn restorable(machine: &Machine, node: &NodePlan) -> bool {
    let keys = made_on(node, &KEYS);
    machine.data.is_some() && keys.iter().all(|&file| machine.files.contains(file))
}

/// Whether a machine has the cluster's keys, not counting etcd's.
pub(super) fn has_keys(machine: &Machine) -> bool {
    let every = |file: &&&str| !file.contains("etcd") && **file != SECRETS_KEY;
    let mut keys = KEYS.iter().filter(every);
    !machine.foreign && keys.all(|&file| machine.files.contains(file))
}
