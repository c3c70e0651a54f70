//! File ownership in an ordinary user's store. That user stands for root, as in a user namespace, so that a store path
//! has the same hash whoever builds it.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt as _;

use rustix::process::geteuid;

/// The user and group under which a file is hashed and packed.
pub(super) fn owner(metadata: &Metadata) -> (u32, u32) {
    let (uid, gid) = (metadata.uid(), metadata.gid());
    match geteuid().as_raw() == uid && uid != 0 {
        // A set-group-ID directory above the store gives files another group than the user's.
        true => (0, 0),
        false => (uid, gid),
    }
}
