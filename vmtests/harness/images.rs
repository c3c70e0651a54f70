//! Small container images, and pods that show which image they got.

use std::io::Write as _;

use camino::{Utf8Path, Utf8PathBuf};
use regent::store::Sha256;
use regent::store::image::NodeImage;
use serde_json::json;

use crate::harness::lab::Result;
use crate::harness::program::Program;
use crate::scenarios::{expect, patiently};

/// Builds the program of the image cache, which a lab with egress needs. A simulated host cannot download its sources.
pub fn build_cache_program() -> Result {
    let file =
        "apiVersion: regent/v1\nname: cache\nhypervisor: {driver: lxc}\nimageCache: enabled\n";
    Program::with(file)?.build()
}

/// Writes runnable images as `docker save` would. Each runs one static program with the argument `VERSION`.
pub struct Images {
    /// The program's file name and content.
    program: (String, Vec<u8>),
    directory: Utf8PathBuf,
}

impl Images {
    /// Images of `/pause`.
    pub fn new(node: &NodeImage, directory: &Utf8Path) -> Result<Self> {
        let mut parts = node.parts.iter();
        let pause = parts.find(|(name, _)| name.starts_with("pause-"));
        Self::of_program(
            "pause",
            &pause.ok_or("the node image has no pause")?.1,
            directory,
        )
    }

    /// Images that have `file` as `/NAME`.
    pub fn of_program(name: &str, file: &Utf8Path, directory: &Utf8Path) -> Result<Self> {
        Ok(Self {
            program: (name.to_owned(), std::fs::read(file)?),
            directory: directory.to_owned(),
        })
    }

    /// Writes an image with a layer that all images share, and one with `mebibytes` of incompressible data.
    pub fn write(&self, name: &str, version: &str, mebibytes: usize) -> Result<Utf8PathBuf> {
        let mut padding = vec![0; mebibytes << 20];
        let random = ring::rand::SystemRandom::new();
        ring::rand::SecureRandom::fill(&random, &mut padding).map_err(|_| "no random bytes")?;
        let (program, content) = &self.program;
        let base = tar(&[(program, content)])?;
        let own = tar(&[("version", version.as_bytes()), ("padding", &padding)])?;
        let layers = [&base, &own].map(|layer| format!("sha256:{}", Sha256::of(layer)));
        let config = json!({
            "architecture": "amd64", "os": "linux",
            "config": {"Entrypoint": [format!("/{program}"), version]},
            "rootfs": {"type": "layers", "diff_ids": layers},
        });
        let config = config.to_string();
        let config_file = format!("{}.json", Sha256::of(config.as_bytes()));
        let manifest =
            json!([{"Config": config_file, "RepoTags": [name], "Layers": ["base.tar", "own.tar"]}]);
        let archive = tar(&[
            ("base.tar", &base),
            ("own.tar", &own),
            (&config_file, config.as_bytes()),
            ("manifest.json", manifest.to_string().as_bytes()),
        ])?;
        let path = self.directory.join(format!("{version}.tar"));
        std::fs::File::create(&path)?.write_all(&archive)?;
        Ok(path)
    }
}

fn tar(files: &[(&str, &[u8])]) -> Result<Vec<u8>> {
    let mut tar = tar::Builder::new(Vec::new());
    for (name, content) in files {
        let mut header = tar::Header::new_ustar();
        header.set_size(content.len() as u64);
        header.set_mode(0o755);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(0);
        tar.append_data(&mut header, name, *content)?;
    }
    Ok(tar.into_inner()?)
}

/// A pod on one node. It is deleted when it has been checked.
pub struct Pod<'a> {
    program: &'a Program,
    node: &'a str,
    name: String,
}

impl<'a> Pod<'a> {
    /// Creates a pod that always asks for its image.
    pub fn pulling(program: &'a Program, node: &'a str, image: &str) -> Result<Self> {
        Self::start(program, node, image, "Always")
    }

    /// Creates a pod that uses only an image that the node has.
    pub fn preloaded(program: &'a Program, node: &'a str, image: &str) -> Result<Self> {
        Self::start(program, node, image, "Never")
    }

    fn start(program: &'a Program, node: &'a str, image: &str, policy: &str) -> Result<Self> {
        let name = format!("p{}", std::time::UNIX_EPOCH.elapsed()?.as_micros());
        let overrides = json!({"spec": {"nodeName": node}}).to_string();
        let run = ["kubectl", "run", &name, "--image", image, "--overrides"];
        let rest = [&overrides, "--image-pull-policy", policy, "--", &name];
        patiently(|| program.says(&[&run[..], &rest].concat()).map(drop))?;
        Ok(Self {
            program,
            node,
            name,
        })
    }

    /// Requires that the pod runs this version of an image from [`Images`].
    pub fn runs(self, version: &str) -> Result {
        let wait = ["kubectl", "wait", "--for=condition=Ready", "--timeout=90s"];
        let ready = (self.program).says(&[&wait[..], &["pod", &self.name]].concat());
        ready.map_err(|error| format!("{error}: {}", self.events().unwrap_or_default()))?;
        let processes = ["ssh", self.node, "--", "pgrep", "-a", "pause"];
        let processes = self.program.says(&processes)?;
        let wanted = format!("/pause {version} {}", self.name);
        expect(
            processes.contains(&wanted),
            format!("{wanted} in {processes}"),
        )?;
        self.delete()
    }

    /// Requires that the pull fails, with all these phrases in the pod's events. Returns the events.
    pub fn fails_with(self, phrases: &[&str]) -> Result<String> {
        patiently(|| {
            let events = self.events()?;
            let has_all = phrases.iter().all(|phrase| events.contains(phrase));
            expect(has_all, format!("{phrases:?} in {events}"))
        })?;
        let events = self.events()?;
        self.delete().map(|()| events)
    }

    fn events(&self) -> Result<String> {
        let selector = format!("--field-selector=involvedObject.name={}", self.name);
        let output = "--output=jsonpath={.items[*].message}";
        self.program
            .says(&["kubectl", "get", "events", &selector, output])
    }

    fn delete(&self) -> Result {
        let delete = ["kubectl", "delete", "pod", &self.name, "--wait=false"];
        self.program.says(&delete).map(drop)
    }
}
