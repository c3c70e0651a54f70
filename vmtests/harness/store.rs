//! The store that all scenarios share, and its default node image.

use std::sync::OnceLock;

use camino::{Utf8Path, Utf8PathBuf};
use regent_cli::show::{OutputFormat, Show};
use regent_model::config::{Driver, KubernetesVersion};
use regent_model::event::Events;
use regent_store::image::{self, NodeImage};

use crate::harness::bare_lab::planned;
use crate::harness::check::Result;
use crate::harness::lab::Lab;
use crate::harness::regent::Regent;
use crate::harness::workspace::Workspace;

static NODE_IMAGE: OnceLock<NodeImage> = OnceLock::new();

/// The store's directory, chosen as root's `regent` chooses it.
pub fn path() -> Utf8PathBuf {
    std::env::var("REGENT_STORE").map_or_else(|_| "/var/lib/regent/store".into(), Utf8PathBuf::from)
}

/// Builds what the default cluster and its verification need, so that no step is slowed by that.
pub fn fill() -> Result {
    let show = Show::start(OutputFormat::choose(false))?;
    let image = image::realise(
        &path(),
        KubernetesVersion::default(),
        Driver::Lxc,
        &show.events(),
    )?;
    image::realise_client_go_probe(&path(), &planned("default")?, &show.events())?;
    show.flush();
    NODE_IMAGE.get_or_init(|| image);
    Ok(())
}

/// Builds what a user's `cluster.yaml` needs, for a rack or a simulated host, which reach no source.
pub fn fill_for(user: &impl Regent, workspace: &Workspace) -> Result {
    let builder = Lab::second(workspace)?;
    builder.put("cluster.yaml", user.text()?)?;
    builder.run_for_hours("store build")
}

/// Builds the parts of host nodes and of their backups, because a rack reaches no source.
pub fn fill_for_host_nodes() -> Result {
    const FILE: &str = "\
apiVersion: regent/v1
name: parts
network: {cidr: 198.18.0.0/24}
controlPlane: {machines: [198.18.0.21]}
workers: {count: 0}
loadBalancer: {on: controlPlane, address: 198.18.0.10}
";
    let workspace = Workspace::open("host-parts", false)?;
    let builder = Lab::new(&workspace)?;
    builder.put(
        "cluster.yaml",
        format!(
            "{FILE}backup: {{recipient: {}}}\n",
            builder.age_recipient()?
        ),
    )?;
    builder.run_for_hours("store build")?;
    workspace.close()
}

/// The source build of the default Kubernetes, for containers.
pub fn node_image() -> Result<&'static NodeImage> {
    Ok(NODE_IMAGE.get().ok_or("the store was not filled")?)
}

/// The same for virtual machines. Builds it if the store lacks it.
pub fn machine_image() -> Result<NodeImage> {
    Ok(image::realise(
        &path(),
        KubernetesVersion::default(),
        Driver::Qemu,
        &Events::none(),
    )?)
}

/// Returns the node image's part whose name starts with `prefix`, such as `etcd-`.
pub fn part(prefix: &str) -> Result<&'static Utf8Path> {
    let part = node_image()?
        .parts
        .iter()
        .find(|(name, _)| name.starts_with(prefix));
    Ok(&part
        .ok_or_else(|| format!("the node image has no {prefix}"))?
        .1)
}
