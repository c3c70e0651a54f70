//! Prepares a lab's image cache, and pins the images that the lab has pulled.

use std::collections::BTreeMap;
use std::fs;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use camino::{Utf8Path, Utf8PathBuf};
use regent_infra::lab::LabPaths;
use regent_model::config::{Registries, RegistryTls};
use regent_model::event::{Events, chain};
use regent_model::file::write_json;
use regent_model::plan::Plan;
use regent_reconcile::image_cache::{HostSettings, RegistryEndpoint};
use regent_store::image::{self, ImageError, Pins, Selector};
use regent_store::image_cache::{ImageCache, ImageDigests};
use regent_store::oci::{self, Endpoint, OciError};
use regent_store::{Store, StoreError, StorePath, at, remove};
use serde::Serialize;

use super::{CommandError, LockMode, OpsError, Session};

/// The variables from which Go takes its proxy and its trusted CAs.
const VARIABLES: [&str; 8] = [
    "HTTPS_PROXY",
    "https_proxy",
    "HTTP_PROXY",
    "http_proxy",
    "NO_PROXY",
    "no_proxy",
    "SSL_CERT_FILE",
    "SSL_CERT_DIR",
];

/// The images that `regent.lock` pins. A damaged lock file is reported when the node image is chosen.
pub(super) fn lock_file_pins() -> BTreeMap<String, String> {
    let pins = Pins::current().unwrap_or_default().images.into_iter();
    pins.map(|(image, digest)| (image.to_string(), digest.to_string()))
        .collect()
}

/// Builds the cache's program if the plan has a cache.
pub(super) fn build(
    store: &Utf8Path,
    plan: &Plan,
    events: &Events,
) -> Result<Option<StorePath>, ImageError> {
    if plan.image_cache.is_none() {
        return Ok(None);
    }
    let program = image::cache_program(&Selector::new(store).select()?.lock)?;
    Store::open(store)?.realise(&program, events)?;
    Ok(Some(program.path().clone()))
}

/// Saves what the locked lab's cache needs from this host, or removes that if there is no `program`.
pub(super) fn prepare(
    paths: &LabPaths,
    store: &Utf8Path,
    plan: &Plan,
    program: Option<StorePath>,
    events: &Events,
) -> Result<(), OpsError> {
    let save = || -> Result<(), StoreError> {
        let file = HostSettings::path(paths);
        let (Some(planned), Some(program)) = (&plan.image_cache, program) else {
            return Ok(remove(&file)?);
        };
        let (store, directory) = (Store::open(store)?, paths.images());
        fs::create_dir_all(&directory).map_err(at(&directory))?;
        let cache = ImageCache::of(store.root());
        cache.retain(&directory, &pinned(plan)?, events)?;
        // A sealed lab needs no login while the cache has its images, and a CI job may have none.
        let warnings = match planned.sealed {
            true => Events::none(),
            false => events.clone(),
        };
        let variable = |name: &&str| Some(((*name).to_owned(), std::env::var(name).ok()?));
        let settings = HostSettings {
            program: store.output(&program),
            directory: cache.directory().to_owned(),
            registries: endpoints(&plan.registries, &warnings),
            environment: VARIABLES.iter().filter_map(variable).collect(),
        };
        store.retain(&directory, &[program])?;
        Ok(write_json(&file, &settings).map_err(at(&file))?)
    };
    Ok(save().map_err(ImageError::from)?)
}

/// The images that a plan pins.
pub fn pinned(plan: &Plan) -> Result<ImageDigests, StoreError> {
    let pins = plan.image_cache.iter().flat_map(|cache| &cache.pins);
    pins.map(|(image, digest)| Ok((image.parse()?, digest.parse()?)))
        .collect()
}

/// Reads the CAs and logins of every registry. An unreadable one is a warning, because only some pulls need it.
fn endpoints(registries: &Registries, events: &Events) -> BTreeMap<String, Vec<RegistryEndpoint>> {
    let complete = |Endpoint { host, prefix, tls }: Endpoint| {
        let warn = |error: &OciError| {
            events.warn(format!("pods may fail to pull images: {}", chain(error)));
        };
        let certificates = oci::authorities(registries, &host).inspect_err(warn);
        let login = oci::credentials(registries, &host).inspect_err(warn);
        let login = login.ok().flatten().map(|it| (it.username, it.password));
        let (username, password) = login.unwrap_or_default();
        let certificates = certificates.unwrap_or_default().into_iter();
        RegistryEndpoint {
            host,
            prefix,
            plain_http: tls == RegistryTls::None,
            skip_verify: tls == RegistryTls::SkipVerify,
            authorities: certificates.map(|der| STANDARD.encode(der)).collect(),
            username,
            password,
        }
    };
    let of_registry = |registry: &String| {
        let all = oci::endpoints(registries, registry).into_iter();
        (registry.clone(), all.map(complete).collect())
    };
    registries.keys().map(of_registry).collect()
}

/// The result of `regent lock --images`.
#[derive(Debug, Serialize)]
pub struct Pinned {
    /// The lock file, if it changed.
    pub wrote: Option<Utf8PathBuf>,
    /// The images that the lab has pulled.
    pub images: ImageDigests,
    /// The pins that were removed.
    pub removed: Vec<String>,
}

/// Pins every image that the running lab has pulled through the cache. With `prune`, removes all other image pins.
pub fn pin(session: &Session, prune: bool) -> Result<Pinned, CommandError> {
    let (opened, _) = session.open_quietly(LockMode::Look)?;
    let images = ImageCache::used_by(&opened.lab.paths().images())?;
    if images.is_empty() && !prune {
        return Err(CommandError::NoPulledImages);
    }
    // A pin must be usable offline, so finish any download that failed or still runs.
    let (cache, events) = (ImageCache::of(&session.store), session.events.clone());
    let (wanted, client) = (images.clone(), oci::Client::new(&opened.plan.registries));
    session.blocking("regent.lock was not changed", move || {
        cache.fill(&wanted, &client, &events)
    })??;
    let mut removed = Vec::new();
    let wrote = Pins::update(|pins| {
        if prune {
            let others = pins.images.keys().filter(|it| !images.contains_key(it));
            removed = others.map(ToString::to_string).collect();
            pins.images.clear();
        }
        pins.images.extend(images.clone());
    })?;
    Ok(Pinned {
        wrote,
        images,
        removed,
    })
}
