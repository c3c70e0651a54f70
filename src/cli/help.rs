//! The top-level help, which lists the commands by purpose. clap itself supports only one flat list.

use std::fmt::Write;

use clap::Subcommand;
use clap::builder::Styles;

use super::args::Command;

/// Each heading with its commands.
const GROUPS: [(&str, &[&str]); 6] = [
    (
        "Create and change a cluster",
        &[
            "init", "adopt", "doctor", "plan", "up", "rollback", "stop", "start", "down",
        ],
    ),
    (
        "Use a cluster",
        &[
            "list",
            "status",
            "kubectl",
            "kubeconfig",
            "load",
            "exec",
            "ssh",
            "logs",
        ],
    ),
    (
        "Test availability",
        &["verify", "rehearse", "probe", "report", "node"],
    ),
    (
        "Maintain and recover",
        &[
            "reboot", "replace", "rotate", "etcd", "backup", "restore", "snapshot",
        ],
    ),
    ("Manage node images", &["store", "lock"]),
    (
        "Set up your editor and shell",
        &["schema", "completions", "man"],
    ),
];

fn commands() -> clap::Command {
    Command::augment_subcommands(clap::Command::new("regent"))
}

/// The help template of the top-level command.
pub(super) fn template() -> String {
    let (commands, styles) = (commands(), Styles::default());
    let (header, literal) = (styles.get_header(), styles.get_literal());
    let mut text = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (heading, names) in GROUPS {
        // Writing to a String cannot fail.
        let _ = writeln!(text, "\n{header}{heading}:{header:#}");
        for name in names {
            let about = commands
                .find_subcommand(name)
                .and_then(clap::Command::get_about);
            let about = about.cloned().unwrap_or_default();
            let _ = writeln!(text, "  {literal}{name:<12}{literal:#} {about}");
        }
    }
    text + &format!("\n{header}Global options:{header:#}\n{{options}}{{after-help}}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_is_in_exactly_one_group() {
        let commands = commands();
        let mut all: Vec<_> = commands
            .get_subcommands()
            .map(clap::Command::get_name)
            .collect();
        let mut grouped = GROUPS.map(|(_, names)| names).concat();
        all.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, all);
    }
}
