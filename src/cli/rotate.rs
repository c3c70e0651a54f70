//! `regent rotate`

use clap::{Args, ValueEnum};
use jiff::SignedDuration;
use regent_model::config::long_duration;
use serde_json::json;

use super::context::Context;
use super::failure::{Failure, Outcome};
use regent_ops::rotate;

/// Rotate the CAs, the Secrets encryption key or the service account key
///
/// The cluster keeps serving meanwhile. After an interruption, run the same command to resume.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  regent rotate ca                     issue new CAs; a second run removes the old ones
  regent rotate secrets-key            re-encrypt all Secrets; takes three to four minutes
  regent rotate service-account-key    add a new signing key; a run a day later removes the old one")]
pub struct Rotate {
    /// The key to rotate
    #[arg(value_name = "WHAT")]
    what: Rotation,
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
enum Rotation {
    /// The cluster, etcd and front proxy CAs, and all node certificates that they signed. The old CAs stay trusted, so
    /// existing kubeconfigs work until a second run removes them
    Ca,
    /// The key that encrypts Secrets in etcd (`encryption.secrets`). Rewrites every Secret, then removes the old key
    SecretsKey,
    /// The key that signs service account tokens. Restarts the API servers one at a time. The old key stays valid until
    /// its tokens have expired, for at least 24 hours; a second run then removes it
    ServiceAccountKey,
}

impl Rotate {
    pub(super) fn run(self, context: &Context) -> Result<Outcome, Failure> {
        match self.what {
            Rotation::Ca | Rotation::SecretsKey if self.token_lifetime.is_some() => {
                Err(Failure::usage(
                    "--token-lifetime applies only to `regent rotate service-account-key`",
                ))
            }
            Rotation::Ca => authorities(context),
            Rotation::SecretsKey => secrets_key(context),
            Rotation::ServiceAccountKey => service_account_key(context, self.token_lifetime),
        }
    }
}

fn authorities(context: &Context) -> Result<Outcome, Failure> {
    let authorities = rotate::authorities(&context.session())?;
    let old = match authorities.old_trusted {
        true => {
            "existing kubeconfigs work until you run `regent rotate ca` again; get new ones with `regent kubeconfig`"
        }
        false => "the old CAs are removed",
    };
    let new = authorities.new.join(", ");
    let text = format!("all certificates are signed by new CAs ({new}); {old}\n");
    context.done(&context.show.add_flags(&text), &json!(authorities))
}

fn secrets_key(context: &Context) -> Result<Outcome, Failure> {
    let rotated = rotate::secrets_key(&context.session())?;
    context.done(
        &format!(
            "Secrets are encrypted by key{} ({} rewritten); the old key remains only in earlier backups\n",
            rotated.key, rotated.rewritten
        ),
        &json!(rotated),
    )
}

fn service_account_key(
    context: &Context,
    token_lifetime: Option<SignedDuration>,
) -> Result<Outcome, Failure> {
    let signed = rotate::service_account_key(&context.session(), token_lifetime)?;
    let old = match signed.old_until {
        Some(until) => format!(
            "the old key stays valid until {until}; run `regent rotate service-account-key` again after that to remove it"
        ),
        None => "the old key is removed".to_owned(),
    };
    let text = format!("tokens are signed by key{}; {old}\n", signed.key);
    context.done(&context.show.add_flags(&text), &json!(signed))
}
