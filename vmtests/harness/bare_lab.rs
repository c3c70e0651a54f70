//! Labs without Kubernetes, each owned by one scenario.

use std::process::{Command, ExitCode};
use std::sync::Arc;
use std::time::{Duration, Instant};

use camino::Utf8Path;
use regent_infra::fault::{Impairment, Reach};
use regent_infra::lab::{Lab, LabPaths};
use regent_infra::node::Node;
use regent_infra::provider::{self, Boot, Fault, NodeMedia, Provider};
use regent_model::config::{ClusterSpec, Driver, Memory};
use regent_model::event::Events;
use regent_model::plan::derive::{self, ReferencedFiles};
use regent_model::plan::{NodePlan, Plan};
use regent_store::image::NodeImage;

use crate::harness::check::Result;
use crate::scenarios::bare_labs;

/// The boot timeouts for containers and for virtual machines. A container accepts SSH within 2 s. An emulated machine
/// needs 20 s alone, and a minute next to two others. The rest is for a busy host.
const BOOT: (Duration, Duration) = (Duration::from_secs(90), Duration::from_secs(420));

/// The timeout for a script. Creating a one-node cluster takes 40 s on an idle machine.
const SCRIPT: Duration = Duration::from_secs(300);

/// Returns the plan of the default cluster with this name, and one load balancer.
pub fn planned(cluster: &str) -> Result<Plan> {
    let mut spec = ClusterSpec::new(cluster.parse()?);
    spec.load_balancer.count = 1;
    Ok(derive::plan(&spec, Driver::Lxc, ReferencedFiles::default()))
}

/// Returns a plan of minimal virtual machines: a load balancer, control-plane nodes and a worker.
pub fn planned_machines(cluster: &str, control_plane: u8) -> Result<Plan> {
    let mut spec = ClusterSpec::new(cluster.parse()?);
    (spec.control_plane.count, spec.workers.count) = (control_plane, 1);
    spec.load_balancer.count = 1;
    (spec.control_plane.cpus, spec.workers.cpus) = (1, 1);
    (spec.control_plane.memory, spec.workers.memory) = (Memory::gib(1), Memory::gib(1));
    Ok(derive::plan(
        &spec,
        Driver::Qemu,
        ReferencedFiles::default(),
    ))
}

/// A lab with a connection to its libvirt.
pub struct Running {
    pub lab: Lab,
    pub provider: Arc<dyn Provider>,
    /// Tells in-node faults what kind of nodes the lab has.
    pub reach: Reach,
    image: NodeImage,
    runtime: tokio::runtime::Runtime,
}

impl Running {
    /// Enters the lab, connects, and starts its network.
    pub fn start(state: &Utf8Path, plan: &Plan, image: &NodeImage) -> Result<Self> {
        let lab = Lab::enter(&LabPaths::new(state, &plan.cluster), plan, &Events::none())?;
        let runtime = lab.runtime()?;
        let provider = runtime.block_on(provider::connect(&lab, plan, &Events::none()))?;
        runtime.block_on(provider.ensure_network())?;
        let image = image.clone();
        Ok(Self {
            lab,
            provider,
            reach: Reach::Lab {
                driver: match image.machine {
                    None => Driver::Lxc,
                    Some(_) => Driver::Qemu,
                },
                spared: plan.network.gateway,
            },
            image,
            runtime,
        })
    }

    /// Starts the node and waits until it accepts SSH. Returns true if it was not running.
    pub fn boot(&self, node: &NodePlan) -> Result<bool> {
        let started = self.switch_on(node)?;
        self.answers(node)?;
        Ok(started)
    }

    /// Starts the node. Returns true if it was not running.
    pub fn switch_on(&self, node: &NodePlan) -> Result<bool> {
        let media = NodeMedia {
            boot: Boot::of(&self.image, node),
            host: self.lab.secrets().hosts[&node.name].clone(),
            authorized: self.lab.secrets().client.public.clone(),
        };
        Ok(self.on(self.provider.ensure_node(node, &media))?)
    }

    /// Waits until the node accepts SSH.
    pub fn answers(&self, node: &NodePlan) -> Result {
        let ssh = self.ssh(node)?;
        let patience = match self.image.machine {
            None => BOOT.0,
            Some(_) => BOOT.1,
        };
        let answer = self
            .runtime
            .spawn(async move { ssh.wait_reachable(patience).await });
        let Err(error) = self.runtime.block_on(answer)? else {
            return Ok(());
        };
        let console = self.on(self.provider.console(&node.name));
        Err(format!("{error}\n{}", console.unwrap_or_default()).into())
    }

    /// Runs a script on the node.
    pub fn run(&self, node: &NodePlan, script: &str) -> Result<String> {
        let script = self.ssh(node)?.script(script).deadline(SCRIPT);
        let output = self.runtime.spawn(script.run());
        Ok(self.runtime.block_on(output)??)
    }

    pub fn inject(&self, node: &NodePlan, fault: Fault) -> Result {
        self.on(self.provider.inject(&node.name, fault))?;
        Ok(())
    }

    /// Heals the node and waits until it accepts SSH.
    pub fn heal(&self, node: &NodePlan) -> Result {
        self.on(self.provider.heal(&node.name))?;
        self.answers(node)
    }

