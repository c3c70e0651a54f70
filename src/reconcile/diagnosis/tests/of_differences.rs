use regent_model::plan::NodePlan;

use super::{Case, name};
use crate::diagnosis::differences::compare;

#[test]
fn only_a_setting_that_sets_one_node_apart_is_shown() {
    let plan = Case::new().plan;
    let settings = |edits: [(&str, &str); 2]| {
        let each = plan.nodes.iter().map(|node| {
            let edit = edits.iter().find(|it| it.0 == node.name.as_str());
            let (name, address, pods) = (
                &node.name,
                node.address,
                node.pod_subnet.unwrap_or(plan.network.pod_subnet),
            );
            let edit = edit.map_or("flag: --a=1", |it| it.1);
            (
                node,
                format!(
                    "flag: --name={name} --url=https://{address}:1\nroute: {} dev a\n{edit}",
                    pods.addr()
                ),
            )
        });
        compare(&plan, &Vec::from_iter(each))
    };
    assert_eq!(settings([("", ""); 2]), [""; 0]);
    assert_eq!(
        settings([("w2", "flag: --a=2"), ("", "")]),
        ["only w2 lacks flag: --a=1", "only w2 has flag: --a=2"]
    );
    assert_eq!(
        settings([
            ("m2", "flag: --a=2"),
            ("w1", "flag: --a=1\nflag: --password=hunter22")
        ]),
        [
            "only m2 lacks flag: --a=1",
            "only m2 has flag: --a=2",
            "only w1 has flag: --password=[secret]"
        ]
    );
}

#[test]
fn a_missing_line_has_the_nodes_own_address() {
    let plan = Case::new().plan;
    let each = plan.control_plane().map(|node| match node.name.as_str() {
        "m3" => (node, String::new()),
        name => (node, format!("flag: {name}={}:1", node.address)),
    });
    assert_eq!(
        compare(&plan, &Vec::from_iter(each)),
        ["only m3 lacks flag: m3=198.18.0.23:1"]
    );
}

#[test]
fn a_missing_route_leads_to_the_peer() {
    let plan = Case::new().plan;
    let [m1, m2, m3] = ["m1", "m2", "m3"].map(|it| plan.node(&name(it)).unwrap());
    let route = |to: &NodePlan| format!("route: {} via {}", to.pod_subnet.unwrap(), to.address);
    let settings = [(m1, route(m3)), (m2, route(m3)), (m3, String::new())];
    assert_eq!(
        compare(&plan, &settings),
        [format!("only m3 lacks {}", route(m1))]
    );
}

#[test]
fn of_two_nodes_alone_neither_is_called_unusual() {
    let plan = Case::new().plan;
    let settings = plan.workers().zip(["", "flag: --a"].map(str::to_owned));
    assert_eq!(
        compare(&plan, &Vec::from_iter(settings)),
        ["w2 has, and w1 lacks, flag: --a"]
    );
}
