use regent_model::config::{ClusterSpec, PodNetwork};
use regent_model::fixture::planned;
use regent_model::plan::Plan;
use regent_testing::assert_fails;

use super::*;

pub(super) fn machine(place: u8) -> Machine {
    Machine {
        host: format!("root@10.0.0.{place}").parse().unwrap(),
        name: format!("m{place}"),
        system: "debian 13".to_owned(),
        architecture: "x86_64".to_owned(),
        id: format!("id{place}"),
        product: String::new(),
        processors: 2,
        memory_mib: 2048,
        swaps: Vec::new(),
        cgroup: "cgroup2fs".to_owned(),
        uptime: Duration::from_secs(200_000),
        outdated: false,
        address: format!("10.0.0.{place}"),
        interface: Interface::read(&format!("eth0 10.0.0.{place}/24")),
        own: true,
        routed: true,
        mtu: 1500,
        modules: Vec::new(),
        forwards: true,
        drops: false,
        unfiltered: Vec::new(),
        new_nft_sets: Vec::new(),
        containers: Vec::new(),
        containerd: None,
        cri: true,
        resolver: None,
        resolves: true,
        ports: Vec::new(),
        open: Default::default(),
        kubernetes: Vec::new(),
        free_mib: 20 << 10,
        sync: Some(Duration::from_micros(1200)),
        skew: Duration::ZERO,
        lost: Vec::new(),
        unpinged: Vec::new(),
        reached: true,
    }
}

pub(super) fn servers(machines: Vec<Machine>) -> InspectedServers {
    InspectedServers {
        machines,
        closed: Vec::new(),
    }
}

pub(super) fn messages(findings: Vec<Finding>) -> Vec<String> {
    let messages = findings
        .into_iter()
        .map(|Finding { subject, state }| match state {
            State::Fine { what } => format!("{subject} is fine: {what}"),
            State::Doubtful { what, remedy } | State::Missing { what, remedy } => {
                format!("{subject}: {what}; {remedy}")
            }
        });
    messages.collect()
}

fn load(text: &str) -> ClusterSpec {
    let loaded = regent_model::config::load(text, "", &Default::default());
    loaded.unwrap().spec
}

/// A control-plane node and a worker.
fn plan() -> Plan {
    planned(|spec| {
        spec.control_plane.machines = vec!["root@10.0.0.1".parse().unwrap()];
        spec.workers.machines = vec!["root@10.0.0.2".parse().unwrap()];
        (spec.control_plane.count, spec.workers.count) = (1, 1);
    })
}

/// A server need not provide what a regent node brings itself.
#[test]
fn errors_and_warnings_for_regent_s_nodes_are_reported() {
    type Spoil = fn(&mut Machine);
    let spoilt = |place: usize, spoil: Spoil, plan: &Plan| {
        let mut machines = vec![machine(1), machine(2)];
        spoil(&mut machines[place]);
        messages(obstacles(&servers(machines), plan))
    };
    let plan = plan();
    let of_kubeadm: [Spoil; 5] = [
        |m| m.swaps = vec!["/dev/sda2".to_owned()],
        |m| m.name = "m2".to_owned(),
        |m| m.containerd = Some("1.7.24".to_owned()),
        |m| m.cgroup = "tmpfs".to_owned(),
        |m| m.resolves = false,
    ];
    for spoil in of_kubeadm {
        assert_eq!(spoilt(0, spoil, &plan), [""; 0]);
    }
    let wrong: [(Spoil, &str); 8] = [
        (
            |m| m.architecture = "aarch64".to_owned(),
            "architecture aarch64",
        ),
        (|m| m.free_mib = 5 << 10, "5120 MiB left"),
        (|m| m.ports = vec!["6443".to_owned()], "port 6443"),
        (
            |m| m.own = false,
            "none of the server's interfaces has the node address 10.0.0.2",
        ),
        (|m| m.routed = false, "no default route"),
        (|m| m.drops = true, "the firewall drops"),
        (|m| m.containers = vec!["veth1".to_owned()], "cni0 (veth1)"),
        (|m| m.outdated = true, "has been up for 2 days"),
    ];
    for (spoil, word) in wrong {
        let messages = spoilt(1, spoil, &plan);
        assert!(
            matches!(&*messages, [only] if only.starts_with("root@10.0.0.2: ") && only.contains(word)),
            "{word}: {messages:?}"
        );
    }
    // A worker may be small and slow.
    let slow: Spoil = |m| (m.processors, m.sync) = (1, Some(Duration::from_millis(45)));
    let counts = [0, 1].map(|place| spoilt(place, slow, &plan).len());
    assert_eq!(counts, [2, 0]);
    // An external CNI plugin has its own bridge, or none.
    let mut other = plan;
    other.network.cni = PodNetwork::None;
    let bridged: Spoil = |m| (m.drops, m.containers) = (true, vec!["veth1".to_owned()]);
    assert_eq!(spoilt(1, bridged, &other), [""; 0]);
    let guests: Spoil = |m| (m.drops, m.unfiltered) = (true, vec!["br0".to_owned()]);
    assert!(spoilt(1, guests, &other)[0].contains("bridged on br0"));
}

