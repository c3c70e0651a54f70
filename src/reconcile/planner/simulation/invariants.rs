//! Invariants, checked against the model's true state rather than regent's observations.

use regent_model::name::NodeName;

use super::model::{Machine, Model, State, has_keys, restorable};
use crate::Action;

impl Model {
    /// Asserts that an action is safe in the true state.
    pub(super) fn check(&self, action: &Action, state: &State) {
        let trace = &state.trace;
        let data = |node: &NodeName| state.machines.get(node).and_then(|machine| machine.data);
        let counted = |node: &NodeName| {
            data(node).is_some_and(|data| {
                let listed = state.members.iter().any(|member| member.id == data.member);
                data.cluster == state.cluster && listed && !data.rebootstrapped
            })
        };
        if let Action::Reset(node) | Action::Restore(node) | Action::Remove(node) = action
            && self.plan.hosts().any(|host| host.name == *node)
        {
            let is_foreign = state.machines.get(node).is_some_and(|it| it.foreign);
            assert!(!is_foreign, "{action} of another cluster's server\n{trace}");
        }
        match action {
            Action::Revive(node) => {
                assert!(
                    counted(node),
                    "{action} of data that belongs to no member\n{trace}"
                );
                assert!(!self.quorum(state), "{action} beside a quorum\n{trace}");
            }
            Action::Recover(_) => {
                assert!(self.backup, "{action} of nothing\n{trace}");
                let other = state.machines.values().find_map(|machine| machine.data);
                assert_eq!(other, None, "{action} beside data\n{trace}");
            }
            Action::SetAside(node) => {
                assert!(
                    self.lost.contains(node),
                    "{action} without consent\n{trace}"
                );
                let machine = &state.machines[node];
                let answers = self.runs(machine, state).is_some();
                assert!(!answers, "{action} of a member that answers\n{trace}");
            }
            Action::Forget { node, .. } if self.plan.node(node).is_some() && counted(node) => {
                let mut others = state.machines.iter().filter(|(name, _)| *name != node);
                let whole = |(name, machine): (&NodeName, &Machine)| {
                    self.known(name)
                        .is_some_and(|node| restorable(machine, node))
                };
                assert!(
                    others.any(whole),
                    "{action} of a node that cannot join again\n{trace}"
                );
            }
            Action::Reset(node) | Action::Remove(node) | Action::Release(node) => {
                assert!(!counted(node), "{action} removes data that counts\n{trace}");
                let last = data(node).is_some() && !self.quorum(state);
                assert!(
                    !last,
                    "{action} removes data while etcd has no quorum\n{trace}"
                );
                let machine = state.machines.get(node);
                let keys = self.known(node).is_some_and(|node| node.external_etcd)
                    && machine.is_some_and(has_keys)
                    && state.addons;
                assert!(
                    !keys || self.others_have_keys(state, node),
                    "{action} removes the last copy of the cluster's keys\n{trace}"
                );
            }
            Action::Init(node) if self.planned(node).external_etcd => {
                assert!(self.quorum(state), "{action} without etcd\n{trace}");
                let begun = state.machines[node].files.contains("admin.conf");
                assert!(
                    begun || !self.others_have_keys(state, node),
                    "{action} begins a second cluster\n{trace}"
                );
            }
            Action::Init(node) | Action::FoundEtcd(node) if data(node).is_none() => {
                let other = state.machines.values().find_map(|machine| machine.data);
                assert_eq!(other, None, "{action} begins a second cluster\n{trace}");
            }
            Action::Authority(node) => {
                let external = self.planned(node).external_etcd;
                let other = state.machines.values().find(|machine| match external {
                    true => has_keys(machine),
                    false => machine.data.is_some(),
                });
                assert!(other.is_none(), "{action} makes a second CA\n{trace}");
            }
            // The next `up` would treat the lab's own nodes as another cluster's.
            Action::Kubeconfig(node) if state.machines[node].foreign => {
                let external = self.planned(node).external_etcd;
                let own = match external {
                    true => self.others_have_keys(state, node),
                    false => state.machines.keys().any(counted),
                };
                assert!(!own, "{action} leads to another cluster\n{trace}");
            }
            _ => {}
        }
    }

    /// Whether another control-plane node has all of the cluster's keys.
    pub(super) fn others_have_keys(&self, state: &State, node: &NodeName) -> bool {
        let mut others = state.machines.iter().filter(|(name, _)| *name != node);
        others.any(|(_, machine)| has_keys(machine))
    }

    /// Asserts that every node that reached the API before an endpoint change still reaches it afterwards.
    pub(super) fn assert_api_stays_reachable(
        &self,
        action: &Action,
        before: &State,
        after: &State,
    ) {
        let moves = matches!(
            action,
            Action::Save(_)
                | Action::Certify(_)
                | Action::Repoint(_)
                | Action::Endpoint
                | Action::Remove(_)
                | Action::Release(_)
        );
        let machines = after.machines.iter();
        for (name, machine) in machines.filter(|(name, _)| moves && self.plan.node(name).is_some())
        {
            let had = before.machines.get(name).and_then(|machine| machine.server);
            let (Some(had), Some(has)) = (had, machine.server) else {
                continue;
            };
            assert!(
                !self.answers_at(before, had) || self.answers_at(after, has),
                "{action} points {name} at {has}, where no API server answers\n{}",
                after.trace
            );
        }
    }
}
