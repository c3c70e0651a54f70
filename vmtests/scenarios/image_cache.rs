//! The pull-through image cache, with real registries outside the lab.

use std::io::{self, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};

use regent_testing::registry::{Options, Registry};

use crate::harness::images::{Images, Pod};
use crate::harness::lab::HostedLab;
use crate::harness::outside::{ADDRESS, Side};
use crate::harness::prelude::*;
use crate::runner::journey::Fixture;

const PUBLIC: &str = "registry.example.test:5001";
const PRIVATE: &str = "private.example.test:5002";
const APP: &str = "registry.example.test:5001/app:1";
const SECRET: &str = "private.example.test:5002/secret:1";
const PASSWORD: &str = "correct-horse";
const EGRESS: &str = "network: {egress: true}\n";

/// Two registries, and a host whose image cache is an empty file system of 128 MiB.
pub struct World {
    public: Registry,
    private: Registry,
    images: Images,
    host: HostedLab,
}

impl Fixture for World {
    fn works(&self) -> Result {
        self.host.works()
    }

    fn end(self) -> Result {
        drop((self.public, self.private));
        self.host.end()
    }
}

pub fn two_registries_serve_a_host(workspace: &Workspace) -> Result<World> {
    let host = HostedLab::new(workspace)?;
    host.lab
        .shell("mount --mkdir=0700 -t tmpfs -o size=128m,mode=0700 images $REGENT_STORE/.images")?;
    host.lab.put("password", PASSWORD)?;
    let options = || host.outside.registry(Side::Outside);
    let names = vec!["registry.example.test".to_owned()];
    let world = World {
        public: Registry::start(Options {
            port: 5001,
            tls: true,
            names,
            ..options()?
        })?,
        private: Registry::start(Options {
            port: 5002,
            login: Some(("ci", PASSWORD)),
            redirect: true,
            ..options()?
        })?,
        images: Images::new(host.outside.directory())?,
        host,
    };
    world.push(&world.public, "app:1", "first", 1)?;
    world.push(&world.private, "secret:1", "secret", 0)?;
    Ok(world)
}

impl World {
    fn push(&self, to: &Registry, name: &str, version: &str, mebibytes: usize) -> Result<String> {
        let archive = self.images.write(name, version, mebibytes)?;
        to.push_archive(archive.as_std_path(), name)
    }

    /// The key `registries`, with or without the private registry's login.
    fn registries(&self, has_login: bool) -> Result<String> {
        let ca = self.public.ca().ok_or("no CA")?;
        let login = match has_login {
            true => ", username: ci, passwordFile: password",
            false => "",
        };
        Ok(format!(
            "registries:\n  {PUBLIC}: {{ca: {}}}\n  {PRIVATE}: {{tls: none{login}}}\n",
            ca.display()
        ))
    }

    fn layer_downloads(&self) -> usize {
        let log = self.public.log();
        let is_layer = |line: &&str| line.contains("\"GET /v2/") && line.contains("/blobs/");
        log.lines().filter(is_layer).count()
    }
}

fn keys(workers: u8, more: &str) -> String {
    format!("controlPlane: {{count: 1, endpoint: none}}\nworkers: {{count: {workers}}}\n{more}")
}

fn up(lab: &Lab, workers: u8, more: &str) -> Result {
    lab.write(&keys(workers, more))?;
    lab.run("up").map(drop)
}

/// Two labs share the cache. The second gets an image while its registry is off, and sealed exactly the pinned ones.
pub fn images_are_pulled_once_and_pinned(world: &mut World) -> Result {
    let first = &world.host.lab;
    let second = &Lab::second(first.workspace())?.on(&world.host.outside);
    up(first, 1, &format!("{EGRESS}{}", world.registries(true)?))?;
    up(second, 0, &format!("{EGRESS}{}", world.registries(false)?))?;
    first.refuses("lock --images", FAILED, &[])?;

    let pods = ["m1", "w1"].map(|node| Pod::pulling(first, node, APP));
    pods.into_iter().try_for_each(|pod| pod?.runs("first"))?;
    // Two nodes download a configuration and two layers once.
    equal(world.layer_downloads(), 3)?;
    Pod::pulling(first, "w1", SECRET)?.runs("secret")?;
    first.run("lock --images")?;

    world.public.stop();
    world.private.stop();
    Pod::pulling(second, "m1", APP)?.runs("first")?;
    Pod::pulling(second, "m1", SECRET)?.fails_with(&["is not in the cache"])?;
    Pod::pulling(first, "m1", SECRET)?.runs("secret")?;

    // Both labs download the same new layer at once, and move the cached tag away from the pin.
    world.public.restart()?;
    world.push(&world.public, "app:1", "second", 8)?;
    world.push(&world.public, "other:1", "other", 0)?;
    let other = format!("{PUBLIC}/other:1");
    let pods = [first, second].map(|lab| Pod::pulling(lab, "m1", APP));
    pods.into_iter().try_for_each(|pod| pod?.runs("second"))?;
    Pod::pulling(second, "m1", &other)?.runs("other")?;
    contains_all(first.run("store list --images")?, &[APP, SECRET, &other])?;
    world.public.stop();

    // The lock file alone turns the cache on. The new worker has no layer yet.
    second.put("regent.lock", first.shell("cat regent.lock")?)?;
    up(second, 1, "")?;
    Pod::pulling(second, "w1", APP)?.runs("first")?;
    Pod::pulling(second, "w1", SECRET)?.runs("secret")?;
    Pod::pulling(second, "w1", &other)?.fails_with(&["is not pinned", "regent lock --images"])?;
    second.down()
}

