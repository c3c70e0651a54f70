//! Damage to a cluster from outside.

use proptest::prelude::*;
use proptest::sample::Index;
use regent_clients::etcd;
use regent_model::name::NodeName;
use regent_model::plan::{NodePlan, NodeRole};

use super::model::{Data, Machine, Model, has_keys, restorable};
use crate::observe::state::kubeadm::{KUBELET, files_of_joined_node};

/// A manual change or an accident.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Damage {
    /// A node loses power.
    Cut,
    /// Every node loses power.
    CutAll,
    /// A node runs and never answers again.
    Mute,
    /// `kubeadm reset` by hand.
    Reset,
    /// `kubeadm reset`, and the Node deleted.
    ResetAndDelete,
    /// `kubectl delete node`.
    DeleteNode,
    /// `etcdctl member remove`.
    RemoveMember,
    /// A node is off, and its directory removed.
    LoseDisk,
    /// etcd's directory is removed, and etcd starts again.
    LoseData,
    /// Like `LoseData`, but etcd bootstraps a new cluster. It is not drawn at random: a silent member is then protected
    /// by a check of its disk ([`etcd_data`](crate::actions::etcd_data)), which the model lacks.
    Rebootstrap,
    /// `kubeadm reset` and `kubeadm init` by hand.
    Refound,
    /// The lab's kubeconfig is gone.
    LoseKubeconfig,
    /// The lab's kubeconfig is damaged.
    CorruptKubeconfig,
    /// The lab's kubeconfig belongs to a cluster that no node is part of. Drawn only in the tests with two clusters.
    SwapKubeconfig,
    /// A node's static pods are removed.
    RemoveManifests,
    /// `admin.conf` is removed.
    RemoveAdminConf,
    /// A certificate that kubeadm made is removed.
    RemoveCertificate,
    /// A CA key is removed, as by an owner who keeps it elsewhere.
    RemoveKey,
    /// `kubelet.conf` is emptied.
    EmptyKubeletConf,
    /// kubelet's configuration is removed.
    RemoveKubeletConfig,
    /// A node's certificates expire.
    ExpireCertificates,
    /// A node's certificates will expire within a month.
    NearExpiry,
    /// kubelet is stopped.
    StopKubelet,
    /// haproxy and keepalived have stopped.
    StopBalancer,
}

impl Arbitrary for Damage {
    type Parameters = ();
    type Strategy = BoxedStrategy<Self>;

    fn arbitrary_with((): ()) -> Self::Strategy {
        prop_oneof![
            Just(Self::Cut),
            Just(Self::CutAll),
            Just(Self::Mute),
            Just(Self::Reset),
            Just(Self::ResetAndDelete),
            Just(Self::DeleteNode),
            Just(Self::RemoveMember),
            Just(Self::LoseDisk),
            Just(Self::LoseData),
            Just(Self::Refound),
            Just(Self::LoseKubeconfig),
            Just(Self::CorruptKubeconfig),
            Just(Self::RemoveManifests),
            Just(Self::RemoveAdminConf),
            Just(Self::RemoveCertificate),
            Just(Self::RemoveKey),
            Just(Self::EmptyKubeletConf),
            Just(Self::RemoveKubeletConfig),
            Just(Self::ExpireCertificates),
            Just(Self::NearExpiry),
            Just(Self::StopKubelet),
            Just(Self::StopBalancer),
        ]
        .boxed()
    }
}

impl Model {
    /// Applies damage to a randomly chosen node.
    pub(super) fn damage(&self, damage: Damage, which: Index) {
        self.damage_node(damage, which.get(&self.plan.nodes).name.as_str());
    }

