//! Tests labs without Kubernetes: creation, faults and deletion, which must leave the host unchanged.

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use camino::Utf8Path;
use regent_infra::lab::{Lab, LabError};
use regent_infra::provider::{self, DomainState, Fault, ProviderError};
use regent_model::config::{ClusterSpec, Connect, Driver};
use regent_model::event::Events;
use regent_model::plan::NodePlan;
use regent_model::plan::derive::{self, ReferencedFiles};
use regent_store::image::NodeImage;

use crate::harness::bare_lab::{Part, Running, holder, planned};
use crate::harness::check::{Result, eventually, expect};
use crate::harness::seed;
use crate::harness::state::State;
use crate::harness::store;
use crate::harness::workspace::Workspace;
use crate::runner::journey::Fixture;
use crate::scenarios::faults;

/// Leaves a frozen cgroup on a node, as runc briefly does when it sets a container's limits on cgroup v1.
pub const LEFT_FROZEN: &str = "
    [ -d /sys/fs/cgroup/freezer ] || exit 0
    cd /sys/fs/cgroup/freezer && mkdir container && systemd-run --quiet --unit frozen --service-type exec sleep 1d &&
        systemctl show --property MainPID --value frozen >container/cgroup.procs && echo FROZEN >container/freezer.state";

pub fn the_node_image_is_built(_: &Workspace) -> Result<NodeImage> {
    store::node_image().cloned()
}

/// Steps on a node image start and remove their labs themselves.
impl Fixture for NodeImage {}

/// A node boots as planned, a second `enter` changes nothing, `down` leaves nothing.
pub fn a_lab_comes_and_goes(image: &NodeImage) -> Result {
    // Simulate the leftovers of a killed libvirt: a `machine` cgroup in only some hierarchies.
    for hierarchy in ["cpuset", "memory"] {
        let hierarchy = Utf8Path::new("/sys/fs/cgroup").join(hierarchy);
        if hierarchy.is_dir() {
            // The cgroup may already exist because another lab uses it.
            let _ = std::fs::create_dir(hierarchy.join("machine"));
        }
    }
    let (state, plan) = (State::new()?, planned("alpha")?);
    let (paths, [first, second]) = (state.lab(&plan), [&plan.nodes[1], &plan.nodes[2]]);
    let running = Running::start(state.path(), &plan, image)?;
    assert!(running.boot(first)?);
    assert!(running.boot(second)?);
    assert!(!running.boot(first)?);

    let script = format!(
        "systemctl is-system-running --wait; hostname; cat /proc/1/comm; free -b | awk '/Mem/ {{print $2}}'
         ping -c 1 -w 5 {} >/dev/null && echo neighbour; ip route | grep -c ^10.244",
        second.address
    );
    let said = running.run(first, &script)?;
    let memory = first.memory.0.to_string();
    let expected = ["running", "m1", "systemd", &memory, "neighbour", "4"];
    assert_eq!(said.lines().collect::<Vec<_>>(), expected);
    // Each node needs its own cgroup root, or the nodes would see each other's units.
    assert!(!running.run(first, "cat /proc/1/cgroup")?.contains("alpha"));

    let found = Lab::find(&paths)?.ok_or("the lab is not found")?;
    assert_eq!(found.libvirt_uri(), running.lab.libvirt_uri());
    match Lab::enter(&paths, &plan, &Events::none()) {
        Err(LabError::Busy { holder, .. }) => {
            assert!(holder.contains(&std::process::id().to_string()));
        }
        other => return Err(format!("a second `enter`: {other:?}").into()),
    }
    drop(running);

    // Simulate an older copy of the record, which does not name the running lab's holder process.
    let mut record: serde_json::Value = serde_json::from_slice(&std::fs::read(paths.record())?)?;
    record["connection"]["holder"] = serde_json::Value::Null;
    std::fs::write(paths.record(), record.to_string())?;
    assert!(Lab::find(&paths)?.is_some());
    let again = Running::start(state.path(), &plan, image)?;
    assert!(!again.boot(first)?);
    let nodes = [first, second].map(|node| (node.name.clone(), DomainState::Running));
    assert_eq!(again.on(again.provider.nodes())?, nodes);
    again.on(again.provider.remove_node(&second.name))?;
    assert!(!paths.node(&second.name).exists());
    drop(again);

    state.down(&plan)?;
    assert!(Lab::find(&paths)?.is_none());
    state.down(&plan)?;
    state.nothing_is_left()
}

