//! Permanent losses, and how a cluster recovers from them.

use super::*;

fn has_data(model: &Model, node: &str) -> bool {
    let state = model.state.borrow();
    state.machines[&node.parse().unwrap()].data.is_some()
}

#[track_caller]
fn assert_up_fails(model: &Model, parts: &[&str]) {
    let error = up(model).unwrap_err().to_string();
    let has_all = parts.iter().all(|part| error.contains(part));
    assert!(has_all, "{error}\n{}", model.trace());
}

/// With too few members left, nothing happens until the user gives up the others. Then the survivor becomes the
/// cluster, wherever that is interrupted. The lost nodes have lost their disks, or never answer again.
#[test]
fn a_lost_quorum_is_recovered_with_consent() {
    let lost = ["m2", "m3"].map(|node| node.parse().unwrap());
    for mute in [[false, false], [true, true], [false, true]] {
        let broken = running(&with_images(3, 1));
        for (node, mute) in lost.iter().zip(mute) {
            match mute {
                true => broken.mute(node),
                false => broken.lose_disk(node),
            }
        }
        let hint = "continue from the data on m1 (up to revision 9) with `regent restore --accept-data-loss m2,m3`";
        assert_up_fails(&broken.clone(), &[hint]);
        let mut half = broken.clone();
        half.lost = lost[..1].iter().cloned().collect();
        assert_up_fails(&half, &[hint]);

        assert_killed_anywhere(&Model {
            lost: lost.iter().cloned().collect(),
            ..broken
        });
    }
}

/// A permanently silent member blocks another's removal until the user gives it up. Then it is replaced and the other
/// leaves, wherever that is interrupted.
#[test]
fn a_silent_member_is_replaced_with_consent() {
    let m2: NodeName = "m2".parse().unwrap();
    let stuck = shrinking((3, 1), (2, 1));
    stuck.mute(&m2);
    let arithmetic = "only 1 of the other 2 voting members answer, and 2 are needed";
    let hint = "`regent up --accept-data-loss m2`";
    assert_up_fails(&stuck.clone(), &[arithmetic, hint]);
    assert_killed_anywhere(&Model {
        lost: [m2.clone()].into(),
        ..stuck
    });
}

/// No node has the data. No new cluster is created, and a backup restores the old one, wherever that is interrupted. A
/// node that has unreadable data or never answers must be given up first.
#[test]
fn a_backup_restores_a_cluster_without_data() {
    let all = ["m1", "m2", "m3"].map(|node| node.parse().unwrap());
    for mute in [None, Some(&all[0]), Some(&all[2])] {
        let broken = running(&with_images(3, 1));
        for node in &all {
            match Some(node) == mute {
                true => broken.mute(node),
                false => broken.lose_disk(node),
            }
        }
        let result = up(&broken.clone()).unwrap_err().to_string();
        let hint = "regent restore --from FILE";
        assert!(mute.is_some() || result.contains(hint), "{result}");
        assert_killed_anywhere(&Model {
            backup: true,
            lost: mute.into_iter().cloned().collect(),
            ..broken
        });
    }
}

/// Every machine is lost, and the lab too. The new lab starts from the backup.
#[test]
fn a_new_lab_starts_from_a_backup() {
    assert_killed_anywhere(&Model {
        backup: true,
        ..Model::new(&with_images(3, 1))
    });
}

/// m1's etcd starts without data. However often `up` runs, it does not replace the cluster, and the other nodes keep
/// their data. With three members, the others continue without it.
#[test]
fn a_first_member_without_data_does_not_replace_the_cluster() {
    for damage in [Damage::LoseData, Damage::Rebootstrap] {
        for (count, dead) in [(1, None), (2, None), (3, Some("m3"))] {
            // A single member has no peer to compare with.
            if (damage, count) == (Damage::Rebootstrap, 1) {
                continue;
            }
            let model = running(&with_images(count, 1));
            if let Some(dead) = dead {
                model.mute(&dead.parse().unwrap());
            }
            model.damage_node(damage, "m1");
            for _ in 0..3 {
                let result = up(&model);
                assert!(result.is_err(), "{damage:?} of {count}\n{}", model.trace());
            }
            assert!(count == 1 || has_data(&model, "m2"));
        }
        let model = running(&with_images(3, 1));
        model.damage_node(damage, "m1");
        assert_killed_anywhere(&model);
        // With consent, the cluster continues from m2's data.
        let mut model = running(&with_images(2, 1));
        model.damage_node(damage, "m1");
        model.lost = ["m1".parse().unwrap()].into();
        assert_killed_anywhere(&model);
    }
}

/// A cluster that was initialised by hand on a control-plane node is removed. No other node is touched.
#[test]
fn only_a_node_initialised_by_hand_is_reset() {
    for (etcd, node) in [(0, "m1"), (0, "m2"), (3, "m1")] {
        let model = running(&sized((etcd, 3, 2, OWN)));
        model.damage_node(Damage::Refound, node);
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

/// If the CA key is kept off all nodes, no member is removed, because none could join again.
#[test]
fn missing_ca_keys_cost_no_data() {
    for etcd in [0, 3] {
        let model = running(&sized((etcd, 3, 1, OWN)));
        let members = model.plan.etcd_nodes().map(|node| node.name.clone());
        let members: Vec<_> = members.collect();
        for node in &members {
            model.damage_node(Damage::RemoveKey, node.as_str());
        }
        assert_up_fails(&model, &["put the keys back"]);
        assert_eq!(model.state.borrow().members.len(), members.len());
    }
}

/// The only remaining node was initialised by hand, and the lab has no kubeconfig of the others' cluster.
#[test]
fn no_node_is_removed_in_favour_of_another_cluster() {
    let model = shrinking((3, 1), (1, 1));
    model.damage_node(Damage::Refound, "m1");
    model.damage_node(Damage::LoseKubeconfig, "m1");
    model.damage_node(Damage::Cut, "lb1");
    let result = up_again(&model);
    assert!(
        matches!(result, Err(ReconcileError::Refused(_))),
        "{result:?}\n{}",
        model.trace()
    );
    assert!(has_data(&model, "m2") && has_data(&model, "m3"));
}
