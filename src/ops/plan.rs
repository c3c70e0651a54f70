//! `regent plan`: the steps and generated files of a new cluster.

use camino::Utf8Path;
use regent_infra::host::output;
use regent_model::file::remove_directory;
use regent_model::name::NodeName;
use regent_model::plan::{Plan, render};
use regent_reconcile::{self as reconcile, Action};

use super::CommandError;

/// Describes each step that creates the plan's cluster from nothing.
pub fn steps(plan: &Plan) -> Vec<String> {
    reconcile::steps(plan)
        .iter()
        .map(Action::describe)
        .collect()
}

/// Writes every generated file into `out`, replacing an earlier plan's. Returns the number of files.
pub fn write_files(plan: &Plan, out: &Utf8Path) -> Result<usize, CommandError> {
    let files = render::files(plan, &steps(plan))?;
    remove_node_files(out)?;
    for (path, text) in &files {
        let path = out.join(path);
        path.parent()
            .map_or(Ok(()), output::create_directory)
            .and_then(|()| output::write(&path, text))
            .map_err(CommandError::cannot_write(&path))?;
    }
    Ok(files.len())
}

/// Removes an earlier plan's files of regent's nodes, so that a diff shows removed nodes. Other files stay.
fn remove_node_files(out: &Utf8Path) -> Result<(), CommandError> {
    let steps = std::fs::read_to_string(out.join("steps.txt")).unwrap_or_default();
    if !steps.trim_start().starts_with("1  ") {
        return Ok(());
    }
    for directory in ["libvirt", "nodes"].map(|directory| out.join(directory)) {
        for entry in directory.read_dir_utf8().into_iter().flatten().flatten() {
            // `w2`, `w2.xml`, `w2-disk.xml`
            let name = entry
                .file_name()
                .split(['.', '-'])
                .next()
                .unwrap_or_default();
            let path = entry.path();
            let is_host =
                ["kubeadm-init.yaml", "kubeadm-join.yaml"].map(|it| path.join(it).exists());
            if is_host == [false; 2]
                && !name
                    .parse::<NodeName>()
                    .is_ok_and(|name| name.is_generated())
            {
                continue;
            }
            let removed = match path.is_dir() && !path.is_symlink() {
                true => remove_directory(path),
                false => std::fs::remove_file(path),
            };
            let path = path.to_owned();
            removed.map_err(|source| CommandError::Remove { path, source })?;
        }
    }
    Ok(())
}
