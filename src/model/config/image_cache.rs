//! The rule for the key `imageCache`.

use super::diagnostic::{Mark, ValueError};
use super::reader::Positions;
use super::{ClusterSpec, Connect, ImageCacheMode};

/// Refuses the cache outside a private lab, where regent has no place to run it.
pub(super) fn check(spec: &ClusterSpec, at: &Positions) -> Option<Mark> {
    if spec.image_cache != ImageCacheMode::Enabled || spec.connect() == Connect::Private {
        return None;
    }
    let message = "the image cache runs inside a lab's own network, which servers and a shared or remote libvirt do not have";
    let hint = "remove this key; `regent load` and `images:` work on every cluster";
    let error = ValueError::new(message).hint(hint);
    Some(error.at(at.of("imageCache")?))
}
