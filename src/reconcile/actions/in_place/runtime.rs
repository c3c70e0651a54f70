//! Makes sure that a host node's containerd suits the next Kubernetes version. regent replaces only one that it installed.

use regent_infra::node::script_file;
use regent_infra::os;
use regent_infra::server_checks::minimum_containerd;
use regent_infra::site::Site;
use regent_model::config::KubernetesVersion;
use regent_model::fan_out::on_nodes;
use regent_model::plan::{NodePlan, Plan};
use regent_store::image::NodeImage;

use super::copy_binary_to_node;
use crate::error::refuse;
use crate::lookup::try_script;
use crate::operations::adopted::LENT;
use crate::{ReconcileError, Refusal};

/// Prints containerd's version, and `regent` if the record of an installation lists it.
const ASK_NODE: &str = "containerd --version\n\
    ! sh /var/lib/regent-node/host.sh owns_containerd 2>/dev/null || echo regent";

/// The files of a containerd that regent installed. The daemon comes last.
const PROGRAMS: [&str; 4] = [
    "/usr/local/sbin/runc",
    "/usr/local/bin/containerd-shim-runc-v2",
    "/usr/local/bin/ctr",
    "/usr/local/bin/containerd",
];

/// The step that a node's containerd needs in an upgrade.
#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Keep,
    Replace,
    /// The server's own containerd has this version, which is too old.
    Refuse(String),
}

/// The oldest release series of containerd for a Kubernetes version. Up to 1.34 a running node may keep 1.6, which regent
/// would not install a node with ("Kubernetes Support" in containerd's RELEASES.md).
fn oldest_containerd(kubernetes: KubernetesVersion) -> (u32, u32) {
    match kubernetes.minor {
        ..35 => (1, 6),
        35.. => minimum_containerd(kubernetes),
    }
}

/// Judges the output of [`ASK_NODE`]. A version that cannot be read is left alone.
fn judge(output: &str, kubernetes: KubernetesVersion) -> Verdict {
    let series = |word: &str| {
        let mut numbers = word.trim_start_matches('v').split('.');
        Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
    };
    let mut words = output.split_whitespace();
    match words.find_map(|word| Some((word, series(word)?))) {
        Some((_, own)) if own >= oldest_containerd(kubernetes) => Verdict::Keep,
        Some(_) if output.lines().any(|line| line == "regent") => Verdict::Replace,
        Some((version, _)) => Verdict::Refuse(version.to_owned()),
        None => Verdict::Keep,
    }
}

async fn verdict(site: &Site, node: &NodePlan, kubernetes: KubernetesVersion) -> Verdict {
    if !node.kind().is_host() {
        return Verdict::Keep;
    }
    let output = try_script(site, &node.name, ASK_NODE).await;
    judge(&output.unwrap_or_default(), kubernetes)
}

fn too_old(node: &NodePlan, version: &str, kubernetes: KubernetesVersion) -> Refusal {
    let (major, minor) = oldest_containerd(kubernetes);
    let problem = format!(
        "the server's own containerd is {version}, and Kubernetes {kubernetes} needs {major}.{minor} or later"
    );
    let fix = "upgrade containerd there with the server's package manager, then run `regent up`";
    Refusal::on(&node.name, problem, fix)
}

/// Refuses an upgrade of the cluster from `now` to `wanted` for every server whose own containerd is too old.
pub(crate) async fn runtime_refusals(site: &Site, now: &Plan, wanted: &Plan) -> Vec<Refusal> {
    let staying = now.hosts().filter(|it| wanted.node(&it.name).is_some());
    let refusals = staying.map(
        async |node| match verdict(site, node, wanted.kubernetes).await {
            Verdict::Refuse(version) => Some(too_old(node, &version, wanted.kubernetes)),
            Verdict::Keep | Verdict::Replace => None,
        },
    );
    on_nodes(refusals).await.into_iter().flatten().collect()
}

/// Copies the store's containerd to a node that needs it, and returns the script that puts it in place.
pub(super) async fn prepare(
    site: &Site,
    image: &NodeImage,
    node: &NodePlan,
) -> Result<Option<String>, ReconcileError> {
    let kubernetes = site.plan.kubernetes;
    match verdict(site, node, kubernetes).await {
        Verdict::Keep => Ok(None),
        Verdict::Refuse(version) => {
            refuse(vec![too_old(node, &version, kubernetes)]).map(|()| None)
        }
        Verdict::Replace => {
            for name in PROGRAMS.iter().filter_map(|path| path.rsplit('/').next()) {
                copy_binary_to_node(site, image, &node.name, name, &format!("{LENT}/{name}"))
                    .await?;
            }
            let replace = script_file!("../../scripts/replace-containerd.sh");
            let arguments = [LENT].into_iter().chain(PROGRAMS);
            Ok(Some(
                os::SCRIPT.to_owned() + &replace.with_arguments(arguments),
            ))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_regents_own_containerd_is_replaced() {
        let judged = |output: &str, version: &str| judge(output, version.parse().unwrap());
        let debian_12 =
            "containerd github.com/containerd/containerd 1.6.20~ds1 1.6.20~ds1-1+deb12u1\n";
        assert_eq!(judged(debian_12, "1.34.3"), Verdict::Keep);
        assert_eq!(
            judged(debian_12, "1.35.4"),
            Verdict::Refuse("1.6.20~ds1".to_owned())
        );
        let installed = "containerd github.com/containerd/containerd v1.6.36 88c3d9bc\nregent\n";
        assert_eq!(judged(installed, "1.35.4"), Verdict::Replace);
        for suits in [
            "containerd containerd.io 1.7.24 88bf19b2",
            "containerd github.com/containerd/containerd/v2 v2.1.4\nregent",
            "",
        ] {
            assert_eq!(judged(suits, "1.37.2"), Verdict::Keep, "{suits}");
        }
    }
}
