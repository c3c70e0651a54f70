//! Removes a lab, whatever state it is in.

use regent_model::event::{Events, chain};
use regent_model::file;
use regent_model::name::{LabId, NodeName};

use super::host::Host;
use super::instance::private_directory;
use super::lock::Lock;
use super::own::{refuse_copy, refuse_foreign};
use super::place::log_in;
use super::record::{Connection, Record};
use super::{LabError, LabPaths, holder};
use crate::host::process::ProcessId;
use crate::host::user::User;
use crate::host::{cgroup, mounts};
use crate::provider;

/// Removes everything of the lab except its lock, which the caller holds. Each part is found by name or mark, so the
/// lab's history does not matter. The directory and then the registration go last, so that an interrupted `down` can be
/// repeated.
pub(super) fn down(
    paths: &LabPaths,
    _: &Lock,
    host: &Host,
    lost: &[NodeName],
    events: &Events,
) -> Result<(), LabError> {
    let failed = |doing| LabError::io(doing, paths.root());

    let gone = !paths.root().exists();
    if paths.root().is_symlink() {
        // The link's target is removed too.
        refuse_foreign(paths)?;
    }
    let known = known(paths, host, events)?;
    let recorded = known.as_ref().and_then(|(_, connection)| connection.holder);
    if let Some(known) = known {
        refuse_copy(paths, host, (&known.0, &known.1))?;
        match sweep(paths, known, lost, events) {
            // Deleting the directory is how a user gives up a lab whose host is permanently lost.
            Err(error) if gone => events.warn(format!(
                "{}; regent forgets the cluster, and leaves its resources there in place",
                chain(&error)
            )),
            swept => swept?,
        }
    }
    end_processes(paths, host, recorded, events)?;
    mounts::unmount_below(paths.root()).map_err(failed("unmounting"))?;
    file::remove_directory(paths.root()).map_err(failed("removing"))?;
    host.unregister(paths, events)
}

/// Kills the lab's holder with everything below it, and removes the nodes' cgroups.
pub(super) fn end_processes(
    paths: &LabPaths,
    host: &Host,
    recorded: Option<ProcessId>,
    events: &Events,
) -> Result<(), LabError> {
    let failed = |doing| LabError::io(doing, paths.root());
    holder::end(paths, recorded)?;
    if !User::current().is_root() {
        // Only root's labs have cgroups.
        return Ok(());
    }
    let ours = host.is_ours(paths).unwrap_or_else(|error| {
        events.warn(format!(
            "{error}; cgroups that match only the cluster's name were not removed"
        ));
        false
    });
    if ours {
        let directories =
            cgroup::of_cluster(paths.cluster()).map_err(failed("finding the cgroups of"))?;
        // All of the lab's processes have been stopped by now, with the holder or domain by domain. A populated cgroup
        // matches the name only by chance.
        let (living, dead): (Vec<_>, Vec<_>) =
            directories.into_iter().partition(cgroup::is_populated);
        for directory in living {
            events.warn(format!(
                "{directory} has running processes that do not belong to this lab; regent leaves them alone"
            ));
        }
        cgroup::remove(&dead).map_err(failed("removing the cgroups of"))?;
    } else {
        let others = host.labs_of_other_states(&paths.state()).into_iter();
        for (_, root) in others.filter(|(cluster, _)| cluster == paths.cluster()) {
            events.warn(format!(
                "another cluster named `{}` is running from {root}; select its state directory with `--state`",
                paths.cluster()
            ));
        }
    }
    Ok(())
}

/// Removes nodes that run outside a private lab: in an external libvirt or on servers.
fn sweep(
    paths: &LabPaths,
    (id, mut connection): (LabId, Connection),
    lost: &[NodeName],
    events: &Events,
) -> Result<(), LabError> {
    let Some(uri) = connection.uri.clone() else {
        return Ok(());
    };
    refuse_shared(&connection)?;
    connection.machines.retain(|node, _| !lost.contains(node));
    // The directory holds the SSH sockets.
    private_directory(paths.root())?;
    // The removal needs only libvirt or `ssh`, so no ports are forwarded.
    connection.reachable.clear();
    let route = log_in(paths, &connection, events)?;
    let place = connection.place(paths, &id, route);
    let swept = provider::sweep(&place, connection.driver, events);
    swept.map_err(|source| LabError::Libvirt {
        uri,
        source: Box::new(source),
    })
}

