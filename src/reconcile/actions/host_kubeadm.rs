//! What kubeadm's commands need in addition on a host node, whose server has its own kernel, resolver and files.

use regent_infra::node::script_file;
use regent_model::plan::{NodeKind, NodePlan, Plan};

use super::kubeadm::CONFIG;
use crate::observe::state::kubeadm::all_files;

/// Holds the owner's files during a reset.
const KEPT: &str = "/var/lib/regent/kept-during-reset.tar";

/// Shell text to append to the arguments of `kubeadm init` or `kubeadm join`.
pub(super) fn preflight_flags(node: &NodePlan) -> String {
    let list = script_file!("../scripts/list-inapplicable-preflight-checks.sh");
    match node.kind() {
        NodeKind::Host => format!(" $({})", list.plain()),
        NodeKind::Lab | NodeKind::ServerContainer | NodeKind::Adopted => String::new(),
    }
}

/// The command to run after a `kubeadm init` that has both started the kubelet and stored its configuration. Before
/// 1.37 it stores the path of systemd-resolved's `resolv.conf` too, and no pod starts on a server without that file.
pub(super) fn store_kubelet_config(plan: &Plan, node: &NodePlan) -> Option<String> {
    let leaks = node.kind().is_host() && plan.kubernetes.minor < 37;
    leaks.then(|| format!("kubeadm init phase upload-config kubelet --config {CONFIG}"))
}

/// Makes a reset script keep the files in kubeadm's directories that are the server's own.
pub(super) fn keeping_owners_files(plan: &Plan, reset: &str) -> String {
    let kubeadms = all_files().map(|file| plan.layout.kubeadm_file(file));
    let kubeadms: Vec<_> = kubeadms.collect();
    let [save, restore] = ["save", "restore"].map(|mode| {
        let own = [mode, "/etc/kubernetes", KEPT].into_iter();
        let arguments = own.chain(kubeadms.iter().map(String::as_str));
        script_file!("../scripts/keep-owners-files.sh").with_arguments(arguments)
    });
    format!("{save}{reset}{restore}")
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::process::Command;

    use super::*;

    /// The owner's static pod and CA come back, also after an interrupted reset. kubeadm's files do not.
    #[test]
    fn a_reset_keeps_the_owner_s_files() {
        let scratch = tempfile::tempdir().unwrap();
        let root = scratch.path().to_str().unwrap();
        let (directory, archive) = (format!("{root}/k"), format!("{root}/state/kept.tar"));
        let kubeadms = ["manifests/etcd.yaml", "pki/ca.crt", "admin.conf"];
        let owners = ["manifests/my pod.yaml", "pki/oidc/ca.crt", "webhook.conf"];
        let path = |file: &str| std::path::PathBuf::from(format!("{directory}/{file}"));
        for file in [kubeadms, owners].concat() {
            fs::create_dir_all(path(file).parent().unwrap()).unwrap();
            fs::write(path(file), file).unwrap();
        }
        let keep = |mode: &str| {
            let own = [mode, directory.as_str(), archive.as_str()].map(str::to_owned);
            let listed = kubeadms.map(|file| format!("{directory}/{file}"));
            let script = script_file!("../scripts/keep-owners-files.sh")
                .with_arguments([own, listed].concat());
            let mut shell = Command::new("sh");
            shell.args(["-euc", &script]).env("REGENT_PKI", path("pki"));
            assert!(shell.status().unwrap().success(), "{mode}");
        };
        for _ in 0..2 {
            keep("save");
            fs::remove_dir_all(&directory).unwrap();
        }
        keep("restore");
        for file in owners {
            assert_eq!(fs::read_to_string(path(file)).unwrap(), file);
        }
        assert!(kubeadms.iter().all(|file| !path(file).exists()));
        assert!(!fs::exists(&archive).unwrap());
    }
}
