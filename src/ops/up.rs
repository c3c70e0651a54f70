//! `up`, up to where the recipe begins: what cannot be is refused before anything is built or touched.

use camino::{Utf8Path, Utf8PathBuf};

use super::error::maker;
use super::{OpsError, flags};
use crate::config::KubernetesVersion;
use crate::event::Events;
use crate::infra::lab::{Lab, LabPaths, LockFile, Record};
use crate::plan::Plan;
use crate::reconcile;
use crate::store::image::{self, ImageError, NodeImage};

/// The image that a lab's nodes boot, where that is another than this regent would make: by another lock file, or by another regent. They go on with
/// it until the cluster goes to another version of Kubernetes, which is said; none if it is gone from the store.
///
/// # Errors
/// When the record is damaged, or the lock file does not fit.
pub fn kept_image(
    paths: &LabPaths,
    store: &Utf8Path,
    plan: &Plan,
    events: &Events,
) -> Result<Option<NodeImage>, OpsError> {
    let other = other_image(paths, store, plan)?;
    let Some((record, image, parts)) = other.filter(|(_, image, _)| image.is_there()) else {
        return Ok(None);
    };
    if parts.is_empty() {
        let place = image.root.parent().unwrap_or(&image.root);
        events.note(format!(
            "nodes go on with what is in the store {place}, which has to stay there"
        ));
        return Ok(Some(image));
    }
    let [recorded, current] = makers(&record, store)?;
    events.note(format!(
        "nodes go on with what {recorded} made, until they go to another version of Kubernetes or `regent up --renew`; {current} makes other ones of {}",
        parts.join(", ")
    ));
    Ok(Some(image))
}

/// The record of a lab whose nodes go on with another image than this regent would make, that image, and the parts in which it is another: none
/// where it is the same in another store.
fn other_image(
    paths: &LabPaths,
    store: &Utf8Path,
    plan: &Plan,
) -> Result<Option<(Record, NodeImage, Vec<String>)>, OpsError> {
    let record = Record::read(paths)?;
    let Some(mut record) = record.filter(|record| !record.is_upgraded_by(plan)) else {
        return Ok(None);
    };
    let Some(image) = record.image.take() else {
        return Ok(None);
    };
    let wanted = image::names(store, plan.kubernetes, plan.driver)?;
    let parts = differing(&image.parts, &wanted);
    let other = !parts.is_empty() || image.root.parent() != Some(store);
    Ok(other.then_some((record, image, parts)))
}

/// Refuses what the lab's running cluster cannot become, and another image than its nodes boot if that is gone.
///
/// # Errors
/// When it is refused, or a file of the lab is damaged.
pub fn check(paths: &LabPaths, store: &Utf8Path, plan: &Plan) -> Result<(), OpsError> {
    reconcile::check_reachable(paths, plan)?;
    let other = other_image(paths, store, plan)?;
    let Some((record, image, parts)) = other.filter(|(_, image, _)| !image.is_there()) else {
        return Ok(());
    };
    // Its name says what it is, wherever that lies.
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
    let [recorded, current] = makers(&record, store)?;
    Err(OpsError::OtherImage {
        parts,
        recorded,
        current,
    })
}

/// Who made the image that a lab's nodes boot, and who would make it now.
fn makers(record: &Record, store: &Utf8Path) -> Result<[String; 2], OpsError> {
    let lock_file = LockFile::of_store(store).map_err(ImageError::from)?;
    Ok([
        maker(&record.regent, record.lock_file.as_ref()),
        maker(env!("CARGO_PKG_VERSION"), Some(&lock_file)),
    ])
}

/// Makes the lab exist and takes it, to bring it to `plan`: records what its nodes boot, and keeps that in the store
/// until the lab is down.
///
/// # Errors
/// When a component does not know a flag of the plan, somebody else holds the lab, a file of it is damaged, or the machine lacks something.
pub fn enter(
    paths: &LabPaths,
    store: &Utf8Path,
    plan: &Plan,
    image: &NodeImage,
    events: &Events,
) -> Result<Lab, OpsError> {
    check_flags(image, plan, plan.kubernetes)?;
    // On the way to a later version nodes have them before they have that.
    let before = before(paths, store, plan, events)?;
    if let Some((version, image)) = &before {
        check_flags(image, plan, *version)?;
    }
    if let Some(record) = Record::read(paths)? {
        reconcile::build_etcd_patch(&record, plan, image, events)?;
    }
    let lab = Lab::enter(paths, plan, events)?;
    // Who held it until now may have changed what was looked at before.
    check(paths, store, plan)?;
    if let Some((_, image)) = &before {
        retain(&lab, store, image)?;
    }
    retain(&lab, store, image)?;
    Ok(lab)
}

/// The version from which a plan leads a lab's cluster on, and its image. One that was only adopted has none yet: it is built.
fn before(
    paths: &LabPaths,
    store: &Utf8Path,
    plan: &Plan,
    events: &Events,
) -> Result<Option<(KubernetesVersion, NodeImage)>, OpsError> {
    let now = Record::read(paths)?.and_then(|record| Some((record.plan?.kubernetes, record.image)));
    let Some((version, image)) = now.filter(|(version, _)| *version < plan.kubernetes) else {
        return Ok(None);
    };
    let built = || image::realise(store, version, plan.driver, events);
    Ok(Some((version, image.map_or_else(built, Ok)?)))
}

