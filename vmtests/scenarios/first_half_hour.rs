//! A user's first half hour, typed by an ordinary user with `sudo`, with real Helm, kubectl, curl and a real registry.

use std::process::Command;

use camino::Utf8PathBuf;
use regent_model::event::Events;
use regent_store::image;
use regent_testing::registry::{Options, Registry};

use crate::harness::check::{slow_down, slowed};
use crate::harness::images::Images;
use crate::harness::lab::HostedLab;
use crate::harness::mirror::Mirror;
use crate::harness::outside::Side;
use crate::harness::prelude::*;
use crate::harness::store;
use crate::harness::third_party::{HELM, KUBECTL};
use crate::harness::verdicts::{entry, judge};
use crate::runner::journey::Fixture;

const FILES: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/vmtests/scenarios/first_half_hour"
);
const IMAGE: &str = "registry.example.test:5000/shop/web:1";
const REGISTRIES: &str = "registries: {'registry.example.test:5000': {tls: none}}\n";
const ONE_NODE: &str = "\
controlPlane: {count: 1, endpoint: none, schedulable: true}
workers: {count: 0}
network: {egress: true}
kubeconfig: {context: true}
";
const CURL: &str = "curl --silent --show-error --fail --max-time 10";

/// The user `ada` on a simulated host. Her home is the lab's directory.
pub struct User {
    registry: Registry,
    /// Without it, regent uses its own builds.
    upstream: Option<Mirror>,
    host: HostedLab,
    /// What her application answers. It comes from its volume.
    page: String,
}

impl Fixture for User {
    fn works(&self) -> Result {
        self.host.works()
    }

    fn end(self) -> Result {
        drop((self.registry, self.upstream));
        self.host.end()
    }
}

impl User {
    fn shell(&self, line: &str) -> Result<Command> {
        let (lab, store) = (&self.host.lab, store::path());
        let (home, state) = (lab.directory(), lab.paths()?.state());
        let mut command = self.host.outside.command(Side::Host, "setpriv");
        command.args(["--reuid=ada", "--regid=ada", "--clear-groups", "env", "-i"]);
        command.args(["PATH=/usr/local/bin:/usr/bin:/bin", "REGENT_SOURCE=build"]);
        command.args([
            format!("HOME={home}"),
            format!("REGENT_STATE={state}"),
            format!("REGENT_STORE={store}"),
        ]);
        let mirror = self.upstream.iter().flat_map(Mirror::environment);
        command.args(mirror.map(|(name, value)| format!("{name}={value}")));
        command.args(["sh", "-euc", &format!("cd; {line}")]);
        Ok(command)
    }

    /// Runs a command line, requires success, and returns its standard output.
    #[track_caller]
    fn types(&self, line: &str) -> Result<String> {
        succeeds(self.shell(line)?)
    }

    fn ask_by_port(&self) -> Result<String> {
        self.types(&format!("{CURL} http://localhost:8080/"))
    }

    fn ask_by_address(&self) -> Result<String> {
        let address = self
            .types("kubectl get service shop -o 'jsonpath={.status.loadBalancer.ingress[0].ip}'")?;
        self.types(&format!("sudo regent exec -- {CURL} http://{address}/"))
    }
}

/// Returns the static busybox of the virtual machines' initrd.
fn busybox() -> Result<Utf8PathBuf> {
    image::realise_kernel(&store::path(), &Events::none())?;
    let mut paths = store::path().read_dir_utf8()?.flatten();
    let packages = paths.find(|path| path.file_name().contains("-boot-packages-"));
    Ok(packages
        .ok_or("the store has no busybox")?
        .path()
        .join("usr/bin/busybox"))
}