/// Each fault takes effect, can be healed, and produces the expected libvirt lifecycle events.
pub fn faults_take_effect_and_heal(image: &NodeImage) -> Result {
    let (state, plan) = (State::new()?, planned("beta")?);
    let [witness, node] = [&plan.nodes[0], &plan.nodes[1]];
    let running = Running::start(state.path(), &plan, image)?;
    running.boot(witness)?;
    running.boot(node)?;
    let mut changes = running.on(running.provider.changes())?;
    let mut identity = running.boot_identity(node)?;
    assert!(identity.is_some());
    // Synced data must survive every fault.
    running.run(
        node,
        "echo kept > /var/lib/etcd/proof; echo kept > /etc/proof; sync",
    )?;

    for fault in [Fault::PowerCut, Fault::Kill, Fault::Stop, Fault::PowerCut] {
        running.inject(node, fault)?;
        assert_eq!(
            running.boot_identity(node)?,
            None,
            "{fault:?} left PID 1 alive"
        );
        running.heal(node)?;
        let now = running.boot_identity(node)?;
        assert!(
            now.is_some() && now != identity,
            "{fault:?} did not end in a new boot"
        );
        identity = now;
        let kept = running.run(
            node,
            "cat /var/lib/etcd/proof /etc/proof; ip -4 -o addr show eth0 | wc -l",
        )?;
        assert_eq!(kept, "kept\nkept\n1\n");
    }

    faults::cable(&running, witness, node)?;
    faults::packets(&running, witness, node, Driver::Lxc)?;
    faults::needs_of_etcd(&running, node)?;
    faults::nothing_missing_is_tried(&running, node)?;

    let count = "while :; do n=$((n+1)); echo $n > /var/lib/etcd/next; mv /var/lib/etcd/next /var/lib/etcd/count; sleep 0.01; done";
    running.run(node, &format!("systemd-run --quiet sh -c '{count}'"))?;
    let file = running.lab.paths().node(&node.name).join("var/etcd/count");
    let counts_on = |from: u64| {
        eventually(|| {
            let count: u64 = std::fs::read_to_string(&file)?.trim().parse()?;
            expect(count > from, format!("more than {from}, not {count}"))
        })
    };
    counts_on(0)?;
    running.inject(node, Fault::Pause)?;
    match running.on(running.provider.inject(&node.name, Fault::Pause)) {
        Err(ProviderError::State {
            state: DomainState::Paused,
            ..
        }) => {}
        other => return Err(format!("pausing a paused node: {other:?}").into()),
    }
    let frozen = std::fs::read_to_string(&file)?;
    // Wait for twenty iterations of the loop.
    std::thread::sleep(Duration::from_millis(200));
    assert_eq!(
        std::fs::read_to_string(&file)?,
        frozen,
        "a paused node runs on"
    );
    running.heal(node)?;
    counts_on(frozen.trim().parse()?)?;
    assert_eq!(running.boot_identity(node)?, identity);
    // Frozen processes cannot be killed, but a power cut must still work.
    running.run(node, LEFT_FROZEN)?;
    running.inject(node, Fault::Pause)?;
    running.inject(node, Fault::PowerCut)?;
    // libvirt may still report the node as running.
    assert!(running.boot(node)?);
    running.run(node, LEFT_FROZEN)?;
    running.inject(node, Fault::Pause)?;

    let expected = "stopped started stopped started stopped started stopped started \
                    suspended resumed suspended stopped defined started suspended";
    let mut heard: Vec<&str> = Vec::new();
    eventually(|| {
        let news = std::iter::from_fn(|| Some(changes.try_recv().ok()?.change));
        heard.extend(news.map(|it| if it == "destroyed" { "stopped" } else { it }));
        // libvirt reports a destroyed container twice if it notices the exit before its own destroy call finishes.
        heard.dedup();
        let heard = heard.join(" ");
        expect(heard == expected, format!("{expected}, not {heard}"))
    })?;

    drop(running);
    state.down(&plan)?;
    state.nothing_is_left()
}

/// Two labs with the same addresses can run side by side. A second lab with the same name is refused.
pub fn labs_do_not_see_each_other(image: &NodeImage) -> Result {
    let (state, elsewhere) = (State::new()?, State::new()?);
    let [one, two] = [planned("gamma")?, planned("delta")?];
    let first = Running::start(state.path(), &one, image)?;
    let second = Running::start(state.path(), &two, image)?;
    assert_eq!(one.nodes[1].address, two.nodes[1].address);
    first.boot(&one.nodes[1])?;
    second.boot(&two.nodes[1])?;
    first.inject(&one.nodes[1], Fault::PowerCut)?;
    second.answers(&two.nodes[1])?;

    match Lab::enter(&elsewhere.lab(&one), &one, &Events::none()) {
        Err(LabError::NameTaken { root, .. }) => assert_eq!(root, state.lab(&one).root()),
        other => return Err(format!("a second lab of the same name: {other:?}").into()),
    }
    // Deleting the refused lab must not harm the lab that owns the name.
    elsewhere.down(&one)?;
    first.heal(&one.nodes[1])?;

    drop(first);
    state.down(&one)?;
    second.answers(&two.nodes[1])?;
    drop(second);
    state.down(&two)?;
    state.nothing_is_left()
}

