//! Exit codes and hints for failed downloads.

use regent_store::DownloadError;

use super::Failure;

impl From<DownloadError> for Failure {
    fn from(error: DownloadError) -> Self {
        let hint = match &error {
            DownloadError::Setting { .. } => return Self::usage(error),
            DownloadError::Unreachable { .. } => {
                "check the network and HTTPS_PROXY, name a mirror under `downloads`, or compile Kubernetes with `source: build`"
            }
            DownloadError::Denied { .. } => {
                "put the mirror's login in ~/.netrc, or in the file that NETRC names; `source: build` needs no mirror"
            }
            DownloadError::ProxyLogin { .. } => {
                "put the login in HTTPS_PROXY, as http://USER:PASSWORD@HOST:PORT"
            }
            DownloadError::Certificate { .. } => {
                "if a private CA signed it, name that CA in `downloads.caFile` or SSL_CERT_FILE"
            }
            DownloadError::Truncated { .. } => "run the same command to resume the download",
            DownloadError::Mismatch { .. } => {
                "the file was discarded; check the mirror, and the pin in regent.lock"
            }
            DownloadError::File(_)
            | DownloadError::NotFound { .. }
            | DownloadError::TooLarge { .. }
            | DownloadError::Invalid { .. } => return Self::operation(error),
        };
        Self::operation(error).hint(hint)
    }
}
