//! A user's first half hour, typed by an ordinary user with `sudo`, with real Helm, kubectl, curl and a real registry.

use std::process::Command;

use camino::Utf8PathBuf;
use regent::event::Events;
use regent::store::image::{self, NodeImage};
use regent_testing::registry::Registry;

use crate::harness::cluster::Seen;
use crate::harness::images::Images;
use crate::harness::lab::Result;
use crate::harness::outside::{Outside, Side};
use crate::harness::process::says;
use crate::harness::program::Program;
use crate::harness::{place, third_party};
use crate::scenarios::image_cache::options;
use crate::scenarios::{expect, patiently};

const FILES: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/vmtests/scenarios/first_half_hour"
);
const IMAGE: &str = "registry.example.test:5000/shop/web:1";
const REGISTRIES: &str = "registries: {'registry.example.test:5000': {tls: none}}\n";
const CURL: &str = "curl --silent --show-error --fail --max-time 10";

/// The user `ada` on a simulated host. Her home is the program's directory.
struct User<'a> {
    outside: &'a Outside,
    program: &'a Program,
}

impl User<'_> {
    fn shell(&self, line: &str) -> Result<Command> {
        let home = self.program.directory()?;
        let mut command = self.outside.command(Side::Host, "setpriv");
        command.args(["--reuid=ada", "--regid=ada", "--clear-groups", "env", "-i"]);
        command.args([&format!("HOME={home}"), "PATH=/usr/local/bin:/usr/bin:/bin"]);
        for (name, value) in self.program.command(&[])?.get_envs() {
            let value = value.unwrap_or_default().display();
            command.arg(format!("{}={value}", name.display()));
        }
        command.args(["sh", "-euc", &format!("cd; {line}")]);
        Ok(command)
    }

    /// Runs a command line, requires success, and returns its standard output.
    fn types(&self, line: &str) -> Result<String> {
        says(self.shell(line)?)
    }

    fn ask_the_shop(&self) -> Result<String> {
        self.types(&format!("{CURL} http://localhost:8080/"))
    }
}

/// The file from `init` gives a lab in which Helm installs a chart with a claim and a LoadBalancer Service. The
/// application survives a power cut, `stop` and `start`. A second lab gets its image while the registry is off.
pub fn a_first_half_hour(_: &NodeImage) -> Seen {
    let outside = Outside::new()?;
    let program = Program::with("")?.on(&outside);
    let home = program.directory()?;
    let mut copy = Command::new("cp");
    copy.args(["-r", &format!("{FILES}/chart"), home.as_str()]);
    says(copy)?;
    let mut add_user = outside.command(Side::Host, "sh");
    add_user.arg(format!("{FILES}/add-user.sh"));
    add_user.args([outside.directory(), home, &place::directories().1]);
    add_user.args([
        env!("CARGO_BIN_EXE_regent"),
        third_party::HELM,
        third_party::KUBECTL,
    ]);
    says(add_user)?;

    let mut registry = Registry::start(options(&outside, 5000)?)?;
    let archive =
        Images::of_program("busybox", &busybox()?, outside.directory())?.write(IMAGE, "shop", 1)?;
    registry.push_archive(archive.as_std_path(), "shop/web:1")?;

    let user = User {
        outside: &outside,
        program: &program,
    };
    let seen = program.down_after(first_lab(&user))?;
    registry.stop();
    program.down_after(second_lab(&user))?;
    Ok(seen)
}

/// Returns the static busybox of the virtual machines' initrd.
fn busybox() -> Result<Utf8PathBuf> {
    let store = place::directories().1;
    image::realise_kernel(&store, &Events::none())?;
    let paths = store.read_dir_utf8()?.flatten();
    let mut found = paths
        .filter(|path| path.file_name().contains("-boot-packages-"))
        .map(|path| path.path().join("usr/bin/busybox"));
    Ok(found.next().ok_or("the store has no busybox")?)
}

fn first_lab(user: &User<'_>) -> Seen {
    user.types("rm cluster.yaml; regent init")?;
    let file = user.program.file()?;
    let written = std::fs::read_to_string(&file)?.replace("name: demo", "name: first");
    let ports = "ports: [{hostPort: 8080, service: default/shop}]\n";
    user.program
        .write(&format!("{written}{REGISTRIES}{ports}"))?;
    // The simulated host cannot download the sources of the add-ons and the image cache.
    Program::with(&std::fs::read_to_string(&file)?)?.build()?;

    user.types("sudo regent up")?;
    let context = user.types("kubectl config current-context")?;
    expect(context == "regent-first\n", context)?;
    user.types(&format!(
        "helm install shop ./chart --set image={IMAGE} --wait --timeout 3m"
    ))?;
    let id = patiently(|| user.ask_the_shop())?;
    let address =
        user.types("kubectl get service shop -o 'jsonpath={.status.loadBalancer.ingress[0].ip}'")?;
    let by_address =
        patiently(|| user.types(&format!("sudo regent exec -- {CURL} http://{address}/")))?;
    expect(
        by_address == id,
        format!("{id} at {address}, not {by_address}"),
    )?;

    user.types("sudo regent node power-cut m1")?;
    for _ in 0..10 {
        expect(user.ask_the_shop()? == id, "the same answer after the cut")?;
    }
    patiently(|| {
        user.types(
            "kubectl create configmap after-the-cut --dry-run=client -o yaml | kubectl apply -f -",
        )
    })?;

    user.types("sudo regent stop")?;
    expect(user.ask_the_shop().is_err(), "a stopped lab has no port")?;
    user.types("sudo regent start")?;
    expect(
        patiently(|| user.ask_the_shop())? == id,
        "the volume's data",
    )?;
    user.types("kubectl get configmap after-the-cut")?;

    user.types("sudo regent down")?;
    let contexts = user.types("kubectl config get-contexts --output name")?;
    expect(contexts.is_empty(), format!("no context, not {contexts}"))?;
    let listening = user.types("ss --no-header --listening --tcp --udp --numeric")?;
    expect(
        listening.is_empty(),
        format!("no listener, not {listening}"),
    )?;
    let of_root = user.types("find . ! -user ada ! -name evidence")?;
    expect(
        of_root.is_empty(),
        format!("no files of root, not {of_root}"),
    )?;
    Ok(format!(
        "the chart answered at {address} through a power cut, stop and start"
    ))
}

fn second_lab(user: &User<'_>) -> Seen {
    user.program.write(&format!(
        "apiVersion: regent/v1\nname: second\ncontrolPlane: {{count: 1, endpoint: none, schedulable: true}}\n\
         workers: {{count: 0}}\nnetwork: {{egress: true}}\nkubeconfig: {{context: true}}\n{REGISTRIES}"
    ))?;
    user.types("sudo regent up")?;
    patiently(|| {
        user.types(&format!(
            "kubectl run web --image={IMAGE} --command -- /busybox sleep 600"
        ))
    })?;
    user.types("kubectl wait --for=condition=Ready pod/web --timeout=90s")
}
