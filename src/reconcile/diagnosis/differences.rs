//! Finds the settings in which one node differs from the others of its role. That shows an edit for which no rule exists.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use regent_infra::node::script_file;
use regent_infra::site::Site;
use regent_model::fan_out::on_nodes;
use regent_model::plan::{NodePlan, NodeRole, Plan};

use super::Diagnosis;
use super::evidence::quote;
use crate::{ObserveTimeouts, ObservedState};

/// The most differences that are shown for one node, and for all.
const MAX_OF_NODE: usize = 3;
const MAX_OF_ALL: usize = 9;

/// One line for each difference. Nothing while every check passes, or if a cause has a known repair.
pub async fn differences(
    site: &Site,
    observed: &ObservedState,
    diagnoses: &[Diagnosis],
) -> Vec<String> {
    if observed.healthy() || diagnoses.iter().any(|it| it.is_cause() && !it.is_open) {
        return Vec::new();
    }
    let limit = ObserveTimeouts::for_status(&site.plan).node;
    let answering = site
        .plan
        .nodes
        .iter()
        .filter(|node| observed.guest(&node.name).is_some());
    let asked = answering.map(async |node| {
        let script = site.node(&node.name)?.script(format!(
            ": print the settings\nset +e\n{}",
            script_file!("print-settings.sh").plain()
        ));
        Some((node, script.deadline(limit).run().await.ok()?))
    });
    let settings = Vec::from_iter(on_nodes(asked).await.into_iter().flatten());
    compare(&site.plan, &settings)
}

/// Compares the nodes that were installed alike.
pub(super) fn compare(plan: &Plan, settings: &[(&NodePlan, String)]) -> Vec<String> {
    let own_words = BTreeSet::from_iter(
        plan.nodes
            .iter()
            .flat_map(|it| [it.name.to_string(), it.address.to_string()]),
    );
    let is_own = |word: &str| {
        own_words.contains(word)
            || word
                .parse::<Ipv4Addr>()
                .is_ok_and(|it| plan.network.pod_subnet.contains(&it))
    };
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (node, text) in settings {
        let lines = BTreeMap::from_iter(text.lines().map(|line| (masked(line, is_own), line)));
        groups
            .entry((node.role, node.adopted))
            .or_default()
            .push((*node, lines));
    }
    let holders_of = |key: &str| {
        let nodes = groups.values().flatten();
        nodes.filter(|(_, lines)| lines.contains_key(key)).count()
    };
    let mut found = Vec::new();
    for ((role, _), group) in groups.iter().filter(|(_, group)| group.len() > 1) {
        let mut holders: BTreeMap<&str, (usize, &NodePlan, &str)> = BTreeMap::new();
        for (node, lines) in group {
            for (key, line) in lines {
                holders.entry(key).or_insert((0, node, line)).0 += 1;
            }
        }
        // Of two nodes, the one lacks what only the other has. The nodes of other roles tell which of them is unusual.
        let is_usual = |key: &str, count: usize| match group.len() {
            2 => holders_of(key) > count,
            nodes => count == nodes - 1,
        };
        let is_arbiter = |(it, _): &(&NodePlan, String)| it.joins() && it.role != *role;
        let has_arbiter = *role != NodeRole::LoadBalancer && settings.iter().any(is_arbiter);
        let uneven = holders.iter().filter(|(_, it)| it.0 < group.len());
        let (common, mut rare): (Vec<_>, Vec<_>) =
            uneven.partition(|(key, it)| is_usual(key, it.0));
        rare.retain(|(_, it)| it.0 == 1);
        for (node, lines) in group {
            let name = &node.name;
            let has = rare.iter().filter_map(|(key, _)| {
                let line = quote(lines.get(**key)?)?;
                Some(match &**group {
                    [(one, _), (other, _)] if !has_arbiter => {
                        let peer = if one.name == *name { other } else { one };
                        format!("{name} has, and {} lacks, {line}", peer.name)
                    }
                    _ => format!("only {name} has {line}"),
                })
            });
            let lacking = common.iter().filter(|(key, _)| !lines.contains_key(**key));
            let lacks = lacking.filter_map(|(_, (_, holder, line))| {
                let line = quote(&translated(line, holder, node))?;
                Some(format!("only {name} lacks {line}"))
            });
            let shown = has.chain(lacks);
            found.extend(shown.take(MAX_OF_NODE));
        }
    }
    found.truncate(MAX_OF_ALL);
    found
}

fn ends_word(letter: char) -> bool {
    !letter.is_alphanumeric() && !".-".contains(letter)
}

/// One node's line as another would have it, so that it can be pasted there.
fn translated(line: &str, from: &NodePlan, to: &NodePlan) -> String {
    let [from, to] = [from, to].map(|it| [it.name.to_string(), it.address.to_string()]);
    let parts = line.split_inclusive(ends_word).map(|part| {
        let word = part.trim_end_matches(ends_word);
        match from.iter().zip(&to).find(|(own, _)| *own == word) {
            Some((own, other)) => part.replacen(own, other, 1),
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
