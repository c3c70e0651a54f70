//! The files in `examples/ci`, and the release workflow.

use crate::harness::prelude::*;
use crate::harness::third_party::CACHE;

/// GitLab's own linter needs a server, so its published schema stands in.
pub fn the_workflows_pass_their_linters(lab: &Lab) -> Result {
    lab.put("github.yml", include_str!("../../examples/ci/github.yml"))?;
    lab.put(
        "release.yml",
        include_str!("../../.github/workflows/release.yml"),
    )?;
    lab.put("gitlab.yml", include_str!("../../examples/ci/gitlab.yml"))?;
    lab.shell(&format!(
        "{CACHE}/ci-linters/bin/actionlint github.yml release.yml"
    ))?;
    lab.shell(&format!(
        "{CACHE}/ci-linters/bin/check-jsonschema --builtin-schema vendor.gitlab-ci gitlab.yml"
    ))
    .map(drop)
}

pub fn a_job_runs_its_shard_of_the_matrix(lab: &Lab) -> Result {
    lab.put("failover.sh", include_str!("../../examples/ci/failover.sh"))?;
    lab.put("matrix.yaml", include_str!("../../examples/ci/matrix.yaml"))?;
    let summary = lab.shell("GITHUB_STEP_SUMMARY= sh failover.sh 1/2 >&2 && cat summary.md")?;
    contains(&summary, "etcd-leader")?;
    lacks(&summary, "any-worker")
}
