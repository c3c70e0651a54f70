//! The rule for load balancers: each must know the cluster's CA and its peers before it is used.

use super::{Action, Facts, Next};

/// Configures the load balancers. The one that holds the endpoint's address goes first, alone: a peer that it does not
/// know yet would get no VRRP messages from it, and would take the address too.
pub(super) fn balance(facts: &Facts<'_>, ca: &str, next: &mut Next) {
    // The CA is copied from a control-plane node.
    let mut control_plane = facts.wanted.control_plane();
    let has = |node| facts.shows(node, |guest| guest.ca.as_deref() == Some(ca));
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
    use regent_model::config::BalancerNodes;
    use regent_model::plan::Plan;

    use crate::observe::state::ObservedState;
    use crate::planner::fixture::{assert_snapshot, at_rest, change, plan_with};
    use crate::planner::preview;

    /// A plan with load balancers on the control-plane nodes, and one worker.
    fn balancing(control_plane: u8) -> Plan {
        plan_with(|spec| {
            spec.load_balancer.on = BalancerNodes::ControlPlane;
            (spec.control_plane.count, spec.workers.count) = (control_plane, 1);
        })
    }

    #[test]
    fn control_plane_nodes_balance_before_the_first_init() {
        let rounds = preview(&balancing(3), None, &ObservedState::default());
        assert_snapshot("recipe_control_plane_balances", &rounds);
    }

    /// The only existing node holds the address, and does not know the new nodes yet.
    #[test]
    fn the_address_holder_learns_its_peers_first() {
        let (one, three) = (balancing(1), balancing(3));
        let mut observed = at_rest(&one);
        // Its planned files have changed by then.
        change(&mut observed, "m1", |guest| guest.balancing = None);
        let rounds = preview(&three, Some(&one), &observed).concat();
        let steps: Vec<_> = rounds.iter().map(ToString::to_string).collect();
        let balanced = steps.iter().filter(|step| step.starts_with("load"));
        let all = ["load balancer m1", "load balancer m2", "load balancer m3"];
        assert!(balanced.eq(&all), "{steps:?}");
        let apart = preview(&three, Some(&one), &observed)
            .into_iter()
            .find(|round| round.iter().any(|action| action.name() == "load balancer"));
        assert_eq!(apart.map(|round| round.len()), Some(1));
    }
}
