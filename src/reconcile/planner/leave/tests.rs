use super::*;
use crate::config::Endpoint;
use crate::plan::Plan;
use crate::reconcile::fingerprint;
use crate::reconcile::observe::state::{Api, Inside, ObservedState};
use crate::reconcile::planner::fixture::{
    blank, change, cluster, name, no_quorum, planned, wished,
};
use crate::reconcile::planner::{after_up, next, preview};

/// The way from a cluster of three control-plane nodes and two workers to one of two and one.
fn way(change: impl FnOnce(&mut ObservedState)) -> Vec<String> {
    let (recorded, mut world) = cluster(3, 2);
    world.checks.clear();
    change(&mut world);
    let wanted = planned(2, 1);
    let rounds = preview(&wanted, Some(&recorded), &world);
    let round = |actions: &Vec<Action>| {
        let words: Vec<_> = actions.iter().map(ToString::to_string).collect();
        words.join(", ")
    };
    rounds.iter().map(round).collect()
}

fn known<'a>(world: &'a mut ObservedState, node: &str) -> &'a mut NodeStatus {
    let Api::Answers(api) = &mut world.api else {
        panic!("no API")
    };
    let mut nodes = api.nodes.iter_mut();
    nodes.find(|known| known.name == node).unwrap()
}

/// Every node has its files.
fn configured(world: &mut ObservedState, wanted: &Plan) {
    for node in &wanted.nodes {
        let Some(Inside::Answers(guest)) = world.nodes.get_mut(&node.name) else {
            panic!("{}", node.name)
        };
        guest.configured = Some(fingerprint::of_node(node));
    }
}

#[test]
fn one_after_the_other_pods_first() {
    let all = [
        "configure lb1",
        "drain w2",
        "remove w2",
        "delete node w2",
        "drain m3",
        "forget member m3",
        "remove m3",
        "delete node m3",
        "configure m1, configure m2, configure w1",
        "settle",
    ];
    assert_eq!(way(|_| {}), all);
    // Who is off serves nobody, and its pods come back when its Node is gone.
    let without: Vec<_> = all
        .iter()
        .filter(|step| !step.starts_with("drain"))
        .collect();
    for still_ready in [false, true] {
        let off = way(|world| {
            for node in ["w2", "m3"] {
                known(world, node).ready = still_ready;
                world.domains.insert(name(node), DomainState::Off);
            }
        });
        assert_eq!(off.iter().collect::<Vec<_>>(), without);
    }
}

/// The load balancer sends nobody there before anything ends.
#[test]
fn out_of_the_load_balancer_first() {
    let (recorded, mut world) = cluster(3, 0);
    world.checks.clear();
    let wanted = planned(2, 0);
    configured(&mut world, &wanted);
    let Some(Inside::Answers(balancer)) = world.nodes.get_mut(&name("lb1")) else {
        panic!("lb1")
    };
    balancer.balancing = None;
    let said = next(&wanted, Some(&recorded), &world);
    assert_eq!(said.actions, [Action::Balance(name("lb1"))]);
}

/// The others' files, which stay as they are until all have left, name who comes, also where somebody cannot leave.
#[test]
fn who_comes_beside_one_that_cannot_go_is_known_to_all() {
    let (recorded, mut world) = cluster(3, 1);
    let wanted = planned(2, 2);
    world.run.given_up.insert(name("m3"));
    world.domains.insert(name("w2"), DomainState::Running);
    let new = Inside::Answers(Box::default());
    world.nodes.insert(name("w2"), new);
    for node in ["lb1", "w2"] {
        let files = wanted.node(&name(node));
        change(&mut world, node, |guest| guest.configure(files));
    }
    let actions = next(&wanted, Some(&recorded), &world).actions;
    let others = ["m1", "m2", "w1"];
    assert_eq!(actions, others.map(|node| Action::Configure(name(node))));
}

