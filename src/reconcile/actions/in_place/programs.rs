//! Upgrades Kubernetes' binaries on an adopted node.
//!
//! They usually come from packages. Where dpkg exists, the packaged files are diverted, so that no package upgrade
//! brings an older kubelet back. A node that leaves the cluster gets them back (`release` in `node.sh`).

use super::{give, needed_images, refuse_if_rejected};
use crate::infra::node::{ScriptFile, script_file};
use crate::infra::site::Site;
use crate::plan::NodePlan;
use crate::plan::render::kubeadm::upgrade_arguments;
use crate::reconcile::ReconcileError;
use crate::reconcile::actions::{images, kubeadm};
use crate::reconcile::lookup::session;
use crate::reconcile::operations::adopted::{self, LENT};
use crate::store::image::NodeImage;

/// A path that cannot exist, at which a trial run of kubelet stops.
const MISSING_KUBECONFIG: &str = "/dev/null/none";

/// Copies the new binaries next to the installed ones. Takes their directory.
pub(super) const STAGE: ScriptFile = script_file!("../../scripts/stage-new-binaries.sh");

/// Moves the staged binaries into place.
pub(super) const ACTIVATE: ScriptFile = script_file!("../../scripts/activate-new-binaries.sh");

/// Copies the missing images and the new binaries to the node, and refuses settings that the new version rejects.
/// Running components are not changed.
pub(super) async fn prepare(
    site: &Site,
    image: &NodeImage,
    node: &NodePlan,
) -> Result<(), ReconcileError> {
    let name = &node.name;
    let own_proxy = adopted::supports_preloaded_proxy(site).await?;
    let archives = needed_images(&site.plan, image, node)?;
    for reference in archives.iter().flat_map(|archive| &archive.names) {
        if own_proxy || !reference.contains("/kube-proxy:") {
            images::give_image(site, name, reference).await?;
        }
    }
    for program in ["kubeadm", "kubectl", "kubelet"] {
        give(site, image, name, program, &format!("{LENT}/{program}")).await?;
    }
    let arguments = upgrade_arguments(&site.plan, node);
    let arguments = [LENT].into_iter().chain(arguments.split_whitespace());
    let check = script_file!("../../scripts/check-adopted-node-upgrade.sh").with(arguments);
    kubeadm::outlive(site, name, "kubeadm upgrade node", &check).await?;
    let kubelet = format!("{LENT}/kubelet");
    let tried =
        script_file!("../../scripts/try-new-kubelet.sh").with([&kubelet, MISSING_KUBECONFIG]);
    let output = session(site, name)?.script(tried).output().await?;
    let output = String::from_utf8_lossy(&output.stderr);
    refuse_if_rejected(
        site,
        node,
        "the node's kubelet settings",
        startup_error(&output),
    )
}

/// The error with which a trial kubelet exited before it reached its kubeconfig. It panics on an unknown feature gate.
fn startup_error(output: &str) -> Option<&str> {
    let marks = [r#""command failed" err=""#, "panic: "];
    let marked = marks.iter().find_map(|mark| output.split_once(mark));
    let why = marked.map_or(output, |(_, why)| why).lines().next();
    let why = why
        .unwrap_or("kubelet printed no error")
        .trim_end_matches('"');
    (!why.contains(MISSING_KUBECONFIG)).then_some(why)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;
    use std::process::Command;

    use camino::Utf8Path;

    use super::{ACTIVATE, STAGE, startup_error};
    use crate::program;

    /// Runs the real scripts with a `PATH` that has coreutils and no dpkg, as on the RHEL family.
    #[test]
    fn case_no_dpkg() {
        let scratch = tempfile::tempdir().unwrap();
        let [bin, lent] =
            ["bin", "lent"].map(|it| Utf8Path::from_path(scratch.path()).unwrap().join(it));
        for (directory, version) in [(&bin, "old"), (&lent, "new")] {
            fs::create_dir(directory).unwrap();
            program::make(
                &["kubeadm", "kubectl", "kubelet"]
                    .map(|it| (directory.join(it), version.to_owned())),
            );
        }
        for tool in ["cp", "mv", "sync"] {
            symlink(program::find(tool).unwrap(), bin.join(tool)).unwrap();
        }
        let script = STAGE.with([&lent]) + &ACTIVATE.plain();
        let mut shell = Command::new("/bin/sh");
        let output = shell
            .args(["-euc", &script])
            .env("PATH", &bin)
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        let read = |name| fs::read_to_string(bin.join(name)).unwrap();
        assert_eq!(
            [read("kubelet"), read("kubelet.before-regent")],
            ["new", "old"]
        );
    }

    #[test]
    fn a_kubelet_that_only_misses_its_kubeconfig_would_start() {
        let output = |why: &str| {
            format!(
                "Flag --v is deprecated\nE1227 13:20:17 run.go:72] \"command failed\" err=\"{why}\"\n"
            )
        };
        let healthy = output("failed to run Kubelet: stat /dev/null/none: not a directory");
        assert_eq!(startup_error(&healthy), None);
        let why = "failed to validate kubelet configuration, error: kubelet is configured to not run on a host using cgroup v1";
        assert_eq!(startup_error(&output(why)), Some(why));
        let panicked = "panic: unrecognized feature gate: Ended\n\ngoroutine 1 [running]:\n";
        assert_eq!(
            startup_error(panicked),
            Some("unrecognized feature gate: Ended")
        );
        assert!(startup_error("").is_some());
    }
}
