//! `regent report`

use camino::{Utf8Path, Utf8PathBuf};
use clap::{Args, Subcommand};
use regent_infra::host::output;
use regent_infra::host::user::PrivateListener;
use regent_verify::{self as verify, Matrix};
use serde_json::json;

use super::context::Context;
use super::failure::{Failure, Outcome};

/// Browse and compare the reports of `regent verify`
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  regent report serve              browse all runs in evidence/
  ssh -L 8080:localhost:8080 HOST  reach that server from another machine
  regent report compare evidence/RUN evidence/OTHER
                                   compare two runs")]
pub struct Report {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Serve the reports of a directory on localhost, until Ctrl-C
    #[command(after_help = "\
Examples:
  regent report serve
  regent report serve /srv/evidence --port 9000")]
    Serve {
        /// Directory that contains the runs
        #[arg(value_name = "DIR", default_value = "evidence")]
        directory: Utf8PathBuf,
        /// Port on localhost
        #[arg(long, default_value_t = 8080)]
        port: u16,
    },
    /// Compare two runs or two matrices: their measurements, faults, versions and hashes
    #[command(after_help = "\
Examples:
  regent report compare evidence/RUN evidence/OTHER
  regent report compare evidence/RUN evidence/OTHER --page compared.html")]
    Compare {
        /// Directory of the first run or matrix
        #[arg(value_name = "DIR")]
        first: Utf8PathBuf,
        /// Directory of the second run or matrix
        #[arg(value_name = "DIR")]
        second: Utf8PathBuf,
        /// Also write the comparison to this file, as an HTML page
        #[arg(long, value_name = "FILE")]
        page: Option<Utf8PathBuf>,
    },
}

impl Report {
    pub(super) fn run(self, context: &Context) -> Result<Outcome, Failure> {
        match self.verb {
            Verb::Serve { directory, port } => serve(context, directory, port),
            Verb::Compare {
                first,
                second,
                page,
            } => compare(context, [&first, &second], page.as_deref()),
        }
    }
}

fn compare(
    context: &Context,
    runs: [&Utf8Path; 2],
    page: Option<&Utf8Path>,
) -> Result<Outcome, Failure> {
    let compared = if runs.iter().all(|run| run.join("matrix.json").exists()) {
        let [first, second] = runs.map(Matrix::begun);
        verify::compare_matrices([(runs[0].as_str(), &first?), (runs[1].as_str(), &second?)])
    } else {
        // Both verdicts are recomputed, so that they come from the same version of regent.
        let [first, second] = runs.map(verify::evaluate);
        verify::compare([&first?, &second?])
    };
    if let Some(path) = page {
        let html = compared.page().map_err(Failure::operation)?;
        let written = output::write(path, html);
        written.map_err(|error| Failure::operation(format!("cannot write {path}: {error}")))?;
    }
    context.done(&compared.text(), &compared)
}

fn serve(context: &Context, directory: Utf8PathBuf, port: u16) -> Result<Outcome, Failure> {
    if !directory.is_dir() {
        return Err(Failure::usage(format!("{directory} is not a directory"))
            .hint("`regent verify` writes its runs to `evidence` by default"));
    }
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_io()
        .build()?;
    runtime.block_on(async {
        let listener = PrivateListener::bind(port).map_err(|error| {
            Failure::operation(format!("cannot listen on localhost:{port}: {error}"))
                .hint("choose another port with `--port`")
        })?;
        let url = format!("http://localhost:{}/", listener.local_addr()?.port());
        context.print(&format!("{url}\n"), &json!({ "url": url }))?;
        tokio::select! {
            served = verify::serve(listener, directory) => Ok(served?),
            // Ctrl-C is the normal way to stop the server.
            () = context.interrupt.cancelled() => Ok::<_, Failure>(()),
        }
    })?;
    Ok(Outcome::Done)
}