/// A firewall that opens only the ports in Kubernetes' documentation must pass.
#[test]
fn a_firewall_may_close_unused_ports() {
    let lost = |place: u8, ports: &[&str]| {
        let peer = Peer {
            address: format!("10.0.0.{}", 3 - place),
            ports: ports.iter().map(|port| (*port).to_owned()).collect(),
            packets: false,
        };
        let mut machines = vec![machine(1), machine(2)];
        machines[usize::from(place) - 1].lost = vec![peer];
        messages(obstacles(&servers(machines), &plan()))
    };
    assert_eq!(lost(2, &["2379", "2380", "10250"]), [""; 0]);
    assert_eq!(lost(1, &["2379", "2380", "6443"]), [""; 0]);
    for (place, port) in [(2, "6443"), (1, "10250")] {
        let messages = lost(place, &["2379", port]);
        let wanted = format!("root@10.0.0.{} on port {port};", 3 - place);
        assert!(
            matches!(&*messages, [only] if only.contains(&wanted)),
            "{messages:?}"
        );
    }
    // Nor does regent ask a worker for etcd or the API.
    let reached = |place: u8| {
        let mut machines = vec![machine(1), machine(2)];
        machines[usize::from(place) - 1].reached = false;
        messages(obstacles(&servers(machines), &plan()))
    };
    assert_eq!(reached(2), [""; 0]);
    assert!(matches!(&*reached(1), [only] if only.contains("cannot reach 10.0.0.1")));
}

/// A failed login is one finding among those of the other servers.
#[test]
fn a_failed_login_does_not_stop_other_checks() {
    let servers = InspectedServers {
        machines: vec![machine(1)],
        closed: vec![("root@10.0.0.2".to_owned(), "Permission denied".to_owned())],
    };
    let examined = messages(examine(&servers));
    assert_eq!(examined.len(), 2, "{examined:?}");
    let closed = "root@10.0.0.2: cannot check the server: Permission denied";
    assert!(examined[0].starts_with(closed), "{examined:?}");
    assert_eq!(messages(obstacles(&servers, &plan())), examined[..1]);
}

#[test]
fn each_problem_is_reported_with_its_remedy() {
    let pair = || vec![machine(1), machine(2)];
    let messages = |machines| messages(examine(&servers(machines)));
    let fine = "root@10.0.0.1 is fine: debian 13, 2 CPUs, 2048 MiB, 10.0.0.1, up for 2 days, disk sync latency 1.2 ms";
    assert_eq!(messages(pair())[0], fine);
    type Spoil = fn(&mut Machine);
    let wrong: [(Spoil, &str); 21] = [
        (
            |m| m.system = "debian 11".to_owned(),
            "does not support debian 11",
        ),
        (|m| m.cgroup = "tmpfs".to_owned(), "cgroup v1"),
        (
            |m| m.swaps = vec!["/dev/sda2".to_owned()],
            "swap is enabled (/dev/sda2)",
        ),
        (|m| m.modules.push("overlay".into()), "modprobe overlay"),
        (|m| m.forwards = false, "ip_forward=1"),
        (|m| m.outdated = true, "has been up for 2 days"),
        (
            |m| m.containerd = Some("1.7.24~ds1".to_owned()),
            "containerd 1.7.24~ds1",
        ),
        (|m| m.cri = false, "containerd config default"),
        (|m| m.resolves = false, "registry.k8s.io"),
        (|m| m.routed = false, "ip route add default"),
        (|m| m.processors = 1, "1 CPUs"),
        (|m| m.memory_mib = 900, "900 MiB"),
        (|m| m.free_mib = 100, "100 MiB left"),
        (|m| m.sync = Some(Duration::from_millis(45)), "takes 45 ms"),
        (|m| m.ports = vec!["6443".to_owned()], "port 6443"),
        (
            |m| m.kubernetes = vec!["/etc/kubernetes/kubelet.conf".to_owned()],
            "kubeadm reset",
        ),
        (
            |m| m.kubernetes = vec!["/var/lib/etcd/member".to_owned()],
            "rm -r /var/lib/etcd/member",
        ),
        (|m| m.skew = Duration::from_secs(90), "differ by 90 s"),
        (
            |m| m.name = "m2".to_owned(),
            "root@10.0.0.1 and root@10.0.0.2 have the same host name, m2",
        ),
        (|m| m.id = "id2".to_owned(), "have the same machine-id"),
        (
            |m| {
                m.lost = vec![Peer {
                    address: "10.0.0.2".to_owned(),
                    ports: vec!["2379".to_owned(), "2380".to_owned()],
                    packets: true,
                }];
            },
            "cannot reach root@10.0.0.2 on port 2379, 2380",
        ),
    ];
    for (spoil, word) in wrong {
        let mut machines = pair();
        spoil(&mut machines[0]);
        let messages = messages(machines);
        assert!(
            messages.iter().any(|line| line.contains(word)),
            "{word}: {messages:?}"
        );
    }
}

