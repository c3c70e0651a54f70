//! `regent etcd`: maintenance of the cluster's etcd.

use regent_reconcile::{self as reconcile, Defragmented};

use super::{CommandError, LockMode, Session};

/// Compacts and defragments every member. Returns the members' sizes and the number of alarms cleared.
pub fn defragment(session: &Session) -> Result<(Vec<Defragmented>, usize), CommandError> {
    let left =
        "finished members stay defragmented; `regent etcd defrag` starts again with the first";
    session.on_site(left, LockMode::Change, async |site| {
        Ok(reconcile::defragment(&site).await?)
    })
}