    /// Applies damage to the named node.
    pub(super) fn damage_node(&self, damage: Damage, node: &str) {
        let node = self.planned(&node.parse().unwrap());
        self.note(&format!("{damage:?} {}", node.name));
        let mut guard = self.state.borrow_mut();
        let state = &mut *guard;
        let quorum = self.quorum(state);
        let machine = state.machines.get_mut(&node.name).unwrap();
        let kubernetes = node.role != NodeRole::LoadBalancer;
        match damage {
            Damage::Cut => cut(machine),
            Damage::CutAll => state.machines.values_mut().for_each(cut),
            Damage::Mute => machine.mute = true,
            Damage::Reset | Damage::ResetAndDelete if kubernetes => {
                reset(machine);
                if damage == Damage::ResetAndDelete {
                    state.nodes.remove(node.name.as_str());
                }
            }
            Damage::DeleteNode => {
                state.nodes.remove(node.name.as_str());
            }
            // etcd itself refuses what would cost its quorum.
            Damage::RemoveMember if quorum && state.members.len() > 2 => {
                let peer = etcd::peer_url(node.address);
                state.members.retain(|member| member.peer != peer);
            }
            Damage::LoseDisk => *machine = Machine::blank(),
            Damage::LoseData | Damage::Rebootstrap if node.has_member() => {
                machine.data = None;
                machine.founds |= damage == Damage::Rebootstrap;
            }
            Damage::Refound if node.role == NodeRole::ControlPlane => {
                state.last_id += 1;
                refound(machine, node, state.last_id);
            }
            Damage::LoseKubeconfig => state.kubeconfig = None,
            Damage::CorruptKubeconfig => state.kubeconfig = Some(None),
            Damage::SwapKubeconfig => {
                state.last_id += 1;
                state.kubeconfig = Some(Some(state.last_id));
            }
            Damage::RemoveManifests => machine.files.retain(|file| !file.starts_with("manifests/")),
            Damage::RemoveAdminConf => {
                machine.files.remove("admin.conf");
            }
            Damage::RemoveCertificate => {
                machine.files.remove("pki/etcd/peer.crt");
            }
            Damage::RemoveKey => {
                machine.files.remove(match node.has_member() {
                    true => "pki/etcd/ca.key",
                    false => "pki/ca.key",
                });
            }
            Damage::EmptyKubeletConf => {
                machine.emptied |= machine.files.remove("kubelet.conf");
            }
            Damage::RemoveKubeletConfig => {
                machine.files.remove(KUBELET);
            }
            Damage::ExpireCertificates if kubernetes => machine.ended = true,
            Damage::NearExpiry if kubernetes => machine.ending = true,
            Damage::StopKubelet => machine.kubelet = false,
            Damage::StopBalancer => machine.balancing = None,
            _ => {}
        }
    }

    /// Stops a node and loses its disk permanently.
    pub(super) fn lose_disk(&self, node: &NodeName) {
        *self.machine(node) = Machine::blank();
    }

    /// A node never answers again.
    pub(super) fn mute(&self, node: &NodeName) {
        self.machine(node).mute = true;
    }

    /// Why `up` cannot repair this cluster, if it cannot.
    pub(super) fn why_unrepairable(&self) -> Option<String> {
        let state = self.state.borrow();
        if let Some((name, _)) = state.machines.iter().find(|(_, machine)| machine.mute) {
            return Some(format!("{name} does not answer"));
        }
        let external = self.plan.control_plane().any(|node| node.external_etcd);
        if external && !state.machines.values().any(has_keys) {
            return Some("no node has the cluster's keys".to_owned());
        }
        let planes = self.plan.control_plane();
        let planes: Vec<_> = planes.map(|node| &state.machines[&node.name]).collect();
        let own = |machine: &&&Machine| !machine.foreign && machine.ca.is_some();
        let most = planes.iter().filter(own).count() * 2 > planes.len();
        let another = planes.iter().any(|machine| machine.foreign);
        if another && !most && state.kubeconfig.flatten().is_none() {
            return Some("nothing says which cluster is the lab's".to_owned());
        }
        let voters = state.members.iter().filter(|member| !member.learner);
        let kept = voters.clone().filter(|member| {
            let holds = |name: &NodeName, machine: &Machine| {
                let own = |data: Data| data.member == member.id && !data.rebootstrapped;
                let own = machine.data.is_some_and(own);
                own && restorable(machine, self.planned(name))
            };
            let mut machines = state.machines.iter();
            machines.any(|(name, machine)| holds(name, machine))
        });
        let (kept, voters) = (kept.count(), voters.count());
        (kept <= voters / 2).then(|| format!("{kept} of {voters} voters have their data"))
    }
}

fn cut(machine: &mut Machine) {
    (machine.runs, machine.balancing) = (false, None);
}

/// Initialises another cluster on the node, with all of kubeadm's files and its own address as the endpoint.
fn refound(machine: &mut Machine, node: &NodePlan, last_id: u64) {
    reset(machine);
    machine.files = files_of_joined_node(node)
        .into_iter()
        .map(str::to_owned)
        .collect();
    (machine.ca, machine.foreign, machine.kubelet) = (Some(last_id), true, true);
    (machine.founds, machine.server) = (node.has_member(), Some(node.address));
    machine.data = node.has_member().then_some(Data {
        cluster: last_id,
        member: last_id,
        rebootstrapped: false,
    });
}

fn reset(machine: &mut Machine) {
    machine.files.clear();
    (machine.emptied, machine.ended, machine.ending) = (false, false, false);
    (machine.data, machine.ca, machine.kubelet) = (None, None, false);
    (machine.founds, machine.foreign) = (false, false);
}
