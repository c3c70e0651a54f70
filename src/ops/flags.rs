//! Validates `kubeadm.extraArgs` by running each component with its flags.
//!
//! A component does not start with an unknown flag, and kubeadm would wait minutes for it.

use std::collections::BTreeMap;
use std::process::{Command, Stdio};

use camino::Utf8Path;
use regent_model::plan::Plan;
use regent_reconcile::startup_error;
use regent_store::image::NodeImage;

/// The message of each component that rejects its flags, after its key. A binary that cannot run here accepts all.
pub(super) fn refused(image: &NodeImage, plan: &Plan) -> Vec<String> {
    let components = plan.extra_args.components().into_iter();
    let refused = components.filter_map(|(key, program, flags)| {
        let path = image.local_program(program).filter(|_| !flags.is_empty())?;
        let end = match program {
            "kubelet" => IMPOSSIBLE_CONFIG,
            _ => "--version",
        };
        Some(format!("{key}: {}", refusal(&path, flags, end)?))
    });
    refused.collect()
}

/// kubelet handles `--version` before it validates feature gates. It reads its config file after them and before it
/// does any work, so an impossible path stops it at the right point.
const IMPOSSIBLE_CONFIG: &str = "--config=/dev/null/none";

/// kubelet's message for that path, which means that all flags were valid.
const CONFIG_NOT_LOADED: &str = "failed to load kubelet config file";

/// The program's own message if it rejects the flags. The flag `end` makes it exit after parsing them.
fn refusal(program: &Utf8Path, flags: &BTreeMap<String, String>, end: &str) -> Option<String> {
    let flags = flags
        .iter()
        .map(|(name, value)| format!("--{name}={value}"));
    let output = Command::new(program)
        .args(flags)
        .arg(end)
        .env_clear()
        .stdin(Stdio::null())
        .output()
        .ok()?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    let taken = output.status.success() || stderr.contains(CONFIG_NOT_LOADED);
    startup_error(&stderr).filter(|_| !taken)
}

#[cfg(test)]
mod tests {
    use regent_model::fixture::planned;

    use super::*;
    use crate::fixture::image;

    /// `sort` stands in for etcd: it also parses all flags before it prints its version.
    #[test]
    fn flags_are_checked_by_running_the_binary() {
        let image = image(&[
            ("etcdctl-3.7.0", "/store/etcdctl"),
            ("etcd-3.7.0", "/usr/bin/sort"),
            ("kubelet-1.37.2", "/store/gone"),
        ]);
        let refusals_of = |name: &str| {
            let plan = planned(|spec| {
                let flags = BTreeMap::from([(name.to_owned(), "2".to_owned())]);
                spec.kubeadm.extra_args.kubelet = flags.clone();
                spec.kubeadm.extra_args.etcd = flags;
            });
            refused(&image, &plan)
        };
        assert_eq!(refusals_of("key"), [""; 0]);
        let refusals = refusals_of("foo");
        assert!(
            refusals.len() == 1
                && refusals[0].starts_with("etcd: ")
                && refusals[0].contains("--foo"),
            "{refusals:?}"
        );
    }

    /// `kubelet --version` succeeds even with an unknown feature gate.
    #[test]
    fn kubelet_feature_gates_are_checked() {
        let scratch = tempfile::tempdir().unwrap();
        let kubelet = scratch.path().join("kubelet");
        regent_testing::write_scripts(&[(&kubelet, include_str!("flags/fake-kubelet.sh"))]);
        let image = image(&[("kubelet-1.37.2", kubelet.to_str().unwrap())]);
        let refusals_of = |gate: &str| {
            let plan = planned(|spec| {
                let flag = ("feature-gates".to_owned(), format!("{gate}=true"));
                spec.kubeadm.extra_args.kubelet = BTreeMap::from([flag]);
            });
            refused(&image, &plan)
        };
        assert_eq!(refusals_of("NodeSwap"), [""; 0]);
        let refusals = refusals_of("NoSuchGate");
        assert!(
            refusals.len() == 1 && refusals[0].ends_with("unrecognized feature gate: NoSuchGate"),
            "{refusals:?}"
        );
    }
}
