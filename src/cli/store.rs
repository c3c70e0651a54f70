//! `regent store`

use std::fmt::Write;

use camino::Utf8PathBuf;
use clap::{Args, Subcommand};
use regent_model::config::BinaryCache;
use regent_model::event::mebibytes;

use super::args::parse_as_in_file;
use super::context::Context;
use super::failure::{Failure, Outcome};
use regent_ops::store;
use regent_ops::store_transfer::{Transfer, export, import, pull, push};

/// Manage the store of built and downloaded artifacts
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  regent store build               build the cluster's node image
  regent store build --check       rebuild it, and check that the result is identical
  regent store push                upload what the cluster needs to its binary cache
  regent store export lab.bundle   write it to a file, for a machine without a network
  regent store verify              check every path against its hash
  regent store gc                  remove what no lab and no lock file needs")]
pub struct Store {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Download or build the cluster's node image
    #[command(after_help = "\
Examples:
  regent store build
  regent store build --check       rebuild and compare; exits with code 4 if they differ")]
    Build {
        /// Rebuild every part, and check that it is identical to the stored one
        #[arg(long)]
        check: bool,
    },
    /// List the store's paths and their sizes
    #[command(after_help = "Example:\n  regent store list --json | jq .")]
    List {
        /// List the container images that labs have pulled instead
        #[arg(long)]
        images: bool,
    },
    /// Check every path against its hash, and remove damaged ones
    #[command(after_help = "Example:\n  regent store verify")]
    Verify,
    /// Remove paths and cached images that no lab and no lock file needs
    #[command(after_help = "Example:\n  regent store gc")]
    Gc,
    /// Upload what the cluster needs to a binary cache, and pin its hashes
    ///
    /// Builds what is missing first. Commit regent.lock afterwards: only paths that it pins are taken from a cache.
    #[command(after_help = "\
Examples:
  regent store push
  regent store push registry.example.com/regent-cache")]
    Push {
        /// A repository of an OCI registry [default: the first of `caches` in cluster.yaml]
        #[arg(value_parser = parse_as_in_file::<BinaryCache>)]
        cache: Option<BinaryCache>,
    },
    /// Download what the cluster needs from a binary cache, without building
    #[command(after_help = "\
Examples:
  regent store pull
  regent store pull registry.example.com/regent-cache")]
    Pull {
        /// A repository of an OCI registry [default: `caches` in cluster.yaml]
        #[arg(value_parser = parse_as_in_file::<BinaryCache>)]
        cache: Option<BinaryCache>,
    },
    /// Write what the cluster needs into one file, and pin its hashes
    #[command(after_help = "Example:\n  regent store export lab.bundle")]
    Export {
        /// The file to write
        bundle: Utf8PathBuf,
    },
    /// Add an exported file to the store, and its pins to regent.lock
    ///
    /// A bundle contains programs that run as root. Paths that regent.lock pins must match it; for the others you trust
    /// the bundle. With `--locked`, every path must be pinned.
    #[command(after_help = "\
Examples:
  regent store import lab.bundle
  regent store import --locked lab.bundle")]
    Import {
        /// The file that `regent store export` wrote
        bundle: Utf8PathBuf,
    },
}

impl Store {
    pub(super) fn run(self, context: &Context) -> Result<Outcome, Failure> {
        let session = context.session();
        match self.verb {
            Verb::Build { check: false } => build(context),
            Verb::Build { check: true } => check(context),
            Verb::List { images: false } => list(context),
            Verb::List { images: true } => list_images(context),
            Verb::Verify => verify(context),
            Verb::Gc => collect(context),
            Verb::Push { cache } => report(context, "pushed", &push(&session, cache)?),
            Verb::Pull { cache } => report(context, "pulled", &pull(&session, cache)?),
            Verb::Export { bundle } => report(context, "exported", &export(&session, &bundle)?),
            Verb::Import { bundle } => {
                let imported = import(&session, bundle, context.global.locked)?;
                report(context, "imported", &imported)
            }
        }
    }
}

