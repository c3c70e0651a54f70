//! Exit codes and hints for `stop` and `start`.

use super::Failure;
use regent_ops::power::PowerError;

impl From<PowerError> for Failure {
    fn from(error: PowerError) -> Self {
        match error {
            PowerError::NoLab { ref others, .. } => {
                let hint = others.clone();
                let hint = hint.unwrap_or_else(|| "run `regent up` to create it".to_owned());
                Self::operation(error).hint(hint)
            }
            PowerError::OnServers(_) => Self::usage(error).hint(
                "nothing was changed; the nodes start when their servers boot, and `regent up` repairs those that do not",
            ),
            PowerError::Unfinished(_) => Self::operation(error)
                .hint("run `regent up` with its cluster.yaml, which starts the lab and resumes"),
            PowerError::NoImage(_) => Self::operation(error)
                .hint("run `regent up` with its cluster.yaml, which builds the image and starts the lab"),
        }
    }
}
