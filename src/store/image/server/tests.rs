use std::collections::BTreeSet;
use std::fs;
use std::process::Command;
use std::sync::Arc;

use camino::Utf8Path;
use regent_model::config::{Architecture, Driver, Install, KubernetesVersion, MachineSpec, Source};
use regent_model::event::Events;
use regent_model::fixture::planned;
use regent_model::plan::{NodeRole, Plan};
use regent_testing::{TempDir, assert_contains};

use super::debian::ForeignPackages;
use super::portable::PortableTools;
use super::*;
use crate::fixture::{default_parts, fake, lock};
use crate::image::NodeImage;
use crate::{Derivation, Lane, Store};

/// One control-plane node and one worker, both host nodes.
fn hosts() -> Plan {
    let mut plan = planned(|spec| (spec.control_plane.count, spec.workers.count) = (1, 1));
    plan.nodes.retain(|node| node.joins());
    for node in &mut plan.nodes {
        node.machine = Some(MachineSpec::new(node.address).reached(&Default::default()));
        node.install = Install::Host;
    }
    plan
}

fn adopted() -> Plan {
    let mut plan = hosts();
    (plan.nodes[0].adopted, plan.nodes[0].install) = (true, Install::Container);
    plan
}

fn kinds(needs: &Needs) -> BTreeSet<HostPart> {
    needs.parts.iter().map(|(part, _)| *part).collect()
}

fn built(part: HostPart, architecture: Architecture) -> Vec<Arc<Derivation>> {
    let lock = lock();
    let foreign = ForeignPackages::from([(Architecture::Arm64, lock.packages.clone())]);
    let sources = ServerSources {
        lock: &lock,
        foreign: &foreign,
        release: None,
        version: KubernetesVersion::default(),
    };
    Derivation::closure(&[sources.part(part, architecture).unwrap()])
}

#[test]
fn host_nodes_need_no_debian_root() {
    let needs = Needs::of(&hosts(), None);
    assert!(!needs.root && Needs::of(&planned(|_| {}), None).root);
    let lazy = [HostPart::Backup, HostPart::Probe, HostPart::EtcdPatch];
    assert!(kinds(&needs).is_disjoint(&lazy.into()), "{needs:?}");
    assert!(kinds(&Needs::offline(&hosts(), None)).contains(&HostPart::Probe));
    for part in HostPart::ALL {
        for input in built(part, Architecture::Amd64) {
            let name = input.name();
            assert!(!name.contains("-root-"), "{part:?} needs {name}");
        }
    }
}

#[test]
fn a_lab_gets_age_only_for_backups() {
    let image = default_parts(&lock(), Driver::Lxc);
    let closure = Derivation::closure(&image.named());
    assert!(!closure.iter().any(|part| part.name().contains("age-1.")));

    let (lab, backup) = (planned(|_| {}), BTreeSet::from([HostPart::Backup]));
    assert_eq!(kinds(&Needs::of(&lab, None)), BTreeSet::new());
    let recipient = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p";
    let with_backups = planned(|spec| spec.backup.recipient = Some(recipient.parse().unwrap()));
    for needs in [
        Needs::of(&with_backups, Some(&lab)),
        Needs::for_command(&lab, None, &[HostPart::Backup]),
        Needs::offline(&lab, None),
    ] {
        assert_eq!(kinds(&needs), backup);
    }
}

#[test]
fn workers_and_nodes_of_adopted_clusters_get_fewer_images() {
    let images = |plan: &Plan, role| {
        let node = plan.nodes_with(role).next().unwrap();
        let mut parts = HostPart::for_node(plan, node);
        parts.retain(|part| matches!(part, HostPart::NodeImages | HostPart::ControlPlaneImages));
        parts.len()
    };
    assert_eq!(images(&hosts(), NodeRole::ControlPlane), 2);
    assert_eq!(images(&hosts(), NodeRole::Worker), 1);
    assert_eq!(images(&adopted(), NodeRole::Worker), 0);
    assert!(!kinds(&Needs::of(&adopted(), None)).contains(&HostPart::ControlPlaneImages));
}

#[test]
fn an_upgrade_needs_images_and_the_etcd_patch() {
    let mut now = adopted();
    now.kubernetes = "1.36.3".parse().unwrap();
    let needed = kinds(&Needs::of(&adopted(), Some(&now)));
    let expected = [HostPart::ControlPlaneImages, HostPart::EtcdPatch];
    assert!(needed.is_superset(&expected.into()), "{needed:?}");
    let before = kinds(&Needs::before_upgrade(&now, &adopted()));
    assert!(before.contains(&HostPart::Kubernetes) && before.is_disjoint(&expected.into()));
}

