//! `regent lock`

use clap::Args;
use regent_model::config::KubernetesVersion;
use serde_json::json;

use super::context::Context;
use super::failure::{Failure, Outcome};
use regent_ops::lock_file::{self, LockCheck};

/// Check or update the lock file
///
/// `regent.lock` pins every download by version and hash. Without `--update` or `--images`, this command changes nothing.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  regent lock                      check the lock file against the build recipes and the mirrors
  regent lock --update             pin the versions that the mirrors have today
  regent lock --images             pin the container images that the running lab has pulled
  regent lock --update --kubernetes 1.36.1
                                   build a Kubernetes release into regent, in a checkout of it")]
pub struct Lock {
    /// Pin the container images that the running lab has pulled; a sealed lab then gets exactly those
    #[arg(long, conflicts_with = "update")]
    images: bool,

    /// With `--images`, remove the pins of all other container images
    #[arg(long, requires = "images")]
    prune: bool,

    /// Resolve all packages again, pin the newest patch of a minor Kubernetes version, and write the file
    #[arg(long)]
    update: bool,

    /// Add the build recipes of this Kubernetes version instead; needs a checkout of regent
    ///
    /// Reads the versions of the other components from kubeadm's sources, and pins every Go module by hash. The Debian
    /// packages are not changed.
    #[arg(long, value_name = "VERSION", requires = "update", value_parser = version)]
    kubernetes: Option<KubernetesVersion>,
}

fn version(text: &str) -> Result<KubernetesVersion, String> {
    KubernetesVersion::any(text).ok_or_else(|| "expected a full version, such as 1.36.1".into())
}

impl Lock {
    pub(super) fn run(self, context: &Context) -> Result<Outcome, Failure> {
        if self.images {
            return pin_images(context, self.prune);
        }
        match (self.kubernetes, self.update) {
            (Some(version), _) => add_version(context, version),
            (None, true) => update(context),
            (None, false) => check(context),
        }
    }
}

fn pin_images(context: &Context, prune: bool) -> Result<Outcome, Failure> {
    let pinned = regent_ops::image_cache::pin(&context.session(), prune)?;
    let kept = pinned.images.iter();
    let kept = kept.map(|(image, digest)| format!("pinned {image} to {digest}\n"));
    let removed = pinned.removed.iter().map(|it| format!("unpinned {it}\n"));
    let end = match &pinned.wrote {
        Some(path) => format!("wrote {path}\n"),
        None => "regent.lock is up to date\n".to_owned(),
    };
    context.done(
        &kept.chain(removed).chain([end]).collect::<String>(),
        &pinned,
    )
}

fn update(context: &Context) -> Result<Outcome, Failure> {
    let updated = lock_file::update(&context.session())?;
    let moved = updated.kubernetes.iter().map(|(minor, release)| {
        format!("Kubernetes {minor} now means {release}; `regent up` upgrades a cluster with an earlier patch\n")
    });
    let wrote = format!("wrote {}\n", updated.wrote);
    context.done(&moved.chain([wrote]).collect::<String>(), &updated)
}

fn check(context: &Context) -> Result<Outcome, Failure> {
    let LockCheck {
        path,
        packages,
        problems,
    } = lock_file::check(&context.session())?;
    if problems.is_empty() {
        let path = path.unwrap_or_else(|| "the built-in regent.lock".into());
        return context.done(
            &format!(
                "{path}: all {packages} packages match the build recipes and are on a mirror\n"
            ),
            &json!({ "lock": path, "packages": packages }),
        );
    }
    let text: String = problems
        .iter()
        .map(|problem| format!("{problem}\n"))
        .collect();
    context.print(&text, &problems)?;
    Err(Failure::operation("the lock file is out of date")
        .hint("run `regent lock --update` to pin the versions that the mirrors have")
        .hint("or add a mirror that keeps old versions to REGENT_DEBIAN_MIRRORS"))
}

fn add_version(context: &Context, version: KubernetesVersion) -> Result<Outcome, Failure> {
    let components = lock_file::add_version(&context.session(), version)?;
    let named: Vec<_> = components
        .iter()
        .map(|(name, version)| format!("{name} {version}"))
        .collect();
    context.done(
        &format!(
            "added Kubernetes {version}, with {}; run `cargo build` to compile it in\n\
             then run `just schema` and `just bless` to update the files that list the versions; tests fail until then\n",
            named.join(", ")
        ),
        &json!({ "added": version, "with": components }),
    )
}
