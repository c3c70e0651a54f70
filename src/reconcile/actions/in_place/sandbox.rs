//! Starts a component in a container that cannot harm the cluster, to learn whether it accepts its settings.
//!
//! The container has no network, and sees the component's files read-only. An impossible path ends the component at
//! the latest point before it would need its peers. Any other end is a rejection, whatever its message.

use std::time::Duration;

use camino::Utf8Path;
use regent_infra::node::script_file;
use regent_infra::site::Site;
use regent_model::plan::NodePlan;
use serde_json::Value;

use super::merge;
use crate::lookup::session;
use crate::{ReconcileError, startup_error};

/// The flags that end each component once it has validated its flags and loaded its configuration files.
const STOP_FLAGS: [(&str, &[&str]); 5] = [
    ("etcd", &["--data-dir=/dev/null/none"]),
    (
        "kube-apiserver",
        &[
            "--audit-log-path=-",
            "--bind-address=0.0.0.0",
            "--etcd-certfile=/dev/null/none",
            "--etcd-keyfile=/dev/null/none",
        ],
    ),
    ("kube-controller-manager", &["--kubeconfig=/dev/null/none"]),
    ("kube-proxy", &["--write-config-to=/dev/null/none"]),
    (
        "kube-scheduler",
        &["--secure-port=0", "--write-config-to=/dev/null/none"],
    ),
];

/// What a component prints when it has come that far.
const STOPPED: &str = "/dev/null/none: not a directory";

/// The exit codes of an error, of a usage error or a panic, and of klog's `Fatal`.
const OWN_EXIT_CODES: [u32; 3] = [1, 2, 255];

/// Limits one run. The script ends the container after a minute.
const DEADLINE: Duration = Duration::from_secs(120);

/// A component, as ctr runs it.
#[derive(Debug, Clone)]
pub(super) struct Container<'a> {
    pub(super) image: &'a str,
    pub(super) command: Vec<&'a str>,
    /// Pairs of a path on the node, and its path in the container.
    pub(super) mounts: Vec<(&'a str, &'a str)>,
}

impl<'a> Container<'a> {
    /// A static pod's first container, with its `hostPath` volumes.
    pub(super) fn of(pod: &'a Value) -> Self {
        let items = |list: &'a Value| list.as_array().into_iter().flatten();
        let mounts = items(&pod["spec"]["containers"][0]["volumeMounts"]).filter_map(|mount| {
            let volume = items(&pod["spec"]["volumes"]).find(|it| it["name"] == mount["name"])?;
            let paths = volume["hostPath"]["path"]
                .as_str()
                .zip(mount["mountPath"].as_str());
            paths.filter(|_| mount["subPath"].is_null())
        });
        let mut mounts: Vec<_> = mounts.collect();
        // A directory must be mounted before what lies below it.
        mounts.sort_by_key(|(_, inside)| *inside);
        Self {
            image: merge::image(pod),
            command: merge::command(pod).collect(),
            mounts,
        }
    }

    /// None if a wrapper starts the component. It might ignore the flags.
    fn stop_flags(&self) -> Option<&'static [&'static str]> {
        let program = Utf8Path::new(self.command.first()?).file_name()?;
        let (_, flags) = STOP_FLAGS.iter().find(|(name, _)| *name == program)?;
        Some(flags)
    }
}

/// How far a component runs.
#[derive(Debug, Clone, Copy)]
enum Depth {
    /// It parses its flags and feature gates. This needs no file.
    Parse,
    /// It runs until its [`STOP_FLAGS`] end it.
    Validate,
}

#[derive(Debug, PartialEq, Eq)]
enum Outcome {
    Accepted,
    Rejected(String),
    /// The component did not start, or did not end by itself.
    Unknown(String),
}

impl Outcome {
    fn of(status: u32, stderr: &str) -> Self {
        if status == 0 || stderr.contains(STOPPED) {
            return Self::Accepted;
        }
        let ctr_failed = stderr.lines().any(|line| line.starts_with("ctr: "));
        match startup_error(stderr) {
            Some(why) if !ctr_failed && OWN_EXIT_CODES.contains(&status) => Self::Rejected(why),
            Some(why) if status != 137 => Self::Unknown(why),
            _ => Self::Unknown(format!("it ended with status {status}")),
        }
    }
}

