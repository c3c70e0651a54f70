//! Builds the images of a plan's add-ons, and keeps them in the store for its lab.

use std::fs::{self, File};

use camino::Utf8Path;
use regent_infra::lab::{LabPaths, Record};
use regent_infra::provider::Capabilities;
use regent_model::event::chain;
use regent_model::plan::Plan;
use regent_model::sha256::Sha256;
use regent_store::image::{ImageError, NodeImage};
use regent_store::{Store, StoreError, at};

use super::{CommandError, Session};

/// Builds the add-ons' images, and records their archives in the plan. Recreated nodes get them from there.
pub(crate) fn prepare(
    session: &Session,
    paths: &LabPaths,
    image: &NodeImage,
    plan: &mut Plan,
) -> Result<(), CommandError> {
    plan.reset_addon_images();
    let built = session.addon_images(plan, image)?;
    for archive in plan.addons.images.values_mut() {
        if let Some(path) = archive.names.first().and_then(|name| built.get(name)) {
            let hash = File::open(path).and_then(Sha256::of_all).map_err(at(path));
            archive.sha256 = hash.map_err(StoreError::from)?.to_string();
            archive.source.clone_from(path);
        }
    }
    let is_new = Record::read(paths)?.is_none_or(|record| record.plan.is_none());
    if is_new && !built.is_empty() && Capabilities::of(plan).local_containers {
        match session.preloaded_images(image, built.into_values().collect()) {
            Ok(path) => plan.addons.preloaded = path.map(|path| [image.containerd.clone(), path]),
            Err(error) if error.is_interrupted() => return Err(error),
            Err(error) => session.events.warn(format!(
                "each node will import the add-ons' images itself: {}",
                chain(&error)
            )),
        }
    }
    Ok(())
}

/// Protects the plan's add-on images from collection until the lab is removed. Those of earlier plans stay protected,
/// for rollbacks and snapshots: the lab's directory has an empty file for each.
pub(super) fn retain(paths: &LabPaths, store: &Utf8Path, plan: &Plan) -> Result<(), ImageError> {
    let archives = plan.addons.images.values().map(|archive| &archive.source);
    let used = archives.chain(plan.addons.preloaded.iter().flatten());
    let names: Vec<_> = used.filter_map(|path| path.file_name()).collect();
    if names.is_empty() {
        return Ok(());
    }
    let directory = paths.root().join("addon-images");
    let list = || {
        fs::create_dir_all(&directory)?;
        for name in names {
            File::create(directory.join(name))?;
        }
        directory.read_dir_utf8()?.collect::<Result<Vec<_>, _>>()
    };
    let files = list().map_err(at(&directory)).map_err(StoreError::from)?;
    let kept = files
        .iter()
        .filter_map(|file| file.file_name().parse().ok());
    Ok(Store::open(store)?.retain(&directory, &kept.collect::<Vec<_>>())?)
}

#[cfg(test)]
mod tests {
    use regent_model::event::Events;
    use regent_model::fixture::planned;
    use regent_testing::TempDir;

    use super::*;

    #[test]
    fn collection_keeps_the_images_of_every_plan_until_the_lab_is_gone() {
        let root = &*TempDir::new();
        let store = Store::open(&root.join("store")).unwrap();
        let mut plan = planned(|spec| spec.addons.metrics_server = true);
        let paths = LabPaths::new(root, &plan.cluster);
        let archives = ["1", "2", "3"].map(|digit| {
            let archive = store.root().join(digit.repeat(32) + "-image.tar");
            fs::write(&archive, "").unwrap();
            archive
        });
        for archive in &archives[..2] {
            let mut images = plan.addons.images.values_mut();
            images.next().unwrap().source.clone_from(archive);
            retain(&paths, store.root(), &plan).unwrap();
        }
        let kept = || {
            store.collect(&[], &Events::none()).unwrap();
            archives.each_ref().map(|archive| archive.exists())
        };
        assert_eq!(kept(), [true, true, false]);
        fs::remove_dir_all(paths.root()).unwrap();
        assert_eq!(kept(), [false; 3]);
    }
}
