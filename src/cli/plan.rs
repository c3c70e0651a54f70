//! `regent plan`

use camino::Utf8PathBuf;
use clap::Args;
use regent_model::config::{Connect, DriverChoice, DriverDecision, Machine};
use regent_model::plan;
use serde_json::json;

use super::context::Context;
use super::failure::{Failure, Outcome};
use regent_ops as ops;

/// Show the nodes, addresses, files and steps of a new cluster
///
/// Reads only cluster.yaml; `regent up --dry-run` shows the steps for a running cluster. The same file and lock file give
/// the same output on any host, except that `driver: auto` depends on the host.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  regent plan                      print a summary
  regent plan --out plan/          write every generated file, for a diff or a review")]
pub struct Plan {
    /// Write every generated file into this directory, replacing an earlier plan
    #[arg(long, value_name = "DIR")]
    out: Option<Utf8PathBuf>,
}

impl Plan {
    pub(super) fn run(self, context: &Context) -> Result<Outcome, Failure> {
        let file = context.session().read_file(&Machine::default())?;
        // With `--json` the warnings are part of the result, which must be the only document.
        if !context.global.json {
            context.warn(&file.warnings);
        }
        let Some(out) = self.out else {
            let mut summary = plan::summary(&file.plan, &ops::plan::steps(&file.plan));
            if file.choice == DriverChoice::Auto && file.plan.connect == Connect::Private {
                let DriverDecision { driver, reason } = &file.driver;
                summary.push_str(&format!("\nthis host uses the {driver} driver: {reason}\n"));
            }
            if !file.unnamed.is_empty() {
                summary.push_str("\nhost nodes without `name` appear under their short names; `regent up` gives them their servers' host names\n");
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
        let written = ops::plan::write_files(&file.plan, &out)?;
        context.done(
            &format!("wrote {written} files into {out}\n"),
            &json!({ "wrote": written, "directory": out, "warnings": file.warnings }),
        )
    }
}
