use crate::fixture::assert_contains;
use crate::planner::fixture::{
    actions, assert_refused, blank, cluster, fail_to_start, name, no_answers, no_quorum,
};
use crate::planner::{Action, preview};

/// Three of five members are lost. One survivor reports its progress late, or its node does not answer at all.
#[test]
fn recovery_waits_for_a_member_that_may_have_newer_data() {
    let (plan, mut observed) = cluster(5, 0);
    for node in ["m3", "m4", "m5"] {
        blank(&mut observed, node);
        observed.run.lost.insert(name(node));
    }
    no_quorum(&mut observed);
    assert_eq!(actions(&plan, &observed), ["revive etcd m1"]);
    for dark in [false, true] {
        let mut observed = observed.clone();
        observed.etcd.statuses.remove(&name("m2"));
        if dark {
            fail_to_start(&mut observed, "m2");
        }
        assert_eq!(actions(&plan, &observed), ["await etcd"]);
        observed.run.waited = true;
        assert_refused(&plan, &observed, "--accept-data-loss m2");
        // It could come back with its data.
        observed.run.lost.insert(name("m2"));
        assert_eq!(actions(&plan, &observed), ["set aside m2"]);
        observed.run.set_aside.insert(name("m2"));
        assert_eq!(actions(&plan, &observed), ["revive etcd m1"]);
    }
}

/// The others lost their disks, and the survivor has rebooted. Its etcd serves no client without a quorum, so no member
/// ever answers. Recovery must still be possible.
#[test]
fn the_survivor_recovers_although_no_member_answers() {
    let (plan, mut observed) = cluster(3, 0);
    for node in ["m2", "m3"] {
        blank(&mut observed, node);
    }
    no_answers(&mut observed);
    assert_eq!(actions(&plan, &observed), ["await etcd"]);
    observed.run.waited = true;
    let hint = "continue from the data on m1 with `regent restore --accept-data-loss m2,m3`";
    assert_refused(&plan, &observed, hint);
    observed.run.lost = ["m2", "m3"].map(name).into();
    assert_eq!(actions(&plan, &observed), ["revive etcd m1"]);
    // The preview of `restore --dry-run` starts before the wait.
    observed.run.waited = false;
    let foreseen = preview(&plan, None, &observed).concat();
    let revive = Action::Revive(name("m1"));
    assert!(foreseen.contains(&revive), "{foreseen:?}");
    // An unreachable node could come back with its data.
    observed.run.waited = true;
    fail_to_start(&mut observed, "m2");
    assert_eq!(actions(&plan, &observed), ["set aside m2"]);
}

/// Two nodes have data, and neither reports how much.
#[test]
fn the_user_chooses_between_two_silent_survivors() {
    let (plan, mut observed) = cluster(3, 0);
    blank(&mut observed, "m3");
    no_answers(&mut observed);
    observed.run.waited = true;
    observed.run.lost.insert(name("m3"));
    let message = assert_refused(&plan, &observed, "to compare the data on m1, m2");
    assert_contains(&message, "--accept-data-loss m2,m3");
    observed.run.lost.insert(name("m1"));
    assert_eq!(actions(&plan, &observed), ["set aside m1"]);
}

/// A firewall lets regent reach the API but not etcd. The healthy members must not be offered for giving up.
#[test]
fn no_member_is_given_up_while_the_api_answers() {
    let (plan, mut observed) = cluster(3, 0);
    observed.etcd = Default::default();
    observed.run.waited = true;
    let message = assert_refused(&plan, &observed, "open port 2379");
    assert!(!message.contains("--accept-data-loss"), "{message:?}");
}

/// The plan has one member, and no longer lists the one whose server is lost.
#[test]
fn the_only_planned_member_recovers_alone() {
    let (plan, mut observed) = cluster(1, 0);
    no_answers(&mut observed);
    observed.run.waited = true;
    observed.run.lost.insert(name("m2"));
    assert_eq!(actions(&plan, &observed), ["revive etcd m1"]);
}
