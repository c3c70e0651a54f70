//! Measures the disk on which a lab's etcd will run.

use std::io::{self, Write as _};
use std::time::{Duration, Instant};

use camino::Utf8Path;

/// The number of synced writes.
const WRITES: usize = 9;

/// No further write starts after this time.
const LONGEST: Duration = Duration::from_secs(1);

/// About the size of one entry in etcd's write-ahead log.
const ENTRY: [u8; 2300] = [0; 2300];

/// Returns the median time of a synced write near `state`, the directory of the labs. A user who cannot write there
/// gets that of `/var/tmp`, which is usually the same disk. None if neither can be written.
pub(super) fn fsync_time(state: &Utf8Path) -> Option<Duration> {
    let nearest = state.ancestors().find(|directory| directory.is_dir());
    let mut directories = nearest.into_iter().chain([Utf8Path::new("/var/tmp")]);
    directories.find_map(|directory| median_in(directory).ok())
}

fn median_in(directory: &Utf8Path) -> io::Result<Duration> {
    let mut file = tempfile::tempfile_in(directory)?;
    let (began, mut times) = (Instant::now(), Vec::new());
    while times.len() < WRITES && began.elapsed() < LONGEST {
        let write = Instant::now();
        file.write_all(&ENTRY)?;
        file.sync_data()?;
        times.push(write.elapsed());
    }
    times.sort_unstable();
    Ok(times.get(times.len() / 2).copied().unwrap_or(LONGEST))
}

#[cfg(test)]
mod tests {
    use regent_testing::TempDir;

    use super::*;

    #[test]
    fn the_measurement_leaves_nothing_behind() {
        let root = &*TempDir::new();
        assert!(fsync_time(&root.join("not/yet")).is_some_and(|time| !time.is_zero()));
        assert_eq!(root.read_dir().unwrap().count(), 0);
    }
}
