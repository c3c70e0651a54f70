//! The hints and exit codes of the errors of `verify`, `rehearse`, `probe` and `node`.

#![warn(clippy::wildcard_enum_match_arm)]

use camino::Utf8PathBuf;
use regent_model::name::NodeName;
use regent_verify::LocateError;

use crate::failure::Failure;
use regent_ops::verify::{Refusal, VerificationError};

/// How an application gets into a twin.
const DEPLOY_IN_TWIN: &str = "list the application under `manifests:` and its images under `images:` in cluster.yaml and run \
    `regent up`, or give `regent rehearse` a backup with `--from`";

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        let hint = match &refusal {
            Refusal::SeriesWithoutHeal => {
                "drop either `--no-heal`, or `--times`, `--save` and `--against`".to_owned()
            }
            Refusal::HoldTooLong => "use a shorter hold".to_owned(),
            Refusal::UnmanagedEtcd(_) => "name a node instead, such as `--target m1`".to_owned(),
            Refusal::NoFollower => "use the target `etcd-leader`".to_owned(),
            Refusal::NoHost => "use the target `control-plane`, or name a node".to_owned(),
            Refusal::NoWorker { remedy } | Refusal::NoStandby { remedy } => remedy.clone(),
            Refusal::OtherCluster {
                started_on,
                cluster,
            } => format!(
                "pass the cluster.yaml of `{started_on}` with `-f`, or run `regent verify --matrix` to start a matrix on `{cluster}`"
            ),
            Refusal::UnknownOrigin(_) => {
                "write `from: node`, `from: host`, or a name that `regent status` shows".to_owned()
            }
            Refusal::OtherChecks(_) => {
                "restore them in cluster.yaml to resume, or run `regent verify --matrix` to start again".to_owned()
            }
            Refusal::NotInTwin(_) => DEPLOY_IN_TWIN.to_owned(),
            Refusal::TwinOfTwin => "run it without `--twin`".to_owned(),
            Refusal::Sudo => "remove `sudo`: the command already runs as root".to_owned(),
            Refusal::NoChange => {
                "edit cluster.yaml, or name a command: `regent rehearse 'regent replace m2'`"
                    .to_owned()
            }
            Refusal::SameVersion(_) => "pass the version to upgrade to with `--to`".to_owned(),
            Refusal::NoLoadBalancer | Refusal::InvalidCell(_) => return Self::usage(refusal),
        };
        Self::usage(refusal).hint(hint)
    }
}

impl From<LocateError> for Failure {
    fn from(error: LocateError) -> Self {
        match &error {
            LocateError::NoNode { target, .. } => {
                let hint = format!("run `{}` to see what there is", target.listing());
                Self::usage(error).hint(hint)
            }
            LocateError::Api { .. } => {
                Self::operation(error).hint("run `regent status` to check the cluster")
            }
        }
    }
}

impl From<VerificationError> for Failure {
    fn from(error: VerificationError) -> Self {
        use VerificationError as E;
        match error {
            E::Command(error) => (*error).into(),
            E::Refused(refusal) => refusal.into(),
            E::Run(error) => (*error).into(),
            E::Fault(error) => (*error).into(),
            E::Locate(error) => (*error).into(),
            E::Matrix(error) => (*error).into(),
            E::ReadBaseline(_) | E::ReadMatrix { .. } => Self::usage(error),
            // The cluster is not at fault, and the exit code says so.
            E::OtherMachine(_) => Self::machine(error).hint(
                "check what else is using this machine, or record a baseline on it with `--save`",
            ),
            E::FaultActive(ref active) => {
                let hint = format!("run `{}` to revert it", active.revert);
                Self::operation(error).hint(hint)
            }
            E::Interrupted { evidence, unhealed } => interrupted(evidence, unhealed),
            E::Unhealthy(_) => Self::operation(error).hint("run `regent up` to repair it"),
            E::Repair { cell, source } => {
                Self::from(*source).hint(format!("the cluster needed this repair after {cell}"))
            }
            E::MatrixStopped {
                directory,
                restore,
                source,
            } => {
                // The command that resumes the matrix must not get `--twin`.
                let failure = match matches!(*source, E::InTwin(_)) {
                    true => Self::from(*source).out_of_lab(),
                    false => Self::from(*source),
                };
                let restore = restore
                    .map(|snapshot| format!(" --restore {snapshot}"))
                    .unwrap_or_default();
                failure.hint(format!(
                    "run `regent verify --resume {directory}{restore}` to continue"
                ))
            }
            E::NothingToCopy(error) => Self::from(*error)
                .hint("a twin copies an existing cluster: create it with `regent up` first"),
            E::TwinExists(_) => {
                Self::operation(error).hint("run `regent --twin down` to remove it")
            }
            // The twin is usually gone by now, so its pods cannot be listed.
            E::InTwin(error) if matches!(&*error, E::Locate(inner) if matches!(**inner, LocateError::NoNode { .. })) => {
                Self::usage(*error).hint(DEPLOY_IN_TWIN)
            }
            E::InTwin(error) => Self::from(*error).of_lab(" --twin"),
            E::Reopen(_)
            | E::WriteBaseline(_)
            | E::WriteMatrix { .. }
            | E::Unsupported { .. }
            | E::StillUnhealthy(_)
            | E::TwinPanicked => Self::operation(error),
        }
    }
}

