//! Nodes on existing servers. regent reaches them with the user's own `ssh`.

mod container;
mod fault;
mod host;
mod image_bundle;
mod machine;
mod nodes;
mod offer;
mod outage;
mod pack;
mod sweep;

use super::error::Result;
use super::{
    Answer, DomainChange, DomainState, Fault, NodeMedia, Provider, ProviderError, Strength,
};

pub use container::way_in;
pub use host::{HostSettings, Installation, SERVER_PROXY, UNINSTALL, inspection};
pub(crate) use machine::Machine;
pub use machine::way_to_host;
pub(super) use nodes::Machines;
pub use outage::OUTAGE_DIR;
pub(super) use sweep::sweep;
pub use sweep::uninstall;
