//! Small container images, and pods that show which image they got.

use std::io::Write as _;

use camino::{Utf8Path, Utf8PathBuf};
use regent_store::Sha256;
use serde_json::json;

use crate::harness::check::{Result, contains, contains_all, eventually};
use crate::harness::lab::Lab;
use crate::harness::regent::Regent as _;
use crate::harness::store;

/// Writes runnable images as `docker save` would. Each runs one static program with the argument `VERSION`.
pub struct Images {
    /// The program's file name and content.
    program: (String, Vec<u8>),
    directory: Utf8PathBuf,
}

impl Images {
    /// Images of `/pause`.
    pub fn new(directory: &Utf8Path) -> Result<Self> {
        Self::of_program("pause", store::part("pause-")?, directory)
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
    lab: &'a Lab,
    node: &'a str,
    name: String,
}

impl<'a> Pod<'a> {
    /// Creates a pod that always asks for its image.
    pub fn pulling(lab: &'a Lab, node: &'a str, image: &str) -> Result<Self> {
        Self::start(lab, node, image, "Always")
    }

    /// Creates a pod that uses only an image that the node has.
    pub fn preloaded(lab: &'a Lab, node: &'a str, image: &str) -> Result<Self> {
        Self::start(lab, node, image, "Never")
    }

    fn start(lab: &'a Lab, node: &'a str, image: &str, policy: &str) -> Result<Self> {
        let name = format!("p{}", std::time::UNIX_EPOCH.elapsed()?.as_micros());
        let overrides = json!({"spec": {"nodeName": node}});
        let run = format!(
            "kubectl run {name} --image {image} --overrides '{overrides}' --image-pull-policy {policy} -- {name}"
        );
        eventually(|| lab.run(&run))?;
        Ok(Self { lab, node, name })
    }

    /// Requires that the pod runs this version of an image from [`Images`].
    pub fn runs(self, version: &str) -> Result {
        let ready = self.lab.run(&format!(
            "kubectl wait --for=condition=Ready --timeout=90s pod {}",
            self.name
        ));
        ready.map_err(|error| format!("{error}: {}", self.events().unwrap_or_default()))?;
        contains(
            self.lab.ssh(self.node, "pgrep -a pause")?,
            &format!("/pause {version} {}", self.name),
        )?;
        self.delete()
    }

    /// Requires that the pull fails, with all these phrases in the pod's events. Returns the events.
    pub fn fails_with(self, phrases: &[&str]) -> Result<String> {
        eventually(|| contains_all(self.events()?, phrases))?;
        let events = self.events()?;
        self.delete().map(|()| events)
    }

    fn events(&self) -> Result<String> {
        self.lab.get(
            &format!("events --field-selector=involvedObject.name={}", self.name),
            ".items[*].message",
        )
    }

    fn delete(&self) -> Result {
        self.lab
            .run(&format!("kubectl delete pod {} --wait=false", self.name))
            .map(drop)
    }
}