/// A worker that could not be told of the load balancer lost the API with the node whose address it knew.
#[test]
fn who_had_the_endpoint_stays_while_somebody_looks_there() {
    let recorded = wished(|spec| spec.control_plane.endpoint = Endpoint::None);
    let mut wanted = wished(|_| {});
    wanted.nodes.retain(|node| node.name != name("m1"));
    for failed in [None, Some("w1")] {
        let mut world = after_up(&recorded);
        world.run = Default::default();
        world.run.given_up.extend(failed.map(name));
        let way = preview(&wanted, Some(&recorded), &world).concat();
        assert!(way.contains(&Action::Endpoint), "{way:?}");
        let goes = way.contains(&Action::Remove(name("m1")));
        assert_eq!(goes, failed.is_none(), "{way:?}");
    }
}

/// Its name was everybody's for the endpoint, and went on leading there: whoever went by it would have lost the API.
#[test]
fn who_has_the_endpoint_s_name_stays() {
    let named = |endpoint| {
        let mut plan = wished(|spec| spec.control_plane.endpoint = endpoint);
        plan.network.endpoint_called = "api.example.org:6443".parse().ok();
        plan
    };
    let recorded = named(Endpoint::None);
    let mut wanted = named(Endpoint::LoadBalancer);
    wanted.nodes.retain(|node| node.name != name("m1"));
    for astray in [false, true] {
        let mut world = after_up(&recorded);
        world.run = Default::default();
        let place = [wanted.network.endpoint, recorded.network.endpoint][usize::from(astray)];
        let Some(Inside::Answers(guest)) = world.nodes.get_mut(&name("w1")) else {
            panic!("w1")
        };
        guest.place = Some(place);
        let way = preview(&wanted, Some(&recorded), &world).concat();
        let goes = way.contains(&Action::Remove(name("m1")));
        assert_eq!(goes, !astray, "{way:?}");
    }
}

/// What was begun is taken back when the file has the node again.
#[test]
fn a_node_that_was_to_go_stays() {
    let (plan, mut world) = cluster(3, 2);
    world.checks.clear();
    known(&mut world, "w2").leaving = Some(Leaving::Drained);
    let said = next(&plan, Some(&plan), &world);
    assert_eq!(said.actions, [Action::Stay(name("w2"))]);
}

/// A disk that is lost with the file's last control-plane nodes is brought back by those that were to go.
#[test]
fn the_last_copy_does_not_go() {
    let (recorded, mut world) = cluster(3, 0);
    let wanted = planned(1, 0);
    configured(&mut world, &wanted);
    blank(&mut world, "m1");
    let m1 = wanted.control_plane().next().unwrap();
    let peer = crate::clients::etcd::peer_url(m1.address);
    let members = world.etcd.members.as_mut().unwrap();
    members.retain(|member| member.peer != peer);
    let Api::Answers(api) = &mut world.api else {
        panic!("no API")
    };
    api.nodes.retain(|known| known.name != "m1");
    let unasked = ObservedState {
        // Nobody who stays has a certificate to ask it with, or those who go are off.
        etcd: Default::default(),
        ..world.clone()
    };
    for world in [&world, &unasked] {
        let said = next(&wanted, Some(&recorded), world);
        assert_eq!(said.actions, []);
        let refusal = said.refusals[0].to_string();
        assert!(
            refusal.contains("m2, m3, which the file has no more"),
            "{refusal}"
        );
    }
}

