//! `regent rotate`

use clap::{Args, ValueEnum};
use serde_json::json;

use super::context::Context;
use super::failure::{Failure, Outcome};
use crate::ops::Hold;
use crate::recipe;
use crate::recipe::preflight::{Rotation, require_for_rotation};

/// Put a new key in the place of one that the cluster has
///
/// The cluster goes on meanwhile. Interrupted, the same command goes on where it was.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  regent rotate ca                     new certificate authorities; run again, it takes the old ones away
  regent rotate secrets-key            a new key for Secrets in etcd; three to four minutes
  regent rotate service-account-key    a new key for service accounts' tokens; the old one goes an hour later")]
pub struct Rotate {
    /// Which
    #[arg(value_name = "WHAT")]
    what: What,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum What {
    /// The certificate authorities of the cluster, of etcd and of the front proxy, and every certificate that nodes have by them. The old ones are
    /// trusted as before, for the kubeconfigs that people have; the same command takes them away when it is run again
    Ca,
    /// What API servers encrypt Secrets with (`encryption.secrets`): they get a new key, write every Secret by it, and forget the old one
    SecretsKey,
    /// What service accounts' tokens are signed with: API servers start again with a new key, one after the other. The old one is good for the
    /// tokens that there are until they have ended, an hour later; then the same command takes it away
    ServiceAccountKey,
}

impl Rotate {
    pub(super) fn run(self, context: &Context) -> Result<Outcome, Failure> {
        match self.what {
            What::Ca => authorities(context),
            What::SecretsKey => secrets_key(context),
            What::ServiceAccountKey => service_account_key(context),
        }
    }
}

fn authorities(context: &Context) -> Result<Outcome, Failure> {
    let left = "every certificate is good; `regent rotate ca` goes on";
    let authorities = context.on_site(left, Hold::Change, async |site| {
        recipe::check_whole(&site)?;
        require_for_rotation(&site, Rotation::Authorities).await?;
        Ok(recipe::rotate_authorities(&site).await?)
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
    let rotated = context.on_site(left, Hold::Change, async |site| {
        recipe::check_whole(&site)?;
        require_for_rotation(&site, Rotation::SecretsKey).await?;
        Ok(recipe::rotate_secrets_key(&site).await?)
    })?;
    context.done(
        &format!(
            "Secrets are encrypted by key{}, {} of them written anew; the old key is gone, but from earlier backups\n",
            rotated.key, rotated.rewritten
        ),
        &json!(rotated),
    )
}

fn service_account_key(context: &Context) -> Result<Outcome, Failure> {
    let left = "every token is good; `regent rotate service-account-key` goes on";
    let signed = context.on_site(left, Hold::Change, async |site| {
        recipe::check_whole(&site)?;
        Ok(recipe::rotate_service_account_key(&site).await?)
    })?;
    let old = match signed.old_until {
        Some(until) => format!(
            "the old key is good for tokens that pods have until {until}: then `regent rotate service-account-key` takes it away"
        ),
        None => "the old key is gone".to_owned(),
    };
    let text = format!("tokens are signed by key{}; {old}\n", signed.key);
    context.done(&context.show.led(&text), &json!(signed))
}
