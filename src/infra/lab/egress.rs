//! A private lab's way out.
//!
//! The lab's namespace routes outside traffic to slirp4netns, which turns it into ordinary sockets of the host. The
//! host's firewall and routes stay as they are. Nodes already use the gateway as their router and DNS server, so none
//! of their files changes.

mod host_proxy;
pub mod proxy;

use std::fs;
use std::process::Stdio;

use regent_model::plan::Plan;
use regent_model::program;

use super::holder::{Holder, PATH, missing};
use super::services::{Program, Ready, Service, Services};
use super::{Lab, LabError};

pub use host_proxy::HostProxy;

/// The program of the user-mode stack, and its Debian package.
pub(crate) const STACK: &str = "slirp4netns";

/// The names of the two services.
const STACK_SERVICE: &str = "egress";
const PROXY_SERVICE: &str = "egress-proxy";

const TAP: &str = "egress0";

/// The stack's /24. It is link-local, so that it hides no network that the host can route to.
const STACK_PREFIX: &str = "169.254.53";

const START: &str = include_str!("../scripts/start-egress.sh");
const OPEN: &str = include_str!("../scripts/open-egress.sh");
const CLOSE: &str = include_str!("../scripts/close-egress.sh");

impl Lab {
    /// Opens or closes the lab's way out, as the plan says. The lab's bridge must exist. Returns whether a service was
    /// started or stopped.
    pub fn ensure_egress(&self, plan: &Plan) -> Result<bool, LabError> {
        let (Some(services), Some(holder)) = (self.services(), self.place().holder) else {
            return Ok(false);
        };
        if !plan.network.egress {
            let stopped = services.stop(PROXY_SERVICE)? | services.stop(STACK_SERVICE)?;
            if has_tap(holder) {
                run(holder, CLOSE, &[TAP.into(), plan.network.bridge.clone()])?;
            }
            return Ok(stopped);
        }
        let stack = stack(&services)?;
        run(holder, OPEN, &open_arguments(plan))?;
        let host = HostProxy::recorded(self.paths())?;
        let proxy = proxy::service(PROXY_SERVICE, plan, &services, host);
        Ok(services.ensure(&stack)? | services.ensure(&proxy)?)
    }
}

fn has_tap(holder: Holder) -> bool {
    let interfaces = fs::read_to_string(format!("/proc/{}/net/dev", holder.0.pid));
    interfaces.is_ok_and(|interfaces| interfaces.contains(&format!("{TAP}:")))
}

fn open_arguments(plan: &Plan) -> Vec<String> {
    let network = &plan.network;
    let mut arguments = vec![
        TAP.to_owned(),
        STACK_PREFIX.to_owned(),
        network.bridge.clone(),
        network.gateway.to_string(),
        network.pod_subnet.to_string(),
        network.service_subnet.to_string(),
    ];
    // Other CNI plugins masquerade their pods.
    for node in &plan.nodes {
        if let Some(pods) = node.pod_subnet {
            arguments.extend([pods.to_string(), node.address.to_string()]);
        }
    }
    arguments
}

fn stack(services: &Services) -> Result<Service, LabError> {
    let program = program::find(STACK).ok_or_else(|| LabError::Missing {
        tool: STACK.to_owned(),
        package: STACK,
    })?;
    let arguments = [
        // The sandbox unmounts everything in its own namespace. That must not propagate to the host's shared mounts.
        "--mount",
        "--propagation=slave",
        "sh",
        "-c",
        START,
        "sh",
        program.as_str(),
        "--ready-fd=3",
        "--disable-host-loopback",
        "--enable-sandbox",
        "--enable-seccomp",
        &format!("--cidr={STACK_PREFIX}.0/24"),
        "--netns-type=path",
        services.network().as_str(),
        TAP,
    ]
    .map(str::to_owned);
    Ok(Service {
        name: STACK_SERVICE.to_owned(),
        program: Program::Other {
            path: "unshare".into(),
            arguments: arguments.into(),
        },
        environment: Vec::new(),
        config: None,
        // After its messages, it writes `1` to the descriptor of `--ready-fd`.
        ready: Ready::Logs("\n1".to_owned()),
    })
}

/// Runs a script in the lab's namespaces.
fn run(holder: Holder, script: &str, arguments: &[String]) -> Result<(), LabError> {
    let output = holder
        .command("timeout")
        .args(["30", "sh", "-c", script, "sh"])
        .args(arguments)
        .env_clear()
        .env("PATH", PATH)
        .stdin(Stdio::null())
        .output()
        .map_err(missing("nsenter", "util-linux"))?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    match output.status.success() {
        true => Ok(()),
        false => Err(LabError::Egress {
            said: format!("{} ({})", stderr.trim(), output.status),
        }),
    }
}
