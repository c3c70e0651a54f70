//! Checks every help text against its snapshot, and the command reference against the help texts.

use std::fs;

use clap::CommandFactory;
use regent_cli::args::Cli;

#[test]
fn help_of_every_command() {
    let mut settings = insta::Settings::clone_current();
    settings.set_snapshot_path(concat!(env!("CARGO_MANIFEST_DIR"), "/snapshots/help"));
    settings.set_prepend_module_to_snapshot(false);
    settings.bind(|| walk(Cli::command().term_width(100), "regent"));
}

fn walk(mut command: clap::Command, name: &str) {
    command.build();
    let help = command.render_long_help().to_string();
    assert!(help.contains("Example"), "`{name}` has no example");
    insta::assert_snapshot!(name.replace(' ', "-"), help);
    for sub in command.get_subcommands() {
        if sub.get_name() != "help" {
            let full = format!("{name} {}", sub.get_name());
            walk(sub.clone(), &full);
        }
    }
}

/// With `REGENT_BLESS=1` this test rewrites the page.
#[test]
fn command_reference_is_committed() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/reference/commands.md");
    let generated = command_reference();
    if std::env::var_os("REGENT_BLESS").is_some() {
        fs::write(path, &generated).unwrap();
    }
    assert!(
        fs::read_to_string(path).unwrap_or_default() == generated,
        "{path} is out of date: run `REGENT_BLESS=1 cargo test --test cli_help`"
    );
}

const REFERENCE_HEADER: &str = "\
# Commands

<!-- Generated from the help texts by `REGENT_BLESS=1 cargo test --test cli_help`. Do not edit. -->

This page shows the `--help` text of every command. All commands accept the global options of [`regent`](#regent).
See also [exit codes, variables and directories](environment.md).

";

/// An index of the top-level commands, then one section for each command and subcommand.
fn command_reference() -> String {
    let mut root = Cli::command().term_width(100);
    root.build();
    let mut page = format!("{REFERENCE_HEADER}| Command | Purpose |\n|---|---|\n");
    for command in listed_subcommands(&root) {
        let name = command.get_name();
        let about = command.get_about().cloned().unwrap_or_default();
        page += &format!("| [`{name}`](#regent-{name}) | {about} |\n");
    }
    add_section(&mut page, root, "regent");
    page
}

fn listed_subcommands(command: &clap::Command) -> impl Iterator<Item = &clap::Command> {
    let subcommands = command.get_subcommands();
    subcommands.filter(|sub| sub.get_name() != "help" && !sub.is_hide_set())
}

fn add_section(page: &mut String, mut command: clap::Command, name: &str) {
    let level = "#".repeat(name.split(' ').count().max(2));
    *page += &format!("\n{level} {name}\n\n```text\n");
    for line in command.render_long_help().to_string().lines() {
        *page += line.trim_end();
        page.push('\n');
    }
    *page += "```\n";
    for sub in listed_subcommands(&command) {
        // Global options are shown once, in the first section.
        let without_globals = sub.clone().mut_args(|arg| {
            let hidden = arg.is_hide_set() || arg.is_global_set();
            arg.hide(hidden)
        });
        add_section(page, without_globals, &format!("{name} {}", sub.get_name()));
    }
}
