//! Lists the latest edits of files and objects. Most failures follow one, and one that reached every node leaves no difference.

use std::collections::BTreeMap;

use jiff::Timestamp;
use regent_infra::node::script_file;
use regent_infra::site::Site;
use regent_model::event::abridged;

use super::evidence::quote;
use super::{Diagnosis, ask_nodes, is_unexplained};
use crate::lookup::connect_api;
use crate::{ObserveTimeouts, ObservedState};

/// The most files that are shown, and the most objects.
const MAX_OF_KIND: usize = 4;

/// Edits of one file on several nodes count as one if they are this close.
const TOGETHER_SECONDS: i64 = 20;

const DAY_SECONDS: i64 = 86_400;

/// How many seconds ago something was edited, and what.
type Edit = (i64, String);

/// One line for each edit, the latest first. Nothing while every check passes, or if a cause has a known repair.
pub async fn edits(site: &Site, observed: &ObservedState, diagnoses: &[Diagnosis]) -> Vec<String> {
    if !is_unexplained(observed, diagnoses) {
        return Vec::new();
    }
    let script = format!(
        ": list the edits\n{}",
        script_file!("list-edits.sh").plain()
    );
    let objects = async {
        observed.api.observation()?;
        let asked = async { Some(connect_api(site).await.ok()?.edits().await) };
        let limit = ObserveTimeouts::for_status(&site.plan).node;
        node_time::timeout(limit, asked).await.ok()?
    };
    let (lists, objects) = futures::join!(ask_nodes(site, observed, &script), Box::pin(objects));
    let lists = lists
        .iter()
        .map(|(node, text)| (node.name.as_str(), text.as_str()));
    let now = Timestamp::now().as_second();
    let objects = objects.into_iter().flatten();
    let objects = objects.map(|(at, what)| (now - at.as_second(), what));
    lines([of_files(lists), objects.collect()])
}

/// Names with each file the nodes on which it was edited last.
fn of_files<'a>(lists: impl Iterator<Item = (&'a str, &'a str)>) -> Vec<Edit> {
    let mut paths: BTreeMap<&str, Vec<(i64, &str)>> = BTreeMap::new();
    for (node, list) in lists {
        for (age, path) in list.lines().filter_map(|line| line.split_once(' ')) {
            paths
                .entry(path)
                .or_default()
                .extend(age.parse().map(|age| (age, node)));
        }
    }
    let edits = paths.into_iter().filter_map(|(path, nodes)| {
        let latest = nodes.iter().map(|it| it.0).min()?;
        let together = nodes
            .iter()
            .filter(|it| it.0 <= latest.saturating_add(TOGETHER_SECONDS));
        let names = Vec::from_iter(together.map(|it| it.1.to_owned()));
        Some((latest, format!("{path} on {}", abridged(&names, 8))))
    });
    edits.collect()
}

fn lines(kinds: [Vec<Edit>; 2]) -> Vec<String> {
    let latest = kinds.into_iter().flat_map(|mut edits| {
        edits.retain(|it| it.0 < DAY_SECONDS);
        edits.sort();
        edits.into_iter().take(MAX_OF_KIND)
    });
    let mut latest = Vec::from_iter(latest);
    latest.sort();
    let lines = latest.into_iter().filter_map(|(age, what)| {
        let age = match age {
            ..120 => format!("{} s", age.max(0)),
            120..7200 => format!("{} min", age / 60),
            _ => format!("{} h", age / 3600),
        };
        Some(format!("{age} ago: {}", quote(&what)?))
    });
    lines.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_edit_of_several_nodes_is_one_line_among_the_objects() {
        let lists = [
            ("m1", "9000 /etc/b\n70 /etc/a\nnonsense"),
            ("m2", "50 /etc/a"),
            ("m3", "900 /etc/a"),
        ];
        let objects = vec![
            (DAY_SECONDS, "old".to_owned()),
            (300, "nodes/w1".to_owned()),
        ];
        assert_eq!(
            lines([of_files(lists.into_iter()), objects]),
            [
                "50 s ago: /etc/a on m1, m2",
                "5 min ago: nodes/w1",
                "2 h ago: /etc/b on m1"
            ]
        );
    }

    #[test]
    fn many_files_hide_no_object() {
        let files = Vec::from_iter((0..9).map(|age| (age, "file".to_owned())));
        let lines = lines([files, vec![(60, "object".to_owned())]]);
        assert_eq!(lines[MAX_OF_KIND..], ["60 s ago: object"]);
    }
}
