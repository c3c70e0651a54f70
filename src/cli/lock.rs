//! `regent lock`

use clap::Args;
use serde_json::json;

use super::context::Context;
use super::failure::{Failure, Outcome};
use crate::config::KubernetesVersion;
use crate::store::image;

/// Check the lock file, or write it anew
///
/// `regent.lock` names every fetched input with version and hash. Without `--update` nothing changes.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  regent lock                      does the lock fit the recipes?
  regent lock --update             take what the mirrors have today
  regent lock --update --kubernetes 1.36.1
                                   in a checkout of regent: one version more")]
pub struct Lock {
    /// Resolve everything again and write the file
    #[arg(long)]
    update: bool,

    /// Add the recipes of this version of Kubernetes instead, in a checkout of regent
    ///
    /// What kubeadm of that version asks for besides is read from its sources, and every module is locked by its hash. The
    /// packages stay as they are.
    #[arg(long, value_name = "VERSION", requires = "update", value_parser = version)]
    kubernetes: Option<KubernetesVersion>,
}

fn version(text: &str) -> Result<KubernetesVersion, String> {
    KubernetesVersion::any(text).ok_or_else(|| "a whole version is wanted, such as 1.36.1".into())
}

impl Lock {
    pub(super) fn run(self, context: &Context) -> Result<Outcome, Failure> {
        if let Some(version) = self.kubernetes {
            return add(context, version);
        }
        let selected = image::Selector::new(&context.global.store).select()?;
        let (lock, path) = (selected.lock, selected.path);
        if self.update {
            let events = context.events();
            let path = context.blocking("regent.lock is as it was", move || {
                Ok::<_, Failure>(image::resolve(&lock, &events)?.save()?)
            })?;
            return context.done(&format!("wrote {path}\n"), &json!({ "wrote": path }));
        }
        let packages = lock.packages.len();
        let problems = context.blocking("nothing was changed", move || lock.check())?;
        if problems.is_empty() {
            let path = path.unwrap_or_else(|| "the built-in regent.lock".into());
            return context.done(
                &format!("{path}: {packages} packages, all as the recipes want and on a mirror\n"),
                &json!({ "lock": path, "packages": packages }),
            );
        }
        let text: String = problems
            .iter()
            .map(|problem| format!("{problem}\n"))
            .collect();
        context.print(&text, &problems)?;
        Err(Failure::operation("the lock file does not fit")
            .hint("`regent lock --update` writes it anew from what the mirrors have")
            .hint("a mirror that keeps old versions helps too: name it in REGENT_DEBIAN_MIRRORS"))
    }
}

fn add(context: &Context, version: KubernetesVersion) -> Result<Outcome, Failure> {
    let events = context.events();
    let others = context.blocking("no version was added", move || {
        Ok::<_, Failure>(image::add_version(version, &events)?)
    })?;
    let named: Vec<_> = others
        .iter()
        .map(|(name, version)| format!("{name} {version}"))
        .collect();
    context.done(
        &format!(
            "added Kubernetes {version}, with {}; `cargo build` compiles it in\n\
             tests fail until `just schema`, then `just bless` have written anew what names every version\n",
            named.join(", ")
        ),
        &json!({ "added": version, "with": others }),
    )
}
