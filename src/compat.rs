//! The paths and names that release 0.1.0 exported, kept so that programs written against it still compile.
//!
//! Each module here re-exports one of `exports` or `ops`, and so makes nothing else public.

pub use crate::clients::etcd;
pub use crate::config as spec;
pub use crate::config::yaml;
pub use crate::infra::host_checks as machine;
pub use crate::infra::server_checks as preflight;
pub use crate::infra::{fault, lab, node, provider, site};
pub use crate::ops::cluster_file;
pub use crate::plan::render;
pub use crate::store::image;
pub use crate::verify::availability;

/// The released name of [`crate::ops::referenced_files`].
pub mod beside {
    pub use crate::ops::referenced_files::*;
    pub use crate::ops::referenced_files::{
        ReferencedFileError as BesideError, ValidationError as Mistake,
    };
}

/// The released path of [`crate::plan::derive`].
pub mod derive {
    pub use crate::plan::derive::ReferencedFiles as Beside;
    pub use crate::plan::derive::*;
}

/// The released path of [`crate::clients::kubernetes`].
pub mod kubernetes {
    pub use crate::clients::kubernetes::*;
    pub use crate::clients::kubernetes::{
        HostedPod as Hosted, KubeadmSettings as Told, LabelsAndTaints as Borne,
    };
}

/// The released name of [`crate::reconcile`].
pub mod recipe {
    pub use crate::reconcile::*;
    pub use crate::reconcile::{
        ApiObservation as ApiSeen, NodeObservation as Guest, ObserveTimeouts as Patience,
        ObservedState as World, ReconcileError as RecipeError, ReconcileProgress as RunSoFar,
        UpOptions as Accepted,
    };
}
