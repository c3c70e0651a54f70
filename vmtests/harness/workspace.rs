//! A journey's directory. Its place is fixed, so that a later run can resume the journey or remove what a killed run left.

use std::fs::{self, File};
use std::sync::Arc;

use camino::{Utf8Path, Utf8PathBuf};

use crate::harness::check::Result;
use crate::harness::third_party::CACHE;
use crate::harness::{rack, state};

/// The directory below a workspace with a file for everything that is done.
const DONE: &str = "done";

#[derive(Clone)]
pub struct Workspace {
    name: &'static str,
    path: Utf8PathBuf,
    is_resumed: bool,
    /// A lab's name is host-wide, so two runners take turns with each journey.
    _lock: Arc<File>,
}

impl Workspace {
    /// Waits until no other runner has the journey. Empties its directory, unless a kept fixture is to be resumed.
    pub fn open(name: &'static str, resume: bool) -> Result<Self> {
        Self::open_in(&Utf8Path::new(CACHE).join("run"), name, resume)
    }

    pub fn open_in(parent: &Utf8Path, name: &'static str, resume: bool) -> Result<Self> {
        let path = parent.join(name);
        fs::create_dir_all(parent)?;
        let lock = File::create(path.with_extension("lock"))?;
        if lock.try_lock().is_err() {
            println!("waiting for another runner, which has the journey {name}");
            lock.lock()?;
        }
        let mut workspace = Self {
            name,
            path,
            is_resumed: false,
            _lock: Arc::new(lock),
        };
        workspace.is_resumed = fs::remove_file(workspace.kept()).is_ok() && resume;
        if !workspace.is_resumed {
            workspace.clear()?;
        }
        fs::create_dir_all(workspace.path.join(DONE))?;
        Ok(workspace)
    }

    /// The journey's name.
    pub const fn name(&self) -> &'static str {
        self.name
    }

    pub fn path(&self) -> &Utf8Path {
        &self.path
    }

    pub const fn is_resumed(&self) -> bool {
        self.is_resumed
    }

    /// The file whose presence means that the fixture was kept.
    pub fn kept(&self) -> Utf8PathBuf {
        self.path.join("kept")
    }

    pub fn has_done(&self, what: &str) -> bool {
        self.path.join(DONE).join(what).exists()
    }

    /// Does some work, unless it succeeded before the journey was resumed. A failure puts `cluster.yaml` back, so that the
    /// work can edit it again.
    pub fn once(&self, what: &str, work: impl FnOnce() -> Result) -> Result {
        if self.has_done(what) {
            return Ok(());
        }
        let file = self.path.join("1/home/cluster.yaml");
        let before = fs::read(&file);
        if let Err(error) = work() {
            before.map_or(Ok(()), |text| fs::write(file, text))?;
            return Err(error);
        }
        Ok(fs::write(self.path.join(DONE).join(what), "")?)
    }

    /// Creates the working directory of the journey's first or second cluster. Returns it and the state directory.
    /// Evidence goes to the checkout, where it outlives a failed run.
    pub fn directories(&self, cluster: u8) -> Result<(Utf8PathBuf, Utf8PathBuf)> {
        let [home, state] =
            ["home", "state"].map(|name| self.path.join(format!("{cluster}/{name}")));
        if !home.exists() {
            let evidence = Utf8Path::new(env!("CARGO_MANIFEST_DIR"))
                .join("evidence")
                .join(self.name);
            [&home, &state, &evidence]
                .into_iter()
                .try_for_each(fs::create_dir_all)?;
            std::os::unix::fs::symlink(evidence, home.join("evidence"))?;
        }
        Ok((home, state))
    }

    /// Removes the directory, unless the fixture was kept.
    pub fn close(self) -> Result {
        match self.kept().exists() {
            true => Ok(()),
            false => self.clear(),
        }
    }

    fn clear(&self) -> Result {
        if !self.path.exists() {
            return Ok(());
        }
        rack::release(&self.path)?;
        for cluster in ["1", "2"] {
            state::remove_labs(&self.path.join(cluster).join("state"))?;
        }
        Ok(fs::remove_dir_all(&self.path)?)
    }
}
