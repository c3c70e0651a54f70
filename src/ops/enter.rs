//! Prepares a lab for reconciling: chooses and retains its node image, and refuses impossible plans before any change.

use camino::{Utf8Path, Utf8PathBuf};
use regent_infra::lab::{Lab, LabPaths, LockFile, Record};
use regent_model::config::KubernetesVersion;
use regent_model::event::Events;
use regent_model::plan::Plan;
use regent_reconcile as reconcile;
use regent_store::image::{self, Components, ImageError, Needs, NodeImage, Request};

use super::error::describe_builder;
use super::{OpsError, flags};

/// The image that the lab's nodes already boot, if this regent and lock file would build a different one.
///
/// Nodes keep that image until an upgrade or `up --renew`; a note says so. Returns `None` if it is gone from the store.
///
/// # Errors
/// When the record is damaged, or the lock file does not fit.
pub fn image_in_use(
    paths: &LabPaths,
    store: &Utf8Path,
    plan: &Plan,
    events: &Events,
) -> Result<Option<NodeImage>, OpsError> {
    if let Some(image) = image_of_other_source(paths, store, plan, events)? {
        return Ok(Some(image));
    }
    let other = other_image(paths, store, plan)?;
    let Some((record, image, parts)) = other.filter(|(_, image, _)| image.is_in_store()) else {
        return Ok(None);
    };
    if parts.is_empty() {
        let place = image.root.parent().unwrap_or(&image.root);
        events.note(format!(
            "nodes keep using their image in the store {place}; do not move or delete it"
        ));
        return Ok(Some(image));
    }
    let [recorded, current] = describe_builders(&record, store)?;
    events.note(format!(
        "nodes keep the image built by {recorded} until a Kubernetes upgrade or `regent up --renew`; {current} builds a different {}",
        parts.join(", ")
    ));
    Ok(Some(image))
}

/// The image that the nodes boot, if the user now asks for the other source.
fn image_of_other_source(
    paths: &LabPaths,
    store: &Utf8Path,
    plan: &Plan,
    events: &Events,
) -> Result<Option<NodeImage>, OpsError> {
    let record = Record::read(paths)?.filter(|record| !record.is_upgraded_by(plan));
    let image = record.and_then(|record| record.image);
    let Some(image) = image.filter(NodeImage::has_root) else {
        return Ok(None);
    };
    let Some(wanted) = Request::new(store, plan, Some(image.clone()), events)?.pending_source()
    else {
        return Ok(None);
    };
    let now = image.source();
    if !image.is_in_store() {
        return Err(OpsError::OtherSource { now, wanted });
    }
    events.note(format!(
        "nodes keep the source `{now}` until a Kubernetes upgrade or `regent up --renew` changes it to `{wanted}`"
    ));
    Ok(Some(image))
}

/// If the nodes boot another image than this regent would use: the record, that image and the parts that differ.
///
/// No parts differ if it is the same image in another store.
fn other_image(
    paths: &LabPaths,
    store: &Utf8Path,
    plan: &Plan,
) -> Result<Option<(Record, NodeImage, Vec<String>)>, OpsError> {
    let record = Record::read(paths)?;
    let Some(mut record) = record.filter(|record| !record.is_upgraded_by(plan)) else {
        return Ok(None);
    };
    let Some(image) = record.image.take().filter(NodeImage::has_root) else {
        return Ok(None);
    };
    let request = Request::new(store, plan, Some(image.clone()), &Events::none())?;
    // Without the lock file that pins this release, the nodes' image is the only one that is known.
    let wanted = request
        .running_names()?
        .unwrap_or_else(|| image.parts.clone());
    let parts = differing(&image.parts, &wanted);
    let other = !parts.is_empty() || image.root.parent() != Some(store);
    Ok(other.then_some((record, image, parts)))
}

/// Refuses a plan that the running cluster cannot be changed to, and a lab whose image is gone and cannot be rebuilt.
///
/// # Errors
/// When it is refused, or a file of the lab is damaged.
pub fn check(paths: &LabPaths, store: &Utf8Path, plan: &Plan) -> Result<(), OpsError> {
    reconcile::check_reachable(paths, plan)?;
    let source = image::chosen_source(&plan.sources).map_err(ImageError::from)?;
    image::check_architectures(plan, source)?;
    let other = other_image(paths, store, plan)?;
    let Some((record, image, parts)) = other.filter(|(_, image, _)| !image.is_in_store()) else {
        return Ok(());
    };
    // A store path's name identifies its content in any store.
    let is_here = |name: &str| parts.is_empty() || store.join(name).exists();
    if let Some(place) = image.root.parent()
        && place != store
        && image.root.file_name().is_some_and(is_here)
    {
        return Err(OpsError::OtherStore {
            recorded: place.to_owned(),
            current: store.to_owned(),
        });
    }
    let [recorded, current] = describe_builders(&record, store)?;
    Err(OpsError::OtherImage {
        parts,
        recorded,
        current,
    })
}