/// Only the name is changed, so that a lab `demo` of this machine's owner is left alone.
fn run_init(workspace: &Workspace) -> Result<User> {
    let host = HostedLab::new(workspace)?;
    let HostedLab { lab, outside } = &host;
    let (home, scratch) = (lab.directory(), outside.directory());
    lab.shell(&format!(
        "rm cluster.yaml; cp -r {FILES}/chart .
        sh {FILES}/add-user.sh {scratch} {home} $REGENT_STORE {REGENT} {HELM} {KUBECTL}"
    ))?;
    let registry = Registry::start(Options {
        port: 5000,
        ..outside.registry(Side::Outside)?
    })?;
    let archive = Images::of_program("busybox", &busybox()?, scratch)?.write(IMAGE, "shop", 0)?;
    registry.push_archive(archive.as_std_path(), "shop/web:1")?;

    let user = User {
        registry,
        upstream: None,
        host,
        page: String::new(),
    };
    user.types("regent init")?;
    let lab = &user.host.lab;
    lab.edit("name: demo", &format!("name: {}", lab.name()))?;
    Ok(user)
}

fn run_up(user: User) -> Result<User> {
    let lab = &user.host.lab;
    store::fill_for(lab, lab.workspace())?;
    user.types("sudo regent up")?;
    equal(
        user.types("kubectl config current-context")?,
        format!("regent-{}\n", lab.name()),
    )?;
    Ok(user)
}

fn run_up_from_upstream(mut user: User) -> Result<User> {
    user.upstream = Some(Mirror::for_init(&user.host.outside)?);
    let user = run_up(user)?;
    contains_all(
        user.types("cat regent.lock")?,
        &[
            "registry.k8s.io/kube-proxy",
            "quay.io/metallb/speaker",
            "docker.io/rancher/",
        ],
    )?;
    Ok(user)
}

pub fn the_file_from_init_comes_up(workspace: &Workspace) -> Result<User> {
    run_up(run_init(workspace)?)
}

pub fn the_file_from_init_comes_up_from_upstream(workspace: &Workspace) -> Result<User> {
    run_up_from_upstream(run_init(workspace)?)
}

/// The lab has the features of the file from `init`, but only one node, because it may be emulated.
pub fn a_vm_comes_up_from_upstream(workspace: &Workspace) -> Result<User> {
    const SLOWDOWN: u32 = 5;
    slow_down(SLOWDOWN);
    let user = run_init(workspace)?;
    let lab = &user.host.lab;
    lab.write(&format!(
        "{ONE_NODE}addons: {{storage: true, loadBalancer: true}}\n"
    ))?;
    lab.edit(
        "driver: lxc",
        &format!("driver: qemu, slowdown: {SLOWDOWN}"),
    )?;
    run_up_from_upstream(user)
}

/// The pod's own request goes through egress, whereas its image came through the cache.
pub fn a_pod_reaches_the_outside(user: &User) -> Result {
    let _web = user
        .host
        .outside
        .web(Side::Outside, "0.0.0.0:80", "outside")?;
    let wget = "kubectl exec deployment/shop -- /busybox wget -q -O - http://www.example.test/";
    equal(eventually(|| user.types(wget))?, "outside")
}

/// The verdict may be any, because its budgets would judge the emulator.
pub fn a_check_measures_the_application(user: &User) -> Result {
    user.host
        .lab
        .append("checks: [{name: shop, http: 'http://shop.default/', every: 1s, budget: 10s}]")?;
    let verdict = judge(|| user.shell("sudo regent verify --json --during 'sleep 20'"))?;
    let check = entry(&verdict["checks"], "name", "shop")?;
    expect(check["held"] == true, check)
}

pub fn the_first_verdict_is_a_pass(user: &User) -> Result {
    let verdict = judge(|| user.shell("sudo regent verify --json"))?;
    expect(verdict["verdict"] == "pass", &verdict["reasons"])?;
    equal(&verdict["subject"]["versions"]["tuning"], "fastest")
}

/// That includes the node that has rebooted in the verification.
pub fn etcd_outweighs_the_other_pods(user: &User) -> Result {
    const WEIGHT: &str = r"group=$(grep -om 1 '/kubepods.*\.slice' /proc/$(pgrep --exact etcd)/cgroup)
        cd /sys/fs/cgroup; cat .$group/cpu.weight || echo $(($(cat cpu$group/cpu.shares) * 100 / 1024))";
    equal(
        super::tuning::on_control_plane(&user.host.lab, WEIGHT)?,
        "1000\n".repeat(3),
    )
}

