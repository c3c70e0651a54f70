//! Tests virtual machines, without Kubernetes. They are emulated if the host has no hardware virtualisation.

use std::sync::Arc;
use std::thread;

use jiff::Timestamp;
use regent_infra::lab::{Lab, LabPaths, Snapshot};
use regent_infra::provider::{DomainState, Fault, ProviderError};
use regent_infra::site::Site;
use regent_model::config::Driver;
use regent_model::event::Events;
use regent_model::plan::{Mount, Plan};
use regent_ops as ops;
use regent_store::image::NodeImage;

use crate::harness::bare_lab::{Running, planned_machines};
use crate::harness::check::{Result, contains, equal, eventually, expect};
use crate::harness::state::State;
use crate::harness::store;
use crate::harness::workspace::Workspace;
use crate::scenarios::faults;

/// Prints a guest's identity and system state.
const WHO: &str = "hostname; systemctl is-system-running --wait; systemctl is-active containerd || true
    ip -4 -o addr show scope global | wc -l; stat -c %a /etc/ssh/ssh_host_ed25519_key; systemd-detect-virt --container || true";

pub fn the_machine_image_is_built(_: &Workspace) -> Result<NodeImage> {
    store::machine_image()
}

/// Tests on a virtual machine the server faults that containers do not support.
pub fn server_faults_work_on_a_vm(image: &NodeImage) -> Result {
    let (state, plan) = (State::new()?, planned_machines("theta", 1)?);
    let mut running = Running::start(state.path(), &plan, image)?;
    running.boot(&plan.nodes[1])?;
    faults::as_a_server(&mut running, &plan.nodes[1])?;
    drop(running);
    state.down(&plan)?;
    state.nothing_is_left()
}

/// One virtual machine boots its own kernel with its planned identity, and keeps synced data through a power cut.
/// Its file system fills the default disk.
pub fn a_vm_boots_and_survives_a_power_cut(image: &NodeImage) -> Result {
    let (state, plan) = (State::new()?, planned_machines("theta", 1)?);
    let node = &plan.nodes[0];
    let running = Running::start(state.path(), &plan, image)?;
    running.boot(node)?;
    running.run(node, "systemctl is-system-running --wait")?;
    let size = running.run(node, "df --block-size=1G --output=size / | tail -n 1")?;
    expect(size.trim() == "40", format!("40 GiB, not {size}"))?;
    let write = "echo kept >/etc/proof; sync; echo gone >/run/proof; uname -r";
    let kernel = running.run(node, write)?;
    let host_kernel = std::fs::read_to_string("/proc/sys/kernel/osrelease")?;
    expect(kernel != host_kernel, "a kernel of its own")?;
    running.inject(node, Fault::PowerCut)?;
    expect(running.boot_identity(node)?.is_none(), "QEMU has ended")?;
    running.heal(node)?;
    let read = "hostname; cat /etc/proof; cat /run/proof 2>/dev/null || echo -";
    let kept = running.run(node, read)?;
    expect(kept == format!("{}\nkept\n-\n", node.name), kept)?;
    drop(running);
    state.down(&plan)?;
    state.nothing_is_left()
}

/// The host enforces `readOnly`, and keeps its files when the node goes. All images are pinned.
pub fn a_vm_shares_directories_of_the_host(image: &NodeImage) -> Result {
    const FORCE: &str = "mount -o remount,bind,rw /config; touch /config/new 2>&1 || true";
    const UNPINNED: &str = "systemctl start containerd
        ctr --namespace k8s.io images list | grep -v pinned=pinned | cut -d ' ' -f 1";
    let (state, host) = (State::new()?, tempfile::tempdir()?);
    let host = camino::Utf8Path::from_path(host.path()).ok_or("not UTF-8")?;
    let mut plan = planned_machines("theta", 1)?;
    let mount = |node_path: &str, read_only| Mount {
        host_path: host.into(),
        node_path: node_path.into(),
        read_only,
    };
    plan.nodes[1].mounts = vec![mount("/config", true), mount("/srv/my data", false)];
    let (node, running) = (&plan.nodes[1], Running::start(state.path(), &plan, image)?);
    running.boot(node)?;
    running.run(node, "echo kept >'/srv/my data/proof'")?;
    contains(running.run(node, FORCE)?, "Read-only file system")?;
    equal(running.run(node, UNPINNED)?, "REF\n")?;
    running.inject(node, Fault::PowerCut)?;
    running.heal(node)?;
    equal(running.run(node, "cat /config/proof")?, "kept\n")?;
    running.on(running.provider.remove_node(&node.name))?;
    drop(running);
    state.down(&plan)?;
    equal(std::fs::read_to_string(host.join("proof"))?, "kept\n")?;
    state.nothing_is_left()
}

