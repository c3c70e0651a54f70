use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;
use crate::config::*;
use crate::fixture::{planned, spec};
use crate::plan::*;
use crate::testing::{load_file, plan_of};

/// The warning must not advise `count` in a file that lists servers, where that is refused.
#[test]
fn a_second_load_balancer_comes_by_number_or_by_name() {
    let lab = planned(|_| {}).warning().unwrap();
    assert!(lab.contains("count: 2"), "{lab}");
    let servers = planned(|spec| {
        spec.load_balancer.machines = vec!["192.0.2.31".parse().unwrap()];
    });
    let servers = servers.warning().unwrap();
    assert!(servers.contains("to `loadBalancer.machines`"), "{servers}");
}

fn any_spec() -> impl Strategy<Value = ClusterSpec> {
    let name = "[a-z]([a-z0-9-]{0,18}[a-z0-9])?";
    let workers = prop_oneof![9 => 0..=6_u8, 1 => 0..=224_u8];
    (name, 1..=9_u8, workers, any::<(u32, bool)>()).prop_map(
        |(name, control_plane, workers, (base, large))| {
            let mut spec = spec(control_plane, workers);
            spec.name = name.parse().unwrap();
            let range =
                |base: u32, prefix| ipnet::Ipv4Net::new(base.into(), prefix).unwrap().trunc();
            spec.network.cidr = range(base, if large { 16 } else { 24 });
            // 16 + 224 subnets of 24 bits fit into 16.
            spec.network.pod_subnet = range(!base, 16);
            spec
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn nothing_is_shared_and_everything_is_in_its_range(spec in any_spec()) {
        let plan = plan_of(&spec);
        let nodes = &plan.nodes;
        let distinct = |values: Vec<String>| values.iter().collect::<BTreeSet<_>>().len() == values.len();
        let all = |f: &dyn Fn(&NodePlan) -> String| nodes.iter().map(f).collect::<Vec<_>>();
        let with = |mut values: Vec<String>, more: String| { values.push(more); values };
        prop_assert_eq!(nodes.len(), 1 + usize::from(spec.control_plane.count) + usize::from(spec.workers.count));
        prop_assert!(distinct(all(&|n| n.name.to_string())));
        prop_assert!(distinct(with(all(&|n| n.address.to_string()), plan.network.gateway.to_string())));
        prop_assert!(distinct(with(all(&|n| n.mac.to_string()), plan.network.mac.to_string())));
        prop_assert!(distinct(with(all(&|n| n.uuid.to_string()), plan.network.uuid.to_string())));
        prop_assert!(distinct(nodes.iter().filter_map(|n| n.pod_subnet).map(|net| net.to_string()).collect()));
        let edge = [plan.network.cidr.network(), plan.network.cidr.broadcast()];
        for node in nodes {
            prop_assert!(plan.network.cidr.contains(&node.address) && !edge.contains(&node.address));
            prop_assert!(node.pod_subnet.is_none_or(|net| plan.network.pod_subnet.contains(&net)));
            // Locally administered, unicast.
            prop_assert_eq!(node.mac.0[0] & 3, 2);
            prop_assert!(node.files.iter().all(|file| file.path.is_absolute()));
        }
        prop_assert!(plan.network.bridge.len() <= 15);
    }

    #[test]
    fn adding_a_worker_changes_only_files_that_name_it(spec in any_spec()) {
        let before = plan_of(&spec);
        let mut grown = spec;
        grown.workers.count = (grown.workers.count + 1).min(224);
        let after = plan_of(&grown);
        for old in &before.nodes {
            let new = after.node(&old.name).unwrap();
            for (old, new) in old.files.iter().zip(&new.files) {
                let names_others = old.path.ends_with("hosts") || old.path.ends_with("10-lab.network");
                prop_assert!(names_others || old == new, "{}", old.path);
            }
            let bare = |node: &NodePlan| NodePlan { files: Vec::new(), ..node.clone() };
            prop_assert_eq!(bare(old), bare(new));
            prop_assert_eq!(old.files.len(), new.files.len());
        }
        prop_assert_eq!(before.network, after.network);
    }

    #[test]
    fn two_clusters_share_no_identifier(a in any_spec(), b in any_spec()) {
        prop_assume!(a.name != b.name);
        let [a, b] = [plan_of(&a), plan_of(&b)];
        prop_assert_ne!(a.network.bridge, b.network.bridge);
        prop_assert_ne!(a.network.uuid, b.network.uuid);
        let uuids: BTreeSet<Uuid> = a.nodes.iter().map(|n| n.uuid).collect();
        prop_assert!(b.nodes.iter().all(|n| !uuids.contains(&n.uuid)));
    }
}

/// Plans are deterministic because these modules use no file, environment, clock, socket, randomness or unordered map.
#[test]
fn planning_uses_no_impure_api() {
    const IMPURE: [&str; 12] = [
        "std::fs",
        "std::env",
        "std::time::Instant",
        "SystemTime",
        "TcpStream",
        "UdpSocket",
        "std::process",
        "std::io::stdin",
        "std::thread",
        "tokio",
        "HashMap",
        "HashSet",
    ];
    let mut pending = vec!["config", "plan"]
        .into_iter()
        .map(|module| camino::Utf8Path::new(env!("CARGO_MANIFEST_DIR")).join(module))
        .collect::<Vec<_>>();
    let mut read = 0;
    while let Some(path) = pending.pop() {
        if path.is_dir() {
            pending.extend(
                path.read_dir_utf8()
                    .unwrap()
                    .map(|entry| entry.unwrap().into_path()),
            );
            continue;
        }
        let text = std::fs::read_to_string(&path).unwrap();
        // Tests are exempt. So is `machine.rs`, which reads the host's memory for a warning.
        let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
        if matches!(path.file_name(), Some("tests.rs" | "machine.rs")) {
            continue;
        }
        read += 1;
        for word in IMPURE {
            assert!(!code.contains(word), "{path} uses {word}");
        }
    }
    assert!(read > 10);
}

/// A lab records its plan, which must round-trip byte for byte.
#[test]
fn plans_read_back_as_they_were_written() {
    let root = std::path::Path::new(regent_testing::CHECKOUT);
    let text = || vec![("a.yaml".to_owned(), "kind: \"X\"\n# ä\n".to_owned())];
    let files = || ReferencedFiles {
        manifests: text(),
        patches: text(),
        node_files: Default::default(),
        images: vec![ImageArchive {
            file: "app.tar".into(),
            source: "/somewhere/app.tar".into(),
            sha256: "00ff".to_owned(),
            names: ["docker.io/library/app:1".to_owned()].into(),
            versioned: false,
        }],
        image_pins: Default::default(),
        etcd_client: Some(EtcdClient {
            certificate: "00ff".to_owned(),
            files: None,
        }),
    };
    let mut read = 0;
    for directory in ["examples", "vmtests"] {
        for entry in std::fs::read_dir(root.join(directory)).unwrap() {
            let path = entry.unwrap().path();
            if path.extension().is_none_or(|extension| extension != "yaml") {
                continue;
            }
            let text = std::fs::read_to_string(&path).unwrap();
            let loaded = load_file(&text).unwrap();
            for driver in [Driver::Lxc, Driver::Qemu] {
                let plan = super::plan(&loaded.spec, driver, files());
                let text = serde_json::to_string(&plan).unwrap();
                let again: Plan = serde_json::from_str(&text).unwrap();
                assert_eq!(again, plan, "{}", path.display());
                assert_eq!(difference(&again, &plan), []);
                serde_json::from_str::<Plan>(&text.replace("\"manifests\"", "\"others\""))
                    .unwrap_err();
                read += 1;
            }
        }
    }
    assert!(read >= 8, "{read}");
}