/// Each failure explains itself in the pod's events.
pub fn failed_pulls_name_their_cause(world: &World) -> Result {
    let lab = &world.host.lab;
    let registries = format!("{EGRESS}{}", world.registries(true)?);
    lab.put("password", "wrong-horse")?;
    up(lab, 0, &registries)?;
    let pull = |image: &str| Pod::pulling(lab, "m1", image);
    lacks(
        pull(SECRET)?.fails_with(&["rejected the login of user", "`registries:`"])?,
        "horse",
    )?;
    lacks(
        lab.refuses(
            &format!("load --from=registry {SECRET}"),
            FAILED,
            &["login"],
        )?,
        "horse",
    )?;
    lab.put("password", PASSWORD)?;
    lab.run("up")?;
    pull(SECRET)?.runs("secret")?;

    pull(&format!("{PUBLIC}/missing:1"))?.fails_with(&["not found"])?;
    pull(&format!("{ADDRESS}:5001/app:1"))?.fails_with(&["is not trusted", "set its `ca`"])?;
    let local = world.host.outside.web(Side::Host, "127.0.0.1:5003", "")?;
    for host in ["127.0.0.1", "localhost"] {
        pull(&format!("{host}:5003/app:1"))?.fails_with(&["local to the host"])?;
    }
    expect(
        local.requests().is_empty(),
        "no connection to the host's loopback",
    )?;

    // The tag moves to an image that does not fit. The cached one must survive.
    pull(APP)?.runs("first")?;
    let list = || lab.run("store list --images");
    eventually(|| contains(list()?, APP))?;
    let before = list()?;
    world.push(&world.public, "app:1", "large", 66)?;
    pull(APP)?.fails_with(&["no space left", "regent store gc"])?;
    expect(list()? == before, "a full disk changes no cached image")?;

    // A registry serves a layer that does not match its digest.
    let digest = world.push(&world.public, "broken:1", "broken", 0)?;
    let manifest = std::fs::read(world.public.stored(&digest))?;
    let manifest: serde_json::Value = serde_json::from_slice(&manifest)?;
    let layer = manifest["layers"][1]["digest"].as_str().ok_or("no layer")?;
    let layer = world.public.stored(layer);
    std::fs::write(&layer, vec![0; std::fs::read(&layer)?.len()])?;
    pull(&format!("{PUBLIC}/broken:1"))?.fails_with(&["does not match digest"])?;
    expect(list()? == before, "a damaged image is not cached")
}

/// Only the proxy can reach the mirror, and it takes longer for a layer than the cache waits before it streams.
pub fn a_mirror_works_through_a_slow_proxy(world: &World) -> Result {
    let HostedLab { lab, outside } = &world.host;
    let mirror = Registry::start(Options {
        port: 5004,
        ..outside.registry(Side::Outside)?
    })?;
    world.push(&mirror, "hub/library/slow:1", "slow", 4)?;
    let proxy = outside.within(Side::Outside, || TcpListener::bind((ADDRESS, 3128)))?;
    let mirrors = "registries: {docker.io: {mirrors: ['http://mirror.invalid/hub']}}\n";
    lab.write(&keys(0, &format!("{EGRESS}{mirrors}")))?;
    let accepting = proxy.try_clone()?;
    outside.within(Side::Outside, || {
        // The thread inherits the outside's network.
        std::thread::spawn(move || {
            for client in accepting.incoming().map_while(io::Result::ok) {
                std::thread::spawn(move || relay_slowly(&client));
            }
        });
        Ok(())
    })?;
    let up = lab.shell("HTTP_PROXY=http://proxy.example.test:3128 regent up");
    let pulled = up.and_then(|_| Pod::pulling(lab, "m1", "slow:1")?.runs("slow"));
    rustix::net::shutdown(&proxy, rustix::net::Shutdown::Both)?;
    pulled.and(contains(mirror.log(), "regent-image-cache"))
}

/// Passes proxy requests to the mirror, which accepts absolute URLs, and returns under 1 MiB a second.
fn relay_slowly(mut client: &TcpStream) -> io::Result<()> {
    let mut server = TcpStream::connect((ADDRESS, 5004))?;
    let (mut from, mut to) = (client.try_clone()?, server.try_clone()?);
    std::thread::spawn(move || io::copy(&mut from, &mut to));
    let mut buffer = [0; 16 << 10];
    while let length @ 1.. = server.read(&mut buffer)? {
        client.write_all(&buffer[..length])?;
        std::thread::sleep(Duration::from_millis(20));
    }
    Ok(())
}

pub fn the_cache_is_switched_off_and_on_in_place(world: &World) -> Result {
    let lab = &world.host.lab;
    let before = lab.get("node/m1", ".metadata.uid")?;
    lab.write(&keys(0, ""))?;
    contains(lab.run("up --dry-run")?, "imageCache: pull-through → off")?;
    lab.run("up")?;
    lacks(lab.ssh("m1", "find /etc/containerd")?, "hosts.toml")?;

    up(lab, 0, "imageCache: enabled\n")?;
    Pod::pulling(lab, "m1", "slow:1")?.runs("slow")?;
    Pod::pulling(lab, "m1", "absent:1")?.fails_with(&[
        "the lab is sealed",
        "regent load docker.io/library/absent:1",
    ])?;
    lab.is_unchanged()?;
    equal(lab.get("node/m1", ".metadata.uid")?, before)
}