/// Two virtual machines boot with their planned identity. One goes through a power cut, a pause and a shutdown, and is
/// removed. The other is restored from a snapshot.
pub fn machines_boot_and_lose_power(image: &NodeImage) -> Result {
    let (state, plan) = (State::new()?, planned_machines("theta", 1)?);
    let (paths, [balancer, node]) = (state.lab(&plan), [&plan.nodes[0], &plan.nodes[1]]);
    let running = Running::start(state.path(), &plan, image)?;
    assert!(running.switch_on(node)?);
    assert!(running.switch_on(balancer)?);
    // A successful login proves that the pinned host key and the authorized client key are installed.
    running.answers(node)?;
    running.answers(balancer)?;
    assert!(!running.switch_on(node)?);

    // A load balancer has no pod network, so it runs no containers.
    for (machine, containerd) in [(node, "active"), (balancer, "inactive")] {
        let said = running.run(machine, WHO)?;
        let expected = [
            machine.name.as_str(),
            "running",
            containerd,
            "1",
            "600",
            "none",
        ];
        assert_eq!(said.lines().collect::<Vec<_>>(), expected);
    }
    assert!(faults::hears(&running, balancer, node)?);
    // The machine has its own kernel, and the planned memory and processors.
    let said = running.run(node, "uname -r; nproc; free -m | awk '/Mem/ {print $2}'")?;
    let [kernel, processors, memory] = said.lines().collect::<Vec<_>>()[..] else {
        return Err(format!("what a machine is made of: {said:?}").into());
    };
    assert_ne!(
        kernel,
        std::fs::read_to_string("/proc/sys/kernel/osrelease")?.trim()
    );
    assert_eq!(processors, "1");
    assert!(
        (850..=1024).contains(&memory.parse::<u32>()?),
        "{memory} MiB"
    );
    let accelerator = running.on(running.provider.accelerator(&node.name))?;
    assert!(accelerator.is_some());
    assert_eq!(Lab::driver(&paths)?, Some(Driver::Qemu));

    let mut changes = running.on(running.provider.changes())?;
    let boot = |of| running.run(of, "cat /proc/sys/kernel/random/boot_id");
    let (identity, before) = (running.boot_identity(node)?, boot(node)?);
    assert!(identity.is_some());
    running.run(
        node,
        "echo kept > /var/lib/etcd/proof; sync; echo gone > /run/proof",
    )?;
    running.inject(node, Fault::PowerCut)?;
    assert_eq!(running.boot_identity(node)?, None, "a cut left QEMU alive");
    running.heal(node)?;
    assert_ne!(running.boot_identity(node)?, identity);
    assert_ne!(boot(node)?, before);
    let kept = running.run(
        node,
        "hostname; cat /var/lib/etcd/proof; cat /run/proof 2>/dev/null || echo -",
    )?;
    assert_eq!(kept, format!("{}\nkept\n-\n", node.name));

    // A paused machine does not even answer a ping.
    let before = boot(node)?;
    running.inject(node, Fault::Pause)?;
    assert!(!faults::hears(&running, balancer, node)?);
    match running.on(running.provider.inject(&node.name, Fault::Stop)) {
        Err(ProviderError::State {
            state: DomainState::Paused,
            ..
        }) => {}
        other => return Err(format!("stopping a paused machine: {other:?}").into()),
    }
    running.heal(node)?;
    assert_eq!(boot(node)?, before);

    faults::cable(&running, balancer, node)?;
    faults::packets(&running, balancer, node, Driver::Qemu)?;
    faults::needs_of_etcd(&running, node)?;
    faults::machine(&running, node)?;

    running.inject(node, Fault::Stop)?;
    assert_eq!(
        running.boot_identity(node)?,
        None,
        "QEMU outlived the shutdown"
    );
    let console = running.on(running.provider.console(&node.name));
    assert!(
        console
            .ok_or("the console said nothing")?
            .contains("Power down")
    );
    let mut heard: Vec<&str> = Vec::new();
    eventually(|| {
        heard.extend(std::iter::from_fn(|| Some(changes.try_recv().ok()?.change)));
        // libvirt starts a machine paused and resumes it.
        heard.retain(|change| *change != "resumed");
        let whole = heard == ["destroyed", "started", "suspended", "shutdown", "stopped"];
        expect(whole, format!("each change once, not {heard:?}"))
    })?;

    running.on(running.provider.remove_node(&node.name))?;
    assert!(!paths.node(&node.name).exists());
    let left = [(balancer.name.clone(), DomainState::Running)];
    assert_eq!(running.on(running.provider.nodes())?, left);
    drop(running);

    let then = SNAPSHOT.parse()?;
    let memory = save_on_a_thread(&paths, &plan, image)?;
    Snapshot::restore_directory(&paths, &then, &Events::none())?;
    let running = Running::start(state.path(), &plan, image)?;
    assert!(running.boot(balancer)?);
    assert_eq!(running.run(balancer, MEMORY)?, memory);
    drop(running);

    state.down(&plan)?;
    Snapshot::remove(&paths, &then)?;
    state.nothing_is_left()
}

