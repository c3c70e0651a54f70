use std::collections::BTreeMap;

use regent_model::config::MachineAddress;
use regent_model::fixture::planned;
use regent_testing::{TempDir, assert_contains, assert_fails};

use super::*;
use crate::lab::fixture::{kept, recorded, scratch};
use crate::lab::{ActiveFault, LockFile};
use crate::testing::image;

/// A child of the lock's holder is refused like any other process, unless the lab is lent.
#[test]
fn a_lab_is_lent_for_a_while() {
    let (_scratch, paths) = scratch();
    let plan = planned(|_| {});
    kept(&paths, &plan);
    let lab = Lab::hold(&paths).unwrap().unwrap();
    // Pretend that this process's parent holds the lock.
    let holder = format!(
        "process {} (test) since then",
        std::os::unix::process::parent_id()
    );
    fs::write(paths.lock(), holder).unwrap();
    let busy = |result: Result<Option<Lab>, LabError>| matches!(result, Err(LabError::Busy { .. }));
    assert!(busy(Lab::hold(&paths)));
    let lent = lab.lend().unwrap();
    let borrowed = Lab::hold(&paths).unwrap().unwrap();
    assert!(busy(Lab::hold(&paths)), "two at once");
    drop(borrowed);
    drop(lent);
    assert!(busy(Lab::hold(&paths)));
    // A borrower that outlives its lender keeps the lab. Afterwards the lab is no longer lent.
    let lent = lab.lend().unwrap();
    let borrowed = Lab::hold(&paths).unwrap().unwrap();
    drop(lent);
    drop(lab);
    assert_fails(Lab::hold(&paths), paths.lock_below().as_str());
    assert!(busy(lock(&paths).map(|_| None)), "taken down");
    drop(borrowed);
    drop(Lab::hold(&paths).unwrap());
    assert!(!paths.lock_below().exists());
}

/// The lender records faults while the borrower records a plan, and neither overwrites the other.
#[test]
fn a_lab_that_is_lent_has_one_record() {
    let (_scratch, paths) = scratch();
    let plan = planned(|_| {});
    kept(&paths, &plan);
    let lab = Lab::hold(&paths).unwrap().unwrap();
    let command = lab.reload().unwrap().unwrap();
    let m1: NodeName = "m1".parse().unwrap();
    lab.record_fault(ActiveFault::now(
        m1.clone(),
        "pause",
        "regent node resume m1",
    ))
    .unwrap();
    command.record_final_plan(&plan).unwrap();
    assert_eq!(command.record().faults.len(), 1);
    assert!(lab.forget_fault(&m1, None).unwrap());
    let record = Record::read(&paths).unwrap().unwrap();
    assert_eq!(
        (record.plan.as_ref(), record.faults.len()),
        (Some(&plan), 0)
    );
    // A reloaded lab shares the lock, even after the first is dropped.
    drop(lab);
    assert!(matches!(Lab::hold(&paths), Err(LabError::Busy { .. })));
    drop(command);
    Lab::hold(&paths).unwrap().unwrap();
}

#[test]
fn a_lab_with_nodes_never_gets_new_keys_or_a_new_record() {
    let (_scratch, paths) = scratch();
    // An `up` that was killed early can resume.
    check_complete(&paths, None, None).unwrap();
    private_directory(&paths.node(&"m1".parse().unwrap())).unwrap();
    let error = check_complete(&paths, None, None).unwrap_err();
    let message = error.to_string();
    assert_contains(&message, paths.record().as_str());
    let record = Record::new(&paths, Connection::new(Driver::Lxc)).unwrap();
    let error = check_complete(&paths, Some(&record), None).unwrap_err();
    let message = error.to_string();
    assert_contains(&message, paths.secrets().as_str());
}

