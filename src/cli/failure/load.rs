//! Exit codes and hints for the errors of `regent load`.

use regent_model::event::chain;

use super::{Failure, Kind};
use regent_ops::load::LoadError;

const UNCHANGED: &str = "no image was loaded";

impl From<LoadError> for Failure {
    fn from(error: LoadError) -> Self {
        let message = chain(&error);
        let failed = || Self::new(Kind::Operation, message.as_str());
        match error {
            LoadError::Read { .. } | LoadError::Unusable { .. } | LoadError::Unknown(_) => {
                Self::usage(message.as_str()).hint(UNCHANGED)
            }
            LoadError::NotFound { local, .. } | LoadError::Pull { local, .. } => {
                failed().with_hints(local).hint(UNCHANGED)
            }
            LoadError::Save(file) if file.is_full() => failed()
                .hint(format!("{UNCHANGED}; free some space, for example with `regent store gc`")),
            LoadError::Save(_) => failed().hint(UNCHANGED),
            LoadError::Import { recorded: true, .. } => failed()
                .hint("the other nodes have the images; fix the cause, and run `regent up` to load them everywhere"),
            LoadError::Import { .. } => failed().hint("run `regent status` to check the nodes"),
            LoadError::NotLoaded(_) => {
                Self::usage(message.as_str()).hint("run `regent load --list` to see the loaded images")
            }
            LoadError::Unfinished => failed().hint("run `regent up` to finish it first"),
        }
    }
}