/// The snapshot's name.
const SNAPSHOT: &str = "then";

/// Prints state that exists only in a machine's memory.
const MEMORY: &str = "cat /proc/sys/kernel/random/boot_id /run/proof";

/// A thread that enters a lab's network namespace stays there.
fn save_on_a_thread(paths: &LabPaths, plan: &Plan, image: &NodeImage) -> Result<String> {
    let enter_and_save = || -> Result<String> {
        let lab = Arc::new(Lab::enter(paths, plan, &Events::none())?);
        let runtime = lab.runtime()?;
        lab.enter_network()?;
        let site = Site::open(plan.clone(), lab, image.parts.clone(), Events::none());
        let memory = runtime.block_on(async { save(&site.await?).await });
        // A libvirt call that hangs must not keep the scenario from ending.
        runtime.shutdown_background();
        memory
    };
    thread::scope(|scope| {
        let thread = thread::Builder::new().stack_size(Lab::STACK);
        let thread = thread.spawn_scoped(scope, || {
            enter_and_save().map_err(|error| error.to_string())
        })?;
        Ok(thread
            .join()
            .map_err(|_| "an assertion failed, see above")??)
    })
}

/// Snapshots the only running machine, which must resume with the current time. Returns the state in its memory.
async fn save(site: &Site) -> Result<String> {
    let balancer = site.plan.load_balancers().next().ok_or("no such node")?;
    let machine = site.node(&balancer.name).ok_or("no such node")?;
    // Simulate a clock that was stopped for a day.
    let script = "echo then >/run/proof; date --set='1 day ago' >/dev/null";
    machine.script(script).run().await?;
    let memory = machine.script(MEMORY).run().await?;
    // Record the plan as applied, as `up` would.
    site.lab.record_final_plan(&site.plan)?;
    let store = site.lab.paths().state().join("store");
    ops::save(site, &store, &SNAPSHOT.parse()?).await?;
    let now: i64 = machine.script("date +%s").run().await?.trim().parse()?;
    let late = Timestamp::now().as_second() - now;
    expect(late < 60, format!("its clock is {late} s late"))?;
    let after = machine.script(MEMORY).run().await?;
    expect(after == memory, format!("{memory:?} became {after:?}"))?;
    Ok(memory)
}
