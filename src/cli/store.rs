//! `regent store`

use std::fmt::Write;

use clap::{Args, Subcommand};

use super::context::Context;
use super::failure::{Failure, Outcome};
use crate::event::mebibytes;
use crate::ops::store;
use crate::store::Checked;

/// Manage the store of built and downloaded artifacts
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  regent store build               build the cluster's node image
  regent store build --check       rebuild it, and check that the result is identical
  regent store verify              check every path against its hash
  regent store gc                  remove what no lab and no lock file needs")]
pub struct Store {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Build the cluster's node image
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
    List,
    /// Check every path against its hash, and remove damaged ones
    #[command(after_help = "Example:\n  regent store verify")]
    Verify,
    /// Remove paths that no lab and no lock file needs
    #[command(after_help = "Example:\n  regent store gc")]
    Gc,
}

impl Store {
    pub(super) fn run(self, context: &Context) -> Result<Outcome, Failure> {
        match self.verb {
            Verb::Build { check: false } => build(context),
            Verb::Build { check: true } => check(context),
            Verb::List => list(context),
            Verb::Verify => verify(context),
            Verb::Gc => collect(context),
        }
    }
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
    for Checked {
        path,
        first_difference,
    } in &checked
    {
        let _ = match first_difference {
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

fn verify(context: &Context) -> Result<Outcome, Failure> {
    let findings = store::verify(&context.session())?;
    let mut text = String::new();
    let mut damaged = 0;
    for finding in &findings {
        let word = if finding.sound {
            "ok"
        } else {
            damaged += 1;
            "damaged"
        };
        let _ = writeln!(text, "{word:<8} {}", finding.path);
    }
    context.print(&text, &findings)?;
    match damaged {
        0 => Ok(Outcome::Done),
        _ => Err(
            Failure::operation(format!("{damaged} damaged paths were removed"))
                .hint("run `regent store build` to rebuild them"),
        ),
    }
}

fn collect(context: &Context) -> Result<Outcome, Failure> {
    let collected = store::collect_garbage(&context.session())?;
    context.done(
        &format!(
            "removed {} paths, {}\n",
            collected.removed.len(),
            mebibytes(collected.bytes)
        ),
        &collected,
    )
}