#[test]
fn a_build_for_arm64_shares_no_binary_with_amd64() {
    let binaries = |architecture| {
        let parts = [HostPart::Kubernetes, HostPart::NodeImages].into_iter();
        let all = parts.flat_map(|part| built(part, architecture));
        let all = all.filter(|it| it.name().starts_with("kube") || it.name().starts_with("image-"));
        BTreeSet::from_iter(all.map(|it| it.path().clone()))
    };
    let arm64 = binaries(Architecture::Arm64);
    assert!(arm64.len() > 6 && arm64.is_disjoint(&binaries(Architecture::Amd64)));
}

#[test]
fn what_arm64_cannot_have_is_refused() {
    let refusal = |mut plan: Plan, source| {
        plan.nodes[0].architecture = Architecture::Arm64;
        let error = check_architectures(&plan, source).err();
        error.map(|error| error.to_string()).unwrap_or_default()
    };
    assert_eq!(refusal(hosts(), Source::Upstream), "");
    assert_eq!(refusal(adopted(), Source::Build), "");
    assert!(refusal(hosts(), Source::Build).contains("`source: upstream`"));
    let mut container = hosts();
    container.nodes[0].install = Install::Container;
    assert!(refusal(container, Source::Upstream).contains("`architecture`"));
}

#[test]
fn the_recipe_names_only_locked_packages_and_built_in_modules() {
    let lock = lock();
    for name in derive::recipe().unwrap().packages {
        assert!(lock.packages.iter().any(|it| it.name == name), "{name}");
    }
    let module = crate::image::embedded::directory("go/cri-tools-1.37.0");
    assert_eq!(module.len(), 2);
}

#[test]
fn host_parts_join_an_image_with_a_root() {
    let store = &*TempDir::new();
    let image = |names: &[&str]| {
        let located = names
            .iter()
            .map(|name| ((*name).to_owned(), store.join(name)));
        let parts: Vec<_> = located.collect();
        for (_, path) in &parts {
            fs::create_dir_all(path).unwrap();
        }
        NodeImage {
            root: parts[0].1.clone(),
            containerd: parts[0].1.clone(),
            machine: None,
            parts,
        }
    };
    let containers = image(&["node-root-1.37.2", "host-local-1.10.0"]);
    let (etcd, images) = ("server-etcd-amd64", "server-node-images-amd64");
    let hosts = image(&["server-node-1.37.2", etcd, images]);
    let both = image(&["node-root-1.37.2", "host-local-1.10.0", etcd, images]);
    assert_eq!(containers.completed_by(&hosts), both);
    assert_eq!(hosts.completed_by(&containers), both);
    assert_eq!(both.completed_by(&hosts), both);
    let etcdctl = both.program("etcdctl", Architecture::Amd64).unwrap();
    assert_eq!(etcdctl, store.join("server-etcd-amd64/etcdctl"));
}

/// This machine's `cat` and C library, where Debian's packages have them.
fn this_system(out: &Utf8Path) -> std::io::Result<()> {
    for file in [
        "usr/bin/cat",
        "usr/lib/x86_64-linux-gnu/libc.so.6",
        "usr/lib/x86_64-linux-gnu/ld-linux-x86-64.so.2",
    ] {
        let copy = out.join(file);
        fs::create_dir_all(copy.parent().unwrap()).unwrap();
        fs::copy(format!("/{file}"), copy).unwrap();
    }
    Ok(())
}

#[test]
fn a_tool_runs_under_its_own_name_with_its_own_libraries() {
    let root = TempDir::new();
    let store = Store::open(&root.join("my store")).unwrap();
    let realise = |program: &str| {
        let tools = PortableTools {
            tree: fake("system", Lane::Other, &[], this_system),
            programs: vec![program.to_owned()],
            architecture: Architecture::Amd64,
        };
        store.realise(&Derivation::build("tools", tools).unwrap(), &Events::none())
    };
    let error = regent_model::event::chain(&realise("absent").unwrap_err());
    assert_contains(&error, "absent is missing");

    // The copy is made by another process: a file that this one has written may still be open in a forked child.
    let (tools, copy) = (realise("cat").unwrap(), root.join("opt"));
    let copied = Command::new("cp").arg("-a").args([&tools, &copy]).status();
    assert!(copied.unwrap().success());
    let link = root.join("link");
    std::os::unix::fs::symlink(copy.join("bin/cat"), &link).unwrap();
    let output = Command::new(link)
        .args(["/proc/self/comm", "/proc/self/maps"])
        .output();
    let stdout = String::from_utf8(output.unwrap().stdout).unwrap();
    assert!(stdout.starts_with("cat\n"), "{stdout}");
    assert_contains(&stdout, copy.join("lib/libc.so.6").as_str());
}