/// The chart has a claim and a LoadBalancer Service, and its image comes from a registry. Its only pod has port 80 of
/// its node.
pub fn helm_installs_an_application(user: &mut User) -> Result {
    user.host.lab.append(&format!(
        "{REGISTRIES}ports: [{{hostPort: 8080, service: default/shop}}, {{hostPort: 8081, nodePort: 80}}]"
    ))?;
    user.types("sudo regent up")?;
    user.types(&format!(
        "helm install shop ./chart --set image={IMAGE} --wait --timeout {:?}",
        slowed(Duration::from_secs(180))
    ))?;
    user.page = eventually(|| user.ask_by_port())?;
    equal(
        &user.types(&format!("{CURL} http://localhost:8081/"))?,
        &user.page,
    )?;
    equal(&eventually(|| user.ask_by_address())?, &user.page)
}

/// The application's node has pulled the same image under its own name.
pub fn a_loaded_image_starts_where_it_was_also_pulled(user: &User) -> Result {
    let HostedLab { lab, outside } = &user.host;
    let archive = Images::of_program("busybox", &busybox()?, outside.directory())?
        .write("web:dev", "shop", 0)?;
    user.types(&format!("sudo regent load {archive}"))?;
    let overrides = json!({"spec": {"nodeName": lab.get("pods -l app=shop", "..spec.nodeName")?}});
    user.types(&format!(
        "kubectl run loaded --image=web:dev --overrides '{overrides}' --command -- /busybox sleep 600
        kubectl wait --for=condition=Ready pod/loaded --timeout={:?}", slowed(Duration::from_secs(60))
    ))?;
    equal(
        lab.get("pod loaded", "..imageID")?,
        lab.get("pods -l app=shop", "..imageID")?,
    )?;
    user.types("kubectl delete pod loaded --now").map(drop)
}

pub fn the_application_survives_a_masters_power_cut(user: &User) -> Result {
    user.types("sudo regent node power-cut m1")?;
    (0..10).try_for_each(|_| equal(&user.ask_by_port()?, &user.page))?;
    eventually(|| {
        user.types(
            "kubectl create configmap after-the-cut --dry-run=client -o yaml | kubectl apply -f -",
        )
    })?;
    equal(&eventually(|| user.ask_by_address())?, &user.page)
}

pub fn stop_and_start_keep_the_data(user: &User) -> Result {
    user.types("kubectl create configmap before-the-stop")?;
    let stored = user.types("kubectl get configmaps --output name")?;
    user.types("sudo regent stop")?;
    expect(user.ask_by_port().is_err(), "no port of a stopped lab")?;
    user.types("sudo regent start")?;
    equal(&eventually(|| user.ask_by_port())?, &user.page)?;
    equal(user.types("kubectl get configmaps --output name")?, stored)
}

/// No context, no listener, and no file of root in her home.
pub fn down_leaves_the_user_nothing(user: &User) -> Result {
    user.types("sudo regent down")?;
    equal(user.types("kubectl config get-contexts --output name")?, "")?;
    equal(
        user.types("ss --no-header --listening --tcp --udp --numeric")?,
        "",
    )?;
    equal(user.types("find . ! -user ada ! -name evidence")?, "")
}

pub fn the_next_lab_needs_no_registry(user: &mut User) -> Result {
    user.registry.stop();
    user.host.lab.write(&format!("{ONE_NODE}{REGISTRIES}"))?;
    user.types("sudo regent up")?;
    eventually(|| {
        user.types(&format!(
            "kubectl run web --image={IMAGE} --command -- /busybox sleep 600"
        ))
    })?;
    user.types("kubectl wait --for=condition=Ready pod/web --timeout=90s")
        .map(drop)
}
