//! `regent man`

use std::{fs, io};

use camino::{Utf8Path, Utf8PathBuf};
use clap::{Args, CommandFactory};
use serde_json::json;

use super::args::Cli;
use super::context::Context;
use super::failure::{Failure, Outcome};

/// Write the man pages into a directory
#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  regent man ~/.local/share/man/man1")]
pub struct Man {
    /// The directory; it is created if necessary
    directory: Utf8PathBuf,
}

impl Man {
    pub(super) fn run(self, context: &Context) -> Result<Outcome, Failure> {
        let directory = &self.directory;
        let pages = write_pages(directory).map_err(|error| {
            Failure::operation(format!("cannot write man pages into {directory}: {error}"))
        })?;
        let text = format!("wrote {pages} man pages into {directory}\n");
        context.done(&text, &json!({ "wrote": directory, "pages": pages }))
    }
}

/// Writes one page for regent and one for each command. Returns their number.
fn write_pages(directory: &Utf8Path) -> io::Result<usize> {
    fs::create_dir_all(directory)?;
    let mut top = Cli::command().disable_help_subcommand(true);
    top.build();
    let (mut commands, mut pages) = (vec![top], 0);
    while let Some(command) = commands.pop() {
        let visible = command.get_subcommands().filter(|sub| !sub.is_hide_set());
        commands.extend(visible.cloned());
        let man =
            clap_mangen::Man::new(command).source(concat!("regent ", env!("CARGO_PKG_VERSION")));
        let mut page = Vec::new();
        man.render(&mut page)?;
        // The examples are laid out in columns, which roff must not fill.
        let page = String::from_utf8_lossy(&page).replace(".SH EXTRA\n", ".SH NOTES\n.nf\n");
        fs::write(directory.join(man.get_filename()), page)?;
        pages += 1;
    }
    Ok(pages)
}

#[cfg(test)]
mod tests {
    use regent_testing::{TempDir, assert_contains};

    use super::*;

    #[test]
    fn nested_commands_get_pages_with_their_flags_and_examples() {
        let scratch = TempDir::new();
        let directory = scratch.join("man1");
        let pages = write_pages(&directory).unwrap();
        assert_eq!(pages, directory.read_dir().unwrap().count());
        let page = |name: &str| fs::read_to_string(directory.join(name)).unwrap();
        assert!(page("regent.1").contains("regent\\-up(1)"));
        let build = page("regent-store-build.1");
        assert_contains(&build, "\\-\\-check");
        assert_contains(&build, ".nf\nExamples:");
    }
}
