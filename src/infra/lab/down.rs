//! Taking a lab down, whatever state it is in.

use super::host::Host;
use super::instance::private_directory;
use super::lock::Lock;
use super::own::{refuse_copy, refuse_foreign};
use super::place::log_in;
use super::record::{Connection, Record};
use super::{LabError, LabPaths, holder};
use crate::event::{Events, chain};
use crate::file;
use crate::infra::host::{cgroup, mounts};
use crate::infra::provider;
use crate::name::{LabId, NodeName};

/// Removes everything of the lab but its lock, which the caller has. Each part is found by its name or mark, so that it does not matter how
/// the lab came to where it is; the lab's directory goes last but one, and its registration last, so that an interrupted
/// `down` is seen and can be repeated.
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
        // All that it leads to goes with it.
        refuse_foreign(paths)?;
    }
    let known = known(paths, host, events)?;
    let recorded = known.as_ref().and_then(|(_, connection)| connection.holder);
    if let Some(known) = known {
        refuse_copy(paths, host, (&known.0, &known.1))?;
        match sweep(paths, known, lost, events) {
            // That is how a lab is given up whose host is gone for good.
            Err(error) if gone => events.warn(format!(
                "{}; regent forgets the lab, and leaves its resources there in place",
                chain(&error)
            )),
            swept => swept?,
        }
    }
    holder::end(paths, recorded)?;
    let ours = host.is_ours(paths).unwrap_or_else(|error| {
        events.warn(format!(
            "{error}; cgroups that match only the cluster's name were not removed"
        ));
        false
    });
    if ours {
        let directories =
            cgroup::of_cluster(paths.cluster()).map_err(failed("finding the cgroups of"))?;
        // Whatever was the lab's has ended by now: with the namespaces of its holder, or domain by domain, each known by
        // the lab's identifier. What lives has such a name by chance.
        let (living, dead): (Vec<_>, Vec<_>) =
            directories.into_iter().partition(cgroup::is_populated);
        for directory in living {
            events.warn(format!(
                "{directory} has running processes that do not belong to this lab; regent leaves them alone"
            ));
        }
        cgroup::remove(&dead).map_err(failed("removing the cgroups of"))?;
    } else {
        let others = host.elsewhere(&paths.state()).into_iter();
        for (_, root) in others.filter(|(cluster, _)| cluster == paths.cluster()) {
            events.warn(format!(
                "another lab named `{}` is running from {root}; select its state directory with `--state`",
                paths.cluster()
            ));
        }
    }
    mounts::unmount_below(paths.root()).map_err(failed("unmounting"))?;
    file::remove_directory(paths.root()).map_err(failed("removing"))?;
    host.unregister(paths, events)
}

/// Removes the nodes that are not in a libvirt of the lab's own.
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
    // Where the sockets of an SSH connection are.
    private_directory(paths.root())?;
    // Nobody is asked but libvirt, or machines by `ssh`.
    connection.reachable.clear();
    let route = log_in(paths, &connection, events)?;
    let place = connection.place(paths, &id, route);
    let swept = provider::sweep(&place, connection.driver, events);
    swept.map_err(|source| LabError::Libvirt {
        uri,
        source: Box::new(source),
    })
}

/// Somebody else's cluster outlives the lab, which therefore must not take members or load balancers with it.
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

/// Whether a cluster that somebody else has made has no nodes left but the lab's own, and would end with it. The caller has the lock.
pub(super) fn ends_an_adopted_cluster(paths: &LabPaths, host: &Host) -> bool {
    // What keeps it from being known keeps the lab from being taken down.
    let known = known(paths, host, &Events::none()).ok().flatten();
    known.is_some_and(|(_, it)| it.inherited && it.adopted.is_empty() && !it.machines.is_empty())
}

