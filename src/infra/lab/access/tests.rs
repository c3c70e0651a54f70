use regent_model::config::{PortMapping, PortTarget};
use regent_model::fixture::planned;

use super::*;
use crate::lab::fixture::scratch;
use crate::lab::instance::private_directory;

#[test]
fn a_port_in_use_is_refused_before_a_lab_exists() {
    let (_state, paths) = scratch();
    let other = TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = other.local_addr().unwrap();
    let plan = planned(|spec| {
        spec.ports = vec![PortMapping {
            host_port: taken.port(),
            address: taken.ip(),
            target: PortTarget::Node { node_port: 30080 },
        }];
    });
    let refused = check(&paths, &plan, &Events::none());
    assert!(
        matches!(refused, Err(LabError::Access(AccessError::Listen { address, .. })) if address == taken)
    );
}

#[test]
fn the_api_port_is_chosen_once_and_avoids_stopped_labs() {
    let (_state, paths) = scratch();
    let mut plan = planned(|spec| spec.kubeconfig.context = true);
    let port = |state: &State, plan: &Plan| state.api_port(&paths, plan).unwrap().unwrap();
    let first = port(&State::default(), &plan);
    assert!((20000..30000).contains(&first));

    let stopped = LabPaths::new(&paths.state(), &"stopped".parse().unwrap());
    private_directory(stopped.root()).unwrap();
    let recorded = State {
        port: Some(first),
        ..State::default()
    };
    recorded.write(&stopped).unwrap();
    assert_ne!(port(&State::default(), &plan), first);
    assert_eq!(port(&recorded, &plan), first);

    plan.access.kubeconfig.port = Some(16443);
    assert_eq!(port(&recorded, &plan), 16443);
}
