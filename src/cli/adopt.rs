//! `regent adopt`

use std::sync::Arc;

use camino::{Utf8DirEntry, Utf8Path, Utf8PathBuf};
use clap::{ArgGroup, Args};
use serde_json::json;

use super::any_cluster::AnyCluster;
use super::context::Context;
use super::failure::{Failure, Outcome};
use super::login::LoginFlags;
use super::preflight::closed;
use super::up::show;
use crate::adopt::{self, Description, Inventory};
use crate::config::{Consent, Destination, Machine};
use crate::file;
use crate::infra::lab::{Lab, LabPaths, Record};
use crate::name::ClusterName;
use crate::plan::Plan;
use crate::reconcile;

/// Take a cluster that somebody else has made into regent's care
///
/// Looks at a kubeadm cluster by `ssh` and writes the cluster.yaml that describes it. Nothing there is changed: `up` has nothing to do until
/// the file says something else, such as further control-plane nodes. What patches have left in its static pods is written as patches beside
/// the file, and what neither has words for stands in a comment at its top.
///
/// With a kubeconfig the cluster's API says where its control-plane nodes are, and the first that lets regent in is looked at. Nodes are logged in to as
/// the inventory says, else like that one at their own addresses; the file has it then.
#[derive(Debug, Args)]
#[command(
    group = ArgGroup::new("through").args(["ssh", "kubeconfig", "context"]).required(true).multiple(true),
    after_help = "\
Examples:
  regent adopt --ssh root@192.0.2.11                 writes cluster.yaml
  regent adopt --kubeconfig admin.conf               the same of the cluster that this leads to
  regent adopt --kubeconfig admin.conf --inventory hosts.ini
  regent -f prod.yaml adopt --ssh admin@192.0.2.11 --name prod"
)]
pub struct Adopt {
    /// A control-plane node, logged in to as root, or as somebody who has `sudo` without a password
    #[arg(long, value_name = "[USER@]HOST[:PORT]", conflicts_with_all = ["kubeconfig", "context"])]
    ssh: Option<Destination>,
    #[command(flatten)]
    which: AnyCluster,
    /// An inventory of Ansible's, or what `ansible-inventory --list` has printed: host, user, port, key and jump host of each node
    #[arg(long, short, value_name = "PATH")]
    inventory: Option<Utf8PathBuf>,
    #[command(flatten)]
    login: LoginFlags,
    /// What to call the cluster here, instead of its own `clusterName`
    #[arg(long, value_name = "CLUSTER")]
    name: Option<ClusterName>,
}

/// What an interruption leaves.
const LEFT: &str = "the cluster was only looked at; `regent adopt` again goes on";

impl Adopt {
    pub(super) fn run(self, context: &Context) -> Result<Outcome, Failure> {
        context.need_root()?;
        if context.global.twin {
            return Err(Failure::usage("a twin cannot be adopted")
                .hint("without `--twin` the cluster can, and then has one"));
        }
        let file = &context.global.file;
        let directory = format!("{}-patches", file.file_stem().unwrap_or_default());
        let description = context.wait(LEFT, self.describe(&directory))?;
        let directory = file.with_file_name(directory);
        let new = write_all(file, &directory, &description)?;
        // They would be of no use, or those of another cluster, and in the way of the next ones.
        let forget = |_: &Failure| {
            for path in &new {
                drop(std::fs::remove_file(path));
            }
            drop(std::fs::remove_dir(&directory));
        };
        let read = context.file(&Machine::default());
        let plan = read.inspect_err(forget)?.plan;
        let paths = context.paths(&plan.cluster);
        refuse_another(&paths, &plan).inspect_err(forget)?;
        context
            .events()
            .note(format!("{file} describes the cluster"));
        if !description.patches.is_empty() {
            let note = format!("{directory} has what its static pods were given besides");
            context.events().note(note);
        }
        if !description.beyond.is_empty() {
            for beyond in &description.beyond {
                context.events().warn(beyond.clone());
            }
            return context.done(
                "the cluster is only described, and regent changes nothing there: `changes: refused`\n",
                &json!({ "changes": Consent::Refused, "beyond": description.beyond }),
            );
        }
        for lacking in &description.lacking {
            let refused = format!("the file lets no node join, which would lack {lacking}");
            context.events().warn(refused);
        }
        for why in closed(
            context,
            plan.nodes.iter().filter_map(|node| node.machine.as_ref()),
        )? {
            let mend = format!("its node counts as off until {file} has the way there");
            context.events().warn(format!("{why}; {mend}"));
        }
        let lab = {
            let (plan, events) = (plan.clone(), context.events());
            context.blocking(LEFT, move || Lab::enter(&paths, &plan, &events))?
        };
        let preview = context.on_lab(Arc::new(lab), plan, Vec::new(), async |site| {
            context.or_interrupt(LEFT, reconcile::adopt(&site)).await
        })?;
        show(context, preview)
    }

