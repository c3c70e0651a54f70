//! `regent load`, with real Podman and a real registry. A script stands in for Docker.

use std::fs::{self, File};
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::process::Command;

use regent::store::image::NodeImage;
use regent_testing::registry::{Options, Registry};

use crate::harness::cluster::Seen;
use crate::harness::images::{Images, Pod};
use crate::harness::lab::Result;
use crate::harness::outside::{Outside, Side};
use crate::harness::process::{refuses, says};
use crate::harness::program::{FAILED, Program, USAGE};
use crate::scenarios::expect;

const CLUSTER: &str = "\
apiVersion: regent/v1
name: loads
hypervisor: {driver: lxc}
controlPlane: {count: 1, endpoint: none}
workers: {count: 1}
";

/// The ID of the user and the group `nobody`.
const NOBODY: u32 = 65534;

/// Images from every source reach every node, also nodes that are off, replaced or added.
pub fn images_are_loaded_from_every_source(node: &NodeImage) -> Seen {
    let outside = Outside::new()?;
    let program = Program::with(CLUSTER)?.on(&outside);
    let images = Images::new(node, outside.directory())?;
    let seen = (program.says(&["up"]))
        .and_then(|_| from_archives(&program, &images))
        .and_then(|()| from_engines(&program, &images, &outside))
        .and_then(|()| from_a_registry(&program, &images, &outside))
        .and_then(|()| failures(&program, &images, &outside))
        .and_then(|()| later_nodes(&program));
    program.down_after(seen)
}

fn from_archives(program: &Program, images: &Images) -> Result {
    let first = images.write("app:1", "first", 0)?;
    program.says(&["load", first.as_str()])?;
    Pod::preloaded(program, "m1", "app:1")?.runs("first")?;

    let second = images.write("app:1", "second", 0)?;
    let mut gzip = Command::new("gzip");
    gzip.arg(&second);
    says(gzip)?;
    let mut load = program.command(&["load", "-"])?;
    load.stdin(File::open(format!("{second}.gz"))?);
    says(load)?;
    Pod::preloaded(program, "w1", "app:1")?.runs("second")?;

    // The node has imported this archive before, and is off when it comes back.
    program.says(&["node", "stop", "w1"])?;
    program.says(&["load", first.as_str()])?;
    program.says(&["up"])?;
    Pod::preloaded(program, "w1", "app:1")?.runs("first")
}

fn from_engines(program: &Program, images: &Images, outside: &Outside) -> Result {
    let scratch = outside.directory();
    let storage = scratch.join("storage.conf");
    let text = format!(
        "[storage]\ndriver = \"vfs\"\ngraphroot = \"{scratch}/graph\"\nrunroot = \"{scratch}/run\"\n"
    );
    fs::write(&storage, text)?;
    let mut podman = outside.command(Side::Host, "podman");
    let archive = images.write("localhost/built:1", "podman", 0)?;
    podman.args(["load", "--input", archive.as_str()]);
    podman.env("CONTAINERS_STORAGE_CONF", &storage);
    says(podman)?;
    let mut load = program.command(&["load", "--from=podman", "built:1"])?;
    load.env("CONTAINERS_STORAGE_CONF", &storage);
    says(load)?;
    Pod::preloaded(program, "w1", "built:1")?.runs("podman")?;

    // This Docker has the image only for the user who called sudo.
    let archive = images.write("mine:latest", "docker", 0)?;
    chown(&archive, Some(NOBODY), Some(NOBODY))?;
    let docker = scratch.join("docker");
    fs::write(&docker, include_str!("load/docker.sh"))?;
    fs::set_permissions(&docker, fs::Permissions::from_mode(0o755))?;
    let load = || -> Result<Command> {
        let mut load = program.command(&["load", "--from=docker", "mine"])?;
        load.env("PATH", format!("{scratch}:{}", std::env::var("PATH")?));
        load.env_remove("SUDO_UID");
        Ok(load)
    };
    let said = refuses(load()?, FAILED)?;
    expect(said.contains("No such image: mine:latest"), said)?;
    let mut with_sudo = load()?;
    with_sudo.envs(["SUDO_UID", "SUDO_GID"].map(|name| (name, NOBODY.to_string())));
    says(with_sudo)?;
    Pod::preloaded(program, "w1", "mine")?.runs("docker")
}

fn from_a_registry(program: &Program, images: &Images, outside: &Outside) -> Result {
    let pid = fs::read_to_string(outside.directory().join("host.pid"))?;
    let registry = Registry::start(Options {
        namespace: Some(format!("/proc/{}/ns/net", pid.trim()).into()),
        ..Options::default()
    })?;
    let archive = images.write("pushed:1", "registry", 0)?;
    let digest = registry.push_archive(archive.as_std_path(), "pushed:1")?;
    let repository = format!("{}/pushed", registry.host());
    for image in [format!("{repository}:1"), format!("{repository}@{digest}")] {
        program.says(&["load", "--from=registry", &image])?;
        Pod::preloaded(program, "w1", &image)?.runs("registry")?;
    }
    Ok(())
}

/// A damaged archive and a full disk change nothing.
fn failures(program: &Program, images: &Images, outside: &Outside) -> Result {
    let listed = program.says(&["load", "--list"])?;
    let archive = images.write("app:1", "refused", 1)?;
    let whole = fs::read(&archive)?;
    fs::write(&archive, &whole[..whole.len() / 2])?;
    let said = program.refuses(&["load", archive.as_str()], USAGE)?;
    expect(said.contains("not a complete tar archive"), said)?;
    // Only containerd notices a damaged layer.
    let path = images.write("damaged:1", "damaged", 1)?;
    let mut damaged = fs::read(&path)?;
    let in_padding = damaged.len() - 100_000;
    damaged[in_padding] ^= 1;
    fs::write(&path, damaged)?;
    program.refuses(&["load", path.as_str()], FAILED)?;

    fs::write(&archive, &whole)?;
    let root = program.paths()?.state().join("labs/loads/images/loaded");
    let on_host = |words: &[&str]| {
        let mut command = outside.command(Side::Host, words[0]);
        command.args(&words[1..]).arg(&root);
        says(command)
    };
    on_host(&["mount", "-t", "tmpfs", "-o", "size=1m", "full"])?;
    let said = program.refuses(&["load", archive.as_str()], FAILED);
    let left = on_host(&["ls", "-A"]);
    on_host(&["umount"])?;
    let said = said?;
    expect(said.contains("the disk is full") && left?.is_empty(), said)?;
    let same = program.says(&["load", "--list"])? == listed;
    expect(same, "the failures changed no loaded image")
}

fn later_nodes(program: &Program) -> Seen {
    let again = program.says(&["up", "--json"])?;
    expect(again.contains(r#""up":"unchanged""#), again)?;
    program.says(&["replace", "w1"])?;
    Pod::preloaded(program, "w1", "app:1")?.runs("first")?;

    program.says(&["load", "--forget", "mine"])?;
    program.write(&CLUSTER.replace("workers: {count: 1}", "workers: {count: 2}"))?;
    program.says(&["up"])?;
    Pod::preloaded(program, "w2", "built:1")?.runs("podman")?;
    Pod::preloaded(program, "w2", "mine")?.fails_with(&["is not present"])?;
    Ok(
        "archives, Podman, Docker's stand-in and a registry; stopped, replaced and new nodes"
            .to_owned(),
    )
}
