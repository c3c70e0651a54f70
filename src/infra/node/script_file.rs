//! Shell scripts that are kept in files and take arguments, so that an operator can read what root will run.

use super::quoted;

/// A POSIX shell script that is compiled into regent. Declare one with [`script_file!`].
#[derive(Debug, Clone, Copy)]
pub struct ScriptFile {
    /// Its path as the source names it.
    pub path: &'static str,
    pub text: &'static str,
}

/// The [`ScriptFile`] at a path relative to the calling source file.
#[macro_export]
macro_rules! script_file {
    ($path:literal) => {
        $crate::node::ScriptFile {
            path: $path,
            text: include_str!($path),
        }
    };
}

impl ScriptFile {
    /// Shell text that runs the script with these arguments, in a subshell. Several such texts can be joined.
    ///
    /// The arguments are set by a builtin, so they appear in no process list. The first line names the script, and is
    /// all that logs and errors show of it.
    pub fn with_arguments<S: AsRef<str>>(self, arguments: impl IntoIterator<Item = S>) -> String {
        let name = self.path.rsplit('/').next().unwrap_or(self.path);
        format!(
            ": {name}\n(\nset -- {}\n{}\n)\n",
            quoted(arguments),
            self.text
        )
    }

    /// The same for a script without arguments.
    pub fn plain(self) -> String {
        self.with_arguments([""; 0])
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn arguments_stay_text_and_a_failure_ends_the_caller() {
        let script = ScriptFile {
            path: "scripts/show.sh",
            text: "#!/bin/sh\nprintf '<%s>' \"$@\"\n[ $# != 0 ]",
        };
        let text =
            script.with_arguments(["a b", "$(id) 'x'", ""]) + &script.plain() + "echo unreached";
        assert!(text.starts_with(": show.sh\n"), "{text}");
        let output = Command::new("sh").args(["-euc", &text]).output().unwrap();
        assert_eq!(
            String::from_utf8_lossy(&output.stdout),
            "<a b><$(id) 'x'><><>"
        );
        assert_eq!(output.status.code(), Some(1));
    }
}
