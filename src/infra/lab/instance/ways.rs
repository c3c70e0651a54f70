//! Updates the SSH connection settings of servers. That is not a change to the cluster, so every recorded plan gets the
//! new settings at once, and a rollback keeps them.

use regent_model::config::MachineAddress;
use regent_model::plan::Plan;

use super::recorded::lock_record;
use super::{Lab, lock_or_borrow};
use crate::lab::{LabError, LabPaths, Record};

impl Record {
    /// The servers whose SSH connection settings differ in `plan`, each as `[recorded, planned]`.
    pub fn changed_ssh_settings<'a>(
        &'a self,
        plan: &'a Plan,
    ) -> impl Iterator<Item = [&'a MachineAddress; 2]> {
        plan.nodes.iter().filter_map(|node| {
            let (old, new) = (
                self.connection.machines.get(&node.name)?,
                node.machine.as_ref()?,
            );
            (new.address == old.address && new.login != old.login).then_some([old, new])
        })
    }

    /// Every plan in the record.
    pub(in crate::lab) fn plans_mut(&mut self) -> impl Iterator<Item = &mut Plan> {
        let operation = self.operation.as_mut();
        let begun = operation.map(|operation| [&mut operation.target, &mut operation.before]);
        begun
            .into_iter()
            .flatten()
            .chain([&mut self.plan])
            .flatten()
    }

    pub(in crate::lab) fn take_ways(&mut self, plan: &Plan) {
        let take = |old: &mut MachineAddress| {
            let mut planned = plan.nodes.iter().filter_map(|node| node.machine.as_ref());
            if let Some(new) = planned.find(|new| new.address == old.address) {
                old.clone_from(new);
            }
        };
        self.connection.machines.values_mut().for_each(take);
        let nodes = self.plans_mut().flat_map(|plan| &mut plan.nodes);
        nodes
            .filter_map(|node| node.machine.as_mut())
            .for_each(take);
    }
}

impl Lab {
    /// Records a plan's SSH connection settings without connecting, since the old ones may no longer work.
    ///
    /// # Errors
    /// When another process holds the lab, the lab is a copy, or its record cannot be read or written.
    pub fn take_ways(paths: &LabPaths, plan: &Plan) -> Result<(), LabError> {
        let _held = (lock_or_borrow(paths)?, lock_record(paths)?);
        if let Some(mut record) = Record::read(paths)? {
            record.refuse_copy(paths)?;
            record.take_ways(plan);
            record.write(paths)?;
        }
        Ok(())
    }

    /// Records the conversion that `up` begins, or that none is left.
    pub fn converts(
        paths: &LabPaths,
        conversion: Option<crate::lab::Conversion>,
    ) -> Result<(), LabError> {
        if Record::read(paths)?.is_none_or(|record| record.converting == conversion) {
            return Ok(());
        }
        let _held = (lock_or_borrow(paths)?, lock_record(paths)?);
        if let Some(mut record) = Record::read(paths)? {
            let ended = std::mem::replace(&mut record.converting, conversion);
            if let Some(ended) = ended.filter(|it| record.node(&it.from).is_none()) {
                record.labels_and_taints.remove(&ended.from);
            }
            record.write(paths)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use regent_model::fixture::planned;

    use super::super::enter::machines;
    use crate::lab::fixture::recorded;

    /// `regent rollback` must not return to an SSH port that is now closed.
    #[test]
    fn the_rollback_plan_gets_new_ssh_settings() {
        let at = |machine: &str| {
            planned(|spec| {
                spec.control_plane.machines = vec![machine.parse().unwrap()];
                (spec.control_plane.count, spec.workers.count) = (1, 0);
            })
        };
        let (old, new) = (at("192.0.2.11"), at("192.0.2.11:2222"));
        let mut record = recorded(Some(&old), Some(&old));
        record.operation.as_mut().unwrap().before = Some(old.clone());
        record.connection.machines = machines(None, &old).0;
        assert_eq!(record.changed_ssh_settings(&new).count(), 1);
        assert_eq!(
            record.changed_ssh_settings(&at("192.0.2.12:2222")).count(),
            0
        );
        record.take_ways(&new);
        assert_eq!(record.changed_ssh_settings(&new).count(), 0);
        assert_eq!(
            [record.plan.as_ref(), record.target(), record.before()],
            [Some(&new); 3]
        );
    }
}