async fn run(
    site: &Site,
    node: &NodePlan,
    container: &Container<'_>,
    depth: Depth,
) -> Result<Outcome, ReconcileError> {
    let (flags, mounts) = match (container.stop_flags(), depth) {
        (None, _) => return Ok(Outcome::Unknown("another program starts it".to_owned())),
        (Some(_), Depth::Parse) => (&["--version"][..], &[][..]),
        (Some(flags), Depth::Validate) => (flags, &container.mounts[..]),
    };
    let id = format!("regent-{}", jiff::Timestamp::now().as_microsecond());
    let mounts = mounts.iter().map(|(on_node, inside)| {
        format!("--mount=type=bind,src={on_node},dst={inside},options=rbind:ro")
    });
    let mounts: Vec<_> = mounts.collect();
    let arguments = [&*id].into_iter().chain(mounts.iter().map(String::as_str));
    let arguments = arguments.chain([container.image, &id]);
    let arguments = arguments.chain(container.command.iter().chain(flags).copied());
    let script = script_file!("../../scripts/run-isolated-container.sh").with_arguments(arguments);
    let script = session(site, &node.name)?.script(script);
    let output = script.deadline(DEADLINE).output().await?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    Ok(Outcome::of(output.status, &stderr))
}

/// Returns why a pod's binary cannot parse its flags. If it cannot be asked, they are accepted.
pub(in crate::actions) async fn rejected_flag(
    site: &Site,
    node: &NodePlan,
    pod: &Value,
) -> Result<Option<String>, ReconcileError> {
    match run(site, node, &Container::of(pod), Depth::Parse).await? {
        Outcome::Rejected(why) => Ok(Some(why)),
        Outcome::Accepted | Outcome::Unknown(_) => Ok(None),
    }
}

/// Returns why `next` would not start in place of `running`.
///
/// A failure may also come from the sandbox, as when an init container writes a file that the component needs. So it
/// counts only if `running` starts there, or if `next` cannot even parse its flags.
pub(super) async fn rejection(
    site: &Site,
    node: &NodePlan,
    running: &Container<'_>,
    next: &Container<'_>,
) -> Result<Option<String>, ReconcileError> {
    let obstacle = match run(site, node, next, Depth::Validate).await? {
        Outcome::Accepted => return Ok(None),
        Outcome::Rejected(why) => match run(site, node, running, Depth::Validate).await? {
            Outcome::Accepted => return Ok(Some(why)),
            Outcome::Rejected(_) | Outcome::Unknown(_) => why,
        },
        Outcome::Unknown(why) => why,
    };
    if let Outcome::Rejected(why) = run(site, node, next, Depth::Parse).await? {
        return Ok(Some(why));
    }
    site.events.warn(format!(
        "{}: cannot try {} with all its settings before the upgrade: {obstacle}",
        node.name, next.image
    ));
    Ok(None)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn any_error_before_the_impossible_path_is_a_rejection() {
        let failed =
            |why| format!("E0105 03:00:31.2 1 run.go:72] \"command failed\" err=\"{why}\"\n");
        for why in [
            "cannot set feature gate InPlacePodVerticalScaling to false, feature is locked to true",
            "group version networking.k8s.io/v1alpha1 that has not been registered",
        ] {
            assert_eq!(Outcome::of(1, &failed(why)), Outcome::Rejected(why.into()));
        }
        let stopped = failed("open /dev/null/none: not a directory");
        assert_eq!(Outcome::of(1, &stopped), Outcome::Accepted);
    }

    #[test]
    fn a_component_that_did_not_run_or_end_has_rejected_nothing() {
        for (status, stderr) in [
            (1, "ctr: image \"etcd:1\": not found\n"),
            (127, "timeout: failed to run command 'ctr'\n"),
            (137, "I0105 03:00:19.6 1 server.go:1] Version\n"),
            (1, ""),
        ] {
            let outcome = Outcome::of(status, stderr);
            assert!(matches!(outcome, Outcome::Unknown(_)), "{outcome:?}");
        }
    }

    #[test]
    fn a_container_has_the_pods_host_paths_and_no_wrapper() {
        let mut pod = json!({ "spec": {
            "containers": [{ "command": ["/usr/local/bin/etcd"], "volumeMounts": [
                { "name": "policy", "mountPath": "/etc/own/policy" },
                { "name": "scratch", "mountPath": "/tmp" },
                { "name": "own", "mountPath": "/etc/own" },
            ] }],
            "volumes": [
                { "name": "own", "hostPath": { "path": "/srv/own" } },
                { "name": "policy", "hostPath": { "path": "/srv/policy" } },
                { "name": "scratch", "emptyDir": {} },
            ],
        } });
        let mounts = [("/srv/own", "/etc/own"), ("/srv/policy", "/etc/own/policy")];
        assert_eq!(Container::of(&pod).mounts, mounts);
        assert!(Container::of(&pod).stop_flags().is_some());
        pod["spec"]["containers"][0]["command"] = json!(["sh", "-c", "exec etcd"]);
        assert_eq!(Container::of(&pod).stop_flags(), None);
    }
}