/// Says where an interrupted run's evidence is, and which nodes could not be healed.
fn interrupted(evidence: Option<Utf8PathBuf>, unhealed: Vec<(NodeName, String)>) -> Failure {
    let evidence = match evidence {
        Some(directory) => format!("the evidence so far is in {directory}"),
        None => "the run left no evidence".to_owned(),
    };
    if unhealed.is_empty() {
        return Failure::interrupted(format!(
            "every node that was running is running again; {evidence}"
        ));
    }
    let hint =
        |(node, why)| format!("{node} could not be healed ({why}); run `regent node heal {node}`");
    Failure::interrupted(evidence).with_hints(unhealed.into_iter().map(hint))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::failure::Kind;

    /// Every node that could not be healed is named, with the command that heals it.
    #[test]
    fn an_interrupted_run_says_what_it_leaves() {
        let clean = interrupted(Some("evidence/run".into()), vec![]);
        assert_eq!(
            clean.hints(),
            [
                "every node that was running is running again; the evidence so far is in evidence/run"
            ]
        );
        let unhealed = ["m1", "w2"].map(|node| (node.parse().unwrap(), "no answer".to_owned()));
        let failed = interrupted(None, unhealed.into());
        assert_eq!(
            failed.hints(),
            [
                "the run left no evidence",
                "m1 could not be healed (no answer); run `regent node heal m1`",
                "w2 could not be healed (no answer); run `regent node heal w2`",
            ]
        );
    }

    #[test]
    fn a_matrix_of_another_cluster_is_a_usage_error() {
        let [started_on, cluster] = ["edge", "demo"].map(|name| name.parse().unwrap());
        let failure = Failure::from(Refusal::OtherCluster {
            started_on,
            cluster,
        });
        assert_eq!(failure.kind(), Kind::Usage);
        assert!(failure.hints()[0].contains("`-f`"), "{failure:?}");
    }

    #[test]
    fn a_matrix_that_stops_in_a_twin_is_resumed_on_the_cluster() {
        let unhealthy = VerificationError::Unhealthy("etcd".to_owned());
        let failure = Failure::from(VerificationError::MatrixStopped {
            directory: "out".into(),
            restore: None,
            source: Box::new(VerificationError::InTwin(Box::new(unhealthy))),
        });
        assert_eq!(failure.kind(), Kind::Operation);
        assert_eq!(
            failure.hints(),
            [
                "run `regent --twin up` to repair it",
                "run `regent verify --resume out` to continue"
            ]
        );
    }

    #[test]
    fn a_target_that_a_twin_lacks_gets_no_command_for_the_twin() {
        let scenario = regent_verify::Scenario::power_cut("pod:a/app=b".parse().unwrap());
        let missing = LocateError::NoNode {
            target: scenario.object().unwrap().clone(),
            why: "no pod".to_owned(),
        };
        let failure = Failure::from(VerificationError::InTwin(Box::new(missing.into())));
        assert_eq!(failure.kind(), Kind::Usage);
        assert_eq!(failure.hints(), [DEPLOY_IN_TWIN]);
    }
}
