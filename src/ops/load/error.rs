//! The errors of `regent load`.

use std::io;

use regent_store::FileError;
use regent_store::oci::OciError;

/// Why images could not be loaded. `from` names an archive, or an engine's image.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    #[error("cannot read {from}")]
    Read { from: String, source: io::Error },
    #[error("cannot load {from}: {why}")]
    Unusable { from: String, why: String },
    #[error("`{0}` is neither an existing file nor an image name")]
    Unknown(String),
    /// No source has the image. `local` has the answer of each container engine.
    #[error("cannot find the image {image}")]
    NotFound { image: String, local: Vec<String> },
    #[error("cannot pull {image}")]
    Pull {
        image: String,
        local: Vec<String>,
        source: Box<OciError>,
    },
    #[error("cannot save the image in the lab's directory")]
    Save(#[from] FileError),
    /// Nodes failed to import an archive. It is `recorded` if at least one node has it.
    #[error("{}", describe_failures(.failures))]
    Import {
        failures: Vec<String>,
        recorded: bool,
    },
    #[error("{0} was not loaded with `regent load`")]
    NotLoaded(String),
    #[error("the last change to this cluster has not finished")]
    Unfinished,
}

impl LoadError {
    /// For `map_err` on a read of `from`.
    pub(super) fn cannot_read(from: &str) -> impl Fn(io::Error) -> Self + Copy {
        move |source| Self::Read {
            from: from.to_owned(),
            source,
        }
    }
}

fn describe_failures(failures: &[String]) -> String {
    match failures {
        [] => "cannot load the images: no node answers".to_owned(),
        _ => format!("cannot load the images:\n{}", failures.join("\n")),
    }
}
