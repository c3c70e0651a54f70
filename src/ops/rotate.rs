//! `regent rotate`: replaces the cluster's CAs or keys.

use jiff::SignedDuration;
use regent_adopt::limits::Operation;
use regent_reconcile::preflight::{Rotation, require_for_rotation};
use regent_reconcile::{self as reconcile, Authorities, Rotated, SigningKeyRotation};

use super::{CommandError, LockMode, Session, limits};

/// Issues new CAs. A second run removes the old ones.
pub fn authorities(session: &Session) -> Result<Authorities, CommandError> {
    let left = "all certificates are still valid; run `regent rotate ca` to resume";
    session.on_site(left, LockMode::Change, async |site| {
        limits::require(&site, Operation::Rotate).await?;
        reconcile::require_complete_record(&site)?;
        require_for_rotation(&site, Rotation::Authorities).await?;
        let authorities = reconcile::rotate_authorities(&site).await?;
        Box::pin(reconcile::confirm_traffic(&site)).await?;
        Ok(authorities)
    })
}

/// Re-encrypts all Secrets with a new key.
pub fn secrets_key(session: &Session) -> Result<Rotated, CommandError> {
    let left = "all Secrets are still readable; run `regent rotate secrets-key` to resume";
    session.on_site(left, LockMode::Change, async |site| {
        limits::require(&site, Operation::Rotate).await?;
        reconcile::require_complete_record(&site)?;
        require_for_rotation(&site, Rotation::SecretsKey).await?;
        Ok(reconcile::rotate_secrets_key(&site).await?)
    })
}

/// Signs service account tokens with a new key. A run after `token_lifetime` removes the old key.
pub fn service_account_key(
    session: &Session,
    token_lifetime: Option<SignedDuration>,
) -> Result<SigningKeyRotation, CommandError> {
    let left = "all tokens are still valid; run `regent rotate service-account-key` to resume";
    session.on_site(left, LockMode::Change, async |site| {
        limits::require(&site, Operation::Rotate).await?;
        reconcile::require_complete_record(&site)?;
        Ok(reconcile::rotate_service_account_key(&site, token_lifetime).await?)
    })
}
