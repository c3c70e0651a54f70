//! An ordinary user manages a server, with her own SSH agent, configuration, state and store.

use std::os::unix::fs::symlink;
use std::process::Command;

use camino::{Utf8Path, Utf8PathBuf};
use regent_store::image::Lock;

use crate::harness::prelude::*;
use crate::harness::process::exits_with;
use crate::harness::rack::systems::DEBIAN;
use crate::harness::servers::{ENDPOINT, FIRST, GATE, Servers, VERSION};
use crate::harness::store;

const AS_USER: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/vmtests/scenarios/on_servers/without_root/as-user.sh"
);

/// The switch's copy of Debian's archive, as seen from behind the jump host.
const DEBIAN_MIRROR: &str = "REGENT_DEBIAN_MIRRORS=http://203.0.113.1/debian";

/// Their first commands also work on a healthy cluster.
const RUNBOOKS: [&str; 3] = [
    include_str!("../../../docs/runbooks/dead-node.md"),
    include_str!("../../../docs/runbooks/expired-certificates.md"),
    include_str!("../../../docs/runbooks/full-etcd.md"),
];

struct User<'a> {
    servers: &'a Servers,
    home: Utf8PathBuf,
}

impl User<'_> {
    fn shell(&self, mode: &str, line: &str) -> Result<Command> {
        let mut command = self.servers.program("sh");
        let is_passed_on = |name: &str| name == "REGENT_SOURCE" || name.ends_with("_MIRROR");
        let variables = command.get_envs().filter_map(|(name, value)| {
            let (name, value) = (name.to_str()?, value?.to_str()?);
            is_passed_on(name).then(|| format!("{name}={value}"))
        });
        let variables: Vec<_> = variables.collect();
        command.args(["-c", "exec unshare --mount \"$@\" <key", "sh", AS_USER]);
        command.args([self.home.as_str(), REGENT, mode, line]);
        command.args(variables).arg(DEBIAN_MIRROR);
        Ok(command)
    }

    #[track_caller]
    fn types(&self, line: &str) -> Result<String> {
        succeeds(self.shell("user", line)?)
    }

    #[track_caller]
    fn is_refused(&self, mode: &str, line: &str, cause: &str) -> Result {
        contains(
            printed(&exits_with(self.shell(mode, line)?, LACKING)?),
            cause,
        )
    }
}

/// Serves the lock file's packages that root's store has, because the rack reaches no mirror.
fn mirror_debian(www: &Utf8Path) -> Result {
    let stored: Vec<_> = store::path().read_dir_utf8()?.flatten().collect();
    for package in Lock::current()?.0.packages {
        let link = www.join("debian").join(&package.file);
        let name = format!("-{}", link.file_name().ok_or("no file name")?);
        let found = stored.iter().find(|it| it.file_name().ends_with(&name));
        if let Some(found) = found.filter(|_| !link.is_symlink()) {
            fs::create_dir_all(link.parent().ok_or("no directory")?)?;
            symlink(found.path(), link)?;
        }
    }
    Ok(())
}

pub fn one_server_is_behind_a_jump_host(workspace: &Workspace) -> Result<Servers> {
    Servers::start(workspace, &[&DEBIAN])?
        .with_mirror(&[VERSION])?
        .set_up(|servers| {
            servers.start_jump_host()?;
            mirror_debian(&workspace.path().join("www"))
        })
}

/// From an empty store, she installs one host node, uses it and removes it, without root or Go.
pub fn an_ordinary_user_manages_a_server(servers: &Servers) -> Result {
    let scratch = tempfile::tempdir()?;
    let home = Utf8PathBuf::try_from(scratch.path().to_owned())?;
    fs::create_dir(home.join(".ssh"))?;
    fs::copy(
        servers.directory().join("known_hosts"),
        home.join(".ssh/known_hosts"),
    )?;
    fs::write(
        home.join(".ssh/config"),
        format!("User root\nHost {FIRST}\n  ProxyJump {GATE}\n"),
    )?;
    let ada = User { servers, home };

    ada.types(&format!(
        "regent init --ssh {FIRST} --endpoint {ENDPOINT}
         sed -i '/^kubernetes:/d' cluster.yaml
         echo 'kubernetes: {VERSION}' >>cluster.yaml
         regent doctor"
    ))?;
    ada.is_refused(
        "user",
        "sed 's/^name: .*/name: roots/' cluster.yaml >other.yaml; regent -f other.yaml up",
        "sudo mv -T /var/lib/regent/labs/roots",
    )?;

    ada.types("regent up")?;
    for (line, expected) in [
        ("regent status", "server1"),
        ("regent kubectl get nodes", " Ready "),
        ("regent exec -- regent kubectl get --raw /readyz", "ok"),
        ("regent ssh m1 -- hostname", "server1"),
        ("regent logs m1 --unit kubelet", "kubelet"),
        ("regent list", ".local/state/regent/labs/"),
    ] {
        contains(ada.types(line)?, expected)?;
    }
    for runbook in RUNBOOKS {
        let first = runbook
            .split("```sh\n")
            .nth(1)
            .and_then(|it| it.split("```").next());
        ada.types(first.ok_or("a runbook without commands")?)?;
    }
    ada.is_refused("sudo", "regent up", "run the command without sudo")?;
    // Her store has neither Go nor a Debian root.
    let stored = ada.types("ls .local/share/regent/store")?;
    lacks(&stored, "-go-").and(lacks(&stored, "-root-"))?;

    ada.types("regent down --i-know-this-is $(sed -n 's/^name: //p' cluster.yaml)")?;
    equal(
        ada.types("find .local/state/regent -type f; find . ! -user ada")?,
        "",
    )?;
    servers.are_as_before()
}
