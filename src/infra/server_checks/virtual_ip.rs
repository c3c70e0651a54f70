//! Tests a virtual IP before a load balancer takes it: it must be free, and the network must let it move.

use std::net::{Ipv4Addr, SocketAddrV4};

use futures::future::join_all;
use regent_model::config::Destination;
use regent_model::name::NodeName;
use regent_model::plan::{NodePlan, Plan};

use super::InspectionError;
use super::ssh_session::{SshSession, run};
use crate::node::{ScriptFile, script_file};

/// Prints something if an address is in use.
const TAKEN: &str = include_str!("virtual_ip/taken.sh");

const TRY: ScriptFile = script_file!("virtual_ip/try-virtual-ip.sh");

/// Whether an address is in use in a server's network, including on that server.
///
/// # Errors
/// When the login fails.
pub async fn is_taken(host: &Destination, address: Ipv4Addr) -> Result<bool, InspectionError> {
    let ask = format!("address={address}\n{TAKEN}");
    let output = run(host, None, &ask).await?;
    Ok(output.contains(&address.to_string()))
}

/// Gives the free virtual IP to each load balancer in turn, and returns those that another server cannot reach at it. A
/// cloud's network delivers only the addresses that it has assigned to a server.
///
/// # Errors
/// When a login or a script fails.
pub async fn unreached_holders(plan: &Plan) -> Result<Vec<NodeName>, InspectionError> {
    // Load balancers share a subnet, so one of them is the best witness. A router would remember the previous holder.
    let holders = plan.load_balancers().count();
    let others = plan.control_plane().filter(|node| !node.balances());
    let mut servers = Vec::new();
    for node in plan.load_balancers().chain(others).take(holders.max(2)) {
        if let Some(machine) = &node.machine {
            servers.push((node, SshSession::begin(&machine.login, None)?));
        }
    }
    let mut unreached = Vec::new();
    for _ in 0..holders {
        if let [(node, holder), (_, witness), ..] = &mut servers[..] {
            if !is_reached(node, holder, witness, plan.endpoint()).await? {
                unreached.push(node.name.clone());
            }
            servers.rotate_left(1);
        }
    }
    join_all(servers.into_iter().map(|(_, session)| session.end())).await;
    Ok(unreached)
}

async fn is_reached(
    node: &NodePlan,
    holder: &mut SshSession,
    witness: &mut SshSession,
    endpoint: SocketAddrV4,
) -> Result<bool, InspectionError> {
    let step = |verb: &str, argument: String| {
        TRY.with_arguments([verb.to_owned(), endpoint.ip().to_string(), argument])
    };
    holder.run(&step("hold", node.address.to_string())).await?;
    let answer = witness.run(&step("ask", endpoint.port().to_string())).await;
    holder
        .run(&step("release", node.address.to_string()))
        .await?;
    Ok(answer?.trim() == "reached")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The test must work without `ping`, and must find the server's own address.
    #[test]
    fn an_address_is_taken_that_a_neighbour_has_or_the_machine_itself() {
        const NETWORK: &str = include_str!("virtual_ip/neighbour.sh");
        for (address, taken) in [
            ("192.0.2.1", true),
            ("192.0.2.2", true),
            ("192.0.2.3", false),
        ] {
            let output = std::process::Command::new("unshare")
                .args([
                    "--map-root-user",
                    "--net",
                    "--pid",
                    "--fork",
                    "--mount-proc",
                    "timeout",
                    "60",
                    "sh",
                    "-c",
                ])
                .arg(format!("{NETWORK}\naddress={address}\n{TAKEN}"))
                .output()
                .unwrap();
            assert!(output.status.success(), "{output:?}");
            assert_eq!(!output.stdout.is_empty(), taken, "{address}: {output:?}");
        }
    }
}
