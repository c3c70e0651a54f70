//! Tests of the simulated host and its outside, on which the scenarios with a way out rely.

use regent_store::image::NodeImage;

use crate::harness::outside::{self, Outside, Side};
use crate::harness::prelude::*;
use crate::harness::process::exits_with;

/// Two simulated hosts exist side by side. Each reaches its own outside by name, and has no other route.
pub fn simulated_hosts_reach_only_their_outside(_: &NodeImage) -> Result {
    let (first, second) = (Outside::new()?, Outside::new()?);
    for (outside, body) in [(&first, "first"), (&second, "second")] {
        let web = outside.web(Side::Outside, &format!("{}:80", outside::ADDRESS), body)?;
        let mut curl = outside.command(Side::Host, "curl");
        curl.args(["--silent", "--max-time", "10", "www.example.test"]);
        equal(succeeds(curl)?, body)?;
        equal(web.requests().len(), 1)?;
        for side in [Side::Host, Side::Outside] {
            let mut routes = outside.command(side, "ip");
            routes.arg("route");
            let routes = succeeds(routes)?;
            let is_alone = routes.lines().count() == 1 && routes.starts_with("203.0.113.0/24 ");
            expect(is_alone, format_args!("one route, not {routes}"))?;
        }
    }
    let mut unknown = first.command(Side::Host, "getent");
    unknown.args(["hosts", "unknown.test"]);
    exits_with(unknown, 2)?;

    let mut server = first.command(Side::Host, "dnsmasq");
    server.args(["--no-daemon", "--conf-file=/dev/null", "--no-resolv"]);
    server.arg(format!("--listen-address={}", outside::HOST_ADDRESS));
    // `end` must kill a server that still runs.
    let _server = first.serve(Side::Host, server, 53)?;
    first.end()?;
    second.end()
}
