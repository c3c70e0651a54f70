//! Tests how regent measures an external load balancer.

use regent::store::image::NodeImage;

use super::defects::examined;
use crate::harness::cluster::Seen;
use crate::harness::lab::Result;
use crate::harness::process::says;
use crate::harness::program::judged;
use crate::harness::servers::Servers;
use crate::scenarios::expect;

/// Changes the load balancer's health check to a plain TCP port check.
const BY_PORT: &str = "
sed -i -e '/httpchk/d' -e 's/ check-ssl verify none//' /etc/haproxy/haproxy.cfg
systemctl restart haproxy
";

/// regent reports how an external load balancer distributes connections, and how soon it detects a paused or killed API
/// server. With a plain port check instead of TLS, the report shows that it misses a paused one.
pub fn adopted_load_balancer_is_examined(image: &NodeImage) -> Seen {
    let (servers, _) = Servers::with_a_load_balancer(image)?;
    let (addresses, _) = servers.addresses();
    super::is_adopted(&servers, &addresses[0])?;
    let told = examined(&servers)?;
    expect(
        told.contains("20 new connections, per API server: 10, 10"),
        told,
    )?;

    let by_tls = while_one_suffers(&servers, "component-pause")?;
    let noticed = by_tls["noticed_ms"].as_f64();
    let noticed = noticed.ok_or_else(|| format!("it notices, not {by_tls}"))?;
    says(servers.command(&["up"])?)?;
    let killed = while_one_suffers(&servers, "component-kill")?;
    let is_spared = killed["bad"].as_u64() < by_tls["bad"].as_u64();
    expect(is_spared, format!("a closed port costs less, not {killed}"))?;
    servers.on_the_balancer(BY_PORT)?;
    says(servers.command(&["up"])?)?;
    let by_port = while_one_suffers(&servers, "component-pause")?;
    let goes_on = by_tls["by_tls"] == true && by_port["by_tls"] == false;
    expect(goes_on, format!("it does not notice, not {by_port}"))?;
    servers.end()?;
    Ok(format!(
        "by TLS it notices after {:.1} s, and {} connections fail for one that is killed; by port never, and {} of {} connections fail",
        noticed / 1e3,
        killed["bad"],
        by_port["bad"],
        by_port["connections"]
    ))
}

/// Pauses or kills the second API server in a verification, and returns the verdict's load balancer figures.
fn while_one_suffers(servers: &Servers, fault: &str) -> Result<serde_json::Value> {
    let verify = format!(
        "verify --json --i-know-this-is kubernetes --fault {fault} --component kube-apiserver --target server2 --hold 25"
    );
    let verdict = judged(|| servers.command(&verify.split(' ').collect::<Vec<_>>()))?;
    let balancing = &verdict["balancing"];
    expect(balancing.is_object(), verdict["reasons"].to_string())?;
    Ok(balancing.clone())
}