/// The nodes may be on a remote host, with no trace in the lab's directory.
#[test]
fn what_is_lost_is_missed_without_a_node_in_sight() {
    let (_scratch, paths) = scratch();
    let missing = |record: Option<&Record>, secrets: Option<&Secrets>| {
        let checked = check_complete(&paths, record, secrets);
        match checked {
            Err(LabError::Incomplete { missing, .. }) => Some(missing),
            _ => None,
        }
    };
    let mut record = Record::new(&paths, Connection::new(Driver::Lxc)).unwrap();
    assert_eq!(
        missing(Some(&record), None),
        None,
        "an `up` that was killed early goes on"
    );
    record.image = Some(image("/store/root"));
    assert_eq!(missing(Some(&record), None), Some(paths.secrets()));
    let secrets = Secrets::ensure(&paths, [].into_iter()).unwrap();
    assert_eq!(missing(None, Some(&secrets)), Some(paths.record()));
    assert_eq!(missing(Some(&record), Some(&secrets)), None);
}

/// Secrets copied before w2 was added lack its key. A new key would lock regent out of w2.
#[test]
fn an_older_copy_gets_no_new_keys_for_nodes_that_there_are() {
    let (_scratch, paths) = scratch();
    let plan = planned(|_| {});
    let names = plan.nodes.iter().map(|node| &node.name);
    let older = names.filter(|name| name.as_str() != "w2");
    let secrets = Secrets::ensure(&paths, older).unwrap();
    let check = |record: &Record| enter::check_keys(&paths, Some(record), Some(&secrets));
    // A node that is still being added needs no key yet.
    check(&recorded(None, Some(&plan))).unwrap();
    let message = check(&recorded(Some(&plan), None)).unwrap_err().to_string();
    let named = message.contains(paths.secrets().as_str()) && message.contains("w2");
    assert!(named, "{message}");
}

/// Rolling back an interrupted scale-up keeps the new node's server on record, but not an adopted server.
#[test]
fn a_machine_is_known_until_its_node_has_gone() {
    let machines = |nodes: &[&str]| -> BTreeMap<NodeName, MachineAddress> {
        let machine = |name: &&str| (name.parse().unwrap(), "192.0.2.11".parse().unwrap());
        nodes.iter().map(machine).collect()
    };
    let before = Connection {
        machines: machines(&["m1", "w2", "server1"]),
        adopted: ["server1".parse().unwrap()].into(),
        ..Connection::new(Driver::Lxc)
    };
    let (now, _) = enter::add_reached_servers(&before, (machines(&["m1"]), Default::default()));
    assert_eq!(now, machines(&["m1", "w2"]));
}

/// After a child `up` adds control-plane nodes, the waiting parent must reach their etcd.
#[test]
fn new_nodes_are_forwarded_before_a_child_command_starts() {
    let (_scratch, paths) = scratch();
    let plan = planned(|spec| spec.control_plane.count = 1);
    let wanted = planned(|_| {});
    kept(&paths, &plan);
    let lab = Lab::hold(&paths).unwrap().unwrap();
    let is_new = |plan| lab.record_reachable(plan).unwrap();
    assert!(!is_new(&wanted), "this machine reaches them by itself");
    let now = remote::reachable([&plan]);
    lab.change(|record| record.connection.reachable = now)
        .unwrap();
    assert!(!is_new(&plan));
    assert!(is_new(&wanted));
    let again = lab.reload().unwrap().unwrap().record();
    let both = remote::reachable([&plan, &wanted]);
    assert_eq!(again.connection.reachable, both);
    assert!(!is_new(&wanted));
}

/// Two servers are permanently lost. One is replaced; the other's node still has to leave.
#[test]
fn lost_servers_are_forgotten() {
    let (_scratch, paths) = scratch();
    let mut plan = planned(|_| {});
    for node in &mut plan.nodes {
        node.machine = Some("192.0.2.11".parse().unwrap());
    }
    kept(&paths, &plan);
    let lab = Lab::hold(&paths).unwrap().unwrap();
    lab.record_final_plan(&plan).unwrap();
    let gone = ["m2", "w2"].map(|name| name.parse().unwrap()).into();
    let mut wanted = plan.clone();
    wanted.nodes.retain(|node| node.name.as_str() != "w2");
    lab.forget_servers(&gone, &wanted).unwrap();
    let record = lab.record();
    let machine = |name: &str| {
        let node = record.plan.as_ref()?.node(&name.parse().unwrap())?;
        Some(node.machine.is_some())
    };
    assert_eq!(
        ["m1", "m2", "w2"].map(machine),
        [Some(true), None, Some(false)]
    );
    let machines = &record.connection.machines;
    assert_eq!(machines.len(), plan.nodes.len() - 2);
}

