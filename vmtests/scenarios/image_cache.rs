//! The pull-through image cache, with real registries outside the lab.

use std::io::{self, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use regent::store::image::NodeImage;
use regent_testing::registry::{Options, Registry};

use crate::harness::cluster::Seen;
use crate::harness::images::{Images, Pod};
use crate::harness::lab::Result;
use crate::harness::outside::{ADDRESS, Outside, Side};
use crate::harness::place;
use crate::harness::process::says;
use crate::harness::program::{FAILED, Program};
use crate::scenarios::{expect, patiently};

const PUBLIC: &str = "registry.example.test:5001";
const PRIVATE: &str = "private.example.test:5002";
const APP: &str = "registry.example.test:5001/app:1";
const SECRET: &str = "private.example.test:5002/secret:1";
const PASSWORD: &str = "correct-horse";
const EGRESS: &str = "network: {egress: true}\n";

/// Two registries, and a host whose image cache is an empty file system of 128 MiB.
struct World {
    public: Registry,
    private: Registry,
    images: Images,
    outside: Outside,
}

impl World {
    fn new(node: &NodeImage) -> Result<Self> {
        let outside = Outside::new()?;
        let cache = place::directories().1.join(".images");
        let mut mount = outside.command(Side::Host, "mount");
        mount.args(["--mkdir=0700", "-t", "tmpfs", "-o", "size=128m,mode=0700"]);
        mount.args(["images", cache.as_str()]);
        says(mount)?;
        let public = Options {
            tls: true,
            names: vec!["registry.example.test".to_owned()],
            ..options(&outside, 5001)?
        };
        let private = Options {
            login: Some(("ci", PASSWORD)),
            redirect: true,
            ..options(&outside, 5002)?
        };
        let world = Self {
            public: Registry::start(public)?,
            private: Registry::start(private)?,
            images: Images::new(node, outside.directory())?,
            outside,
        };
        world.push(&world.public, "app:1", "first", 1)?;
        world.push(&world.private, "secret:1", "secret", 0)?;
        Ok(world)
    }

    fn push(&self, to: &Registry, name: &str, version: &str, mebibytes: usize) -> Result<String> {
        let archive = self.images.write(name, version, mebibytes)?;
        to.push_archive(archive.as_std_path(), name)
    }

    /// Prepares a lab with one control-plane node and a password file. Starts nothing.
    fn lab(&self, name: &str) -> Result<Program> {
        let program = Program::with(&file(name, 0, ""))?.on(&self.outside);
        std::fs::write(program.directory()?.join("password"), PASSWORD)?;
        Ok(program)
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

/// The options of a plain registry in the outside.
pub fn options(outside: &Outside, port: u16) -> Result<Options> {
    let pid = std::fs::read_to_string(outside.directory().join("outside.pid"))?;
    Ok(Options {
        namespace: Some(format!("/proc/{}/ns/net", pid.trim()).into()),
        address: ADDRESS.parse()?,
        port,
        ..Options::default()
    })
}

fn file(name: &str, workers: u8, keys: &str) -> String {
    format!(
        "apiVersion: regent/v1\nname: {name}\nhypervisor: {{driver: lxc}}\n\
         controlPlane: {{count: 1, endpoint: none}}\nworkers: {{count: {workers}}}\n{keys}"
    )
}

fn up(program: &Program, cluster: &str) -> Result<String> {
    program.write(cluster)?;
    program.says(&["up", "--json"])
}

/// Two labs share the cache. The second gets an image while its registry is off, and sealed exactly the pinned ones.
pub fn images_are_pulled_once_and_pinned(node: &NodeImage) -> Seen {
    let mut world = World::new(node)?;
    let (first, second) = (world.lab("pulls-a")?, world.lab("pulls-b")?);
    let seen = share_and_pin(&mut world, &first, &second);
    first.down_after(second.down_after(seen))
}

fn share_and_pin(world: &mut World, first: &Program, second: &Program) -> Seen {
    let [with_login, without_login] = [true, false].map(|it| world.registries(it));
    let (with_login, without_login) = (with_login?, without_login?);
    up(first, &file("pulls-a", 1, &format!("{EGRESS}{with_login}")))?;
    let online = file("pulls-b", 0, &format!("{EGRESS}{without_login}"));
    up(second, &online)?;
    first.refuses(&["lock", "--images"], FAILED)?;

    let pods = ["m1", "w1"].map(|node| Pod::pulling(first, node, APP));
    pods.into_iter().try_for_each(|pod| pod?.runs("first"))?;
    let downloads = world.layer_downloads();
    let told = format!("two nodes download a configuration and two layers once, not {downloads}");
    expect(downloads == 3, told)?;
    Pod::pulling(first, "w1", SECRET)?.runs("secret")?;
    first.says(&["lock", "--images"])?;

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
    let listed = first.says(&["store", "list", "--images"])?;
    let has_all = [APP, SECRET, &other].iter().all(|it| listed.contains(it));
    expect(has_all, format!("three images in {listed}"))?;
    world.public.stop();

    // The lock file alone turns the cache on. The new worker has no layer yet.
    let lock = |lab: &Program| Result::Ok(lab.directory()?.join("regent.lock"));
    std::fs::copy(lock(first)?, lock(second)?)?;
    up(second, &file("pulls-b", 1, ""))?;
    Pod::pulling(second, "w1", APP)?.runs("first")?;
    Pod::pulling(second, "w1", SECRET)?.runs("secret")?;
    Pod::pulling(second, "w1", &other)?.fails_with(&["is not pinned", "regent lock --images"])?;
    Ok("two labs shared the cache; sealed, one got exactly the pinned images".to_owned())
}

/// Each failure explains itself in the pod's events, a mirror works through a slow proxy, and `up` switches the cache.
pub fn image_cache_failures_and_switching(node: &NodeImage) -> Seen {
    let world = World::new(node)?;
    let program = world.lab("pulls-c")?;
    let seen = failures(&world, &program)
        .and_then(|()| slow_mirror(&world, &program))
        .and_then(|()| switching(&program));
    program.down_after(seen)
}

fn failures(world: &World, program: &Program) -> Result {
    let password = program.directory()?.join("password");
    std::fs::write(&password, "wrong-horse")?;
    let cluster = file(
        "pulls-c",
        0,
        &format!("{EGRESS}{}", world.registries(true)?),
    );
    up(program, &cluster)?;
    let pull = |image: &str| Pod::pulling(program, "m1", image);
    let events = pull(SECRET)?.fails_with(&["rejected the login of user", "`registries:`"])?;
    expect(!events.contains("horse"), "no password in the events")?;
    let said = program.refuses(&["load", "--from=registry", SECRET], FAILED)?;
    expect(said.contains("login") && !said.contains("horse"), said)?;
    std::fs::write(&password, PASSWORD)?;
    up(program, &cluster)?;
    pull(SECRET)?.runs("secret")?;

    pull(&format!("{PUBLIC}/missing:1"))?.fails_with(&["not found"])?;
    pull(&format!("{ADDRESS}:5001/app:1"))?.fails_with(&["is not trusted", "set its `ca`"])?;
    let local = world.outside.web(Side::Host, "127.0.0.1:5003", "")?;
    for host in ["127.0.0.1", "localhost"] {
        pull(&format!("{host}:5003/app:1"))?.fails_with(&["local to the host"])?;
    }
    expect(
        local.requests().is_empty(),
        "no connection to the host's loopback",
    )?;

    // The tag moves to an image that does not fit. The cached one must survive.
    pull(APP)?.runs("first")?;
    let list = || program.says(&["store", "list", "--images"]);
    patiently(|| expect(list()?.contains(APP), "the image is listed"))?;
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
fn slow_mirror(world: &World, program: &Program) -> Result {
    let mirror = Registry::start(options(&world.outside, 5004)?)?;
    world.push(&mirror, "hub/library/slow:1", "slow", 4)?;
    let outside = &world.outside;
    let proxy = outside.within(Side::Outside, || TcpListener::bind((ADDRESS, 3128)))?;
    let mirrors = "registries: {docker.io: {mirrors: ['http://mirror.invalid/hub']}}\n";
    program.write(&file("pulls-c", 0, &format!("{EGRESS}{mirrors}")))?;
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
    let mut up = program.command(&["up"])?;
    up.env("HTTP_PROXY", "http://proxy.example.test:3128");
    let pulled = says(up).and_then(|_| Pod::pulling(program, "m1", "slow:1")?.runs("slow"));
    rustix::net::shutdown(&proxy, rustix::net::Shutdown::Both)?;
    pulled?;
    let log = mirror.log();
    expect(log.contains("regent-image-cache"), log)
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

fn switching(program: &Program) -> Seen {
    let node = || program.says(&["kubectl", "get", "node/m1", "-ojsonpath={.metadata.uid}"]);
    let before = node()?;
    let files = || program.says(&["ssh", "m1", "--", "find", "/etc/containerd"]);
    program.write(&file("pulls-c", 0, ""))?;
    let preview = program.says(&["up", "--dry-run"])?;
    expect(preview.contains("imageCache: pull-through → off"), preview)?;
    program.says(&["up"])?;
    expect(!files()?.contains("hosts.toml"), "containerd has no mirror")?;

    let sealed = file("pulls-c", 0, "imageCache: enabled\n");
    up(program, &sealed)?;
    Pod::pulling(program, "m1", "slow:1")?.runs("slow")?;
    let advice = [
        "the lab is sealed",
        "regent load docker.io/library/absent:1",
    ];
    Pod::pulling(program, "m1", "absent:1")?.fails_with(&advice)?;
    let again = up(program, &sealed)?;
    expect(again.contains(r#""up":"unchanged""#), again)?;
    expect(node()? == before, "the node was not recreated")?;
    Ok("every failure named its cause; the cache went off and on in place".to_owned())
}