/// regent detects killed libvirt daemons, and `enter` restarts them. The nodes keep running.
pub fn dead_daemons_are_started_again(image: &NodeImage) -> Result {
    let (state, plan) = (State::new()?, planned("epsilon")?);
    let (paths, node) = (state.lab(&plan), &plan.nodes[1]);
    let running = Running::start(state.path(), &plan, image)?;
    running.boot(node)?;
    let identity = running.boot_identity(node)?;

    let signal = |signal: &str, daemon: &str| -> Result {
        // The PID files hold PIDs of the lab's own PID namespace.
        let pid = std::fs::read_to_string(paths.libvirt().join(format!("run/{daemon}.pid")))?;
        let target = format!("--target={}", holder(&paths)?);
        let kill = Command::new("nsenter")
            .args([&target, "--pid", "--mount", "kill", signal, pid.trim()])
            .status()?;
        assert!(kill.success());
        Ok(())
    };
    for daemon in ["libvirtd", "virtlogd"] {
        signal("-KILL", daemon)?;
    }
    let killed = Instant::now();
    while running.lab.libvirtd_answers() {
        // The daemon was killed but has not exited yet.
        expect(
            killed.elapsed() < Duration::from_secs(10),
            "a killed libvirtd is gone",
        )?;
        std::thread::sleep(Duration::from_millis(5));
    }
    match running.on(provider::connect(&running.lab, &plan, &Events::none())) {
        Err(ProviderError::DaemonDead) => {}
        other => return Err(format!("connecting to a dead daemon: {other:?}").into()),
    }
    drop(running);

    let again = Running::start(state.path(), &plan, image)?;
    assert!(!again.boot(node)?);
    assert_eq!(again.boot_identity(node)?, identity);
    again.inject(node, Fault::PowerCut)?;
    again.heal(node)?;
    drop(again);

    // A hung daemon accepts connections but never responds.
    signal("-STOP", "libvirtd")?;
    let freed = Running::start(state.path(), &plan, image)?;
    assert!(!freed.boot(node)?);
    drop(freed);
    state.down(&plan)?;
    state.nothing_is_left()
}

/// In a shared libvirt, regent creates and deletes only its own objects. Another lab plays the host of that libvirt.
///
/// That host shares this machine's cgroups, but not its list of labs. Each would take the other's nodes for leftovers, so the
/// step runs alone.
pub fn a_shared_libvirt_keeps_its_own_domains(image: &NodeImage) -> Result {
    let (state, plan) = (State::new()?, planned("machine")?);
    let (paths, node) = (state.lab(&plan), &plan.nodes[1]);
    let machine = Running::start(state.path(), &plan, image)?;
    machine.boot(node)?;
    a_namesake_lives_on(&state, &machine, node, image)?;
    // Add two foreign domains: one with a name that the guest lab needs, and a running one with the guest lab's name
    // prefix.
    foreign(&machine, "define", "guest-m2", "<init>/x</init>")?;
    foreign(&machine, "create", "guest-db", SLEEP)?;

    // Translate a host path to its path inside the lab.
    let seen = |path: &Utf8Path| format!("/run/host{path}");
    let mut command = Command::new("nsenter");
    command
        .arg(format!("--target={}", holder(&paths)?))
        .args(["--net", "--mount", "--pid"]);
    command.arg(format!("/run/host{}", std::env::current_exe()?.display()));
    let image = NodeImage {
        root: seen(&image.root).into(),
        containerd: seen(&image.containerd).into(),
        machine: None,
        parts: vec![],
    };
    // Keep temporary files in the lab's directory. The lab's root is the host's, which it only reads by path.
    Part::Guest.set(command.env("TMPDIR", "/run/lab"), "".into(), &image);
    assert!(command.stdin(Stdio::null()).status()?.success());

    machine.answers(node)?;
    virsh(&machine, &["dominfo", "guest-m2"])?;
    assert_eq!(virsh(&machine, &["domstate", "guest-db"])?, "running");
    drop(machine);
    state.down(&plan)?;
    // The simulated host lacks the cgroup2 hierarchy, which libvirt 9 cannot handle next to v1. The guest's own `down`
    // therefore missed its node's cgroup there.
    state.down(&planned("guest")?)?;
    state.nothing_is_left()
}

/// The init process of a foreign container.
const SLEEP: &str = "<init>/bin/sleep</init><initarg>600</initarg>";

