//! What the store provides for host nodes and adopted nodes: flat directories of binaries, tools and image archives, for
//! each architecture. None of them needs root to build, or a Debian root file system.

mod debian;
mod derive;
mod elf;
mod image;
mod needs;
mod part;
mod portable;
#[cfg(test)]
mod tests;

pub(super) use self::debian::{extract, wanted_packages};
pub(super) use self::derive::{ServerSources, etcd_patch_of, version_for};
pub use self::image::is_host_part;
pub use self::needs::{Needs, check_architectures};
pub use self::part::HostPart;
