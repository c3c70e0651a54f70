use regent_model::fixture::planned;
use serde_json::json;

use super::*;
use crate::fixture::assert_fails;

#[test]
fn only_the_scripts_file_names_are_accepted() {
    let cluster = "demo".parse().unwrap();
    let parse_result = |name: &str| {
        let last = json!({ "path": format!("/backups/{name}"), "sha256": "00", "revision": 7 });
        parse_result(&format!("saved\n{last}\n"), &cluster)
    };
    parse_result("demo-3f2a9c1b-20261127T120000Z.age").unwrap();
    for other in [
        ".bashrc",
        "cluster.yaml",
        "demo.age",
        "demo-\u{1b}c.age",
        "",
    ] {
        parse_result(other).unwrap_err();
    }
}

#[test]
fn adopted_node_is_the_last_choice_for_a_backup() {
    let mut plan = planned(|_| {});
    for node in &mut plan.nodes {
        node.adopted = node.name.as_str() == "m1";
    }
    let nodes = backup_nodes(&plan).unwrap();
    let names: Vec<_> = nodes.iter().map(|node| node.name.as_str()).collect();
    assert_eq!(names, ["m2", "m3", "m1"]);
    plan.nodes.clear();
    assert_fails(
        backup_nodes(&plan),
        &["no control-plane node can make a backup"],
    );
}

#[test]
fn the_last_line_is_split_from_the_archive() {
    assert_eq!(last_line(b"a\0key\n\0\0{}\n"), b"{}\n");
    assert_eq!(last_line(b"{}\n"), b"{}\n");
}
