//! `regent plan`

use camino::{Utf8Path, Utf8PathBuf};
use clap::Args;
use serde_json::json;

use super::context::Context;
use super::failure::{Failure, Outcome};
use crate::config::{Connect, DriverChoice, DriverDecision, Machine};
use crate::file::remove_directory;
use crate::name::NodeName;
use crate::plan;
use crate::plan::render;
use crate::reconcile;

/// Show what `up` would make: nodes, addresses, files, steps
///
/// The same file and lock give the same bytes on any machine; with `driver: auto` each machine decides which nodes it runs.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  regent plan                      a readable summary
  regent plan --out plan/          every file that will be generated, for a diff or a review")]
pub struct Plan {
    /// Write every generated file into this directory, in the place of an earlier plan's
    #[arg(long, value_name = "DIR")]
    out: Option<Utf8PathBuf>,
}

impl Plan {
    pub(super) fn run(self, context: &Context) -> Result<Outcome, Failure> {
        let file = context.file(&Machine::default())?;
        // In a document of its own they would be in the way of whoever reads one.
        if !context.global.json {
            context.warn(&file.warnings);
        }
        let steps: Vec<String> = reconcile::steps(&file.plan)
            .iter()
            .map(reconcile::Action::describe)
            .collect();
        let Some(out) = self.out else {
            let mut summary = plan::summary(&file.plan, &steps);
            if file.choice == DriverChoice::Auto && file.plan.connect == Connect::Private {
                let DriverDecision { driver, reason } = &file.driver;
                summary.push_str(&format!("\nnodes are {driver} here: {reason}\n"));
            }
            let balancers = file.plan.load_balancers().map(|node| &node.name);
            return context.done(
                &summary,
                &json!({
                    "summary": summary,
                    "driver": file.driver,
                    "endpoint": file.plan.endpoint(),
                    "loadBalancers": balancers.collect::<Vec<_>>(),
                    "warning": file.plan.warning(),
                    "warnings": file.warnings,
                }),
            );
        };
        let files = render::files(&file.plan, &steps).map_err(Failure::operation)?;
        clear(&out)?;
        for (path, text) in &files {
            write(&out.join(path), text)?;
        }
        let written = files.len();
        context.done(
            &format!("wrote {written} files into {out}\n"),
            &json!({ "wrote": written, "directory": out, "warnings": file.warnings }),
        )
    }
}

/// Removes what an earlier plan has written of regent's nodes: a diff would not show those that are gone. Whatever else is there stays.
fn clear(out: &Utf8Path) -> Result<(), Failure> {
    let steps = std::fs::read_to_string(out.join("steps.txt")).unwrap_or_default();
    if !steps.trim_start().starts_with("1  ") {
        return Ok(());
    }
    for directory in ["libvirt", "nodes"].map(|directory| out.join(directory)) {
        for entry in directory.read_dir_utf8().into_iter().flatten().flatten() {
            // `w2`, `w2.xml`, `w2-disk.xml`
            let name = entry
                .file_name()
                .split(['.', '-'])
                .next()
                .unwrap_or_default();
            if !name.parse::<NodeName>().is_ok_and(|name| name.is_regents()) {
                continue;
            }
            let path = entry.path();
            let removed = match path.is_dir() && !path.is_symlink() {
                true => remove_directory(path),
                false => std::fs::remove_file(path),
            };
            removed
                .map_err(|error| Failure::operation(format!("cannot remove {path}: {error}")))?;
        }
    }
    Ok(())
}

fn write(path: &Utf8Path, text: &str) -> Result<(), Failure> {
    path.parent()
        .map_or(Ok(()), std::fs::create_dir_all)
        .and_then(|()| std::fs::write(path, text))
        .map_err(|error| Failure::operation(format!("cannot write {path}: {error}")))
}
