//! The evidence files that only some runs have. Each holds one JSON value per line. `run.json` lists the hash of each
//! one that exists, and a file without lines is not written.

use camino::Utf8PathBuf;

use super::{EvidenceError, lines, parse_lines};

/// Defines [`OptionalFiles`] from a list of `field: LineType = "file name"`.
macro_rules! optional_files {
    ($($(#[$doc:meta])* $field:ident: $line:ty = $name:literal,)*) => {
        /// The lines of each optional file. A file that the run lacks has none.
        #[derive(Debug, Clone, Default, PartialEq)]
        pub(crate) struct OptionalFiles {
            $($(#[$doc])* pub(crate) $field: Vec<$line>,)*
        }

        impl OptionalFiles {
            /// Returns each file's name and text.
            pub(super) fn texts(&self) -> Vec<(&'static str, String)> {
                vec![$(($name, lines(&self.$field)),)*]
            }

            /// Parses the files. `read` returns a file's path and text, or None if the run lacks it.
            pub(super) fn parse(
                read: impl Fn(&str) -> Result<Option<(Utf8PathBuf, String)>, EvidenceError>,
            ) -> Result<Self, EvidenceError> {
                Ok(Self {
                    $($field: read($name)?.map(parse_lines).transpose()?.unwrap_or_default(),)*
                })
            }
        }
    };
}

optional_files! {
    /// The attempts of the user's checks.
    checks: crate::checks::Line = "checks.jsonl",
    /// What the client-go probe saw.
    client_go: crate::client_go::Record = "client-go.jsonl",
    /// The extra samples around the fault.
    dense: regent_load::Sample = "dense.jsonl",
    /// The state of this host's CPUs.
    host: crate::host::HostSample = "host.jsonl",
    /// The states of the user's objects.
    workloads: crate::workload_impact::Line = "workloads.jsonl",
}
