use crate::reconcile::planner::fixture::{
    actions, blank, cluster, name, no_quorum, refusals, silence,
};
use crate::reconcile::planner::{Action, preview};

/// Of five members three are lost, and one of the others says late how much it has, or its node nothing at all.
#[test]
fn nobody_is_gone_on_without_who_may_have_more() {
    let (plan, mut world) = cluster(5, 0);
    for node in ["m3", "m4", "m5"] {
        blank(&mut world, node);
        world.run.lost.insert(name(node));
    }
    no_quorum(&mut world);
    assert_eq!(actions(&plan, &world), ["revive etcd m1"]);
    for dark in [false, true] {
        let mut world = world.clone();
        world.etcd.statuses.remove(&name("m2"));
        if dark {
            silence(&mut world, "m2");
            world.run.given_up.insert(name("m2"));
        }
        assert_eq!(actions(&plan, &world), ["await etcd"]);
        world.run.waited = true;
        let told = refusals(&plan, &world);
        assert!(told[0].contains("--accept-data-loss m2"), "{told:?}");
        // It would come back with what it has.
        world.run.lost.insert(name("m2"));
        assert_eq!(actions(&plan, &world), ["set aside m2"]);
        world.run.set_aside.insert(name("m2"));
        assert_eq!(actions(&plan, &world), ["revive etcd m1"]);
    }
}

/// The others have lost their disks, and the node of the last one has booted since: its etcd serves nobody without a quorum, so that no member ever
/// says anything. There was no way on.
#[test]
fn the_last_one_goes_on_though_nobody_answers() {
    let (plan, mut world) = cluster(3, 0);
    for node in ["m2", "m3"] {
        blank(&mut world, node);
    }
    world.etcd = Default::default();
    no_quorum(&mut world);
    assert_eq!(actions(&plan, &world), ["await etcd"]);
    world.run.waited = true;
    let told = refusals(&plan, &world);
    let way = "`regent restore --accept-data-loss m2,m3` goes on with what m1 has";
    assert!(told[0].contains(way), "{told:?}");
    world.run.lost = ["m2", "m3"].map(name).into();
    assert_eq!(actions(&plan, &world), ["revive etcd m1"]);
    // As `restore --dry-run` foresees it.
    world.run.waited = false;
    let foreseen = preview(&plan, None, &world).concat();
    let revive = Action::Revive(name("m1"));
    assert!(foreseen.contains(&revive), "{foreseen:?}");
    // One that never answers again could come back with what it has.
    world.run.waited = true;
    silence(&mut world, "m2");
    world.run.given_up.insert(name("m2"));
    assert_eq!(actions(&plan, &world), ["set aside m2"]);
}

/// Two have data, and neither says how much.
#[test]
fn who_goes_on_of_two_that_do_not_answer_is_the_user_s_choice() {
    let (plan, mut world) = cluster(3, 0);
    blank(&mut world, "m3");
    world.etcd = Default::default();
    no_quorum(&mut world);
    world.run.waited = true;
    world.run.lost.insert(name("m3"));
    let told = refusals(&plan, &world);
    assert!(told[0].contains("how much m1, m2 have"), "{told:?}");
    assert!(told[0].contains("--accept-data-loss m2,m3"), "{told:?}");
    world.run.lost.insert(name("m1"));
    assert_eq!(actions(&plan, &world), ["set aside m1"]);
}

/// Somebody's firewall lets regent to the API and not to etcd: the others were to be given up, though all were well.
#[test]
fn nobody_is_given_up_while_the_api_answers() {
    let (plan, mut world) = cluster(3, 0);
    world.etcd = Default::default();
    world.run.waited = true;
    let told = refusals(&plan, &world);
    assert!(told[0].contains("have port 2379"), "{told:?}");
    assert!(!told[0].contains("--accept-data-loss"), "{told:?}");
}

/// The file has one member, and no more the one whose server is gone.
#[test]
fn the_last_one_goes_on_alone() {
    let (plan, mut world) = cluster(1, 0);
    world.etcd = Default::default();
    no_quorum(&mut world);
    world.run.waited = true;
    world.run.lost.insert(name("m2"));
    assert_eq!(actions(&plan, &world), ["revive etcd m1"]);
}
