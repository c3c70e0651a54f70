use regent_model::plan::Plan;

use crate::fixture::assert_contains;
use crate::observe::state::ObservedState;
use crate::observe::state::etcd::Database::{self, Damaged, Sound, Unchecked};
use crate::observe::state::etcd::MemberDisk;
use crate::planner::fixture::{
    actions, assert_refused, at_rest, blank, cluster, fail_to_start, name, no_answers, no_quorum,
    plan_with_etcd, planned,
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

/// After a power loss no member answers, and the wait has ended with these disks.
fn after_power_loss(plan: &Plan, databases: [Database; 3]) -> ObservedState {
    let mut observed = at_rest(plan);
    no_answers(&mut observed);
    observed.run.waited = true;
    for (node, database) in plan.etcd_nodes().zip(databases) {
        let crash = None;
        let disk = MemberDisk { database, crash };
        observed.etcd.disks.insert(node.name.clone(), disk);
    }
    observed
}

fn torn() -> Database {
    Damaged("panic: page 2 is torn".to_owned())
}

#[test]
fn the_sound_member_is_kept_and_the_damaged_ones_are_named() {
    for plan in [planned(3, 0), plan_with_etcd(3, 1, 0)] {
        let nodes: Vec<_> = plan.etcd_nodes().map(|node| node.name.clone()).collect();
        let [first, second, third] = &*nodes else {
            panic!("{nodes:?}")
        };
        let mut observed = after_power_loss(&plan, [torn(), torn(), Sound(9)]);
        let advice = format!(
            "the data on {third} (up to revision 9) with `regent restore --accept-data-loss {first},{second}`"
        );
        let message = assert_refused(&plan, &observed, &advice);
        for node in [first, second] {
            let finding = format!("{node}: its database is damaged (panic: page 2 is torn)");
            assert_contains(&message, &finding);
        }
        // Consent does not make a damaged database usable.
        observed.run.lost = [second.clone(), third.clone()].into();
        assert_refused(&plan, &observed, &advice);
        observed.run.lost = [first.clone(), second.clone()].into();
        let aside = [first, second].map(|node| format!("set aside {node}"));
        assert_eq!(actions(&plan, &observed), aside);
        // Their replacements have no member to wait for.
        let rounds = preview(&plan, None, &observed).concat();
        let is_etcds =
            |action: &&Action| matches!(action, Action::AwaitEtcd(_) | Action::Revive(_));
        assert_eq!(
            rounds.iter().find(is_etcds),
            Some(&Action::Revive(third.clone()))
        );
    }
}

/// A damaged write-ahead log keeps etcd from starting, but a restore reads only the database.
#[test]
fn the_newest_sound_database_is_advised_and_the_user_may_choose_another() {
    let plan = planned(3, 0);
    let crash = |observed: &mut ObservedState, node: &str| {
        let disk = observed.etcd.disks.get_mut(&name(node)).unwrap();
        disk.crash = Some("walpb: crc mismatch".to_owned());
    };
    let mut observed = after_power_loss(&plan, [Sound(9), Sound(9), Sound(8)]);
    crash(&mut observed, "m1");
    let message = assert_refused(&plan, &observed, "--accept-data-loss m1,m3");
    assert_contains(&message, "m1: etcd exits (walpb: crc mismatch)");
    crash(&mut observed, "m2");
    assert_refused(&plan, &observed, "--accept-data-loss m2,m3");
    observed.run.lost = ["m1", "m2"].map(name).into();
    assert_eq!(actions(&plan, &observed), ["set aside m1", "set aside m2"]);
}

#[test]
fn the_only_member_continues_from_its_database_if_its_log_is_damaged() {
    let plan = planned(1, 0);
    let mut observed = after_power_loss(&plan, [Sound(9), torn(), torn()]);
    observed.run.lost.insert(name("m1"));
    // It may only be slow.
    assert_refused(&plan, &observed, "none of its members answers");
    let disk = observed.etcd.disks.get_mut(&name("m1")).unwrap();
    disk.crash = Some("walpb: crc mismatch".to_owned());
    assert_eq!(actions(&plan, &observed), ["revive etcd m1"]);
    observed.run.lost.clear();
    assert_refused(&plan, &observed, "`regent restore --accept-data-loss m1`");
}

/// m1 was cut off from the others before they crashed.
#[test]
fn a_silent_member_with_newer_data_is_preferred_to_one_that_answers() {
    let (plan, mut observed) = cluster(3, 0);
    no_quorum(&mut observed);
    observed.run.waited = true;
    observed.etcd.statuses.retain(|node, _| *node == name("m1"));
    observed.etcd.disks = after_power_loss(&plan, [Sound(1), Sound(9), torn()])
        .etcd
        .disks;
    let advice = "the data on m2 (up to revision 9) with `regent restore --accept-data-loss m3`";
    assert_refused(&plan, &observed, advice);
}

#[test]
fn only_a_backup_helps_if_every_database_is_damaged() {
    let plan = planned(3, 0);
    let mut observed = after_power_loss(&plan, [torn(), torn(), torn()]);
    observed.run.lost = ["m2", "m3"].map(name).into();
    let advice = "`regent restore --from FILE --identity KEY --accept-data-loss m1,m2,m3`";
    assert_refused(&plan, &observed, advice);
    observed.run.backup = true;
    assert_refused(
        &plan,
        &observed,
        "name its nodes too: `--accept-data-loss m1`",
    );
    observed.run.lost.insert(name("m1"));
    assert_eq!(actions(&plan, &observed).len(), 3);

    let external = plan_with_etcd(3, 1, 0);
    let observed = after_power_loss(&external, [torn(), torn(), torn()]);
    assert_refused(&external, &observed, "restore etcd from its own snapshot");
}

#[test]
fn an_unchecked_database_is_neither_kept_nor_offered_for_giving_up() {
    let plan = planned(3, 0);
    let unchecked = Unchecked("no space left on device".to_owned());
    let mut observed = after_power_loss(&plan, [unchecked, Sound(9), torn()]);
    for backup in [true, false] {
        observed.run.backup = backup;
        let message = assert_refused(&plan, &observed, "m1: its database could not be checked");
        assert!(!message.contains("--accept-data-loss m"), "{message}");
    }
    observed.run.lost = ["m1", "m3"].map(name).into();
    assert_eq!(actions(&plan, &observed), ["set aside m1", "set aside m3"]);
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
