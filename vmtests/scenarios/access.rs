//! The ways from the host into a lab: the kubeconfig context and `ports`.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::{MetadataExt as _, chown};
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use camino::{Utf8Path, Utf8PathBuf};

use crate::harness::prelude::*;
use crate::harness::process::exits_with;
use crate::harness::third_party::KUBECTL;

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
    lab: &'a Lab,
    kubeconfig: Utf8PathBuf,
}

impl User<'_> {
    fn sudo(&self, line: &str, code: i32) -> Result<String> {
        let mut command = self.lab.command(line)?;
        command
            .env("SUDO_UID", NOBODY.to_string())
            .env("KUBECONFIG", &self.kubeconfig);
        Ok(printed(&exits_with(command, code)?))
    }

    fn kubectl(&self, args: &str) -> Result<String> {
        let mut command = Command::new(KUBECTL);
        command
            .arg(format!("--context=regent-{}", self.lab.name()))
            .arg("--namespace=kube-system")
            .args(args.split(' '));
        command
            .env_clear()
            .env("KUBECONFIG", &self.kubeconfig)
            .env("HOME", self.kubeconfig.with_file_name(""));
        command.current_dir("/").uid(NOBODY).gid(NOBODY);
        succeeds(command)
    }
}

fn keys(ports: &[String]) -> String {
    format!(
        "workers: {{count: 0}}\nkubeconfig: {{context: true}}\nports: [{}]\n",
        ports.join(", ")
    )
}

/// Fails unless CoreDNS answers on this port with its metrics.
fn has_metrics(port: u16) -> Result {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.set_read_timeout(Some(Duration::from_secs(10)))?;
    stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n")?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    contains(answer, "coredns_build_info")
}

/// A user's kubectl and three kinds of port work, survive a power cut and a CA rotation, and `down` leaves nothing.
pub fn the_host_reaches_a_lab(lab: &Lab) -> Result {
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
    lab.write(&keys(&entries[..1]))?;
    let user = User { lab, kubeconfig };

    contains(user.sudo("up", FAILED)?, "Address already in use")?;
    expect(!lab.paths()?.root().exists(), "no lab")?;
    drop(taken);
    use_the_lab(&user, &ports, &entries)?;

    lab.down()?;
    equal(fs::read_to_string(&user.kubeconfig)?, OWN_KUBECONFIG)?;
    equal(fs::metadata(&user.kubeconfig)?.uid(), NOBODY)?;
    expect(
        TcpStream::connect(("127.0.0.1", ports[0])).is_err(),
        "a closed port",
    )
}

fn use_the_lab(user: &User<'_>, ports: &[u16], entries: &[String]) -> Result {
    let lab = user.lab;
    contains(
        user.sudo("up", 0)?,
        &format!("context  regent-{} at https://127.0.0.1:", lab.name()),
    )?;
    contains(
        user.kubectl("exec etcd-m1 -- etcd --version")?,
        "etcd Version",
    )?;
    eventually(|| has_metrics(ports[0]))?;

    // Two more ports, for Services that do not exist yet. No relay restarts for them.
    let relays = format!("grep -H . {}/services/*.pid", lab.paths()?.root());
    let before = lab.shell(&relays)?;
    lab.write(&keys(entries))?;
    contains(user.sudo("up --dry-run", 0)?, "none → node port 30153")?;
    user.sudo("up", 0)?;
    contains_all(lab.shell(&relays)?, &Vec::from_iter(before.lines()))?;
    user.kubectl("expose deployment coredns --name=headless --port=9153 --cluster-ip=None")?;
    user.kubectl("create service nodeport outer --tcp=9153 --node-port=30153")?;
    user.kubectl("set selector service outer k8s-app=kube-dns")?;
    // One pod on each node.
    user.kubectl(
        r#"patch deployment coredns --patch={"spec":{"replicas":3,"template":{"spec":{"topologySpreadConstraints":[{"maxSkew":1,"topologyKey":"kubernetes.io/hostname","whenUnsatisfiable":"DoNotSchedule","matchLabelKeys":["pod-template-hash"],"labelSelector":{"matchLabels":{"k8s-app":"kube-dns"}}}]}}}}"#,
    )?;
    user.kubectl("rollout status deployment coredns --timeout=120s")?;
    let all_answer = || {
        ports
            .iter()
            .cycle()
            .take(12)
            .try_for_each(|port| has_metrics(*port))
    };
    eventually(all_answer)?;

    // No retries: every connection must get its answer, although the dead node's pod is still an endpoint.
    lab.run("node power-cut m1")?;
    all_answer()?;
    eventually(|| user.kubectl("get nodes"))?;
    lab.run("node start m1")?;
    user.sudo("up", 0)?;

    let old = fs::read_to_string(&user.kubeconfig)?;
    lab.run("rotate ca")?;
    expect(fs::read_to_string(&user.kubeconfig)? != old, "a new CA")?;
    user.kubectl("get nodes")?;
    eventually(all_answer)
}
