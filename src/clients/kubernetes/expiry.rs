//! Expired client certificates. The API server answers them with a bare "Unauthorized".

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use camino::Utf8Path;
use hyper::{Response, StatusCode};
use jiff::Timestamp;
use kube::config::{AuthInfo, Kubeconfig};
use regent_model::certificate;
use tower::BoxError;

use super::KubernetesError;
use super::retry::has_expired;

/// When a kubeconfig's client certificate expires, if it has one.
#[derive(Debug, Clone, Copy)]
pub(super) struct Expiry {
    on: Option<Timestamp>,
    admin: bool,
}

impl Expiry {
    /// `admin`: whether the user is that of a lab's admin kubeconfig.
    pub(super) fn of(user: &AuthInfo, admin: bool) -> Self {
        let pem = match (&user.client_certificate_data, &user.client_certificate) {
            (Some(data), _) => STANDARD.decode(data.trim()).ok(),
            (None, Some(path)) => regent_model::file::read_document(path).ok(),
            (None, None) => None,
        };
        let on = pem.and_then(|pem| certificate::end(&pem));
        Self { on, admin }
    }

    /// Fails if the certificate has expired.
    pub(super) fn check(self) -> Result<(), KubernetesError> {
        let admin = self.admin;
        match self.on.filter(|on| *on <= Timestamp::now()) {
            Some(on) => Err(KubernetesError::Expired { on, admin }),
            None => Ok(()),
        }
    }

    /// Replaces a 401 by the expiry, if the certificate has expired. It also replaces the error about an expired
    /// serving certificate, because kubeadm issues both on the same day.
    pub(super) fn explain<B>(
        self,
        answer: Result<Response<B>, BoxError>,
    ) -> Result<Response<B>, BoxError> {
        let is_rejected = match &answer {
            Ok(response) => response.status() == StatusCode::UNAUTHORIZED,
            Err(error) => has_expired(&**error),
        };
        if is_rejected {
            self.check()?;
        }
        answer
    }
}

/// Fails if a lab's admin kubeconfig has expired. A missing or damaged file passes: the client that reads it reports
/// that.
pub fn check_admin_kubeconfig(path: &Utf8Path) -> Result<(), KubernetesError> {
    let file = Kubeconfig::read_from(path).ok();
    let user = file.and_then(|file| file.auth_infos.into_iter().next()?.auth_info);
    user.map_or(Ok(()), |user| Expiry::of(&user, true).check())
}
