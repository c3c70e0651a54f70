//! Load balancers: each knows the cluster's CA and the others before it is counted on.

use super::{Action, Facts, Next};

/// Who has the endpoint's address comes first, and alone: one of the others that it does not know yet would not hear it, and take the
/// address.
pub(super) fn balance(facts: &Facts<'_>, ca: &str, next: &mut Next) {
    // It comes from one of them.
    let mut control_plane = facts.wanted.control_plane();
    let has = |node| {
        facts
            .guest(node)
            .is_some_and(|guest| guest.ca.as_deref() == Some(ca))
    };
    if !control_plane.any(has) {
        return;
    }
    let (mut holder, mut others) = (None, Vec::new());
    for node in facts.nodes().filter(|node| node.balances()) {
        let action = Action::Balance(node.name.clone());
        match facts.guest(node) {
            Some(guest) if guest.balancing.as_deref() == Some(ca) => {}
            Some(guest) if guest.endpoint => holder = Some(action),
            _ => others.push(action),
        }
    }
    match holder {
        Some(holder) => next.actions.push(holder),
        None => next.actions.extend(others),
    }
}

#[cfg(test)]
mod tests {
    use crate::config::BalancerNodes;
    use crate::plan::Plan;
    use crate::reconcile::observe::state::ObservedState;
    use crate::reconcile::planner::fixture::{assert_snapshot, change, wished};
    use crate::reconcile::planner::{after_up, preview};

    /// Control-plane nodes that are the load balancers, and a worker.
    fn balancing(control_plane: u8) -> Plan {
        wished(|spec| {
            spec.load_balancer.on = BalancerNodes::ControlPlane;
            (spec.control_plane.count, spec.workers.count) = (control_plane, 1);
        })
    }

    #[test]
    fn control_plane_nodes_balance_before_the_first_init() {
        let rounds = preview(&balancing(3), None, &ObservedState::default());
        assert_snapshot("recipe_control_plane_balances", &rounds);
    }

    /// The only one has the address, and does not know those who come.
    #[test]
    fn who_has_the_address_knows_the_others_before_they_begin() {
        let (one, three) = (balancing(1), balancing(3));
        let mut world = after_up(&one);
        world.run = Default::default();
        // Its files are others by then.
        change(&mut world, "m1", |guest| guest.balancing = None);
        let rounds = preview(&three, Some(&one), &world).concat();
        let steps: Vec<_> = rounds.iter().map(ToString::to_string).collect();
        let balanced = steps.iter().filter(|step| step.starts_with("load"));
        let all = ["load balancer m1", "load balancer m2", "load balancer m3"];
        assert!(balanced.eq(&all), "{steps:?}");
        let apart = preview(&three, Some(&one), &world)
            .into_iter()
            .find(|round| round.iter().any(|action| action.name() == "load balancer"));
        assert_eq!(apart.map(|round| round.len()), Some(1));
    }
}