/// An adopted cluster outlives the lab, so `down` must not remove etcd members or load balancers from it.
fn refuse_shared(connection: &Connection) -> Result<(), LabError> {
    let adopted = &connection.adopted;
    let names = |own: bool| -> Vec<&str> {
        let nodes = connection.machines.keys();
        let nodes = nodes.filter(|node| own != adopted.contains(*node));
        nodes.map(NodeName::as_str).collect()
    };
    let (own, adopted) = (names(true), names(false));
    match own.is_empty() || adopted.is_empty() {
        true => Ok(()),
        false => Err(LabError::Shared {
            own: own.join(", "),
            adopted: adopted.join(", "),
        }),
    }
}

/// The nodes that [`down`] would erase from their servers. With an adopted node there are none: it forgets the cluster,
/// or [refuses](refuse_shared).
pub(super) fn erased_from_servers(paths: &LabPaths, host: &Host) -> Vec<NodeName> {
    // An error here also makes `down` fail, which reports it.
    match known(paths, host, &Events::none()) {
        Ok(Some((_, connection))) if connection.adopted.is_empty() => {
            connection.machines.into_keys().collect()
        }
        _ => Vec::new(),
    }
}

/// Returns the lab's identity from its record, or else from the host's registration. Warns about what cannot be found
/// without them.
///
/// # Errors
/// When the record belongs to another lab, or the directory holds a user's files.
pub(super) fn known(
    paths: &LabPaths,
    host: &Host,
    events: &Events,
) -> Result<Option<(LabId, Connection)>, LabError> {
    let unread = match Record::read(paths) {
        Ok(Some(record)) => return Ok(Some((record.id, record.connection))),
        Ok(None) => format!("{} is missing", paths.record()),
        Err(error) => match Record::identity(paths)? {
            Some(known) => return Ok(Some(known)),
            None => error.to_string(),
        },
    };
    Ok(match host.registered(paths) {
        Ok(Some(known)) => {
            events.warn(format!(
                "{unread}; using the cluster's registration on this host instead"
            ));
            Some(known)
        }
        // There is no such lab.
        Ok(None) if !paths.root().exists() => None,
        Ok(None) | Err(_) => {
            refuse_foreign(paths)?;
            events.warn(format!(
                "{unread}; regent removes the lab's processes, mounts and files on this host. Nodes in an external \
                 libvirt remain: list them with `virsh -c URI list --all`"
            ));
            None
        }
    })
}

#[cfg(test)]
mod tests {
    use regent_model::config::Connect;
    use regent_testing::{TempDir, write_file};

    use super::*;
    use crate::lab::Lab;
    use crate::lab::host::tests::{host, identity, lab};
    use crate::lab::instance::lock;

    /// The lab's nodes keep running elsewhere, and the registration says where.
    #[test]
    fn a_lab_whose_directory_is_gone_is_known_by_its_registration() {
        let scratch = &TempDir::new();
        let (host, paths) = (host(scratch), lab(scratch, "a", "one"));
        let (id, connection) = identity();
        let shared = Connect::Uri("lxc:///system".to_owned());
        host.register(&paths, &shared, (&id, &connection), &Events::none())
            .unwrap();
        std::fs::remove_dir_all(paths.root()).unwrap();
        let found = known(&paths, &host, &Events::none()).unwrap();
        assert_eq!(found, Some((id, connection)));
        // A lab that never existed causes no warning.
        let silent = Events::new(|event| panic!("{event:?}"));
        let never = LabPaths::new(scratch, &"other".parse().unwrap());
        assert_eq!(known(&never, &host, &silent).unwrap(), None);
    }

