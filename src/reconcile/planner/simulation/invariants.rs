//! Invariants, checked against the model's true state rather than regent's observations.

use regent_model::name::NodeName;

use super::model::{Machine, Model, State, has_keys, restorable};
use crate::Action;

impl Model {
    /// Asserts that an action is safe in the true state.
    pub(super) fn check(&self, action: &Action, state: &State) {
        let require =
            |holds: bool, or_else: &str| assert!(holds, "{action} {or_else}\n{}", state.trace);
        let has_no_data = state.machines.values().all(|it| it.data.is_none());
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
            require(!is_foreign, "of another cluster's server");
        }
        match action {
            Action::Revive(node) => {
                require(counted(node), "of data that belongs to no member");
                require(!self.quorum(state), "beside a quorum");
            }
            Action::Recover(_) => {
                require(self.backup, "of nothing");
                require(has_no_data, "beside data");
            }
            Action::SetAside(node) => {
                require(self.lost.contains(node), "without consent");
                let machine = &state.machines[node];
                let answers = self.runs(machine, state).is_some();
                require(!answers, "of a member that answers");
            }
            Action::Forget { node, .. } if self.plan.node(node).is_some() && counted(node) => {
                let mut others = state.machines.iter().filter(|(name, _)| *name != node);
                let whole = |(name, machine): (&NodeName, &Machine)| {
                    self.known(name)
                        .is_some_and(|node| restorable(machine, node))
                };
                require(others.any(whole), "of a node that cannot join again");
            }
            Action::Reset(node) | Action::Remove(node) | Action::Release(node) => {
                require(!counted(node), "removes data that counts");
                let last = data(node).is_some() && !self.quorum(state);
                require(!last, "removes data while etcd has no quorum");
                let machine = state.machines.get(node);
                let keys = self.known(node).is_some_and(|node| node.external_etcd)
                    && machine.is_some_and(has_keys)
                    && state.addons;
                require(
                    !keys || self.others_have_keys(state, node),
                    "removes the last copy of the cluster's keys",
                );
            }
            Action::Init(node) if self.planned(node).external_etcd => {
                require(self.quorum(state), "without etcd");
                let begun = state.machines[node].files.contains("admin.conf");
                require(
                    begun || !self.others_have_keys(state, node),
                    "begins a second cluster",
                );
            }
            Action::Init(node) | Action::FoundEtcd(node) if data(node).is_none() => {
                require(has_no_data, "begins a second cluster");
            }
            Action::InitTogether(node) => {
                require(data(node).is_none(), "beside its own data");
                require(
                    has_no_data || state.members.iter().any(|it| it.name == node.as_str()),
                    "begins a second cluster",
                );
            }
            Action::Authority(node) => {
                let external = self.planned(node).external_etcd;
                let other = state.machines.values().find(|machine| match external {
                    true => has_keys(machine),
                    false => machine.data.is_some(),
                });
                require(other.is_none(), "makes a second CA");
            }
            // The next `up` would treat the lab's own nodes as another cluster's.
            Action::Kubeconfig(node) if state.machines[node].foreign => {
                let external = self.planned(node).external_etcd;
                let own = match external {
                    true => self.others_have_keys(state, node),
                    false => state.machines.keys().any(counted),
                };
                require(!own, "leads to another cluster");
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
