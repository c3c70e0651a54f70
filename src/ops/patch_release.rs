//! Chooses the patch release for a `cluster.yaml` that names only a minor version of Kubernetes, or none.
//!
//! A new cluster gets the patch that the lock file pins, or else the built-in one. An existing cluster keeps its patch
//! until its own lock file pins a later one, so neither a new regent nor another working directory upgrades it.

use camino::Utf8Path;
use regent_infra::lab::Record;
use regent_model::config::KubernetesVersion;
use regent_store::image::{LockError, Pins};

use super::cluster_file::ClusterFile;
use super::{CommandError, Session};

impl Session<'_> {
    /// Replaces the built-in patch release in the plan of a file that leaves the patch open.
    pub(super) fn choose_patch(&self, file: &mut ClusterFile) -> Result<(), CommandError> {
        if file.patch_is_open {
            let record = self.readable_record(&file.plan.cluster);
            let version = &mut file.plan.kubernetes;
            *version = choose(*version, record.as_ref(), &self.file, Utf8Path::new("."))?;
        }
        Ok(())
    }
}

/// `project` is the directory of the lock file. It is the cluster's own if `file` is in it or below it.
fn choose(
    built_in: KubernetesVersion,
    record: Option<&Record>,
    file: &Utf8Path,
    project: &Utf8Path,
) -> Result<KubernetesVersion, LockError> {
    let plans = record
        .into_iter()
        .flat_map(|it| it.plan.iter().chain(it.target()));
    let running = plans
        .map(|plan| plan.kubernetes)
        .rfind(|version| version.minor == built_in.minor);
    let directories = [regent_model::file::directory(file), project].map(Utf8Path::canonicalize);
    let is_own = matches!(&directories, [Ok(file), Ok(project)] if file.starts_with(project));
    let pinned = pinned(built_in, project)?.filter(|_| running.is_none() || is_own);
    Ok(pinned.max(running).unwrap_or(built_in))
}

/// The patch release that the lock file in `project` pins for the minor version of `version`.
pub fn pinned(
    version: KubernetesVersion,
    project: &Utf8Path,
) -> Result<Option<KubernetesVersion>, LockError> {
    let minor = version.minor_version();
    let pinned = Pins::of(project)?.kubernetes.remove(&minor);
    Ok(pinned.filter(|pinned| pinned.minor_version() == minor))
}

#[cfg(test)]
mod tests {
    use regent_infra::lab::fixture::recorded;
    use regent_model::fixture::planned;
    use regent_testing::TempDir;

    use super::*;

    /// Chooses the patch of `1.36` for `file`, with the lock file in `project`. An empty version is absent.
    fn chosen(pin: &str, [running, target]: [&str; 2], file: &str) -> String {
        let root = &*TempDir::new();
        let (project, file) = (root.join("project"), root.join(file));
        for directory in [&project, file.parent().unwrap()] {
            std::fs::create_dir_all(directory).unwrap();
        }
        let pin = KubernetesVersion::any(pin).map(|pin| ("1.36".to_owned(), pin));
        Pins::update_in(&project, |pins| pins.kubernetes.extend(pin)).unwrap();
        let [running, target] = [running, target].map(|version| {
            KubernetesVersion::any(version).map(|it| planned(|spec| spec.kubernetes = it))
        });
        let record = running.map(|running| recorded(Some(&running), target.as_ref()));
        let chosen = choose("1.36".parse().unwrap(), record.as_ref(), &file, &project);
        chosen.unwrap().to_string()
    }

    #[test]
    fn only_its_own_lock_file_upgrades_a_cluster() {
        let (own, below, other) = ("project/c.yaml", "project/a/c.yaml", "other/c.yaml");
        for (pin, lab, file, expected) in [
            ("", ["", ""], own, "1.36.3"),
            ("1.36.8", ["", ""], other, "1.36.8"),
            ("1.36.1", ["", ""], own, "1.36.1"),
            ("1.37.3", ["", ""], own, "1.36.3"),
            ("1.36.8", ["1.36.3", ""], own, "1.36.8"),
            ("1.36.8", ["1.36.3", ""], below, "1.36.8"),
            ("1.36.8", ["1.35.4", ""], own, "1.36.8"),
            ("1.36.8", ["1.36.3", ""], other, "1.36.3"),
            ("1.36.1", ["1.36.8", ""], own, "1.36.8"),
            ("", ["1.36.1", ""], own, "1.36.1"),
            ("", ["1.36.8", ""], own, "1.36.8"),
            ("", ["1.36.3", "1.36.8"], own, "1.36.8"),
            ("", ["1.35.12", ""], own, "1.36.3"),
        ] {
            assert_eq!(chosen(pin, lab, file), expected, "{pin} {lab:?} {file}");
        }
    }
}