/// Names the regent and lock file that built the nodes' image, and those in use now.
fn describe_builders(record: &Record, store: &Utf8Path) -> Result<[String; 2], OpsError> {
    let lock_file = LockFile::of_store(store).map_err(ImageError::from)?;
    Ok([
        describe_builder(&record.regent, record.lock_file.as_ref()),
        describe_builder(env!("CARGO_PKG_VERSION"), Some(&lock_file)),
    ])
}

/// Creates the lab if necessary and locks it. Records its image, and keeps that in the store until `down`.
///
/// # Errors
/// When a component rejects a flag, another process holds the lab, a lab file is damaged, or the host lacks something.
pub fn enter(
    paths: &LabPaths,
    store: &Utf8Path,
    plan: &Plan,
    image: &NodeImage,
    events: &Events,
) -> Result<Lab, OpsError> {
    check_flags(image, plan, plan.kubernetes)?;
    // A kept image may have outlived the lock file that pinned its components.
    if let Some(kubeadm) = image.local_program("kubeadm") {
        Components::learn_from_kubeadm(plan.kubernetes, &kubeadm)?;
    }
    // During an upgrade, nodes get the new flags while they still run the old version.
    let before = image_before_upgrade(paths, store, plan, image, events)?;
    if let Some((version, image)) = &before {
        check_flags(image, plan, *version)?;
    }
    if let Some(record) = Record::read(paths)? {
        reconcile::build_etcd_patch(&record, plan, image, events)?;
    }
    image::ClientGoProbe::build_while_cached(store, plan, image, events);
    let cache_program = super::image_cache::build(store, plan, events)?;
    let lab = Lab::enter(paths, plan, events)?;
    // Check again: the previous holder of the lock may have changed the lab.
    check(paths, store, plan)?;
    if let Some((_, image)) = &before {
        retain(&lab, store, image)?;
    }
    retain(&lab, store, image)?;
    super::addons::retain(paths, store, plan)?;
    super::image_cache::prepare(paths, store, plan, cache_program, events)?;
    Ok(lab)
}

/// If the plan is an upgrade: the current version and its image, with the parts that the upgrade needs. Without a
/// recorded image, they come from the source of `next`, the new version's image.
fn image_before_upgrade(
    paths: &LabPaths,
    store: &Utf8Path,
    plan: &Plan,
    next: &NodeImage,
    events: &Events,
) -> Result<Option<(KubernetesVersion, NodeImage)>, OpsError> {
    let now = Record::read(paths)?.and_then(|record| Some((record.plan?, record.image)));
    let Some((now, image)) = now.filter(|(now, _)| now.kubernetes < plan.kubernetes) else {
        return Ok(None);
    };
    let request = Request::new(store, plan, Some(next.clone()), events)?;
    let request = request.for_version(now.kubernetes);
    let request = request.with_needs(Needs::before_upgrade(&now, plan));
    Ok(Some((now.kubernetes, request.complete(image)?)))
}

/// Keeps an image in the store until the lab is removed, and records it if the lab has no image yet. A recorded image of
/// the same version gains the parts that it lacks.
///
/// Existing nodes keep their image until the planner recreates or upgrades them.
///
/// # Errors
/// When this process does not hold the lab, or the store cannot be written.
pub fn retain(lab: &Lab, store: &Utf8Path, image: &NodeImage) -> Result<(), OpsError> {
    let record = lab.record();
    let recorded = record.image;
    let running = record.plan.map(|plan| plan.kubernetes);
    match recorded.filter(|it| it.has_root() || it.version() == running) {
        // The upgrade records the new version's image when it begins.
        Some(recorded) if recorded.version() != image.version() => {}
        Some(recorded) if recorded.has_root() => {
            let completed = recorded.completed_by(image);
            if completed != recorded && recorded.source() == image.source() {
                lab.record_image(completed)?;
            }
        }
        Some(recorded) if recorded == *image => {}
        // No node depends on an image without a root.
        Some(_) | None => {
            let lock_file = LockFile::of_store(store).map_err(ImageError::from)?;
            lab.record_initial_image(image, Some(&lock_file))?;
        }
    }
    let record = lab.record();
    Ok(image::retain(
        store,
        record.images().chain([image]),
        lab.paths().root(),
    )?)
}

/// Refuses the plan's flags if a component in `image`, which has Kubernetes `version`, rejects them.
fn check_flags(image: &NodeImage, plan: &Plan, version: KubernetesVersion) -> Result<(), OpsError> {
    let refused = flags::refused(image, plan);
    match refused.is_empty() {
        true => Ok(()),
        false => Err(OpsError::Flags { version, refused }),
    }
}

/// The sorted names of the parts that differ, ignoring host parts and which store holds them.
fn differing(recorded: &[(String, Utf8PathBuf)], wanted: &[(String, Utf8PathBuf)]) -> Vec<String> {
    let has = |parts: &[(String, Utf8PathBuf)], (name, path): &(String, Utf8PathBuf)| {
        let mut parts = parts.iter();
        parts.any(|(known, at)| known == name && at.file_name() == path.file_name())
    };
    let all = recorded.iter().chain(wanted);
    let all = all.filter(|(name, _)| !image::is_host_part(name));
    let only_in_one = all.filter(|part| !(has(recorded, part) && has(wanted, part)));
    let mut names: Vec<String> = only_in_one.map(|(name, _)| name.clone()).collect();
    names.sort();
    names.dedup();
    names
}