#[test]
fn forwarding_that_up_enables_is_only_a_warning() {
    let mut machines = vec![machine(1)];
    machines[0].forwards = false;
    let findings = examine(&servers(machines));
    let states: Vec<_> = findings.iter().map(|it| &it.state).collect();
    assert!(matches!(states[..], [State::Doubtful { .. }]), "{states:?}");
}

#[test]
fn machines_get_a_file_that_leads_to_them_as_they_were_reached() {
    let mut machines: Vec<_> = (1..=4).map(machine).collect();
    machines[1].host = "admin@server2.example.org:2222".parse().unwrap();
    for machine in &mut machines {
        machine.host.ssh.key = Some("/keys/prod".into());
    }
    let endpoint = "10.0.0.10".parse().unwrap();
    let text = describe(&machines, 3, endpoint).unwrap();
    let spec = load(&text);
    let named = spec
        .control_plane
        .machines
        .iter()
        .chain(&spec.workers.machines);
    let logins = named.map(|machine| machine.reached(&spec.ssh).login);
    assert!(logins.eq(machines.iter().map(|machine| machine.host.clone())));
    let _settings = regent_testing::snapshots_in("snapshots");
    insta::assert_snapshot!("servers", text);

    machines[3].interface = Interface::read("eth0 10.0.1.4/24");
    let apart = describe(&machines, 4, endpoint).unwrap_err().to_string();
    assert!(apart.ends_with("has 10.0.1.4/24 on eth0"), "{apart}");
    // Only the load balancers must share a subnet.
    for text in [
        describe(&machines, 3, endpoint),
        describe_with(&machines, 4, endpoint, true, Default::default()),
    ] {
        assert_eq!(load(&text.unwrap()).network.cni, PodNetwork::Flannel);
    }
    assert!(subnets(&machines).is_some() && subnets(&machines[..3]).is_none());
}

#[test]
fn host_names_must_be_able_to_name_nodes() {
    let described = |second: &str| {
        let mut machines = [machine(1), machine(2)];
        (machines[0].name, machines[1].name) = ("debian".to_owned(), second.to_owned());
        describe(&machines, 1, "10.0.0.10".parse().unwrap()).map_err(|error| error.to_string())
    };
    assert!(
        described("Web.Example.org")
            .unwrap()
            .contains("name: web.example.org")
    );
    let same = "root@10.0.0.1 and root@10.0.0.2 have the same host name, debian";
    assert_eq!(described("Debian").unwrap_err(), same);
    assert_fails(described("web_1"), "root@10.0.0.2 cannot name a Node");
}

#[test]
fn an_older_kubernetes_gets_its_dns_budget() {
    let machines: Vec<_> = (1..=3).map(machine).collect();
    let endpoint = "10.0.0.10".parse().unwrap();
    for (version, share) in [("1.33.4", "60%"), ("1.34.3", "10%")] {
        let text = describe_with(&machines, 3, endpoint, false, version.parse().unwrap());
        let budgets = load(&text.unwrap()).budgets;
        assert_eq!(budgets.cluster_dns_failures.to_string(), share);
    }
}

/// Three tainted nodes and no workers could not run any pod.
#[test]
fn a_control_plane_without_workers_is_schedulable() {
    let machines: Vec<_> = (1..=4).map(machine).collect();
    let endpoint = "10.0.0.10".parse().unwrap();
    let spec = |machines: &[Machine]| load(&describe(machines, 3, endpoint).unwrap());
    assert!(!spec(&machines).control_plane.schedulable);
    let plan = regent_model::plan::derive::plan(
        &spec(&machines[..3]),
        regent_model::config::Driver::Lxc,
        Default::default(),
    );
    let files = regent_model::plan::render::files(&plan, &[])
        .unwrap()
        .into_iter();
    let configs: Vec<_> = files
        .filter(|(path, _)| path.as_str().contains("/kubeadm-"))
        .collect();
    assert_eq!(configs.len(), 3);
    for (path, text) in configs {
        let untainted = text.contains("taints: []") && !text.contains("NoSchedule");
        assert!(untainted, "{path}: {text}");
    }
}

#[test]
fn sets_that_crash_upstreams_kube_proxy_are_foreseen() {
    use regent_model::config::KubeProxyMode::Iptables;
    for (version, mode, refused) in [
        ("1.32.3", None, Some(true)),
        ("1.34.3", None, Some(false)),
        ("1.32.3", Some(Iptables), None),
        ("1.37.2", None, None),
    ] {
        let (mut machines, mut plan) = (vec![machine(1), machine(2)], plan());
        machines[1].new_nft_sets = vec!["banned".to_owned()];
        (plan.kubernetes, plan.custom.kube_proxy) = (version.parse().unwrap(), mode);
        let findings = obstacles(&servers(machines), &plan);
        let is_refusal = findings
            .first()
            .map(|it| matches!(it.state, State::Missing { .. }));
        assert_eq!(is_refusal, refused, "{version} {mode:?}");
    }
}