    /// After `cp -a` of the lab or state directory, the nodes still belong to the original.
    #[test]
    fn a_copy_cannot_remove_the_original_s_nodes() {
        let scratch = &TempDir::new();
        let booted = host(&scratch.join("booted"));
        let (host, paths) = (host(scratch), lab(scratch, "a", "one"));
        let record = Record::new(&paths, identity().1).unwrap();
        record.write(&paths).unwrap();
        let shared = Connect::Uri("lxc:///system".to_owned());
        let own = (record.id, record.connection);
        host.register(&paths, &shared, (&own.0, &own.1), &Events::none())
            .unwrap();
        let [renamed, elsewhere] =
            [("a", "one-old"), ("b", "one")].map(|(state, cluster)| lab(scratch, state, cluster));
        for copy in [&renamed, &elsewhere] {
            std::fs::copy(paths.record(), copy.record()).unwrap();
        }
        let refused = Lab::down(&renamed, &Events::none());
        assert!(matches!(refused, Err(LabError::OtherLab { .. })));
        assert!(renamed.record().exists());

        let copied = known(&elsewhere, &host, &Events::none()).unwrap();
        assert_eq!(copied.as_ref(), Some(&own));
        // A reboot has emptied this host's registry.
        let refuse = |paths: &LabPaths| {
            [&host, &booted].map(|host| refuse_copy(paths, host, (&own.0, &own.1)))
        };
        for refused in refuse(&elsewhere) {
            assert!(matches!(refused, Err(LabError::Copy { root, .. }) if root == paths.root()));
        }
        assert!(refuse(&paths).iter().all(Result::is_ok));
        // A moved lab is not a copy.
        std::fs::remove_dir_all(paths.root()).unwrap();
        assert!(refuse(&elsewhere).iter().all(Result::is_ok));
    }

    /// `REGENT_STATE` names a directory in which a user keeps an unrelated `labs/demo`.
    #[test]
    fn a_user_s_directory_is_not_removed() {
        let scratch = &TempDir::new();
        let paths = lab(scratch, "a", "somebody-s");
        let notes = paths.root().join("notes");
        write_file(notes.join("x"), "");
        // No lab is created in it either.
        for refused in [
            Lab::down(&paths, &Events::none()),
            Record::read(&paths).map(drop),
        ] {
            assert!(matches!(refused, Err(LabError::Foreign { found, .. }) if found == notes));
        }
        assert!(notes.join("x").exists());
    }

    /// The lab was moved to a larger disk and replaced by a symbolic link. Both must be removed.
    #[test]
    fn down_follows_a_symbolic_link() {
        let scratch = &TempDir::new();
        let (host, paths) = (host(scratch), lab(scratch, "a", "linked"));
        let disk = scratch.join("disk");
        std::fs::rename(paths.root(), &disk).unwrap();
        std::fs::create_dir_all(disk.join("nodes/m1")).unwrap();
        std::os::unix::fs::symlink(&disk, paths.root()).unwrap();
        let lock = lock(&paths).unwrap();
        down(&paths, &lock, &host, &[], &Events::none()).unwrap();
        assert!(!disk.exists() && !paths.root().is_symlink());
    }

    #[test]
    fn a_cluster_on_servers_ends_with_its_lab_unless_it_has_an_adopted_node() {
        for (inherited, adopted, ends) in [
            (false, false, true),
            (true, true, false),
            (true, false, true),
        ] {
            let scratch = &TempDir::new();
            let (host, paths) = (host(scratch), lab(scratch, "a", "one"));
            let node: NodeName = "server1".parse().unwrap();
            let connection = Connection {
                machines: [(node.clone(), "192.0.2.11".parse().unwrap())].into(),
                adopted: adopted.then_some(node).into_iter().collect(),
                inherited,
                ..identity().1
            };
            let record = Record::new(&paths, connection).unwrap();
            record.write(&paths).unwrap();
            assert_eq!(!erased_from_servers(&paths, &host).is_empty(), ends);
        }
    }
}