/// The arithmetic is etcd's: with a member that is silent, the quorum of who stays does not answer.
#[test]
fn a_quorum_is_not_given_away() {
    let arithmetic = "of the other 2 voting members 1 answer, and 2 must";
    // Before and after it was drained.
    for leaving in [None, Some(Leaving::Drained)] {
        let (recorded, mut world) = cluster(3, 0);
        world.checks.clear();
        world.run.waited = true;
        world.etcd.statuses.remove(&name("m1"));
        known(&mut world, "m3").leaving = leaving;
        let wanted = planned(2, 0);
        configured(&mut world, &wanted);
        let said = next(&wanted, Some(&recorded), &world);
        assert_eq!(said.actions, []);
        let refusal = said.refusals[0].to_string();
        assert!(
            refusal.starts_with("m3: ") && refusal.contains(arithmetic),
            "{refusal}"
        );
        // Who keeps it here can be given up.
        let way = "by `regent up --accept-data-loss m1`";
        assert!(refusal.contains(way), "{refusal}");
    }
}

/// Of five three are to stay, and the other two do not answer: nobody misses them.
#[test]
fn who_does_not_answer_goes_first() {
    let (recorded, mut world) = cluster(5, 0);
    world.checks.clear();
    for node in ["m3", "m4"] {
        world.etcd.statuses.remove(&name(node));
    }
    let wanted = planned(3, 0);
    configured(&mut world, &wanted);
    let said = next(&wanted, Some(&recorded), &world);
    assert_eq!(said.actions, [Action::Drain(name("m4"))]);
}

/// Without the member on it there is no quorum, whatever the file says: it starts, and goes afterwards.
#[test]
fn a_node_that_etcd_needs_starts_before_it_goes() {
    let (recorded, mut world) = cluster(2, 0);
    world.checks.clear();
    world.api = Api::Silent("no quorum".to_owned());
    world.etcd.quorum = false;
    world.etcd.statuses.remove(&name("m2"));
    world.domains.insert(name("m2"), DomainState::Off);
    let wanted = planned(1, 0);
    configured(&mut world, &wanted);
    let said = next(&wanted, Some(&recorded), &world);
    let start = Action::Start(name("m2"));
    assert!(said.actions.contains(&start), "{said:?}");
    // It does not, and is not tried for ever.
    world.run.given_up.insert(name("m2"));
    let said = next(&wanted, Some(&recorded), &world);
    assert!(!said.actions.contains(&start), "{said:?}");
}

/// An `up` to two control-plane nodes failed when the second had its vote, and was taken back; then the host lost power. Nobody started m2, and
/// nobody could give it up: it was in no plan. The second time m1 has booted too, and says nothing without a quorum.
#[test]
fn who_is_needed_and_in_no_plan_has_to_be_in_the_file() {
    let (_, mut world) = cluster(2, 0);
    let wanted = planned(1, 0);
    configured(&mut world, &wanted);
    world.checks.clear();
    no_quorum(&mut world);
    world.domains.insert(name("m2"), DomainState::Off);
    world.nodes.remove(&name("m2"));
    world.etcd.statuses.remove(&name("m2"));
    let booted = ObservedState {
        etcd: Default::default(),
        ..world.clone()
    };
    for mut world in [world, booted] {
        let said = next(&wanted, Some(&wanted), &world);
        let waits = matches!(&said.actions[..], [Action::AwaitEtcd(_)]);
        assert!(waits, "{said:?}");
        world.run.waited = true;
        let said = next(&wanted, Some(&wanted), &world);
        assert_eq!(said.actions, []);
        let told = said.refusals[0].to_string();
        let way = told.contains("m2") && told.contains("have them in the file");
        assert!(way && !told.contains("--accept-data-loss"), "{told}");
    }
}

/// The administrator's rights were deleted, so that no Node was seen: w2 went with its disk, and its pods had not left.
#[test]
fn nobody_goes_who_is_not_seen() {
    let (recorded, mut world) = cluster(1, 2);
    let wanted = planned(1, 1);
    configured(&mut world, &wanted);
    world.api = Api::Answers(Box::new(ApiObservation {
        unfounded: vec!["the administrator's rights".to_owned()],
        ..ApiObservation::default()
    }));
    let said = next(&wanted, Some(&recorded), &world);
    assert_eq!(said.actions, [Action::Init(name("m1"))]);
}
