//! Released commands, flags, values, variables and `cluster.yaml` keys.

use std::collections::BTreeSet;

use clap::{Arg, Command, CommandFactory};
use regent_cli::args::Cli;
use serde_json::Value;

use crate::json_output::regent;
use crate::{RELEASES, Scratch, text};

/// Marks a line that restricts users. For these lines removals pass and additions fail.
const REQUIRED: &str = " is required";

/// The spellings that were removed, with their upgrade step in the changelog. Each stands for all lines that begin with it.
const REMOVED: [&str; 16] = [
    "node cut",
    "node unplug",
    "node fill-disk",
    "node write-protect",
    "node fill-memory",
    "node partition",
    "node lose-packets",
    "node delay-packets",
    "node jump-clock",
    "node kill --component",
    "node stop --component",
    "node pause --component",
    "node packet-loss --outbound",
    "node clock-ahead --back",
    "verify --fault accepts restart",
    "rehearse --fault accepts restart",
];

fn was_removed(line: &str) -> bool {
    let starts = |spelling| format!("{line} ").starts_with(&format!("regent {spelling} "));
    REMOVED.into_iter().any(starts)
}

/// One line for each thing that a script can rely on.
fn interface() -> BTreeSet<String> {
    let mut command = Cli::command();
    command.build();
    let mut lines = BTreeSet::new();
    list(&command, "regent", &mut lines);
    lines
}

fn list(command: &Command, path: &str, lines: &mut BTreeSet<String>) {
    lines.insert(path.to_owned());
    for arg in command.get_arguments() {
        if path == "regent" || !arg.is_global_set() {
            for name in names(arg) {
                let facts = facts(arg).into_iter();
                lines.extend(facts.map(|fact| format!("{path} {name}{fact}")));
            }
        }
    }
    for sub in command
        .get_subcommands()
        .filter(|sub| sub.get_name() != "help")
    {
        list(sub, &format!("{path} {}", sub.get_name()), lines);
    }
}

fn names(arg: &Arg) -> Vec<String> {
    let long = arg.get_long().map(|name| format!("--{name}"));
    long.into_iter()
        .chain(arg.get_short().map(|name| format!("-{name}")))
        .chain(arg.get_index().map(|index| format!("<{index}>")))
        .collect()
}

fn facts(arg: &Arg) -> Vec<String> {
    let count = arg.get_num_args().unwrap_or_default();
    let repeats = matches!(arg.get_action(), clap::ArgAction::Append);
    let properties = [
        (count.min_values() == 0, " works without a value"),
        (count.max_values() >= 1, " takes a value"),
        (count.max_values() >= 2, " takes several values"),
        (repeats, " can be repeated"),
        (arg.is_global_set(), " is global"),
        (arg.is_required_set(), REQUIRED),
    ];
    let properties = properties.into_iter().filter(|(holds, _)| *holds);
    let mut facts: Vec<_> = properties.map(|(_, fact)| fact.to_owned()).collect();
    facts.extend(arg.get_value_delimiter().map(|c| format!(" splits at {c}")));
    facts.extend(
        arg.get_env()
            .map(|name| format!(" reads ${}", name.display())),
    );
    if count.takes_values() {
        let defaults = arg.get_default_values().iter();
        facts.extend(defaults.map(|value| format!(" defaults to {}", value.display())));
        for value in arg.get_possible_values() {
            facts.push(format!(" accepts {}", value.get_name()));
        }
    }
    facts
}

#[test]
fn released_commands_and_flags_exist() {
    ["", "97d9e291/"]
        .into_iter()
        .for_each(commands_and_flags_exist);
}

fn commands_and_flags_exist(release: &str) {
    let (released, current) = (text(&format!("{release}command-line.txt")), interface());
    let released: BTreeSet<_> = released.lines().map(str::to_owned).collect();
    assert!(released.contains("regent -f reads $REGENT_FILE"));

    let removed = released.difference(&current);
    let removed: Vec<_> = removed
        .filter(|line| !line.ends_with(REQUIRED) && !was_removed(line))
        .collect();
    assert!(removed.is_empty(), "no longer true: {removed:#?}");

    let of_released_command = |line: &&String| {
        let flag = line
            .strip_suffix(REQUIRED)
            .and_then(|flag| flag.rsplit_once(' '));
        flag.is_some_and(|(command, _)| released.contains(command))
    };
    let required: Vec<_> = current
        .difference(&released)
        .filter(of_released_command)
        .collect();
    assert!(required.is_empty(), "newly required: {required:#?}");
}

/// These have no flag, and take effect only with a cluster or a mirror. So the test looks for them in the source.
#[test]
fn released_variables_without_a_flag_are_read() {
    for name in [
        "REGENT_DEBIAN_MIRRORS",
        "REGENT_FAILPOINT",
        "REGENT_FAULT_LIMIT",
        "REGENT_LOG",
    ] {
        let mut grep = std::process::Command::new("grep");
        grep.args(["-rqF", &format!("\"{name}\""), "src"]);
        let found = grep.current_dir(env!("CARGO_MANIFEST_DIR")).status();
        assert!(found.unwrap().success(), "{name}");
    }
}

/// Lists the keys and enum values of a JSON Schema, however its definitions and alternatives are arranged.
fn schema_keys(root: &Value, schema: &Value, path: &str, keys: &mut BTreeSet<String>) {
    let list = |name: &str| schema[name].as_array().into_iter().flatten();
    let referenced = schema["$ref"]
        .as_str()
        .and_then(|to| root.pointer(&to[1..]));
    let alternatives = ["anyOf", "oneOf", "allOf"].into_iter().flat_map(list);
    for same in alternatives.chain(referenced).chain(schema.get("items")) {
        schema_keys(root, same, path, keys);
    }
    let values = list("enum").chain(schema.get("const"));
    keys.extend(values.map(|value| format!("{path}: {value}")));
    for (name, property) in schema["properties"].as_object().into_iter().flatten() {
        keys.insert(format!("{path}.{name}"));
        schema_keys(root, property, &format!("{path}.{name}"), keys);
    }
}

#[test]
fn released_cluster_yaml_keys_exist() {
    RELEASES.into_iter().for_each(cluster_yaml_keys_exist);
}

fn cluster_yaml_keys_exist(release: &str) {
    let released = text(&format!("{release}cluster.schema.json")).into_bytes();
    let current = regent(&Scratch::new(), &["schema"]).stdout;
    let [released, current] = [released, current].map(|text| {
        let schema: Value = serde_json::from_slice(&text).unwrap();
        let mut keys = BTreeSet::new();
        schema_keys(&schema, &schema, "", &mut keys);
        keys
    });
    assert!(released.contains(".controlPlane.machines.address"));
    let removed: Vec<_> = released.difference(&current).collect();
    assert!(removed.is_empty(), "removed: {removed:#?}");
}
