//! `regent load`, with real Podman and a real registry. A script stands in for Docker.

use std::os::unix::fs::chown;

use regent_testing::registry::Registry;

use crate::harness::images::{Images, Pod};
use crate::harness::lab::HostedLab;
use crate::harness::outside::Side;
use crate::harness::prelude::*;
use crate::harness::process::exits_with;

/// The ID of the user and the group `nobody`.
const NOBODY: u32 = 65534;

pub fn a_sealed_lab_comes_up(workspace: &Workspace) -> Result<HostedLab> {
    HostedLab::new(workspace)?.up("controlPlane: {count: 1, endpoint: none}\nworkers: {count: 1}\n")
}

pub fn archives_are_loaded(HostedLab { lab, .. }: &HostedLab) -> Result {
    let images = Images::new(lab.directory())?;
    images.write("app:1", "first", 0)?;
    lab.run("load first.tar")?;
    Pod::preloaded(lab, "m1", "app:1")?.runs("first")?;

    images.write("app:1", "second", 0)?;
    lab.shell("gzip <second.tar | regent load -")?;
    Pod::preloaded(lab, "w1", "app:1")?.runs("second")?;

    // The node has imported this archive before, and is off when it comes back.
    lab.run("node stop w1")?;
    lab.run("load first.tar")?;
    lab.run("up")?;
    Pod::preloaded(lab, "w1", "app:1")?.runs("first")
}

pub fn podmans_images_are_loaded(HostedLab { lab, outside }: &HostedLab) -> Result {
    let scratch = outside.directory();
    lab.put("storage.conf", format!("[storage]\ndriver = \"vfs\"\ngraphroot = \"{scratch}/graph\"\nrunroot = \"{scratch}/run\"\n"))?;
    Images::new(lab.directory())?.write("localhost/built:1", "podman", 0)?;
    lab.shell("export CONTAINERS_STORAGE_CONF=$PWD/storage.conf; podman load --input podman.tar; regent load --from=podman built:1")?;
    Pod::preloaded(lab, "w1", "built:1")?.runs("podman")
}

/// This Docker has the image only for the user who called sudo.
pub fn dockers_images_are_loaded(HostedLab { lab, outside }: &HostedLab) -> Result {
    let scratch = outside.directory();
    chown(
        Images::new(scratch)?.write("mine:latest", "docker", 0)?,
        Some(NOBODY),
        Some(NOBODY),
    )?;
    regent_testing::write_scripts(&[(
        scratch.join("docker"),
        include_str!("load/docker.sh").to_owned(),
    )]);
    let load = || -> Result<_> {
        let mut load = lab.command("load --from=docker mine")?;
        load.env("PATH", format!("{scratch}:{}", std::env::var("PATH")?))
            .env_remove("SUDO_UID");
        Ok(load)
    };
    contains(
        printed(&exits_with(load()?, FAILED)?),
        "No such image: mine:latest",
    )?;
    let mut with_sudo = load()?;
    with_sudo.envs(["SUDO_UID", "SUDO_GID"].map(|name| (name, NOBODY.to_string())));
    succeeds(with_sudo)?;
    Pod::preloaded(lab, "w1", "mine")?.runs("docker")
}

pub fn a_registrys_images_are_loaded(HostedLab { lab, outside }: &HostedLab) -> Result {
    let registry = Registry::start(outside.registry(Side::Host)?)?;
    let archive = Images::new(lab.directory())?.write("pushed:1", "registry", 0)?;
    let digest = registry.push_archive(archive.as_std_path(), "pushed:1")?;
    let repository = format!("{}/pushed", registry.host());
    for image in [format!("{repository}:1"), format!("{repository}@{digest}")] {
        lab.run(&format!("load --from=registry {image}"))?;
        Pod::preloaded(lab, "w1", &image)?.runs("registry")?;
    }
    Ok(())
}

pub fn a_damaged_archive_and_a_full_disk_change_nothing(
    HostedLab { lab, .. }: &HostedLab,
) -> Result {
    let (images, listed) = (Images::new(lab.directory())?, lab.run("load --list")?);
    let whole = fs::read(images.write("app:1", "refused", 1)?)?;
    lab.put("half.tar", &whole[..whole.len() / 2])?;
    lab.refuses("load half.tar", USAGE, &["not a complete tar archive"])?;
    // Only containerd notices a damaged layer.
    let mut damaged = fs::read(images.write("damaged:1", "damaged", 1)?)?;
    let in_padding = damaged.len() - 100_000;
    damaged[in_padding] ^= 1;
    lab.put("damaged.tar", damaged)?;
    lab.refuses("load damaged.tar", FAILED, &[])?;

    let loaded = lab.paths()?.root().join("images/loaded");
    lab.shell(&format!("mount -t tmpfs -o size=1m full {loaded}"))?;
    let refusal = lab.refuses("load refused.tar", FAILED, &["the disk is full"]);
    equal(lab.shell(&format!("ls -A {loaded}; umount {loaded}"))?, "")?;
    refusal?;
    equal(lab.run("load --list")?, listed)
}

pub fn replaced_and_new_nodes_get_loaded_images(HostedLab { lab, .. }: &HostedLab) -> Result {
    lab.is_unchanged()?;
    lab.run("replace w1")?;
    Pod::preloaded(lab, "w1", "app:1")?.runs("first")?;

    lab.run("load --forget mine")?;
    lab.edit("workers: {count: 1}", "workers: {count: 2}")?;
    lab.run("up")?;
    Pod::preloaded(lab, "w2", "built:1")?.runs("podman")?;
    Pod::preloaded(lab, "w2", "mine")?
        .fails_with(&["is not present"])
        .map(drop)
}
