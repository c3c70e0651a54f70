//! Lets several runners work on one machine. The shared cluster and that of the `Commands` scenarios have fixed names, so
//! runners take turns with each.

use std::fs::{self, File, TryLockError};
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use crate::harness::lab::Result;
use crate::harness::third_party::CACHE;

/// The right to create and delete one such cluster, until it is dropped.
pub struct Turn {
    _lock: File,
}

impl Turn {
    /// Takes the turn, unless another runner has it.
    pub fn try_take(cluster: &str) -> Result<Option<Self>> {
        fs::create_dir_all(CACHE)?;
        Self::try_lock(File::create(format!("{CACHE}/{cluster}-cluster.lock"))?)
    }

    pub(super) fn try_lock(lock: File) -> Result<Option<Self>> {
        match lock.try_lock() {
            Ok(()) => Ok(Some(Self { _lock: lock })),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(error.into()),
        }
    }

    /// Waits until the other runner has finished with the cluster, or the user interrupts.
    pub fn take(cluster: &str, interrupted: &CancellationToken) -> Result<Self> {
        let mut has_told = false;
        while !interrupted.is_cancelled() {
            if let Some(turn) = Self::try_take(cluster)? {
                return Ok(turn);
            }
            if !std::mem::replace(&mut has_told, true) {
                println!("waiting for another runner, which uses the {cluster} cluster");
            }
            std::thread::sleep(Duration::from_millis(500));
        }
        Err("interrupted".into())
    }
}
