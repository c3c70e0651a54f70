//! Runs the lab's image cache (`images/go/image-cache`) as a lab service.

use std::collections::BTreeMap;

use camino::Utf8PathBuf;
use regent_infra::lab::services::{Program, Ready, Service};
use regent_infra::lab::{LabError, LabPaths};
use regent_infra::site::Site;
use regent_model::file::read_json;
use regent_model::plan::image_cache::address;
use regent_store::image_cache::USED;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::ReconcileError;

const SERVICE: &str = "image-cache";

/// What the cache needs from the host. `up` saves it in the lab's directory, so that other commands can restart the
/// cache without the user's environment. It has no `Debug`, because it holds passwords.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HostSettings {
    pub program: Utf8PathBuf,
    /// The shared cache.
    pub directory: Utf8PathBuf,
    /// The endpoints of each registry that `cluster.yaml` names.
    pub registries: BTreeMap<String, Vec<RegistryEndpoint>>,
    /// The host's proxy and CA variables.
    pub environment: Vec<(String, String)>,
}

/// A registry or one of its mirrors, as the program reads it.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RegistryEndpoint {
    pub host: String,
    pub prefix: String,
    pub plain_http: bool,
    pub skip_verify: bool,
    /// Further trusted certificates: DER in Base64.
    pub authorities: Vec<String>,
    pub username: String,
    pub password: String,
}

impl HostSettings {
    pub fn path(paths: &LabPaths) -> Utf8PathBuf {
        paths.images().join("cache.json")
    }
}

/// Starts or stops the cache as the plan says. Returns whether that changed anything.
pub(super) fn ensure(site: &Site) -> Result<bool, ReconcileError> {
    let Some(services) = site.lab.services() else {
        return Ok(false);
    };
    let (plan, paths) = (&site.plan, site.lab.paths());
    let host: Option<HostSettings> =
        read_json(&HostSettings::path(paths)).map_err(LabError::from)?;
    // An intermediate plan may still have the cache that this `up` switches off.
    let (Some(cache), Some(host)) = (&plan.image_cache, host) else {
        return Ok(services.stop(SERVICE)?);
    };
    let network = &plan.network;
    let config = json!({
        "directory": host.directory,
        "used": paths.images().join(USED),
        "listen": address(plan),
        "sealed": cache.sealed,
        "pins": cache.pins,
        "labNetworks": [network.cidr, network.pod_subnet, network.service_subnet],
        "registries": host.registries,
    });
    let arguments = [services.file(SERVICE, "conf"), services.network()];
    Ok(services.ensure(&Service {
        name: SERVICE.to_owned(),
        program: Program::Other {
            path: host.program,
            arguments: arguments.map(Utf8PathBuf::into_string).into(),
        },
        environment: host.environment,
        config: Some(config.to_string()),
        ready: Ready::Logs("listening on".to_owned()),
    })?)
}
