//! regent's storage pool on a remote host. It holds images under their store names, and each domain's own volumes.
//! Everything here blocks.

use std::fs::File;
use std::time::Duration;

use camino::{Utf8Path, Utf8PathBuf};
use regent_model::config::Memory;
use regent_model::event::Event;
use regent_model::name::ClusterName;
use regent_model::plan::render::libvirt::volume;
use regent_model::wait::Wait;
use regent_model::xml::XmlError;
use virt::error::ErrorNumber;
use virt::storage_pool::StoragePool;
use virt::storage_vol::StorageVol;

use super::connection::{Libvirt, absent, refused};
use super::upload;
use super::{ProviderError, Result};
use crate::lab::RemoteHost;

/// regent's pool on another host.
pub(super) struct Pool<'a> {
    libvirt: &'a Libvirt,
    host: &'a RemoteHost,
    pool: StoragePool,
}

impl<'a> Pool<'a> {
    /// Defines, starts and refreshes the pool.
    pub(super) fn ensure(libvirt: &'a Libvirt, host: &'a RemoteHost) -> Result<Self> {
        let found = match Self::find(libvirt, host)? {
            Some(found) => found,
            None => Self {
                libvirt,
                host,
                pool: libvirt
                    .connect
                    .define_storage_pool_xml(&written(volume::pool())?, 0)
                    .map_err(refused("defining the storage pool", volume::POOL))?,
            },
        };
        found.start()?;
        Ok(found)
    }

    /// Finds the pool, running or not. An unrelated pool of the same name is an error.
    pub(super) fn find(libvirt: &'a Libvirt, host: &'a RemoteHost) -> Result<Option<Self>> {
        let found = libvirt.connect.lookup_storage_pool_by_name(volume::POOL);
        let found = absent(found, ErrorNumber::NoStoragePool)
            .map_err(refused("looking for the storage pool", volume::POOL))?;
        let Some(pool) = found else { return Ok(None) };
        let document = pool
            .xml_desc(0)
            .map_err(refused("reading the storage pool", volume::POOL))?;
        let uuid =
            volume::pool_uuid(&document).map_err(ProviderError::xml("reading", volume::POOL))?;
        if uuid != volume::POOL_UUID {
            return Err(ProviderError::ForeignPool {
                host: host.uri().host().to_owned(),
                pool: volume::POOL.to_owned(),
            });
        }
        Ok(Some(Self {
            libvirt,
            host,
            pool,
        }))
    }

    /// Uploads an image under a temporary name, renames it, and returns its remote path. Store names are immutable, so
    /// an existing copy is reused.
    pub(super) fn ensure_image(
        &self,
        image: &Utf8Path,
        cluster: &ClusterName,
    ) -> Result<Utf8PathBuf> {
        let name = image.file_name().unwrap_or_default();
        let path = volume::path(name);
        if self.volume(name)?.is_some() {
            return Ok(path);
        }
        // Name it after the lab, which only one process changes at a time. Another lab may be uploading the same image.
        let partial = volume::of_domain(&format!("{cluster}-partial"), name);
        self.remove(&partial)?;
        let file = File::open(image).map_err(self.upload_error(image))?;
        let total = file.metadata().map_err(self.upload_error(image))?.len();
        let made = self.create(
            &partial,
            &written(volume::raw_volume(&partial, total, false))?,
        )?;
        let what = format!("sending {name} to {}", self.host.uri().host());
        let mut reported = 0;
        upload::sparse(&self.libvirt.connect, &made, &file, |done| {
            // Limit the rate of events: each message carries less than a megabyte.
            if done == total || done - reported >= PROGRESS {
                reported = done;
                let what = what.clone();
                self.host
                    .events()
                    .emit(Event::Progress { what, done, total });
            }
        })
        .map_err(self.upload_error(image))?;
        let script = format!(
            "cd {} && sync -- '{partial}' && mv -T -- '{partial}' '{name}'",
            volume::DIRECTORY
        );
        self.host.run("renaming an image", &script)?;
        self.refresh()?;
        Ok(path)
    }

    /// Creates a node's overlay of an image. An existing overlay keeps its data.
    pub(super) fn ensure_overlay(&self, name: &str, size: Memory, below: &Utf8Path) -> Result<()> {
        if self.volume(name)?.is_some() {
            return Ok(());
        }
        let document = written(volume::overlay_volume(name, size.0, below))?;
        self.create(name, &document).map(drop)
    }

    /// Creates or replaces a file that only its owner can read.
    pub(super) fn write_secret(&self, name: &str, content: &[u8]) -> Result<()> {
        self.remove(name)?;
        let document = written(volume::raw_volume(name, content.len() as u64, true))?;
        let made = self.create(name, &document)?;
        upload::bytes(&self.libvirt.connect, &made, content).map_err(self.upload_error(name.into()))
    }

    fn upload_error<E: ToString>(&self, file: &Utf8Path) -> impl FnOnce(E) -> ProviderError {
        move |error| ProviderError::Upload {
            file: file.to_owned(),
            host: self.host.uri().host().to_owned(),
            message: error.to_string(),
        }
    }

    /// Removes the volumes whose names match.
    pub(super) fn remove_all(&self, gone: impl Fn(&str) -> bool) -> Result<()> {
        self.start()?;
        let names = self
            .pool
            .list_volumes()
            .map_err(refused("listing the volumes of", volume::POOL))?;
        names
            .iter()
            .filter(|name| gone(name))
            .try_for_each(|name| self.remove(name))
    }

    /// Starts and refreshes the pool.
    fn start(&self) -> Result<()> {
        if !self.pool.is_active().map_err(refused(
            "reading the state of the storage pool",
            volume::POOL,
        ))? {
            // Build its directory first, which may already exist.
            self.pool
                .build(0)
                .and_then(|()| self.pool.create(0))
                .map_err(refused("starting the storage pool", volume::POOL))?;
        }
        self.refresh()
    }

    fn remove(&self, name: &str) -> Result<()> {
        match self.volume(name)? {
            Some(volume) => volume
                .delete(0)
                .map_err(refused("deleting the volume", name)),
            None => Ok(()),
        }
    }

    fn create(&self, name: &str, document: &str) -> Result<StorageVol> {
        StorageVol::create_xml(&self.pool, document, 0)
            .map_err(refused("creating the volume", name))
    }

    fn volume(&self, name: &str) -> Result<Option<StorageVol>> {
        absent(
            self.pool.lookup_storage_vol_by_name(name),
            ErrorNumber::NoStorageVolume,
        )
        .map_err(refused("looking for the volume", name))
    }

    /// Retries, because libvirt refuses a refresh for the milliseconds in which another process creates a volume.
    fn refresh(&self) -> Result<()> {
        let wait = Wait::new(BUSY, Duration::from_millis(50));
        while let Err(error) = self.pool.refresh(0) {
            if !wait.pause_for_retry_blocking() {
                return Err(refused("refreshing the storage pool", volume::POOL)(error));
            }
        }
        Ok(())
    }
}

/// How long a pool may be busy. Volumes are created empty, which is quick.
const BUSY: Duration = Duration::from_secs(5);

/// The number of bytes between progress events: a few per second.
const PROGRESS: u64 = 32 << 20;

fn written(document: Result<String, XmlError>) -> Result<String> {
    document.map_err(ProviderError::xml("writing", volume::POOL))
}
