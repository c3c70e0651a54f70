//! The file's flags, asked of the programs that they are for. A component that does not know one would not start, and kubeadm would wait for it
//! for minutes.

use std::collections::BTreeMap;
use std::process::{Command, Stdio};

use camino::Utf8Path;

use crate::plan::Plan;
use crate::store::image::NodeImage;

/// What components of an image do not take of a plan's flags, each with its key. Who cannot be asked here takes all.
pub(super) fn refused(image: &NodeImage, plan: &Plan) -> Vec<String> {
    let components = plan.extra_args.components().into_iter();
    let refused = components.filter_map(|(key, program, flags)| {
        let path = image.binary(program).filter(|_| !flags.is_empty())?;
        let end = match program {
            "kubelet" => NO_FILE,
            _ => "--version",
        };
        Some(format!("{key}: {}", refusal(path, flags, end)?))
    });
    refused.collect()
}

/// kubelet tells its version before it looks at feature gates. Its file it reads after them, and before it does anything: there can be none here.
const NO_FILE: &str = "--config=/dev/null/none";

/// How it then says that it has found nothing wrong until there.
const NO_FURTHER: &str = "failed to load kubelet config file";

/// Why a program does not take flags, in its own words; none where it does. With `end` it reads all of them, and does nothing.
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
    let said = String::from_utf8_lossy(&output.stderr);
    let taken = output.status.success() || said.contains(NO_FURTHER);
    reason(&said).filter(|_| !taken)
}

/// The line that says why: Kubernetes' components mark it, behind their usage, and etcd begins with it.
fn reason(said: &str) -> Option<String> {
    let marked = |line: &str| {
        let logged = || line.split_once(" err=").map(|(_, why)| why);
        let why = line.strip_prefix("Error: ").or_else(logged)?;
        Some(why.trim_matches('"').to_owned())
    };
    let first = || Some(said.lines().next()?.to_owned());
    said.lines().find_map(marked).or_else(first)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::derive::tests::planned;

    #[test]
    fn every_component_s_words_are_understood() {
        for (said, why) in [
            // kube-apiserver
            ("Error: unknown flag: --foo\n", "unknown flag: --foo"),
            // kube-scheduler
            (
                "Usage:\n  kube-scheduler [flags]\n\nFlags:\n  -h, --help   help\n\nError: unknown flag: --foo\n",
                "unknown flag: --foo",
            ),
            // etcd
            (
                "flag provided but not defined: -foo\nUsage:\n\n  etcd [OPTIONS]\n    Start an etcd server.\n\n",
                "flag provided but not defined: -foo",
            ),
            // kubelet
            (
                "Flag --v has been deprecated\nE1222 12:13:57.574245   12686 run.go:72] \"command failed\" err=\"failed to parse kubelet flag: unknown flag: --foo\"\n",
                "failed to parse kubelet flag: unknown flag: --foo",
            ),
        ] {
            assert_eq!(reason(said).as_deref(), Some(why));
        }
        assert_eq!(reason(""), None);
    }

    fn image(parts: &[(&str, &str)]) -> NodeImage {
        let parts = parts.iter();
        NodeImage {
            root: "/store/root".into(),
            containerd: "/store/containerd".into(),
            machine: None,
            parts: parts
                .map(|(part, path)| ((*part).to_owned(), (*path).into()))
                .collect(),
        }
    }

    /// `sort` stands for etcd: it too reads all flags before it tells its version.
    #[test]
    fn a_program_is_asked_itself() {
        let image = image(&[
            ("etcdctl-3.7.0", "/store/etcdctl"),
            ("etcd-3.7.0", "/usr/bin/sort"),
            ("kubelet-1.37.2", "/store/gone"),
        ]);
        let asked = |name: &str| {
            let plan = planned(|spec| {
                let flags = BTreeMap::from([(name.to_owned(), "2".to_owned())]);
                spec.kubeadm.extra_args.kubelet = flags.clone();
                spec.kubeadm.extra_args.etcd = flags;
            });
            refused(&image, &plan)
        };
        assert_eq!(asked("key"), [""; 0]);
        let told = asked("foo");
        assert!(
            told.len() == 1 && told[0].starts_with("etcd: ") && told[0].contains("--foo"),
            "{told:?}"
        );
    }

    /// As kubelet 1.37.2 says it.
    const KUBELET: &str = r#"#!/bin/sh
case "$*" in
*--version*) exit ;;
*NoSuchGate*) why='failed to set feature gates from initial flags-based config: unrecognized feature gate: NoSuchGate' ;;
*) why='failed to load kubelet config file, path: /dev/null/none, error: …' ;;
esac
echo "E1223 09:20:17.754828   22394 run.go:72] \"command failed\" err=\"$why\"" >&2
exit 1
"#;

    /// It told its version, and then started on no node.
    #[test]
    fn kubelet_is_asked_for_its_feature_gates_too() {
        let scratch = tempfile::tempdir().unwrap();
        let kubelet = scratch.path().join("kubelet");
        crate::program::make(&[(&kubelet, KUBELET)]);
        let image = image(&[("kubelet-1.37.2", kubelet.to_str().unwrap())]);
        let asked = |gate: &str| {
            let plan = planned(|spec| {
                let flag = ("feature-gates".to_owned(), format!("{gate}=true"));
                spec.kubeadm.extra_args.kubelet = BTreeMap::from([flag]);
            });
            refused(&image, &plan)
        };
        assert_eq!(asked("NodeSwap"), [""; 0]);
        let told = asked("NoSuchGate");
        assert!(
            told.len() == 1 && told[0].ends_with("unrecognized feature gate: NoSuchGate"),
            "{told:?}"
        );
    }
}
