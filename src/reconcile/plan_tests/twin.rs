//! A twin accepts the changes that its cluster accepts.

use regent_model::config::{BalancerNodes, Endpoint};
use regent_model::fixture::{adopted, planned};
use regent_model::plan::Plan;
use regent_model::plan::derive::twin;

/// Every change that `up` can apply to a cluster also applies to its twin.
#[test]
fn twin_accepts_the_same_changes() {
    let now = planned(adopted);
    let wanted = planned(|spec| {
        adopted(spec);
        spec.control_plane.endpoint = Endpoint::LoadBalancer;
        spec.control_plane.count = 3;
        spec.control_plane.machines = ["192.0.2.12", "192.0.2.13"]
            .map(|address| address.parse().unwrap())
            .into();
        spec.load_balancer.on = BalancerNodes::ControlPlane;
        spec.load_balancer.address = Some("192.0.2.10".parse().unwrap());
    });
    let refused = |now: &Plan, wanted: &Plan| {
        let record = regent_infra::lab::fixture::recorded(Some(now), None);
        crate::unreachable(&record, wanted)
    };
    assert_eq!(refused(&now, &wanted), []);
    assert_eq!(refused(&twin(&now).unwrap(), &twin(&wanted).unwrap()), []);
}
