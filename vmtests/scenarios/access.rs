//! The ways from the host into a lab: the kubeconfig context and `ports`.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::{MetadataExt as _, chown};
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::time::Duration;

use camino::{Utf8Path, Utf8PathBuf};
use regent::store::image::NodeImage;

use crate::harness::cluster::Seen;
use crate::harness::lab::Result;
use crate::harness::process::{refuses, says};
use crate::harness::program::{FAILED, Program};
use crate::harness::third_party::KUBECTL;
use crate::scenarios::{expect, patiently};

const NOBODY: u32 = 65534;

const OWN_KUBECONFIG: &str = "\
# mine
clusters:
- {name: work, cluster: {server: 'https://127.0.0.1:9'}}
contexts:
- {name: work, context: {cluster: work, user: work}}
current-context: work
users:
- {name: work, user: {token: abc}}
";

/// An ordinary user who runs regent as `sudo` would.
struct User<'a> {
    program: &'a Program,
    kubeconfig: Utf8PathBuf,
}

impl User<'_> {
    fn sudo(&self, args: &[&str]) -> Result<Command> {
        let mut command = self.program.command(args)?;
        command.env("SUDO_UID", NOBODY.to_string());
        command.env("KUBECONFIG", &self.kubeconfig);
        Ok(command)
    }

    fn kubectl(&self, args: &str) -> Result<String> {
        let mut command = Command::new(KUBECTL);
        command
            .args(["--context=regent-omicron", "--namespace=kube-system"])
            .args(args.split(' '))
            .env_clear()
            .env("KUBECONFIG", &self.kubeconfig)
            .env("HOME", self.kubeconfig.with_file_name(""))
            .current_dir("/")
            .uid(NOBODY)
            .gid(NOBODY);
        says(command)
    }
}

fn cluster(ports: &[String]) -> String {
    format!(
        "apiVersion: regent/v1\nname: omicron\nhypervisor: {{driver: lxc}}\nworkers: {{count: 0}}\n\
         kubeconfig: {{context: true}}\nports: [{}]\n",
        ports.join(", ")
    )
}

fn connect(port: u16) -> Result<TcpStream> {
    let stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.set_read_timeout(Some(Duration::from_secs(10)))?;
    Ok(stream)
}

/// Fails unless CoreDNS answers with its metrics.
fn has_metrics(mut stream: TcpStream) -> Result {
    stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n")?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    expect(answer.contains("coredns_build_info"), answer)
}

/// The PIDs of the relays, by file name.
fn relays(program: &Program) -> Result<Vec<(String, String)>> {
    let mut found = Vec::new();
    for file in program.paths()?.root().join("services").read_dir_utf8()? {
        let file = file?;
        if file.file_name().ends_with(".pid") {
            found.push((
                file.file_name().to_owned(),
                fs::read_to_string(file.path())?,
            ));
        }
    }
    Ok(found)
}

/// A user's kubectl and three kinds of port work, survive a power cut and a CA rotation, and `down` leaves nothing.
pub fn the_host_reaches_a_lab(_: &NodeImage) -> Seen {
    let home = tempfile::tempdir()?;
    let kubeconfig = <&Utf8Path>::try_from(home.path())?.join("config");
    fs::write(&kubeconfig, OWN_KUBECONFIG)?;
    for path in [home.path(), kubeconfig.as_std_path()] {
        chown(path, Some(NOBODY), Some(NOBODY))?;
    }
    let bind = || TcpListener::bind("127.0.0.1:0");
    let taken = [bind()?, bind()?, bind()?];
    let ports = taken.iter().map(|it| Ok(it.local_addr()?.port()));
    let ports: Vec<u16> = ports.collect::<Result<_>>()?;
    let targets = [
        "service: kube-system/kube-dns, port: metrics",
        "service: kube-system/headless",
        "nodePort: 30153",
    ];
    let entry = |(port, target)| format!("{{hostPort: {port}, {target}}}");
    let entries: Vec<_> = ports.iter().zip(targets).map(entry).collect();
    let program = Program::with(&cluster(&entries[..1]))?;
    let user = User {
        program: &program,
        kubeconfig,
    };

    let refused = refuses(user.sudo(&["up"])?, FAILED)?;
    expect(refused.contains("Address already in use"), refused)?;
    expect(!program.paths()?.root().exists(), "no lab")?;
    drop(taken);

    program.down_after(use_the_lab(&user, &ports, &entries))?;
    let left = fs::read_to_string(&user.kubeconfig)?;
    expect(left == OWN_KUBECONFIG, "the kubeconfig is as before")?;
    expect(
        fs::metadata(&user.kubeconfig)?.uid() == NOBODY,
        "its owner stays",
    )?;
    expect(connect(ports[0]).is_err(), "the port is closed")?;
    Ok("kubectl and three ports worked through a power cut and a CA rotation".to_owned())
}

fn use_the_lab(user: &User<'_>, ports: &[u16], entries: &[String]) -> Seen {
    let program = user.program;
    let up = says(user.sudo(&["up"])?)?;
    expect(
        up.contains("context  regent-omicron at https://127.0.0.1:"),
        up,
    )?;
    let version = user.kubectl("exec etcd-m1 -- etcd --version")?;
    expect(version.contains("etcd Version"), version)?;
    patiently(|| has_metrics(connect(ports[0])?))?;

    // Two more ports, for Services that do not exist yet.
    let before = relays(program)?;
    program.write(&cluster(entries))?;
    let preview = says(user.sudo(&["up", "--dry-run"])?)?;
    expect(preview.contains("none → node port 30153"), preview)?;
    says(user.sudo(&["up"])?)?;
    let after = relays(program)?;
    expect(
        before.iter().all(|it| after.contains(it)),
        "no relay restarted",
    )?;
    user.kubectl("expose deployment coredns --name=headless --port=9153 --cluster-ip=None")?;
    user.kubectl("create service nodeport outer --tcp=9153 --node-port=30153")?;
    user.kubectl("set selector service outer k8s-app=kube-dns")?;
    // One pod on each node.
    user.kubectl(
        r#"patch deployment coredns --patch={"spec":{"replicas":3,"template":{"spec":{"topologySpreadConstraints":[{"maxSkew":1,"topologyKey":"kubernetes.io/hostname","whenUnsatisfiable":"DoNotSchedule","matchLabelKeys":["pod-template-hash"],"labelSelector":{"matchLabels":{"k8s-app":"kube-dns"}}}]}}}}"#,
    )?;
    user.kubectl("rollout status deployment coredns --timeout=120s")?;
    let all_answer =
        || (0..12).try_for_each(|turn| has_metrics(connect(ports[turn % ports.len()])?));
    patiently(all_answer)?;

    // No retries: every connection must get its answer, although the dead node's pod is still an endpoint.
    program.says(&["node", "power-cut", "m1"])?;
    all_answer()?;
    patiently(|| user.kubectl("get nodes").map(drop))?;
    program.says(&["node", "start", "m1"])?;
    says(user.sudo(&["up"])?)?;

    let old = fs::read_to_string(&user.kubeconfig)?;
    program.says(&["rotate", "ca"])?;
    expect(fs::read_to_string(&user.kubeconfig)? != old, "a new CA")?;
    user.kubectl("get nodes")?;
    patiently(all_answer)?;
    Ok(String::new())
}
