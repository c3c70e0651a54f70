//! What is lost for good, and how a cluster goes on without it.

use super::*;

fn has_data(model: &Model, node: &str) -> bool {
    let state = model.state.borrow();
    state.machines[&node.parse().unwrap()].data.is_some()
}

/// With too few members left, nothing is done until the user gives the others up; then what is left is the cluster, wherever that
/// is interrupted. Disks may be lost, and nodes that never answer again.
#[test]
fn what_is_left_of_a_lost_quorum_goes_on_by_consent() {
    let lost = ["m2", "m3"].map(|node| node.parse().unwrap());
    for mute in [[false, false], [true, true], [false, true]] {
        let broken = running(&with_images(3, 1));
        for (node, mute) in lost.iter().zip(mute) {
            match mute {
                true => broken.mute(node),
                false => broken.lose_disk(node),
            }
        }
        let refused = broken.clone();
        let told = up(&refused).unwrap_err().to_string();
        let way = "`regent restore --accept-data-loss m2,m3` goes on with what m1 has";
        assert!(told.contains(way), "{told}\n{}", refused.trace());
        let mut half = broken.clone();
        half.lost = lost[..1].iter().cloned().collect();
        let told = up(&half).unwrap_err().to_string();
        assert!(told.contains(way), "{told}\n{}", half.trace());

        assert_killed_anywhere(&Model {
            lost: lost.iter().cloned().collect(),
            ..broken
        });
    }
}

/// A member that never answers again keeps another from going, until the user gives it up: then a new one comes in its place, and the
/// other goes, wherever that is interrupted.
#[test]
fn who_never_answers_is_given_up_by_consent_beside_a_quorum() {
    let m2: NodeName = "m2".parse().unwrap();
    let stuck = shrinking((3, 1), (2, 1));
    stuck.mute(&m2);
    let refused = stuck.clone();
    let told = up(&refused).unwrap_err().to_string();
    let arithmetic = "of the other 2 voting members 1 answer, and 2 must";
    let way = "`regent up --accept-data-loss m2`";
    assert!(
        told.contains(arithmetic) && told.contains(way),
        "{told}\n{}",
        refused.trace()
    );
    assert_killed_anywhere(&Model {
        lost: [m2.clone()].into(),
        ..stuck
    });
}

/// Nobody has the data any more: nothing is begun anew beside what remembers the cluster, and a backup brings it back, wherever that
/// is interrupted; also where somebody has data that nobody can read, or never answers, once that is given up.
#[test]
fn a_backup_brings_back_what_nobody_has() {
    let all = ["m1", "m2", "m3"].map(|node| node.parse().unwrap());
    for mute in [None, Some(&all[0]), Some(&all[2])] {
        let broken = running(&with_images(3, 1));
        for node in &all {
            match Some(node) == mute {
                true => broken.mute(node),
                false => broken.lose_disk(node),
            }
        }
        let told = up(&broken.clone()).unwrap_err().to_string();
        let way = "regent restore --from FILE";
        assert!(mute.is_some() || told.contains(way), "{told}");
        assert_killed_anywhere(&Model {
            backup: true,
            lost: mute.into_iter().cloned().collect(),
            ..broken
        });
    }
}

/// Every machine is lost, and the lab with them: the first cluster there is the backup's.
#[test]
fn a_backup_founds_a_cluster() {
    assert_killed_anywhere(&Model {
        backup: true,
        ..Model::new(&with_images(3, 1))
    });
}

/// Its etcd starts without data and founds no other cluster, however often `up` is tried: who else has the data keeps it. Of three the
/// others do without it.
#[test]
fn a_first_member_without_its_data_takes_nobodys_place() {
    for damage in [Damage::LoseData, Damage::BeginAnew] {
        for (count, dead) in [(1, None), (2, None), (3, Some("m3"))] {
            // That one has nothing to compare with.
            if (damage, count) == (Damage::BeginAnew, 1) {
                continue;
            }
            let model = running(&with_images(count, 1));
            if let Some(dead) = dead {
                model.mute(&dead.parse().unwrap());
            }
            model.harm(damage, "m1");
            for _ in 0..3 {
                let told = up(&model);
                assert!(told.is_err(), "{damage:?} of {count}\n{}", model.trace());
            }
            assert!(count == 1 || has_data(&model, "m2"));
        }
        let model = running(&with_images(3, 1));
        model.harm(damage, "m1");
        assert_killed_anywhere(&model);
        // What m2 has goes on by consent.
        let mut model = running(&with_images(2, 1));
        model.harm(damage, "m1");
        model.lost = ["m1".parse().unwrap()].into();
        assert_killed_anywhere(&model);
    }
}

/// Whoever begins another cluster on a control-plane node loses that one, and nobody else is touched.
#[test]
fn a_node_begun_anew_by_hand_joins_again_alone() {
    for (etcd, node) in [(0, "m1"), (0, "m2"), (3, "m1")] {
        let model = running(&sized((etcd, 3, 2, OWN)));
        model.harm(Damage::Refound, node);
        assert_killed_anywhere(&model);
        up(&model).unwrap();
        let trace = model.trace();
        let (_, after) = trace.split_once("Refound").unwrap();
        let resets: Vec<_> = after
            .lines()
            .filter(|line| line.contains("reset"))
            .collect();
        assert!(resets.len() == 1 && resets[0].contains(node), "{after}");
    }
}

/// Who has the CA's key elsewhere, and on no node, loses no member: none could join again.
#[test]
fn keys_that_nobody_has_cost_no_data() {
    for etcd in [0, 3] {
        let model = running(&sized((etcd, 3, 1, OWN)));
        let members = model.plan.etcd_nodes().map(|node| node.name.clone());
        let members: Vec<_> = members.collect();
        for node in &members {
            model.harm(Damage::RemoveKey, node.as_str());
        }
        let told = up(&model).unwrap_err().to_string();
        assert!(
            told.contains("put the keys back"),
            "{told}\n{}",
            model.trace()
        );
        assert_eq!(model.state.borrow().members.len(), members.len());
    }
}

/// The only one that is to stay was begun anew by hand, and nothing here remembers the cluster that the others are.
#[test]
fn nobody_goes_for_the_sake_of_another_cluster() {
    let model = shrinking((3, 1), (1, 1));
    model.harm(Damage::Refound, "m1");
    model.harm(Damage::LoseKubeconfig, "m1");
    model.harm(Damage::Cut, "lb1");
    let told = up_again(&model);
    assert!(
        matches!(told, Err(ReconcileError::Refused(_))),
        "{told:?}\n{}",
        model.trace()
    );
    assert!(has_data(&model, "m2") && has_data(&model, "m3"));
}
