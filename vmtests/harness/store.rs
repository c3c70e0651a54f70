//! The shared cluster's `cluster.yaml`, and the locations of its lab and the store.

use std::error::Error;

use camino::{Utf8Path, Utf8PathBuf};
use regent::config::{Driver, Machine};
use regent::event::Events;
use regent::infra::host_checks::{self, Guests};
use regent::infra::lab::LabPaths;
use regent::name::ClusterName;
use regent::ops::cluster_file::ClusterFile;
use regent::plan::Plan;
use regent::store::image::{self, NodeImage};

/// The path of the shared cluster's `cluster.yaml`.
pub const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/vmtests/cluster.yaml");

/// The plan, paths and node image of the shared lab.
pub struct Place {
    pub plan: Plan,
    pub paths: LabPaths,
    pub image: NodeImage,
}

impl Place {
    /// Reads `cluster.yaml`, chooses the driver as `regent up` would, and builds whatever is missing from the store.
    pub fn open(events: &Events) -> Result<Self, Box<dyn Error>> {
        let (state, store) = directories();
        if host_checks::guests(&state)? == Guests::Untried {
            let (kernel, initrd) = image::realise_kernel(&store, events)?;
            host_checks::try_guest(&state, &kernel, &initrd)?;
        }
        let auto = |_: &ClusterName| Ok(host_checks::guests(&state)?.decision());
        let file = ClusterFile::read(Utf8Path::new(FILE), &Machine::default(), auto)?;
        events.note(format!(
            "nodes are {} ({})",
            file.driver.driver, file.driver.reason
        ));
        let image = image::realise(&store, file.plan.kubernetes, file.plan.driver, events)?;
        image::realise_client_go_probe(&store, &file.plan, events)?;
        Ok(Self {
            paths: LabPaths::new(&state, &file.plan.cluster),
            image,
            plan: file.plan,
        })
    }

    /// Returns the node image for a driver, and builds it if the store lacks it.
    pub fn image_of(&self, driver: Driver, events: &Events) -> Result<NodeImage, Box<dyn Error>> {
        let (_, store) = directories();
        let version = self.plan.kubernetes;
        Ok(image::realise(&store, version, driver, events)?)
    }
}

/// Returns the state and store directories, chosen as the `regent` binary chooses them.
pub fn directories() -> (Utf8PathBuf, Utf8PathBuf) {
    let directory = |name, default: &str| {
        std::env::var(name).map_or_else(|_| default.into(), Utf8PathBuf::from)
    };
    (
        directory("REGENT_STATE", "/var/lib/regent"),
        directory("REGENT_STORE", "/var/lib/regent/store"),
    )
}
