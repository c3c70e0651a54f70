//! Kubernetes' programs on a node that somebody else has set up. They usually come from packages: dpkg, where there is one, is told to keep those beside regent's, so
//! that none of its upgrades brings an older kubelet back. A node that leaves the cluster gets them again (`release` in `node.sh`).

use super::{give, needed, starts};
use crate::infra::site::Site;
use crate::plan::NodePlan;
use crate::plan::render::kubeadm::upgrade_arguments;
use crate::reconcile::ReconcileError;
use crate::reconcile::actions::{images, kubeadm};
use crate::reconcile::lookup::session;
use crate::reconcile::operations::adopted::{self, LENT};
use crate::store::image::NodeImage;

/// kubeadm looks whether the node can have the next version, pulls what it lacks, and takes out those flags of its own that the next kubelet does not
/// know.
const CHECK: &str = r#"
started=$(systemctl show --property ExecStart --value kubelet | sed -n "s/^{ path=\([^ ]*\) .*/\1/p")
if ! [ "$started" -ef "$(command -v kubelet)" ]; then
    echo "kubelet.service starts $started, and regent would replace the kubelet that root finds by that name: have both be the same"
    exit 1
fi
LENT/kubeadm upgrade node ARGUMENTS
"#;

/// Starts the next kubelet as the unit would, with a kubeconfig that cannot be there. It reads that after it has checked its flags and its configuration,
/// also against the machine's cgroups, and before it does anything (`run` in `cmd/kubelet/app/server.go`).
const TRY: &str = r#"
show() { systemctl show --property "$1" --value kubelet; }
set -f -- "--property=Environment=$(show Environment)"
for file in $(show EnvironmentFiles | cut -d ' ' -f 1); do set -- "$@" "--property=EnvironmentFile=-$file"; done
words=$(show ExecStart | sed -n 's/.* argv\[\]=[^ ]*\(.*\) ; ignore_errors=.*/\1/p')
systemd-run --quiet --wait --pipe --collect --property RuntimeMaxSec=30 "$@" LENT/kubelet $words --bootstrap-kubeconfig= --kubeconfig=NOWHERE
"#;

const NOWHERE: &str = "/dev/null/none";

/// While the old ones still run: a disk may be full.
pub(super) const STAGE: &str = r#"
for program in kubeadm kubectl kubelet; do
    path=$(command -v $program) || continue
    if [ ! -e $path.before-regent ]; then
        cp -a $path $path.new
        mv $path.new $path.before-regent
    fi
    if command -v dpkg-divert >/dev/null; then
        dpkg-divert --quiet --local --no-rename --divert $path.before-regent --add $path
    fi
    cp LENT/$program $path.new
    sync $path.new $path.before-regent
done
"#;

/// kubelet comes last: by its version the node is known to be done.
pub(super) const REPLACE: &str = r#"
for program in kubeadm kubectl kubelet; do
    path=$(command -v $program) || continue
    mv -f $path.new $path
done
"#;

/// Brings a node the images that it lacks and the programs, and refuses what would not start there. Nothing that runs is changed.
pub(super) async fn prepare(
    site: &Site,
    image: &NodeImage,
    node: &NodePlan,
) -> Result<(), ReconcileError> {
    let name = &node.name;
    let own_proxy = adopted::takes_own_proxy(site).await?;
    let archives = needed(&site.plan, image, node)?;
    for reference in archives.iter().flat_map(|archive| &archive.names) {
        if own_proxy || !reference.contains("/kube-proxy:") {
            images::give_image(site, name, reference).await?;
        }
    }
    for program in ["kubeadm", "kubectl", "kubelet"] {
        give(site, image, name, program, &format!("{LENT}/{program}")).await?;
    }
    let arguments = upgrade_arguments(&site.plan, node);
    let check = CHECK.replace("ARGUMENTS", &arguments).replace("LENT", LENT);
    kubeadm::outlive(site, name, "kubeadm upgrade node", &check).await?;
    let tried = TRY.replace("LENT", LENT).replace("NOWHERE", NOWHERE);
    let said = session(site, name)?.script(tried).output().await?;
    let said = String::from_utf8_lossy(&said.stderr);
    starts(site, node, "what its kubelet is told", ended_early(&said))
}

/// Why a kubelet that was tried has not come to its kubeconfig, in its own words. At a feature gate that it does not know it panics.
fn ended_early(said: &str) -> Option<&str> {
    let marks = [r#""command failed" err=""#, "panic: "];
    let marked = marks.iter().find_map(|mark| said.split_once(mark));
    let why = marked.map_or(said, |(_, why)| why).lines().next();
    let why = why.unwrap_or("it says nothing").trim_end_matches('"');
    (!why.contains(NOWHERE)).then_some(why)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;
    use std::process::Command;

    use camino::Utf8Path;

    use super::{REPLACE, STAGE, ended_early};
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
        let script = format!("{STAGE}{REPLACE}").replace("LENT", lent.as_str());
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
    fn a_kubelet_is_well_that_misses_nothing_but_its_kubeconfig() {
        let said = |why: &str| {
            format!(
                "Flag --v is deprecated\nE1227 13:20:17 run.go:72] \"command failed\" err=\"{why}\"\n"
            )
        };
        let well = said("failed to run Kubelet: stat /dev/null/none: not a directory");
        assert_eq!(ended_early(&well), None);
        let why = "failed to validate kubelet configuration, error: kubelet is configured to not run on a host using cgroup v1";
        assert_eq!(ended_early(&said(why)), Some(why));
        let panicked = "panic: unrecognized feature gate: Ended\n\ngoroutine 1 [running]:\n";
        assert_eq!(
            ended_early(panicked),
            Some("unrecognized feature gate: Ended")
        );
        assert!(ended_early("").is_some());
    }
}
