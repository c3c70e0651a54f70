//! `regent rotate`

use clap::{Args, ValueEnum};
use jiff::SignedDuration;
use serde_json::json;

use super::context::Context;
use super::failure::{Failure, Outcome};
use crate::config::long_duration;
use crate::ops::LockMode;
use crate::reconcile;
use crate::reconcile::preflight::{Rotation, require_for_rotation};

/// Put a new key in the place of one that the cluster has
///
/// The cluster goes on meanwhile. Interrupted, the same command goes on where it was.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  regent rotate ca                     new certificate authorities; run again, it takes the old ones away
  regent rotate secrets-key            a new key for Secrets in etcd; three to four minutes
  regent rotate service-account-key    a new key for service accounts' tokens; run again a day later, it removes the old one")]
pub struct Rotate {
    /// Which
    #[arg(value_name = "WHAT")]
    what: What,
    /// For `service-account-key`: keep the old key for this long, such as `48h` or `30d`
    ///
    /// The default is the longest token lifetime in the cluster, and at least 24 hours. Set a longer one if you have issued tokens with
    /// `kubectl create token --duration`. A shorter one makes API servers reject tokens that are still in use.
    #[arg(long, value_name = "DURATION", value_parser = lifetime)]
    token_lifetime: Option<SignedDuration>,
}

fn lifetime(text: &str) -> Result<SignedDuration, &'static str> {
    long_duration(text).ok_or("expected a duration, such as 48h, 1h30m or 30d")
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum What {
    /// The certificate authorities of the cluster, of etcd and of the front proxy, and every certificate that nodes have by them. The old ones are
    /// trusted as before, for the kubeconfigs that people have; the same command takes them away when it is run again
    Ca,
    /// What API servers encrypt Secrets with (`encryption.secrets`): they get a new key, write every Secret by it, and forget the old one
    SecretsKey,
    /// What service accounts' tokens are signed with: API servers start again with a new key, one after the other. The old key stays valid
    /// until its tokens have expired, for at least 24 hours; then the same command removes it
    ServiceAccountKey,
}

impl Rotate {
    pub(super) fn run(self, context: &Context) -> Result<Outcome, Failure> {
        match self.what {
            What::Ca | What::SecretsKey if self.token_lifetime.is_some() => Err(Failure::usage(
                "--token-lifetime applies only to `regent rotate service-account-key`",
            )),
            What::Ca => authorities(context),
            What::SecretsKey => secrets_key(context),
            What::ServiceAccountKey => service_account_key(context, self.token_lifetime),
        }
    }
}

fn authorities(context: &Context) -> Result<Outcome, Failure> {
    let left = "every certificate is good; `regent rotate ca` goes on";
    let authorities = context.on_site(left, LockMode::Change, async |site| {
        reconcile::check_whole(&site)?;
        require_for_rotation(&site, Rotation::Authorities).await?;
        Ok(reconcile::rotate_authorities(&site).await?)
    })?;
    let old = match authorities.old_trusted {
        true => {
            "kubeconfigs that people have are good until `regent rotate ca` is run again; `regent kubeconfig` has others"
        }
        false => "the old ones are gone",
    };
    let new = authorities.new.join(", ");
    let text = format!("every certificate is by new authorities ({new}); {old}\n");
    context.done(&context.show.led(&text), &json!(authorities))
}

fn secrets_key(context: &Context) -> Result<Outcome, Failure> {
    let left = "every Secret can be read; `regent rotate secrets-key` goes on";
    let rotated = context.on_site(left, LockMode::Change, async |site| {
        reconcile::check_whole(&site)?;
        require_for_rotation(&site, Rotation::SecretsKey).await?;
        Ok(reconcile::rotate_secrets_key(&site).await?)
    })?;
    context.done(
        &format!(
            "Secrets are encrypted by key{}, {} of them written anew; the old key is gone, but from earlier backups\n",
            rotated.key, rotated.rewritten
        ),
        &json!(rotated),
    )
}

fn service_account_key(
    context: &Context,
    token_lifetime: Option<SignedDuration>,
) -> Result<Outcome, Failure> {
    let left = "every token is good; `regent rotate service-account-key` goes on";
    let signed = context.on_site(left, LockMode::Change, async |site| {
        reconcile::check_whole(&site)?;
        Ok(reconcile::rotate_service_account_key_with(&site, token_lifetime).await?)
    })?;
    let old = match signed.old_until {
        Some(until) => format!(
            "the old key stays valid until {until}; run `regent rotate service-account-key` again after that to remove it"
        ),
        None => "the old key is gone".to_owned(),
    };
    let text = format!("tokens are signed by key{}; {old}\n", signed.key);
    context.done(&context.show.led(&text), &json!(signed))
}
