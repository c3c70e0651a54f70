//! An ordinary user manages a server, with her own SSH agent, configuration, state and store.

use std::fs;
use std::os::unix::fs::symlink;
use std::process::Command;

use camino::{Utf8Path, Utf8PathBuf};
use regent::store::image::{Lock, NodeImage};

use crate::harness::cluster::Seen;
use crate::harness::lab::Result;
use crate::harness::place;
use crate::harness::process::{refuses, says};
use crate::harness::program::LACKING;
use crate::harness::rack::systems::DEBIAN;
use crate::harness::servers::{Servers, VERSION};
use crate::scenarios::expect;

const AS_USER: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/vmtests/scenarios/on_servers/without_root/as-user.sh"
);

/// The switch's copy of Debian's archive, as seen from behind the jump host.
const DEBIAN_MIRROR: &str = "REGENT_DEBIAN_MIRRORS=http://203.0.113.1/debian";

struct User<'a> {
    servers: &'a Servers,
    home: Utf8PathBuf,
}

impl User<'_> {
    fn shell(&self, mode: &str, line: &str) -> Result<Command> {
        let mut command = self.servers.program("sh")?;
        let is_passed_on = |name: &str| name == "REGENT_SOURCE" || name.ends_with("_MIRROR");
        let variables = command.get_envs().filter_map(|(name, value)| {
            let (name, value) = (name.to_str()?, value?.to_str()?);
            is_passed_on(name).then(|| format!("{name}={value}"))
        });
        let variables: Vec<_> = variables.collect();
        command.args(["-c", "exec unshare --mount \"$@\" <key", "sh", AS_USER]);
        command.args([self.home.as_str(), env!("CARGO_BIN_EXE_regent"), mode, line]);
        command.args(variables).arg(DEBIAN_MIRROR);
        Ok(command)
    }

    fn types(&self, line: &str) -> Result<String> {
        says(self.shell("user", line)?)
    }

    fn sees(&self, line: &str, expected: &str) -> Result {
        let said = self.types(line)?;
        expect(said.contains(expected), format!("`{expected}` in {said}"))
    }

    fn is_refused(&self, mode: &str, line: &str, expected: &str) -> Result {
        let said = refuses(self.shell(mode, line)?, LACKING)?;
        expect(said.contains(expected), format!("`{expected}` in {said}"))
    }
}

/// Serves the lock file's packages that root's store has, because the rack reaches no mirror.
fn mirror_debian(www: &Utf8Path) -> Result {
    let stored: Vec<_> = place::directories().1.read_dir_utf8()?.flatten().collect();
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

/// From an empty store and behind a jump host, she installs one host node, uses it and removes it, without root or Go.
pub fn an_ordinary_user_manages_a_server(image: &NodeImage) -> Seen {
    let mut servers = Servers::of(&[&DEBIAN])?.with_a_mirror(image, &[VERSION])?;
    let gate = servers.jump_host()?;
    let rack = servers.directory()?.parent().ok_or("no rack")?;
    mirror_debian(&rack.join("www"))?;

    let scratch = tempfile::tempdir()?;
    let home = Utf8PathBuf::try_from(scratch.path().to_owned())?;
    let (addresses, endpoint) = servers.addresses();
    let server = &addresses[0];
    fs::create_dir(home.join(".ssh"))?;
    fs::copy(rack.join("known_hosts"), home.join(".ssh/known_hosts"))?;
    let config = format!("User root\nHost {server}\n  ProxyJump {gate}\n");
    fs::write(home.join(".ssh/config"), config)?;
    let ada = User {
        servers: &servers,
        home,
    };

    ada.types(&format!(
        "regent init --ssh {server} --endpoint {endpoint}
         sed -i '/^kubernetes:/d' cluster.yaml
         echo 'kubernetes: {VERSION}' >>cluster.yaml
         regent doctor"
    ))?;
    ada.is_refused(
        "user",
        "sed '/^install:/d; /^ .*name: /d' cluster.yaml >other.yaml; regent -f other.yaml up",
        "only root can build its image",
    )?;
    ada.is_refused(
        "user",
        "sed 's/^name: .*/name: roots/' cluster.yaml >other.yaml; regent -f other.yaml up",
        "sudo mv -T /var/lib/regent/labs/roots",
    )?;

    ada.types("regent up")?;
    ada.sees("regent status", "server1")?;
    ada.sees("regent kubectl get nodes", " Ready ")?;
    ada.sees("regent exec -- regent kubectl get --raw /readyz", "ok")?;
    ada.sees("regent ssh m1 -- hostname", "server1")?;
    ada.sees("regent logs m1 --unit kubelet", "kubelet")?;
    ada.sees("regent list", ".local/state/regent/labs/")?;
    ada.is_refused("sudo", "regent up", "run the command without sudo")?;
    let stored = ada.types("ls .local/share/regent/store")?;
    let is_small = !stored.contains("-go-") && !stored.contains("-root-");
    expect(
        is_small,
        format!("neither Go nor a Debian root in {stored}"),
    )?;

    ada.types("regent down")?;
    let left = ada.types("find .local/state/regent -type f; find . ! -user ada")?;
    expect(left.is_empty(), format!("no state, but {left}"))?;
    servers.are_as_before()?;
    servers.end()?;
    Ok("an ordinary user installed, used and removed a host node through a jump host".to_owned())
}
