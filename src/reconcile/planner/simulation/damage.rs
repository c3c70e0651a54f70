//! What happens to a cluster from outside.

use proptest::prelude::*;
use proptest::sample::Index;

use super::model::{Data, Machine, Model, has_keys, restorable};
use crate::clients::etcd;
use crate::name::NodeName;
use crate::plan::{NodePlan, NodeRole};
use crate::reconcile::observe::state::kubeadm::{KUBELET, whole};

/// Something that is done to a cluster by hand, or by bad luck.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Damage {
    /// A node loses power.
    Cut,
    /// Every node does.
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
    /// The same, where etcd has not been told that its cluster exists. Not among the random ones: who does not answer then is kept by a
    /// look at its disk ([`data`](crate::reconcile::actions::etcd_data)), of which the model has none.
    BeginAnew,
    /// `kubeadm reset` and `kubeadm init` by hand.
    Refound,
    /// The lab's kubeconfig is gone.
    LoseKubeconfig,
    /// The lab's kubeconfig is damaged.
    SpoilKubeconfig,
    /// The lab's kubeconfig is that of a cluster which no node is of. Only among those that confuse two clusters.
    SwapKubeconfig,
    /// A node's static pods are removed.
    RemoveManifests,
    /// `admin.conf` is removed.
    RemoveAdminConf,
    /// A certificate that kubeadm made is removed.
    RemoveCertificate,
    /// A key that certificates are made with is removed, as by who keeps it elsewhere.
    RemoveKey,
    /// `kubelet.conf` is emptied.
    EmptyKubeletConf,
    /// kubelet's configuration is removed.
    RemoveKubeletConfig,
    /// The time of a node's certificates ends.
    EndCertificates,
    /// It will end within the month.
    NearEnd,
    /// kubelet is stopped.
    StopKubelet,
    /// haproxy and keepalived have ended.
    EndBalancer,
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
            Just(Self::SpoilKubeconfig),
            Just(Self::RemoveManifests),
            Just(Self::RemoveAdminConf),
            Just(Self::RemoveCertificate),
            Just(Self::RemoveKey),
            Just(Self::EmptyKubeletConf),
            Just(Self::RemoveKubeletConfig),
            Just(Self::EndCertificates),
            Just(Self::NearEnd),
            Just(Self::StopKubelet),
            Just(Self::EndBalancer),
        ]
        .boxed()
    }
}

impl Model {
    /// Does it to a node.
    pub(super) fn damage(&self, damage: Damage, which: Index) {
        self.damage_at(damage, which.index(self.plan.nodes.len()));
    }

    fn damage_at(&self, damage: Damage, at: usize) {
        let node = self.plan.nodes[at].clone();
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
            Damage::LoseData | Damage::BeginAnew if node.has_member() => {
                machine.data = None;
                machine.founds |= damage == Damage::BeginAnew;
            }
            Damage::Refound if node.role == NodeRole::ControlPlane => {
                state.drawn += 1;
                refound(machine, &node, state.drawn);
            }
            Damage::LoseKubeconfig => state.kubeconfig = None,
            Damage::SpoilKubeconfig => state.kubeconfig = Some(None),
            Damage::SwapKubeconfig => {
                state.drawn += 1;
                state.kubeconfig = Some(Some(state.drawn));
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
            Damage::EndCertificates if kubernetes => machine.ended = true,
            Damage::NearEnd if kubernetes => machine.ending = true,
            Damage::StopKubelet => machine.kubelet = false,
            Damage::EndBalancer => machine.balancing = None,
            _ => {}
        }
    }

    /// A node is off, and its disk gone for good.
    pub(super) fn lose_disk(&self, node: &NodeName) {
        let mut state = self.state.borrow_mut();
        *state.machines.get_mut(node).unwrap() = Machine::blank();
    }

    /// Does something to the node of that name.
    pub(super) fn harm(&self, damage: Damage, node: &str) {
        let mut nodes = self.plan.nodes.iter();
        let at = nodes
            .position(|planned| planned.name.as_str() == node)
            .unwrap();
        self.damage_at(damage, at);
    }

    /// A node never answers again.
    pub(super) fn mute(&self, node: &NodeName) {
        self.state.borrow_mut().machines.get_mut(node).unwrap().mute = true;
    }

    /// Why `up` cannot bring this cluster back, if it cannot.
    pub(super) fn hopeless(&self) -> Option<String> {
        let state = self.state.borrow();
        if let Some((name, _)) = state.machines.iter().find(|(_, machine)| machine.mute) {
            return Some(format!("{name} does not answer"));
        }
        let external = self.plan.control_plane().any(|node| node.external_etcd);
        if external && !state.machines.values().any(has_keys) {
            return Some("nobody has the cluster's keys".to_owned());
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
                let own = |data: Data| data.member == member.id && !data.anew;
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

/// Another cluster, with all that kubeadm makes and its own address as its endpoint.
fn refound(machine: &mut Machine, node: &NodePlan, drawn: u64) {
    reset(machine);
    machine.files = whole(node).into_iter().map(str::to_owned).collect();
    (machine.ca, machine.foreign, machine.kubelet) = (Some(drawn), true, true);
    (machine.founds, machine.server) = (node.has_member(), Some(node.address));
    machine.data = node.has_member().then_some(Data {
        cluster: drawn,
        member: drawn,
        anew: false,
    });
}

fn reset(machine: &mut Machine) {
    machine.files.clear();
    (machine.emptied, machine.ended, machine.ending) = (false, false, false);
    (machine.data, machine.ca, machine.kubelet) = (None, None, false);
    (machine.founds, machine.foreign) = (false, false);
}