/// What is known of the lab: its own record's word, else the machine's. Says what cannot be looked at without it.
///
/// # Errors
/// When the record is another lab's, or the directory somebody's own.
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
                "{unread}; using the lab's registration on this host instead"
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
    use super::*;
    use crate::config::Connect;
    use crate::infra::lab::Lab;
    use crate::infra::lab::host::tests::{host, identity, lab};
    use crate::infra::lab::instance::lock;
    use crate::infra::lab::own::record_location;
    use camino::Utf8Path;

    /// Its nodes run on somewhere else, and the machine knows where.
    #[test]
    fn a_lab_whose_directory_is_gone_is_known_by_its_registration() {
        let scratch = tempfile::tempdir().unwrap();
        let scratch = Utf8Path::from_path(scratch.path()).unwrap();
        let (host, paths) = (host(scratch), lab(scratch, "a", "one"));
        let (id, connection) = identity();
        let shared = Connect::Uri("lxc:///system".to_owned());
        host.register(&paths, &shared, (&id, &connection), &Events::none())
            .unwrap();
        std::fs::remove_dir_all(paths.root()).unwrap();
        let found = known(&paths, &host, &Events::none()).unwrap();
        assert_eq!(found, Some((id, connection)));
        // One that never was is nothing to speak of.
        let silent = Events::new(|event| panic!("{event:?}"));
        let never = LabPaths::new(scratch, &"other".parse().unwrap());
        assert_eq!(known(&never, &host, &silent).unwrap(), None);
    }

    /// `cp -a`, of the lab's directory or of the whole state's: the nodes stay those of the original.
    #[test]
    fn a_copy_ends_nobody_s_nodes() {
        let scratch = tempfile::tempdir().unwrap();
        let scratch = Utf8Path::from_path(scratch.path()).unwrap();
        let booted = host(&scratch.join("booted"));
        let (host, paths) = (host(scratch), lab(scratch, "a", "one"));
        let record = Record::new(&paths, identity().1).unwrap();
        record.write(&paths).unwrap();
        record_location(&paths).unwrap();
        let shared = Connect::Uri("lxc:///system".to_owned());
        let own = (record.id, record.connection);
        host.register(&paths, &shared, (&own.0, &own.1), &Events::none())
            .unwrap();
        let [renamed, elsewhere] =
            [("a", "one-old"), ("b", "one")].map(|(state, cluster)| lab(scratch, state, cluster));
        for copy in [&renamed, &elsewhere] {
            std::fs::copy(paths.record(), copy.record()).unwrap();
            std::fs::copy(paths.entered_in(), copy.entered_in()).unwrap();
        }
        let refused = Lab::down(&renamed, &Events::none());
        assert!(matches!(refused, Err(LabError::OtherLab { .. })));
        assert!(renamed.record().exists());

        let copied = known(&elsewhere, &host, &Events::none()).unwrap();
        assert_eq!(copied.as_ref(), Some(&own));
        // A machine that has booted since knows of no lab any more.
        let refuse = |paths: &LabPaths| {
            [&host, &booted].map(|host| refuse_copy(paths, host, (&own.0, &own.1)))
        };
        for refused in refuse(&elsewhere) {
            assert!(matches!(refused, Err(LabError::Copy { root, .. }) if root == paths.root()));
        }
        assert!(refuse(&paths).iter().all(Result::is_ok));
        // It was moved, and not copied.
        std::fs::remove_dir_all(paths.root()).unwrap();
        assert!(refuse(&elsewhere).iter().all(Result::is_ok));
    }

    /// `REGENT_STATE` was a directory in which somebody kept a `labs/demo` of his own.
    #[test]
    fn somebody_s_directory_stays() {
        let scratch = tempfile::tempdir().unwrap();
        let scratch = Utf8Path::from_path(scratch.path()).unwrap();
        let paths = lab(scratch, "a", "somebody-s");
        let notes = paths.root().join("notes");
        std::fs::create_dir(&notes).unwrap();
        std::fs::write(notes.join("x"), "").unwrap();
        // Nor is a lab made in it.
        for refused in [
            Lab::down(&paths, &Events::none()),
            Record::read(&paths).map(drop),
        ] {
            assert!(matches!(refused, Err(LabError::Foreign { found, .. }) if found == notes));
        }
        assert!(notes.join("x").exists());
    }

    /// It was moved to a larger disk, and a link put in its place. Only that went.
    #[test]
    fn a_lab_goes_from_where_a_link_leads() {
        let scratch = tempfile::tempdir().unwrap();
        let scratch = Utf8Path::from_path(scratch.path()).unwrap();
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
    fn an_adopted_cluster_ends_with_the_lab_once_its_last_adopted_node_has_left() {
        for (inherited, adopted, ends) in [
            (false, false, false),
            (true, true, false),
            (true, false, true),
        ] {
            let scratch = tempfile::tempdir().unwrap();
            let scratch = Utf8Path::from_path(scratch.path()).unwrap();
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
            assert_eq!(ends_an_adopted_cluster(&paths, &host), ends);
        }
    }
}
