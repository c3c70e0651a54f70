//! `regent adopt`

use std::sync::Arc;

use camino::{Utf8Path, Utf8PathBuf};
use clap::{ArgGroup, Args};
use serde_json::json;

use super::any_cluster::AnyCluster;
use super::context::Context;
use super::failure::{Failure, Outcome};
use super::login::LoginFlags;
use super::preflight::closed;
use super::up::show;
use crate::adopt::{self, Description, Inventory};
use crate::file;
use crate::lab::{Lab, LabPaths, Record};
use crate::name::ClusterName;
use crate::plan::Plan;
use crate::recipe;
use crate::spec::{Consent, Destination, Machine};

/// Take a cluster that somebody else has made into regent's care
///
/// Looks at a kubeadm cluster by `ssh` and writes the cluster.yaml that describes it. Nothing there is changed: `up` has nothing to do until
/// the file says something else, such as further control-plane nodes. What the file has no words for stands in a comment at its top.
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
        let description = context.wait(LEFT, self.describe())?;
        let file = &context.global.file;
        let is_new = write(file, &description.text)?;
        // It would be of no use, or the file of another cluster, and in the way of the next one.
        let forget = |_: &Failure| {
            if is_new {
                drop(std::fs::remove_file(file));
            }
        };
        let read = context.file(&Machine::default());
        let plan = read.inspect_err(forget)?.plan;
        let paths = context.paths(&plan.cluster);
        refuse_another(&paths, &plan).inspect_err(forget)?;
        context
            .events()
            .note(format!("{file} describes the cluster"));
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
            context.or_interrupt(LEFT, recipe::adopt(&site)).await
        })?;
        show(context, preview)
    }

    async fn describe(&self) -> Result<Description, Failure> {
        let inventory = Inventory::read(self.inventory.as_deref(), self.login.ssh()).await?;
        let named = self.ssh.as_ref().map(|host| inventory.way_to(host));
        let (through, cluster) = match named.transpose()? {
            Some(machine) => (machine.clone(), adopt::look(&machine).await?),
            None => adopt::find(&self.which.access().connect().await?, &inventory).await?,
        };
        Ok(cluster.describe(&through, &inventory, self.name.as_ref())?)
    }
}

/// Writes the file, unless it is there already and says something else; whether it is new.
fn write(path: &Utf8Path, text: &str) -> Result<bool, Failure> {
    match std::fs::read(path) {
        Ok(there) if there == text.as_bytes() => return Ok(false),
        Ok(_) => {
            return Err(Failure::usage(format!("{path} exists already"))
                .hint("`-f` names another file; nothing was changed"));
        }
        Err(_) => {}
    }
    // A part of it would be in the way of whoever comes after a kill.
    let written =
        file::writable(path).and_then(|path| file::write_whole(&path, text.as_bytes(), 0o644));
    written.map_err(|error| Failure::operation(format!("cannot write {path}: {error}")))?;
    Ok(true)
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