    async fn describe(&self, patches: &str) -> Result<Description, Failure> {
        let inventory = Inventory::read(self.inventory.as_deref(), self.login.ssh()).await?;
        let named = self.ssh.as_ref().map(|host| inventory.way_to(host));
        let (through, cluster) = match named.transpose()? {
            Some(machine) => (machine.clone(), adopt::look(&machine).await?),
            None => adopt::find(&self.which.access().connect().await?, &inventory).await?,
        };
        Ok(cluster.describe(&through, &inventory, self.name.as_ref(), patches)?)
    }
}

/// Writes the file and its patches, unless something else is in the place of one, or among them; those that are new.
fn write_all(
    file: &Utf8Path,
    directory: &Utf8Path,
    description: &Description,
) -> Result<Vec<Utf8PathBuf>, Failure> {
    let patches = description.patches.iter();
    let mut files: Vec<_> = patches
        .map(|(name, text)| (directory.join(name), text))
        .collect();
    // kubeadm would be given all that is there.
    let mut others = Vec::new();
    if let (Ok(there), false) = (directory.read_dir_utf8(), files.is_empty()) {
        let there = there.flatten();
        let there = there.filter(|entry| !entry.file_name().starts_with('.'));
        others.extend(there.map(Utf8DirEntry::into_path));
        others.retain(|other| files.iter().all(|(path, _)| path != other));
    }
    files.insert(0, (file.to_owned(), &description.text));
    files.retain(|(path, text)| !std::fs::read(path).is_ok_and(|there| there == text.as_bytes()));
    let mut taken = files.iter().map(|(path, _)| path).chain(&others);
    if let Some(path) = taken.find(|path| std::fs::read(path).is_ok()) {
        return Err(Failure::usage(format!("{path} exists already"))
            .hint("move it away, or name another file with `-f`; nothing was changed"));
    }
    for (path, text) in &files {
        let place = match path.starts_with(directory) {
            true => std::fs::create_dir_all(directory),
            false => Ok(()),
        };
        // A part of it would be in the way of whoever comes after a kill.
        place
            .and_then(|()| file::writable(path))
            .and_then(|path| file::write_whole(&path, text.as_bytes(), 0o644))
            .map_err(|error| Failure::operation(format!("cannot write {path}: {error}")))?;
    }
    Ok(files.into_iter().map(|(path, _)| path).collect())
}

/// A lab of the same name may be of another cluster.
fn refuse_another(paths: &LabPaths, plan: &Plan) -> Result<(), Failure> {
    let record = Record::read(paths)?;
    match record.as_ref().and_then(Record::running) {
        Some(running) if running != plan => Err(Failure::usage(format!(
            "there is a cluster `{}` already",
            plan.cluster
        ))
        .hint("`--name` gives this one another name")),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::super::args::Cli;
    use super::*;

    #[test]
    fn nothing_is_written_over_or_among_what_is_there() {
        let scratch = tempfile::tempdir().unwrap();
        let scratch = Utf8Path::from_path(scratch.path()).unwrap();
        let (file, directory) = (scratch.join("a.yaml"), scratch.join("a-patches"));
        let new = |patch: &str, text: &str| {
            let description = Description {
                text: "name: a".to_owned(),
                patches: vec![(patch.to_owned(), text.to_owned())],
                lacking: Vec::new(),
                beyond: Vec::new(),
            };
            write_all(&file, &directory, &description).ok()
        };
        let patch = directory.join("etcd.yaml");
        assert_eq!(
            new("etcd.yaml", "a"),
            Some(vec![file.clone(), patch.clone()])
        );
        assert_eq!(new("etcd.yaml", "a"), Some(vec![]));
        std::fs::remove_file(&file).unwrap();
        assert_eq!(new("etcd.yaml", "b"), None);
        assert_eq!(new("kube-scheduler.yaml", "a"), None);
        assert!(!file.exists());
        assert_eq!(std::fs::read(patch).unwrap(), b"a");
    }

    #[test]
    fn a_cluster_is_named_by_a_machine_or_by_a_kubeconfig() {
        for (words, taken) in [
            ("--ssh root@192.0.2.11", true),
            ("--kubeconfig admin.conf --context prod", true),
            ("--context prod", true),
            ("--name prod", false),
            ("--ssh root@192.0.2.11 --kubeconfig admin.conf", false),
        ] {
            let line = format!("regent adopt {words}");
            let read = Cli::try_parse_from(line.split_whitespace());
            assert_eq!(read.is_ok(), taken, "{words}");
        }
    }
}