/// A fault left on record for a removed node would block `verify`.
#[test]
fn a_fault_is_forgotten_with_its_node() {
    let (_scratch, paths) = scratch();
    let mut plan = planned(|_| {});
    kept(&paths, &plan);
    let lab = Lab::hold(&paths).unwrap().unwrap();
    for node in ["m1", "w2"] {
        let fault = ActiveFault::now(node.parse().unwrap(), "pause", "regent node resume");
        lab.record_fault(fault).unwrap();
    }
    plan.nodes.retain(|node| node.name.as_str() != "w2");
    lab.record_final_plan(&plan).unwrap();
    let left = lab.record().faults;
    assert_eq!((left.len(), left[0].node.as_str()), (1, "m1"));
}

/// Existing nodes keep their old image, so it stays on record.
#[test]
fn a_cluster_of_another_version_knows_what_its_nodes_booted() {
    let (_scratch, paths) = scratch();
    let plan = planned(|_| {});
    kept(&paths, &plan);
    let lab = Lab::hold(&paths).unwrap().unwrap();
    let lock_file = LockFile::current().unwrap();
    lab.record_initial_image(&image("/store/old"), Some(&lock_file))
        .unwrap();
    lab.change(|record| record.regent = "0.0.1".to_owned())
        .unwrap();
    lab.record_final_plan(&plan).unwrap();
    assert_eq!(lab.record().regent, "0.0.1", "whose image it is");
    let version = "1.36".parse().unwrap();
    lab.record_upgrade(version, &image("/store/new"), &lock_file)
        .unwrap();
    let record = Record::read(&paths).unwrap().unwrap();
    assert_eq!(record.regent, env!("CARGO_PKG_VERSION"));
    assert_eq!(record.plan.as_ref().unwrap().kubernetes, version);
    assert!(record.is_upgraded_by(&plan));
    let roots: Vec<_> = record.images().map(|image| image.root.as_str()).collect();
    assert_eq!(roots, ["/store/old", "/store/new"]);
}

#[test]
fn only_the_lock_s_holder_changes_a_lab() {
    let (_scratch, paths) = scratch();
    assert!(Lab::hold(&paths).unwrap().is_none());
    kept(&paths, &planned(|_| {}));
    let m1: NodeName = "m1".parse().unwrap();
    let fault = || ActiveFault::now(m1.clone(), "pause", "regent node resume m1");

    let looking = Lab::find(&paths).unwrap().unwrap();
    let error = looking.record_fault(fault()).unwrap_err();
    assert!(matches!(error, LabError::NotHeld { .. }));

    let holding = Lab::hold(&paths).unwrap().unwrap();
    let error = Lab::hold(&paths).unwrap_err().to_string();
    let id = std::process::id();
    assert_contains(&error, &format!("process {id} ("));
    assert_contains(&error, ") since ");
    Lab::find(&paths).unwrap().unwrap();

    holding.record_fault(fault()).unwrap();
    holding.record_fault(fault()).unwrap();
    assert_eq!(Record::read(&paths).unwrap().unwrap().faults.len(), 1);
    holding.forget_fault(&m1, Some("kill")).unwrap();
    assert_eq!(Record::read(&paths).unwrap().unwrap().faults.len(), 1);
    holding.forget_fault(&m1, None).unwrap();
    assert_eq!(Record::read(&paths).unwrap().unwrap().faults.len(), 0);
    drop(holding);
    Lab::hold(&paths).unwrap().unwrap();
}

/// Each `down` removes the directory of all labs if it is empty.
#[test]
fn commands_on_different_labs_do_not_fail_on_each_other_s_cleanup() {
    let state = &TempDir::new();
    std::thread::scope(|scope| {
        for cluster in ["one", "two"] {
            let paths = LabPaths::new(state, &cluster.parse().unwrap());
            scope.spawn(move || {
                for _ in 0..2000 {
                    super::unlock(&paths, super::lock(&paths).unwrap()).unwrap();
                }
            });
        }
    });
}