/// Keeps an image in the store until a lab is down, and records it as the lab's where that has none: nodes that there are boot what they do until the
/// recipe says that their time has come.
///
/// # Errors
/// When this process does not hold the lab, or the store cannot be written.
pub fn retain(lab: &Lab, store: &Utf8Path, image: &NodeImage) -> Result<(), OpsError> {
    if lab.record().image.is_none() {
        let lock_file = LockFile::of_store(store).map_err(ImageError::from)?;
        lab.boots(image, Some(&lock_file))?;
    }
    let record = lab.record();
    Ok(image::retain(
        store,
        record.images().chain([image]),
        lab.paths().root(),
    )?)
}

/// Refuses flags of a plan that a component of an image, which is of this version, does not take.
fn check_flags(image: &NodeImage, plan: &Plan, version: KubernetesVersion) -> Result<(), OpsError> {
    let refused = flags::refused(image, plan);
    match refused.is_empty() {
        true => Ok(()),
        false => Err(OpsError::Flags { version, refused }),
    }
}

/// The names of the parts that are not the same in both, in order. In which store they are does not matter.
fn differing(recorded: &[(String, Utf8PathBuf)], wanted: &[(String, Utf8PathBuf)]) -> Vec<String> {
    let has = |parts: &[(String, Utf8PathBuf)], (name, path): &(String, Utf8PathBuf)| {
        let mut parts = parts.iter();
        parts.any(|(known, at)| known == name && at.file_name() == path.file_name())
    };
    let all = recorded.iter().chain(wanted);
    let only_in_one = all.filter(|part| !(has(recorded, part) && has(wanted, part)));
    let mut names: Vec<String> = only_in_one.map(|(name, _)| name.clone()).collect();
    names.sort();
    names.dedup();
    names
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Versions;
    use crate::infra::lab::tests::recorded;
    use crate::plan::derive::tests::planned;
    use crate::store::Store;

    /// m1 was made anew of the version before, with a flag that only the next one knows, and did not start. `sort` stands for etcd.
    #[test]
    fn a_flag_of_the_next_version_comes_after_it() {
        let scratch = tempfile::tempdir().unwrap();
        let state = Utf8Path::from_path(scratch.path()).unwrap();
        let versions: Vec<_> = Versions::known().built.keys().copied().collect();
        let (old, new) = (versions[0], versions[1]);
        let now = planned(|spec| spec.kubernetes = old);
        let paths = LabPaths::new(state, &now.cluster);
        std::fs::create_dir_all(paths.root()).unwrap();
        let image = |etcd: &str| NodeImage {
            root: "/store/root".into(),
            containerd: "/store/containerd".into(),
            machine: None,
            parts: vec![("etcd-3".to_owned(), etcd.into())],
        };
        let mut record = recorded(Some(&now), None);
        record.image = Some(image("/usr/bin/sort"));
        crate::file::write_json(&paths.record(), &record).unwrap();
        let wanted = planned(|spec| {
            spec.kubernetes = new;
            spec.kubeadm.extra_args.etcd = [("foo".to_owned(), "2".to_owned())].into();
        });
        let next = image("/store/gone");
        let told = enter(
            &paths,
            &state.join("store"),
            &wanted,
            &next,
            &Events::none(),
        );
        let told = told.unwrap_err().to_string();
        assert!(
            told.contains(&old.to_string()) && told.contains("--foo"),
            "{told}"
        );
        assert_eq!(Record::read(&paths).unwrap(), Some(record));
    }

    /// The running nodes' lower directories and backing files are what they boot, whatever lies in the current directory.
    #[test]
    fn case_gc() {
        let scratch = tempfile::tempdir().unwrap();
        let state = Utf8Path::from_path(scratch.path()).unwrap();
        let store = state.join("store");
        let plan = planned(|_| {});
        let paths = LabPaths::new(state, &plan.cluster);
        std::fs::create_dir_all(paths.root()).unwrap();
        check(&paths, &store, &plan).unwrap();

        let mut record = recorded(Some(&plan), None);
        let write = |record: &Record| {
            crate::file::write_json(&paths.record(), record).unwrap();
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
        let kept = |events: &Events| kept_image(&paths, &store, &plan, events).unwrap();
        assert_eq!(kept(&Events::none()), None);

        // The store was moved to a larger disk, and every part was called another one.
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
        let named = |said: &str| {
            for what in [&*name, "regent 0.0.1", "/elsewhere/regent.lock"] {
                assert!(said.contains(what), "{said}");
            }
        };
        named(&check(&paths, &store, &plan).unwrap_err().to_string());
        assert_eq!(kept(&Events::none()), None);
        // It only looked: nothing was made, least of all a store.
        assert!(!store.exists());
        assert_eq!(Record::read(&paths).unwrap(), Some(record));

        // While the store has it, they go on with it, and the store keeps it for as long as there is the lab.
        for part in [&other.root, &other.containerd] {
            std::fs::create_dir_all(part).unwrap();
        }
        check(&paths, &store, &plan).unwrap();
        let (told, said) = std::sync::mpsc::channel();
        let events = Events::new(move |event| told.send(event).unwrap());
        assert_eq!(kept(&events), Some(other.clone()));
        named(&format!("{:?}", said.recv().unwrap()));
        image::retain(&store, [&other].into_iter(), paths.root()).unwrap();
        let collect = || {
            let store = Store::open(&store).unwrap();
            store.collect(&[], &Events::none()).unwrap().removed.len()
        };
        assert_eq!(collect(), 0);
        assert!(other.is_there());
        std::fs::remove_dir_all(paths.root()).unwrap();
        assert_eq!(collect(), 2);
    }
}
