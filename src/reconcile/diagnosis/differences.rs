//! Finds the settings in which one node differs from the others of its role. That shows an edit for which no rule exists.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use regent_infra::node::script_file;
use regent_infra::site::Site;
use regent_model::plan::{NodePlan, NodeRole, Plan};

use super::evidence::quote;
use super::{Diagnosis, ask_nodes, is_unexplained};
use crate::ObservedState;

/// The most differences that are shown for one node, and for all.
const MAX_OF_NODE: usize = 4;
const MAX_OF_ALL: usize = 9;

/// One line for each difference. Nothing while every check passes, or if a cause has a known repair.
pub async fn differences(
    site: &Site,
    observed: &ObservedState,
    diagnoses: &[Diagnosis],
) -> Vec<String> {
    if !is_unexplained(observed, diagnoses) {
        return Vec::new();
    }
    let script = script_file!("print-settings.sh").plain();
    let script = format!(": print the settings\nset +e\n{script}");
    let settings = ask_nodes(site, observed, &script).await;
    compare(&site.plan, &settings)
}

/// A node's lines, by what is left of each without the node's own names and addresses.
struct Settings<'a> {
    node: &'a NodePlan,
    lines: BTreeMap<String, &'a str>,
}

/// Compares the nodes that were installed alike.
pub(super) fn compare(plan: &Plan, settings: &[(&NodePlan, String)]) -> Vec<String> {
    let own_words = BTreeSet::from_iter(plan.nodes.iter().flat_map(own_words));
    let is_own = |word: &str| {
        own_words.contains(word)
            || word
                .parse::<Ipv4Addr>()
                .is_ok_and(|it| plan.network.pod_subnet.contains(&it))
    };
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (node, text) in settings {
        let lines = BTreeMap::from_iter(text.lines().map(|line| (masked(line, is_own), line)));
        let group = groups.entry((node.role, node.adopted)).or_default();
        group.push(Settings { node, lines });
    }
    let found = groups.iter().flat_map(|(kind, group)| {
        // A load balancer has little in common with the other roles.
        let is_alike = |role: NodeRole| ![role, kind.0].contains(&NodeRole::LoadBalancer);
        let others = groups.iter().filter(|it| it.0 != kind && is_alike(it.0.0));
        outliers(group, &Vec::from_iter(others.flat_map(|it| it.1)))
    });
    found.take(MAX_OF_ALL).collect()
}

/// The lines that only one node of a group has or lacks. Between two nodes, the `others` decide which one is unusual.
fn outliers(group: &[Settings<'_>], others: &[&Settings<'_>]) -> Vec<String> {
    let mut holders: BTreeMap<&str, (usize, &NodePlan, &str)> = BTreeMap::new();
    for Settings { node, lines } in group {
        for (key, line) in lines {
            holders.entry(key).or_insert((0, node, line)).0 += 1;
        }
    }
    let is_usual = |key: &str, count: usize| match group.len() {
        2 => others.iter().any(|it| it.lines.contains_key(key)),
        nodes => count == nodes - 1,
    };
    let uneven = holders.iter().filter(|(_, it)| it.0 < group.len());
    let (common, mut rare): (Vec<_>, Vec<_>) = uneven.partition(|(key, it)| is_usual(key, it.0));
    rare.retain(|(_, it)| it.0 == 1);
    let mut found = Vec::new();
    for Settings { node, lines } in group {
        let name = &node.name;
        let has = rare.iter().filter_map(|(key, _)| {
            let line = quote(lines.get(**key)?)?;
            let text = match (group, others) {
                ([one, other], []) => {
                    let peer = if one.node.name == *name { other } else { one };
                    format!("{name} has, and {} lacks, {line}", peer.node.name)
                }
                _ => format!("only {name} has {line}"),
            };
            Some((**key, text))
        });
        let lacking = common.iter().filter(|(key, _)| !lines.contains_key(**key));
        let lacks = lacking.filter_map(|(key, (_, holder, line))| {
            let line = quote(&translated(line, holder, node))?;
            Some((**key, format!("only {name} lacks {line}")))
        });
        // A changed line then stands beside its usual form.
        let sorted = BTreeMap::from_iter(has.chain(lacks));
        found.extend(sorted.into_values().take(MAX_OF_NODE));
    }
    found
}

/// A node's name, its address, and that of its pods' subnet.
fn own_words(node: &NodePlan) -> Vec<String> {
    let pods = node.pod_subnet.map(|it| it.addr().to_string());
    let words = [node.name.to_string(), node.address.to_string()];
    words.into_iter().chain(pods).collect()
}

fn ends_word(letter: char) -> bool {
    !letter.is_alphanumeric() && !".-".contains(letter)
}

/// One node's line as another would have it, so that it can be pasted there. The two swap their parts, as in a route between them.
fn translated(line: &str, from: &NodePlan, to: &NodePlan) -> String {
    let [from, to] = [from, to].map(own_words);
    let swaps = BTreeMap::from_iter(from.iter().zip(&to).chain(to.iter().zip(&from)));
    let parts = line.split_inclusive(ends_word).map(|part| {
        let word = part.trim_end_matches(ends_word).to_owned();
        match swaps.get(&word) {
            Some(other) => part.replacen(&word, other, 1),
            None => part.to_owned(),
        }
    });
    parts.collect()
}

/// A line without the names and addresses that differ from node to node anyway.
fn masked(line: &str, is_own: impl Fn(&str) -> bool) -> String {
    let words = line.split(ends_word);
    Vec::from_iter(words.map(|word| if is_own(word) { "" } else { word })).join(" ")
}
