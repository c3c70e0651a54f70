//! Tests a lab whose nodes run on a remote libvirt host.

use std::io::ErrorKind;
use std::net::Ipv4Addr;
use std::os::unix::fs::MetadataExt as _;
use std::process::Command;

use regent_infra::lab::Lab;
use regent_infra::provider::{Fault, ProviderError, examine_host};
use regent_model::config::RemoteUri;
use regent_store::image::NodeImage;
use rustix::process::Signal;
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;

use crate::harness::bare_lab::{Running, planned_machines};
use crate::harness::check::{Result, contains, eventually, expect};
use crate::harness::other_host::OtherHost;
use crate::harness::process::Background;
use crate::harness::state::State;

/// A remote virtual machine can be reached, loses power and comes back like a local one. Only images remain on the host
/// afterwards.
pub fn a_lab_on_another_host(image: &NodeImage) -> Result {
    let host = OtherHost::start(image)?;
    let state = State::new()?;
    let mut plan = planned_machines("lambda", 1)?;
    plan.connect = host.uri().parse()?;
    let uri: RemoteUri = host.uri().parse()?;
    let node = plan.control_plane().next().ok_or("no node")?.clone();

    // An unknown host key is refused, and the attempt leaves nothing behind.
    let refused = examine_host(&uri).map_err(|error| error.to_string());
    expect(
        matches!(&refused, Err(said) if said.contains("Host key verification failed")),
        format!("{refused:?}"),
    )?;
    assert!(Running::start(state.path(), &plan, image).is_err());
    assert!(!state.lab(&plan).root().exists());
    host.make_known()?;
    examine_host(&uri)?;

    let running = Running::start(state.path(), &plan, image)?;
    assert!(running.switch_on(&node)?);
    running.answers(&node)?;
    assert!(!running.boot(&node)?);
    let who =
        "hostname; stat -c %a /etc/ssh/ssh_host_ed25519_key; systemctl is-system-running --wait";
    assert_eq!(
        running.run(&node, who)?,
        format!("{}\n600\nrunning\n", node.name)
    );

    let disk = image
        .machine
        .as_ref()
        .and_then(|machine| machine.disk.file_name());
    let disk = host.volume(disk.ok_or("no disk")?);
    let (here, there) = (
        std::fs::metadata(&image.machine.as_ref().ok_or("no disk")?.disk)?,
        std::fs::metadata(&disk)?,
    );
    assert_eq!(here.len(), there.len());
    // The holes of the sparse disk image are not transferred.
    expect(
        there.blocks() * 512 < 3 << 30,
        format!("{} blocks", there.blocks()),
    )?;

    // A connection to a closed port is refused, and does not time out.
    assert_eq!(
        knock(&running, node.address, 6443)?,
        Some(ErrorKind::ConnectionReset)
    );
    commands(&state, &uri)?;
    // All connections share one `ssh` process, which is restarted if it dies.
    let logins = host.logins();
    expect(logins.len() == 1, format!("{logins:?}"))?;
    Command::new("kill")
        .args(["-9", &logins[0].to_string()])
        .status()?;
    running.answers(&node)?;
    match running.on(running.provider.nodes()) {
        Err(ProviderError::Lost { .. }) => {}
        other => return Err(format!("a connection that ended: {other:?}").into()),
    }
    drop(running);
    let running = Running::start(state.path(), &plan, image)?;

    running.run(
        &node,
        "echo kept > /var/lib/etcd/proof; sync; echo gone > /run/proof",
    )?;
    let identity = running.boot_identity(&node)?.ok_or("no identity")?;
    let pid = identity.split('@').next().ok_or("no pid")?;
    assert!(host.runs(pid));
    running.inject(&node, Fault::PowerCut)?;
    assert!(!host.runs(pid), "a cut left QEMU alive");
    assert_eq!(running.boot_identity(&node)?, None);
    // The connection may time out or be reset, but no data may arrive.
    knock(&running, node.address, 22)?;

    assert!(running.switch_on(&node)?);
    running.answers(&node)?;
    assert_ne!(running.boot_identity(&node)?, Some(identity));
    let kept = running.run(
        &node,
        "cat /var/lib/etcd/proof; cat /run/proof 2>/dev/null || echo -",
    )?;
    assert_eq!(kept, "kept\n-\n");
    // The node was prepared again, without uploading the image again.
    assert_eq!(std::fs::metadata(&disk)?.ino(), there.ino());
    let console = running.on(running.provider.console(&node.name));
    assert!(console.is_some(), "the console says nothing");

    running.inject(&node, Fault::Pause)?;
    running.heal(&node)?;
    drop(running);
    assert!(host.logins().is_empty(), "a login outlived its lab");

    state.down(&plan)?;
    let volumes = host.volumes()?;
    expect(
        volumes.len() == 3,
        format!("volumes that stay: {volumes:?}"),
    )?;
    for name in [&node.domain, &plan.network.name] {
        assert!(!host.has_defined(name), "{name} stays");
    }
    assert!(Lab::find(&state.lab(&plan))?.is_none());
    state.nothing_is_left()?;
    host.end()
}

/// Connects to a node's port from this machine and waits for a byte, which must not arrive. Returns the error kind,
/// or `None` after three seconds without a response.
fn knock(running: &Running, address: Ipv4Addr, port: u16) -> Result<Option<ErrorKind>> {
    let heard = running.within(async move {
        let mut stream = TcpStream::connect((address, port)).await?;
        stream.read_u8().await
    });
    match heard? {
        Some(Ok(byte)) => Err(format!("port {port} said {byte}").into()),
        Some(Err(error)) => Ok(Some(error.kind())),
        None => Ok(None),
    }
}

/// Checks `regent ssh` and `regent exec` against the remote lab, as separate processes.
fn commands(state: &State, uri: &RemoteUri) -> Result {
    let directory = tempfile::tempdir()?;
    let file = directory.path().join("cluster.yaml");
    let text = format!(
        "apiVersion: regent/v1\nname: lambda\ncontrolPlane: {{count: 1}}\nworkers: {{count: 1}}\nhypervisor: {{connect: \"{uri}\"}}\n"
    );
    std::fs::write(&file, text)?;
    let regent = |arguments: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_regent"));
        command
            .arg("-f")
            .arg(&file)
            .args(arguments)
            .env("REGENT_STATE", state.path());
        command
    };
    let output = regent(&["ssh", "m1", "hostname"]).output()?;
    assert_eq!(
        String::from_utf8_lossy(&output.stdout),
        "m1\n",
        "{output:?}"
    );
    let output = regent(&["exec", "--", "sh", "-c", "exit 7"]).output()?;
    assert_eq!(output.status.code(), Some(7), "{output:?}");
    // A service manager signals only regent, which must forward the signal and wait for its child.
    let waits = "trap 'exit 9' TERM; echo begun; while :; do sleep 0.1; done";
    let exec = Background::start(regent(&["exec", "--", "sh", "-c", waits]))?;
    eventually(|| contains(exec.printed()?, "begun"))?;
    exec.signal(Signal::TERM)?;
    let ended = exec.finish()?.status;
    assert_eq!(ended.code(), Some(9), "{ended}");
    Ok(())
}
