//! Clusters on servers whose operating system differs from the node image's.

use std::time::Instant;

use regent::store::image::NodeImage;

use super::m1_is_cut;
use super::speed::comes_and_goes;
use crate::harness::cluster::Seen;
use crate::harness::lab::Result;
use crate::harness::process::{finish, refuses, said, says};
use crate::harness::program::FAILED;
use crate::harness::rack::systems::{DEBIAN, OLDER_DEBIAN, UBUNTU_S_PROGRAMS};
use crate::harness::servers::Servers;
use crate::scenarios::expect;

/// Servers with a minimal Debian 12 become a cluster, because a node brings everything that it runs.
pub fn servers_have_an_older_debian(_: &NodeImage) -> Seen {
    let servers = Servers::of(&[&OLDER_DEBIAN; 3])?;
    let release = servers.on(0, "cat /etc/debian_version")?;
    expect(release.starts_with("12."), release)?;
    let took = comes_and_goes(&servers)?;
    an_image_is_cut_off(&servers)?;
    servers.end()?;
    Ok(format!("up in {took:.1?}"))
}

/// Servers with Ubuntu's replacements for Debian's tools become a cluster, one of them through `sudo`. Nodes use
/// systemd-resolved's upstream DNS servers.
pub fn servers_with_ubuntu_binaries(_: &NodeImage) -> Seen {
    let servers = Servers::of(&[&UBUNTU_S_PROGRAMS; 3])?.with_an_admin()?;
    let has = servers.on(
        1,
        "sudo --version 2>&1; readlink -f $(command -v dd); cat /etc/resolv.conf",
    )?;
    let programs = ["sudo-rs", "coreutils", "nameserver 127.0.0.53"];
    expect(programs.iter().all(|program| has.contains(program)), has)?;
    let regent = |args: &[&str]| says(servers.regent("xi", args)?);
    let begun = Instant::now();
    regent(&["up"])?;
    let took = begun.elapsed();
    let asks = regent(&["ssh", "m2", "grep ^nameserver /etc/resolv.conf"])?;
    expect(!asks.contains(" 127."), asks)?;
    m1_is_cut(&servers)?;
    regent(&["node", "start", "m1"])?;
    regent(&["up"])?;
    regent(&["down"])?;
    servers.are_as_before()?;
    servers.end()?;
    Ok(format!("up in {took:.1?}"))
}

/// Makes Debian look like Rocky Linux without zstd, with a stand-in for `rpm` that knows no package.
const LOOKS_LIKE_ROCKY: &str = r#"
cd /
rm -f etc/os-release usr/bin/dpkg* usr/bin/zstd
printf 'ID="rocky"\nID_LIKE="rhel centos fedora"\nVERSION_ID="9.4"\n' >etc/os-release
ln -sf false usr/bin/rpm
"#;

/// Host nodes use their servers' programs: those of Debian 12, Ubuntu's through `sudo`, and a system without dpkg.
pub fn host_nodes_run_on_other_systems(_: &NodeImage) -> Seen {
    let systems = [&OLDER_DEBIAN, &UBUNTU_S_PROGRAMS, &DEBIAN];
    let servers = Servers::of(&systems)?;
    servers.on(2, LOOKS_LIKE_ROCKY)?;
    let servers = servers.with_an_admin()?.with_host_nodes();
    let up = finish(servers.regent("xi", &["up"])?)?;
    let warns = said(&up).contains("rocky 9.4 follows its documentation");
    expect(up.status.success() && warns, said(&up))?;
    let config = servers.run("kubectl get --raw /api/v1/nodes/server2/proxy/configz")?;
    expect(config.contains("/run/systemd/resolve/resolv.conf"), config)?;
    servers.on(2, "systemctl cat kubelet | grep /etc/sysconfig/kubelet")?;
    servers.run("down")?;
    servers.are_as_before()?;
    servers.end()?;
    Ok("three systems form one cluster".to_owned())
}

/// Every server receives only the first 20 MB of an image. The next `up` sends the rest.
fn an_image_is_cut_off(servers: &Servers) -> Result {
    const DD: &str = "/usr/local/bin/dd";
    let on_all = |script: &str| (0..3).try_for_each(|at| servers.on(at, script).map(drop));
    on_all(&format!(
        r#"printf '#!/bin/sh\nhead -c 20000000 | /bin/dd "$@"\n' >{DD}; chmod +x {DD}"#
    ))?;
    let cut = refuses(servers.regent("xi", &["up"])?, FAILED)?;
    expect(cut.contains("the image was cut off"), cut)?;
    on_all(&format!("rm {DD}"))?;
    let up = finish(servers.regent("xi", &["up"])?)?;
    let goes_on = up.status.success() && said(&up).contains("sending the last");
    expect(goes_on, said(&up))?;
    says(servers.regent("xi", &["down"])?)?;
    servers.are_as_before()
}
