//! Tests of the simulated host and its outside, on which the scenarios with a way out rely.

use regent::store::image::NodeImage;

use crate::harness::cluster::Seen;
use crate::harness::outside::{self, Outside, Side};
use crate::harness::process::{refuses, says};
use crate::harness::program::Program;
use crate::scenarios::expect;

/// Two simulated hosts exist side by side. Each reaches its own outside by name, and has no other route.
pub fn simulated_hosts_reach_only_their_outside(_: &NodeImage) -> Seen {
    let (first, second) = (Outside::new()?, Outside::new()?);
    for (outside, body) in [(&first, "first"), (&second, "second")] {
        let web = outside.web(Side::Outside, &format!("{}:80", outside::ADDRESS), body)?;
        let mut curl = outside.command(Side::Host, "curl");
        curl.args(["--silent", "--max-time", "10", "www.example.test"]);
        expect(says(curl)? == body, format!("the answer `{body}`"))?;
        expect(web.requests().len() == 1, "one request")?;
        for side in [Side::Host, Side::Outside] {
            let mut routes = outside.command(side, "ip");
            routes.arg("route");
            let routes = says(routes)?;
            let only = routes.lines().count() == 1 && routes.starts_with("203.0.113.0/24 ");
            expect(only, format!("one route, not {routes}"))?;
        }
    }
    let mut unknown = first.command(Side::Host, "getent");
    unknown.args(["hosts", "unknown.test"]);
    refuses(unknown, 2)?;
    Program::new()?.on(&first).says(&["plan"])?;

    let mut server = first.command(Side::Host, "dnsmasq");
    server.args(["--no-daemon", "--conf-file=/dev/null", "--no-resolv"]);
    server.arg(format!("--listen-address={}", outside::HOST_ADDRESS));
    server.stderr(std::process::Stdio::null());
    // `end` must kill a server that still runs.
    let _server = first.serve(Side::Host, server, 53)?;
    first.end()?;
    second.end()?;
    Ok(String::new())
}