    /// Waits until the node accepts SSH and reports a boot ID other than `before`.
    pub fn answers_anew(&self, node: &NodePlan, before: &str) -> Result {
        let begun = Instant::now();
        loop {
            self.answers(node)?;
            // The old boot may still accept a connection and then drop it.
            match self.run(node, "cat /proc/sys/kernel/random/boot_id") {
                Ok(boot) if boot != before => return Ok(()),
                seen if begun.elapsed() > BOOT.1 => {
                    return Err(format!("{}: no new boot, last {seen:?}", node.name).into());
                }
                _ => std::thread::sleep(Duration::from_millis(500)),
            }
        }
    }

    /// Applies an impairment to a running node.
    pub fn impair(&self, node: &NodePlan, impairment: Impairment) -> Result {
        let (ssh, reach) = (self.ssh(node)?, self.reach);
        let imposed = self
            .runtime
            .spawn(async move { impairment.impose(&ssh, reach).await });
        Ok(self.runtime.block_on(imposed)??)
    }

    /// Returns the reason if the node's kernel does not support the impairment.
    pub fn lacking(&self, node: &NodePlan, impairment: Impairment) -> Result<Option<&'static str>> {
        let (ssh, reach) = (self.ssh(node)?, self.reach);
        let asked = self
            .runtime
            .spawn(async move { impairment.missing_support(&ssh, reach).await });
        Ok(self.runtime.block_on(asked)?)
    }

    /// Returns true if the impairment is observed to be in effect.
    pub fn shows(&self, node: &NodePlan, impairment: Impairment) -> Result<bool> {
        let (ssh, reach) = (self.ssh(node)?, self.reach);
        let seen = self
            .runtime
            .spawn(async move { impairment.measure_effect(&ssh, reach).await });
        let (_, holds) = self.runtime.block_on(seen)??;
        Ok(holds)
    }

    /// Removes the node's impairment.
    pub fn lift(&self, node: &NodePlan) -> Result {
        let (ssh, reach) = (self.ssh(node)?, self.reach);
        let lifted = self
            .runtime
            .spawn(async move { Impairment::lift(&ssh, reach).await });
        Ok(self.runtime.block_on(lifted)??)
    }

    pub fn boot_identity(&self, node: &NodePlan) -> Result<Option<String>> {
        Ok(self.on(self.provider.boot_identity(&node.name))?)
    }

    /// Runs a future in the lab's network. Returns `None` if it takes over three seconds.
    pub fn within<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Result<Option<T>> {
        let limit = Duration::from_secs(3);
        let work = self
            .runtime
            .spawn(async move { tokio::time::timeout(limit, work).await });
        Ok(self.runtime.block_on(work)?.ok())
    }

    /// Blocks on a future that needs no connection to a node.
    pub fn on<F: Future>(&self, future: F) -> F::Output {
        self.runtime.block_on(future)
    }

    fn ssh(&self, node: &NodePlan) -> Result<Node> {
        let secrets = self.lab.secrets();
        let host = &secrets.hosts[&node.name];
        Ok(Node::new(&node.name, node.address, &secrets.client, host)?)
    }
}

/// Returns the PID of the process that holds a private lab's namespaces.
pub fn holder(paths: &LabPaths) -> Result<u64> {
    let record: serde_json::Value = serde_json::from_slice(&std::fs::read(paths.record())?)?;
    record["connection"]["holder"]["pid"]
        .as_u64()
        .ok_or_else(|| "the lab has no holder on record".into())
}

/// A part of a scenario that runs in a separate process: this test binary, with the part selected by an environment
/// variable.
#[derive(Debug, Clone, Copy)]
pub enum Part {
    /// Runs `up`, so that the scenario can kill it.
    Up,
    /// The steps of [`bare_labs::a_shared_libvirt_keeps_its_own_domains`] that run as a user of the shared libvirt.
    Guest,
}

const PART: &str = "REGENT_VMTEST_PART";
const STATE: &str = "REGENT_VMTEST_STATE";
const IMAGE: [&str; 2] = ["REGENT_VMTEST_ROOT", "REGENT_VMTEST_CONTAINERD"];

impl Part {
    /// Sets the environment of `command`, which must run this test binary, to select this part.
    pub fn set(self, command: &mut Command, state: &Utf8Path, image: &NodeImage) {
        command.env(PART, format!("{self:?}")).env(STATE, state);
        command
            .env(IMAGE[0], &image.root)
            .env(IMAGE[1], &image.containerd);
    }

    /// Runs the part that the environment selects. Returns `None` if it selects none.
    pub fn play() -> Option<ExitCode> {
        let variable = |name| std::env::var(name).unwrap_or_default();
        std::env::var_os(PART)?;
        let [root, containerd] = IMAGE.map(|name| variable(name).into());
        let image = NodeImage {
            root,
            containerd,
            machine: None,
            parts: vec![],
        };
        let state = variable(STATE);
        let result = match variable(PART).as_str() {
            "Up" => bare_labs::up(&image, state.as_str().into()),
            "Guest" => bare_labs::guest(&image),
            _ => return None,
        };
        Some(match result {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => {
                eprintln!("{error}");
                ExitCode::FAILURE
            }
        })
    }
}