#[cfg(test)]
mod tests {
    use regent_infra::lab::fixture::recorded;
    use regent_model::config::Versions;
    use regent_model::fixture::planned;
    use regent_store::Store;
    use regent_testing::{TempDir, assert_contains};

    use super::*;
    use crate::fixture;

    /// A node at the old version would not start with a flag of the new one. `sort` stands in for etcd.
    #[test]
    fn an_upgrade_refuses_flags_that_the_old_version_rejects() {
        let state = &*TempDir::new();
        let versions: Vec<_> = Versions::known().built.keys().copied().collect();
        let (old, new) = (versions[0], versions[1]);
        let now = planned(|spec| spec.kubernetes = old);
        let paths = LabPaths::new(state, &now.cluster);
        std::fs::create_dir_all(paths.root()).unwrap();
        let image = |etcd| fixture::image(&[("etcd-3", etcd)]);
        let mut record = recorded(Some(&now), None);
        record.image = Some(image("/usr/bin/sort"));
        regent_model::file::write_json(&paths.record(), &record).unwrap();
        let wanted = planned(|spec| {
            spec.kubernetes = new;
            spec.kubeadm.extra_args.etcd = [("foo".to_owned(), "2".to_owned())].into();
        });
        let next = image("/store/gone");
        let store = state.join("store");
        let error = enter(&paths, &store, &wanted, &next, &Events::none());
        let error = error.unwrap_err().to_string();
        assert_contains(&error, &old.to_string());
        assert_contains(&error, "--foo");
        assert_eq!(Record::read(&paths).unwrap(), Some(record));
    }

    /// GC: running nodes keep their overlay lower directories and backing files, whatever the current lock file says.
    #[test]
    fn gc_keeps_images_in_use() {
        let state = &*TempDir::new();
        let store = state.join("store");
        let plan = planned(|_| {});
        let paths = LabPaths::new(state, &plan.cluster);
        std::fs::create_dir_all(paths.root()).unwrap();
        check(&paths, &store, &plan).unwrap();

        let mut record = recorded(Some(&plan), None);
        let write = |record: &Record| {
            regent_model::file::write_json(&paths.record(), record).unwrap();
        };
        let made_of = |parts: &[(String, Utf8PathBuf)]| NodeImage {
            root: parts[0].1.clone(),
            containerd: parts[1].1.clone(),
            machine: None,
            parts: parts.to_vec(),
        };
        let mut parts = image::names(&store, plan.kubernetes, plan.driver).unwrap();
        record.image = Some(made_of(&parts));
        write(&record);
        check(&paths, &store, &plan).unwrap();
        let kept = |events: &Events| image_in_use(&paths, &store, &plan, events).unwrap();
        assert_eq!(kept(&Events::none()), None);

        // A moved store is reported as moved, not as a different image.
        let moved = state.join("disk/store");
        let refused = check(&paths, &moved, &plan);
        let places = matches!(
            &refused,
            Err(OpsError::OtherStore { recorded, current }) if *recorded == store && *current == moved
        );
        assert!(places, "{refused:?}");

        parts[0].1 = store.join(format!("{}-other", "ab".repeat(16)));
        let name = parts[0].0.clone();
        let other = made_of(&parts);
        record.image = Some(other.clone());
        record.regent = "0.0.1".to_owned();
        record.lock_file = Some(LockFile {
            path: Some("/elsewhere/regent.lock".into()),
            sha256: "ab".repeat(32),
        });
        write(&record);
        let named = |message: &str| {
            for what in [&*name, "regent 0.0.1", "/elsewhere/regent.lock"] {
                assert_contains(message, what);
            }
        };
        named(&check(&paths, &store, &plan).unwrap_err().to_string());
        assert_eq!(kept(&Events::none()), None);
        // The checks create nothing, not even the store.
        assert!(!store.exists());
        assert_eq!(Record::read(&paths).unwrap(), Some(record));

        // While the store has the old image, nodes keep it, and garbage collection spares it as long as the lab exists.
        for part in [&other.root, &other.containerd] {
            std::fs::create_dir_all(part).unwrap();
        }
        check(&paths, &store, &plan).unwrap();
        let (sender, receiver) = std::sync::mpsc::channel();
        let events = Events::new(move |event| sender.send(event).unwrap());
        assert_eq!(kept(&events), Some(other.clone()));
        named(&format!("{:?}", receiver.recv().unwrap()));
        image::retain(&store, [&other].into_iter(), paths.root()).unwrap();
        let collect = || {
            let store = Store::open(&store).unwrap();
            store.collect(&[], &Events::none()).unwrap().removed.len()
        };
        assert_eq!(collect(), 0);
        assert!(other.is_in_store());
        std::fs::remove_dir_all(paths.root()).unwrap();
        assert_eq!(collect(), 2);
    }
}
