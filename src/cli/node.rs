//! `regent node`: one subcommand for each fault of the catalogue, and those that revert faults.

use clap::error::ErrorKind;
use clap::{ArgMatches, Args, Command, FromArgMatches, Subcommand};
use regent_infra::fault::{Fault, Parameter};
use regent_model::name::{ClusterName, NodeName};
use serde_json::json;

use super::context::Context;
use super::failure::{Failure, Outcome};
use super::verify::fault::{arguments, flag};
use regent_ops::{self as ops, node::NodeOperation};

/// Inject a fault into a node without load, or revert it
///
/// The faults have the same names as in `regent verify --fault`. A fault stays active until you revert it, or on
/// servers for at most 30 minutes. `regent status` lists the active faults.
///
/// On servers, a fault needs the cluster's name: typed when regent asks, or as `--i-know-this-is CLUSTER`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  regent node power-cut m1                        cut the power of m1
  regent node start m1                            start it again
  regent node pause w2                            freeze w2 until `regent node resume w2`
  regent node component-kill m2 --component etcd  kill only etcd
  regent node packet-loss m1 --percent 30         drop 30% of incoming packets
  regent node heal m1                             revert all faults of m1

Not every kind of node supports every fault; see docs/reference/faults.md.")]
pub struct Node {
    #[command(subcommand)]
    verb: Verb,
    /// The cluster's name, as consent on servers; without it, regent asks at a terminal and otherwise refuses
    #[arg(long, value_name = "CLUSTER", global = true)]
    i_know_this_is: Option<ClusterName>,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Start a node that is off, from its existing disk
    #[command(after_help = "Example:\n  regent node start m1")]
    Start(Target),
    /// Resume a paused node
    #[command(after_help = "Example:\n  regent node resume m1")]
    Resume(Target),
    /// Revert all faults of a node, and wait until it answers
    #[command(after_help = "Example:\n  regent node heal m1")]
    Heal(Target),
    #[command(flatten)]
    Inject(Injection),
}

#[derive(Debug, Args)]
struct Target {
    /// Name of the node, such as m1, w2 or lb1; master1 means m1
    node: NodeName,
}

/// The subcommand of a fault.
#[derive(Debug)]
struct Injection {
    target: Target,
    fault: Fault,
}

fn subcommand(fault: Fault) -> Command {
    let about = fault.about();
    let argument = match about.parameter {
        Some(Parameter::Component) => " --component containerd",
        _ => "",
    };
    Target::augment_args(Command::new(about.name))
        .about(about.help)
        .args(about.parameter.map(flag))
        .after_help(format!(
            "Example:\n  regent node {} m1{argument}",
            about.name
        ))
}

impl Subcommand for Injection {
    fn augment_subcommands(command: Command) -> Command {
        command.subcommands(Fault::ALL.map(subcommand))
    }

    fn augment_subcommands_for_update(command: Command) -> Command {
        Self::augment_subcommands(command)
    }

    fn has_subcommand(name: &str) -> bool {
        Fault::named(name).is_some()
    }
}

impl FromArgMatches for Injection {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let named = matches
            .subcommand()
            .and_then(|(name, matches)| Some((Fault::named(name)?, matches)));
        let (fault, matches) =
            named.ok_or_else(|| clap::Error::new(ErrorKind::InvalidSubcommand))?;
        let given = fault
            .about()
            .parameter
            .and_then(|parameter| arguments(parameter, matches));
        Ok(Self {
            target: Target::from_arg_matches(matches)?,
            fault: given.map_or(fault, |arguments| fault.with_arguments(arguments)),
        })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Node {
    pub(super) fn run(self, context: &Context) -> Result<Outcome, Failure> {
        let confirmed = self.i_know_this_is.clone();
        let (node, operation) = self.operation();
        let name = ops::node::operate(&context.session(), node, operation, confirmed.as_ref())?;
        let done = match operation {
            NodeOperation::Inject(fault) => fault.of(&name),
            NodeOperation::Start => format!("{name} is running"),
            NodeOperation::Heal => format!("{name} is healed: all its faults are reverted"),
        };
        context.done(&format!("{done}\n"), &json!({ "node": name, "done": done }))
    }

    fn operation(self) -> (NodeName, NodeOperation) {
        let (target, operation) = match self.verb {
            Verb::Start(target) | Verb::Resume(target) => (target, NodeOperation::Start),
            Verb::Heal(target) => (target, NodeOperation::Heal),
            Verb::Inject(Injection { target, fault }) => (target, NodeOperation::Inject(fault)),
        };
        (target.node, operation)
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::args::{self, Cli};

    /// The fault that `regent node WORDS m1` injects, as a matrix writes it.
    fn injected(words: &str) -> Option<String> {
        let line = format!("regent node {words} m1");
        let args::Command::Node(node) = Cli::try_parse_from(line.split(' ')).ok()?.command else {
            return None;
        };
        match node.operation() {
            (name, NodeOperation::Inject(fault)) if name.as_str() == "m1" => {
                Some(fault.to_string())
            }
            _ => None,
        }
    }

    #[test]
    fn every_fault_has_its_name_in_node_and_verify() {
        for fault in Fault::ALL {
            assert_eq!(injected(fault.name()), Some(fault.to_string()));
            Cli::try_parse_from(["regent", "verify", "--fault", fault.name()]).unwrap();
        }
        for (words, fault) in [
            ("outbound-loss --percent 5", Some("outbound-loss 5%")),
            ("clock-behind --seconds 7", Some("clock-behind 7s")),
            (
                "component-kill --component etcd",
                Some("component-kill etcd"),
            ),
            ("packet-loss --percent 0", None),
            ("power-cut --percent 5", None),
        ] {
            assert_eq!(injected(words).as_deref(), fault, "{words}");
        }
    }

    #[test]
    fn master_and_worker_are_long_names() {
        let meant = |text: &str, nodes: &[&str]| {
            let plan = regent_model::fixture::planned(|_| {});
            let adopted = |name: &&str| regent_model::plan::NodePlan {
                name: name.parse().unwrap(),
                number: 0,
                ..plan.nodes[0].clone()
            };
            let nodes: Vec<_> = nodes.iter().map(adopted).collect();
            ops::resolve_node(text.parse().unwrap(), &nodes).to_string()
        };
        for (text, name) in [
            ("master2", "m2"),
            ("worker1", "w1"),
            ("m3", "m3"),
            ("master", "master"),
            ("master-1", "master-1"),
            ("masterb1", "masterb1"),
        ] {
            assert_eq!(meant(text, &["m1", "m2", "m3", "w1"]), name);
        }
        // An adopted node may really be called `worker1`.
        let adopted = ["worker1", "w1"];
        assert_eq!(meant("worker1", &adopted), "worker1");
        assert_eq!(meant("w1", &adopted), "w1");
        "m 1".parse::<NodeName>().unwrap_err();
    }
}
