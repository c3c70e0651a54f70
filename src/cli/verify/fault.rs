//! The flags that choose a fault, its target and its argument. Names, help and defaults come from the catalogue.

use std::time::Duration;

use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use clap::{Arg, ArgMatches, Args, value_parser};
use regent_infra::fault::{self, Arguments, Component, Parameter};
use regent_model::config::Limit;
use regent_verify::{self as verify, Fault, RESTART, Scenario, Target};

use crate::args::parse_as_in_file;

/// A fault and its target.
#[derive(Debug, Args)]
#[group(id = "faults")]
pub(crate) struct FaultArgs {
    /// Fault to inject
    #[arg(long, default_value = "power-cut", value_parser = fault_names())]
    fault: FaultName,
    /// Node to inject the fault into: its name, a role, or what runs on it
    ///
    /// Roles:
    /// - etcd-leader, etcd-follower
    /// - etcd-quorum: enough etcd members at once to lose quorum
    /// - control-plane: all control-plane nodes at once
    /// - host: all nodes of a lab at once
    /// - controller-manager-leader: the node whose controller manager holds the lease
    /// - busiest-api-server: the node with the most connections from the load balancer
    /// - any-worker: the worker that runs the most of the test's pods
    /// - virtual-ip-holder, virtual-ip-standby: a load balancer with or without the endpoint
    ///
    /// By what runs on it:
    /// - pod:NAMESPACE/SELECTOR: the node with the most Ready pods that match a label selector
    /// - pod:NAMESPACE/NAME: the node of that pod
    /// - lease:NAMESPACE/NAME: the node of that Lease's holder
    #[arg(
        long,
        value_name = "NODE",
        default_value = "etcd-leader",
        verbatim_doc_comment
    )]
    target: Target,
    #[arg(long, help = help(Parameter::Percent), default_value_t = PERCENT, value_parser = percentage())]
    percent: u8,
    #[arg(long, help = help(Parameter::Delay), default_value_t = MILLISECONDS, value_parser = positive())]
    milliseconds: u32,
    #[arg(long, help = help(Parameter::Offset), default_value_t = SECONDS, value_parser = positive())]
    seconds: u32,
    #[arg(long, help = help(Parameter::Component), default_value_t = Arguments::DEFAULT.component)]
    component: Component,
    /// Time until the fault is reverted, in seconds or as a duration such as `1m30s`
    ///
    /// The default is 30 seconds, or 10 for restart-load-balancer. A lost worker always stays down until its pods run
    /// elsewhere, unless no other node runs pods.
    #[arg(long, value_name = "DURATION", value_parser = parse_hold)]
    hold: Option<Duration>,
}

const PERCENT: u8 = Arguments::DEFAULT.percent;
const MILLISECONDS: u32 = Arguments::DEFAULT.delay.as_millis() as u32;
const SECONDS: u32 = Arguments::DEFAULT.offset.as_secs() as u32;

/// A value of `--fault`.
#[derive(Debug, Clone, Copy)]
enum FaultName {
    Node(fault::Fault),
    RestartLoadBalancer,
}

impl FaultArgs {
    pub(crate) fn scenario(self) -> Scenario {
        let arguments = Arguments {
            percent: self.percent,
            delay: Duration::from_millis(self.milliseconds.into()),
            offset: Duration::from_secs(self.seconds.into()),
            component: self.component,
        };
        let mut scenario = Scenario::new(match self.fault {
            FaultName::Node(fault) => Fault::Node {
                fault: fault.with_arguments(arguments),
                target: self.target,
            },
            FaultName::RestartLoadBalancer => Fault::RestartLoadBalancer,
        });
        if let Some(hold) = self.hold {
            scenario.hold = hold;
        }
        scenario
    }
}

fn fault_names() -> impl TypedValueParser<Value = FaultName> {
    let of_nodes =
        fault::Fault::ALL.map(|fault| PossibleValue::new(fault.name()).help(fault.about().help));
    let restart = PossibleValue::new(RESTART)
        .help("Restart haproxy on every load balancer; ignores --target");
    PossibleValuesParser::new(of_nodes.into_iter().chain([restart])).map(|name| {
        fault::Fault::named(&name).map_or(FaultName::RestartLoadBalancer, FaultName::Node)
    })
}

fn percentage() -> impl TypedValueParser<Value = u8> {
    value_parser!(u8).range(1..=100)
}

fn positive() -> impl TypedValueParser<Value = u32> {
    value_parser!(u32).range(1..)
}

/// Parses whole seconds, or a Go duration.
fn parse_hold(text: &str) -> Result<Duration, String> {
    verify::checked_hold(match text.parse() {
        Ok(seconds) => Duration::from_secs(seconds),
        Err(_) => parse_as_in_file::<Limit>(text)?.0,
    })
}

/// The name and description of a parameter's flag.
fn describe(parameter: Parameter) -> (&'static str, &'static str) {
    match parameter {
        Parameter::Percent => ("percent", "Percentage of packets to drop"),
        Parameter::Delay => ("milliseconds", "Delay of each packet"),
        Parameter::Offset => ("seconds", "Size of the clock's jump"),
        Parameter::Component => (
            "component",
            "Component to affect: kube-apiserver, etcd, kubelet, containerd or haproxy",
        ),
    }
}

/// A flag's description, with the faults that use it.
fn help(parameter: Parameter) -> String {
    let faults = fault::Fault::ALL
        .into_iter()
        .filter(|fault| fault.about().parameter == Some(parameter));
    let names: Vec<_> = faults.map(fault::Fault::name).collect();
    format!("{} (for {})", describe(parameter).1, names.join(", "))
}

/// A parameter's flag, for the `regent node` command of one fault.
pub(crate) fn flag(parameter: Parameter) -> Arg {
    let (name, help) = describe(parameter);
    let all = FaultArgs::augment_args(clap::Command::new("verify"));
    let shared = all.get_arguments().find(|arg| arg.get_id() == name);
    shared.cloned().unwrap_or_default().help(help)
}

/// Reads the value of a [`flag`].
pub(crate) fn arguments(parameter: Parameter, matches: &ArgMatches) -> Option<Arguments> {
    let name = describe(parameter).0;
    let number = || Some(u64::from(*matches.get_one::<u32>(name)?));
    let mut arguments = Arguments::DEFAULT;
    match parameter {
        Parameter::Percent => arguments.percent = *matches.get_one(name)?,
        Parameter::Delay => arguments.delay = Duration::from_millis(number()?),
        Parameter::Offset => arguments.offset = Duration::from_secs(number()?),
        Parameter::Component => arguments.component = *matches.get_one(name)?,
    }
    Some(arguments)
}