fn report(context: &Context, verb: &str, transfer: &Transfer) -> Result<Outcome, Failure> {
    let mut text = format!("{verb} {} paths", transfer.transferred);
    if let Some(bytes) = transfer.bytes {
        let _ = write!(text, ", {}", mebibytes(bytes));
    }
    let present = transfer.paths.len() - transfer.transferred;
    if present > 0 {
        let _ = write!(text, "; {present} were there already");
    }
    if let Some(path) = &transfer.lock_file {
        let _ = write!(text, "\nwrote {path}");
    }
    context.done(&(text + "\n"), transfer)
}

fn build(context: &Context) -> Result<Outcome, Failure> {
    let image = store::build(&context.session())?;
    let mut text = String::new();
    for (name, path) in &image.parts {
        // Writing to a String cannot fail.
        let _ = writeln!(text, "{name:<28} {path}");
    }
    context.done(&text, &image.parts)
}

fn check(context: &Context) -> Result<Outcome, Failure> {
    let checked = store::check_reproducible(&context.session())?;
    let mut text = String::new();
    let mut differing = 0;
    for part in &checked {
        let path = &part.path;
        let _ = match &part.first_difference {
            None => writeln!(text, "same      {path}"),
            Some(entry) => {
                differing += 1;
                writeln!(text, "different {path}: {}", entry.display())
            }
        };
    }
    context.print(&text, &checked)?;
    match differing {
        0 => Ok(Outcome::Done),
        _ => Err(Failure::operation(format!(
            "{differing} of {} paths differ when they are rebuilt",
            checked.len()
        ))),
    }
}

fn list(context: &Context) -> Result<Outcome, Failure> {
    let all = store::list(&context.session())?;
    let mut text = String::new();
    for path in &all {
        let _ = writeln!(text, "{:>13}  {}", mebibytes(path.bytes), path.path);
    }
    context.done(&text, &all)
}

fn list_images(context: &Context) -> Result<Outcome, Failure> {
    let all = store::list_images(&context.session())?;
    let mut text = String::new();
    for it in &all {
        let size = mebibytes(it.bytes);
        let private = if it.private { "  private" } else { "" };
        let _ = writeln!(text, "{size:>13}  {}@{}{private}", it.image, it.digest);
    }
    context.done(&text, &all)
}

fn verify(context: &Context) -> Result<Outcome, Failure> {
    let findings = store::verify(&context.session())?;
    let mut text = String::new();
    let damaged = findings.iter().filter(|finding| !finding.sound).count();
    for finding in &findings {
        let word = if finding.sound { "ok" } else { "damaged" };
        let _ = writeln!(text, "{word:<8} {}", finding.path);
    }
    let layers = store::verify_images(&context.session())?;
    for digest in &layers {
        let _ = writeln!(text, "{:<8} {digest} in the image cache", "damaged");
    }
    context.print(&text, &findings)?;
    match damaged {
        0 if !layers.is_empty() => Err(Failure::operation(format!(
            "{} damaged files were removed from the image cache",
            layers.len()
        ))
        .hint("the next pull downloads them again")),
        0 => Ok(Outcome::Done),
        _ => Err(
            Failure::operation(format!("{damaged} damaged paths were removed"))
                .hint("run `regent store build` to rebuild them"),
        ),
    }
}

fn collect(context: &Context) -> Result<Outcome, Failure> {
    // The images go first, because the disk may be full.
    let image_bytes = store::collect_images(&context.session())?;
    let collected = store::collect_garbage(&context.session())?;
    let (paths, bytes) = (collected.removed.len(), mebibytes(collected.bytes));
    let mut text = format!("removed {paths} paths, {bytes}\n");
    if image_bytes > 0 {
        let _ = writeln!(text, "removed {} of cached images", mebibytes(image_bytes));
    }
    let mut result = serde_json::json!(collected);
    result["imageBytes"] = image_bytes.into();
    context.done(&text, &result)
}