/// Runs `virsh` against a lab's libvirt, requires success, and returns the output.
fn virsh(lab: &Running, arguments: &[&str]) -> Result<String> {
    let output = Command::new("virsh")
        .args(["--quiet", "--connect", &lab.lab.libvirt_uri()])
        .args(arguments)
        .output()?;
    expect(
        output.status.success(),
        format!("{arguments:?}: {output:?}"),
    )?;
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Defines or creates a domain that does not belong to regent.
fn foreign(lab: &Running, verb: &str, name: &str, init: &str) -> Result {
    let document = lab.lab.paths().root().join("foreign.xml");
    let text = format!(
        "<domain type='lxc'><name>{name}</name><memory>65536</memory><os><type>exe</type>{init}</os><devices><console type='pty'/></devices></domain>"
    );
    std::fs::write(&document, text)?;
    virsh(lab, &[verb, document.as_str()]).map(drop)
}

/// Recreating a private lab's node does not affect a domain with the same name in another libvirt.
fn a_namesake_lives_on(state: &State, lab: &Running, node: &NodePlan, image: &NodeImage) -> Result {
    let plan = planned("elsewhere")?;
    let elsewhere = Running::start(state.path(), &plan, image)?;
    foreign(&elsewhere, "create", &node.domain, SLEEP)?;
    lab.on(lab.provider.remove_node(&node.name))?;
    assert!(lab.boot(node)?);
    assert_eq!(virsh(&elsewhere, &["domstate", &node.domain])?, "running");
    drop(elsewhere);
    state.down(&plan)?;
    lab.answers(node)
}

/// The part of [`a_shared_libvirt_keeps_its_own_domains`] that runs on the simulated host.
pub fn guest(image: &NodeImage) -> Result {
    let state = State::new()?;
    let mut spec = ClusterSpec::new("guest".parse()?);
    spec.hypervisor.connect = Connect::Uri("lxc:///system".to_owned());
    spec.load_balancer.count = 1;
    spec.network.cidr = "198.19.0.0/24".parse()?;
    let plan = derive::plan(&spec, Driver::Lxc, ReferencedFiles::default());
    let node = &plan.nodes[1];
    let running = Running::start(state.path(), &plan, image)?;
    running.boot(node)?;
    running.inject(node, Fault::PowerCut)?;
    // Unmount the node's root, as a reboot of the host would.
    let root = running.lab.paths().node(&node.name).join("root");
    let unmounted = Command::new("umount").arg("--lazy").arg(&root).status()?;
    expect(unmounted.success(), format!("{root} is mounted"))?;
    running.heal(node)?;
    let known = running.on(running.provider.nodes())?;
    assert_eq!(known, [(node.name.clone(), DomainState::Running)]);
    match running.boot(&plan.nodes[2]) {
        Err(error)
            if error
                .to_string()
                .contains("`guest-m2` that does not belong to this lab") => {}
        other => return Err(format!("a node with somebody else's name: {other:?}").into()),
    }
    drop(running);
    // Even without the record, the host remembers how to reach the nodes.
    std::fs::remove_file(state.lab(&plan).record())?;
    state.down(&plan)?;
    state.nothing_is_left()
}

/// Kills `up` at a sample of moments. `down` must always clean up, and another `up` must always resume.
pub fn killed_at_any_moment(image: &NodeImage) -> Result {
    let (state, plan) = (State::new()?, planned("zeta")?);
    let begin = || {
        let mut command = Command::new(std::env::current_exe()?);
        Part::Up.set(&mut command, state.path(), image);
        command.stdin(Stdio::null()).stderr(Stdio::null()).spawn()
    };
    // Time an undisturbed `up`, which takes about a second.
    let begun = Instant::now();
    expect(begin()?.wait()?.success(), "an undisturbed `up`")?;
    let took = u64::try_from(begun.elapsed().as_millis())?;
    state.down(&plan)?;
    let rounds = 20;
    // The last moments fall after `up` has finished.
    let moments = (0..rounds).map(|round| took * round * 5 / (rounds * 4));
    for (round, moment) in seed::sample(moments, 8).iter().enumerate() {
        let mut child = begin()?;
        std::thread::sleep(Duration::from_millis(*moment));
        child.kill()?;
        child.wait()?;
        if round % 4 == 3 {
            up(image, state.path())?;
        }
        state.down(&plan)?;
        let left = |error| format!("killed after {moment} ms: {error}");
        state.nothing_is_left().map_err(left)?;
    }
    Ok(())
}

/// The process that [`killed_at_any_moment`] kills.
pub fn up(image: &NodeImage, state: &Utf8Path) -> Result {
    let plan = planned("zeta")?;
    let running = Running::start(state, &plan, image)?;
    for node in &plan.nodes[..3] {
        running.boot(node)?;
    }
    Ok(())
}
