//! The full life cycle of an adopted cluster that was created from a tutorial.

use std::process::Command;
use std::time::{Duration, Instant};

use regent::store::image::NodeImage;

use super::adopted::{has_two_more, reach_services};
use super::leaving::is_ended;
use super::{has_nodes, is_unchanged, is_upgraded};
use crate::harness::cluster::Seen;
use crate::harness::lab::Result;
use crate::harness::process::{refuses, says};
use crate::harness::program::{APP, ROLLOUT, USAGE, judged, note};
use crate::harness::servers::Servers;
use crate::scenarios::backup::age_key;
use crate::scenarios::expect;
use crate::scenarios::lifecycle::Cost;
use crate::scenarios::migration::{none_failed, up_amid_clients};

/// Adds a flag to the scheduler's static pod by hand.
const BY_HAND: &str = "
sed -i '/- kube-scheduler$/a\\    - --profiling=false' /etc/kubernetes/manifests/kube-scheduler.yaml
export KUBECONFIG=/etc/kubernetes/admin.conf
until kubectl --namespace kube-system get pod kube-scheduler-server1 --output yaml | grep -q -e --profiling=false; do sleep 0.2; done
kubectl --namespace kube-system wait --for condition=Ready --timeout 90s pod/kube-scheduler-server1
";

/// Adopts a cluster and adds two control-plane nodes under load. The original server is then permanently lost and
/// replaced, and the cluster is upgraded under load. The data from every step survives, and the pods run.
pub fn adopted_cluster_outlives_its_first_node(image: &NodeImage) -> Seen {
    let [old, new] = Servers::upgrade_path()?;
    let servers = Servers::with_an_older_cluster(image)?;
    let regent = |args: &[&str]| says(servers.command(args)?);
    let (addresses, _) = servers.addresses();
    servers.on(0, BY_HAND)?;
    let found = regent(&["adopt", "--ssh", &addresses[0]])?;
    expect(found.contains("cluster.yaml; nothing to do"), found)?;
    is_unchanged(&servers)?;
    servers.deploys(APP)?;
    note("adopted", regent)?;

    has_two_more(&servers)?;
    the_flag_is_named(&servers)?;
    let (clients, moved) = up_amid_clients(servers.directory()?, |args| servers.command(args))?;
    let requests = none_failed(&clients, 0)?;
    note("moved", regent)?;

    servers.lose(0)?;
    note("cut", regent)?;
    let replaced = first_is_replaced(&servers)?;
    // All pods ran on the lost node, so wait for their replacements.
    regent(&ROLLOUT)?;

    let cost = is_upgraded(&servers, old, new)?;
    is_unchanged(&servers)?;
    regent(&["kubectl", "get", "configmap", "adopted", "moved", "cut"])?;
    regent(&ROLLOUT)?;
    reach_services(&servers, &["server2", "server3", "server4"])?;
    let proxy = "kubectl exec --namespace=kube-system daemonset/kube-proxy -- kube-proxy --version";
    let proxy = regent(&proxy.split(' ').collect::<Vec<_>>())?;
    expect(proxy.contains(&new.tag()), proxy)?;
    is_ended(&servers)?;
    servers.end()?;
    Ok(format!(
        "highly available in {moved:.1?}, no request failed of {requests}; its first node replaced in {replaced:.1?}; {new} in {cost}"
    ))
}

/// A comment in `cluster.yaml` names the manual flag, which new nodes copy from their peers.
fn the_flag_is_named(servers: &Servers) -> Result {
    let file = std::fs::read_to_string(servers.cluster_file()?)?;
    let named = [
        "#   - kube-scheduler: the flag --profiling",
        "#   - apiServer.extraVolumes\n#\n",
    ];
    expect(named.iter().all(|named| file.contains(named)), file)
}

/// Replaces the lost first server with the fourth. Returns how long `up` took.
fn first_is_replaced(servers: &Servers) -> Result<Duration> {
    let (addresses, _) = servers.addresses();
    let [first, _, third, fourth] = &*addresses else {
        return Err(format!("four servers, not {addresses:?}").into());
    };
    servers.edit(&format!("  adopted:\n    server1: \"{first}\"\n"), "")?;
    servers.edit(&format!("{third}]"), &format!("{third}, {fourth}]"))?;
    let begun = Instant::now();
    says(servers.command(&["up", "--lost", "server1"])?)?;
    let took = begun.elapsed();
    has_nodes(servers, "node/server2\nnode/server3\nnode/server4\n")?;
    Ok(took)
}

/// Backs up an adopted cluster and rehearses its upgrade on a twin. The real cluster and its `cluster.yaml` keep their
/// version.
pub fn adopted_upgrade_is_rehearsed(image: &NodeImage) -> Seen {
    let [old, new] = Servers::upgrade_path()?;
    let servers = Servers::with_an_older_cluster(image)?;
    let regent = |args: &[&str]| says(servers.command(args)?);
    let (addresses, _) = servers.addresses();
    regent(&["adopt", "--ssh", &addresses[0]])?;
    is_backed_up(&servers, image)?;
    let rehearse = |to: &str, more: &[&str]| {
        servers.command(&[&["rehearse", "upgrade", "--to", to], more].concat())
    };
    let same = refuses(rehearse(&old.to_string(), &[])?, USAGE)?;
    expect(same.contains("already"), same)?;
    let to = new.to_string();
    let verdict = judged(|| rehearse(&to, &["--json", "--keep"]));
    let version = "--output=jsonpath={.items[*].status.nodeInfo.kubeletVersion}";
    let twin = regent(&["--twin", "kubectl", "get", "nodes", version]);
    regent(&["--twin", "down"])?;
    let verdict = verdict?;
    let versions = [regent(&["kubectl", "get", "nodes", version])?, twin?];
    expect(versions == [old.tag(), new.tag()], format!("{versions:?}"))?;
    // The only node is drained and the only API server restarts. The verdict must report that, even if a busy host
    // makes the run void.
    let told =
        verdict["verdict"] != "pass" && verdict["reasons"].to_string().contains("cluster DNS");
    let done = verdict["operation"]["status"] == 0 && verdict["ledger"]["lost"] == 0;
    expect(told && done, verdict["reasons"].to_string())?;
    servers.end()?;
    Ok(format!("{new} in {}", Cost::of(&verdict)?))
}

/// Backs up the only node. The backup must contain etcd's data and the keys, and none of regent's binaries may stay on
/// the node.
pub(super) fn is_backed_up(servers: &Servers, image: &NodeImage) -> Result {
    let here = |script: &str| {
        let mut shell = Command::new("sh");
        shell
            .args(["-euc", script])
            .current_dir(servers.directory()?);
        shell.env("BIN", image.root.join("usr/bin"));
        says(shell)
    };
    let (_, recipient) = age_key(servers.directory()?, "key.txt")?;
    let backup = format!("\nbackup: {{recipient: {recipient}}}\nworkers:");
    servers.edit("\nworkers:", &backup)?;
    says(servers.command(&["up"])?)?;
    says(servers.command(&["backup", "--out", "before.age"])?)?;
    let has = here(
        "$BIN/age -d -i key.txt before.age | tar -xf -; sha256sum -c SHA256SUMS; tar -tf kubernetes.tar",
    )?;
    expect(
        has.contains("etcd.db: OK") && has.contains("pki/ca.key"),
        has,
    )?;
    servers.on(0, "test ! -e /var/lib/regent/lent").map(drop)
}
