//! The list of CI scenarios, the basic scenarios on the shared cluster, and assertion helpers.

pub mod access;
pub mod addons;
pub mod any_version;
pub mod application;
pub mod backup;
pub mod baseline;
pub mod certificate;
pub mod checks;
pub mod client_go;
pub mod commands;
pub mod egress;
pub mod etcd;
pub mod etcd_space;
pub mod external_etcd;
pub mod failpoints;
pub mod faults;
pub mod first_half_hour;
pub mod first_verdict;
pub mod image_cache;
pub mod import;
pub mod keys;
pub mod labs;
pub mod leader_lost;
pub mod lifecycle;
pub mod load;
pub mod load_balancers;
pub mod login;
pub mod matrix;
pub mod migration;
pub mod mounts;
pub mod node_image;
pub mod on_servers;
pub mod operations;
pub mod peer;
pub mod platform;
pub mod quorum;
pub mod recovery;
pub mod released;
pub mod remote_host;
pub mod safety;
pub mod settings;
pub mod simulated_host;
pub mod slowed_machines;
pub mod snapshot;
pub mod soak;
pub mod stop_and_start;
pub mod tuning;
pub mod versions;
pub mod virtual_machines;
pub mod workload_impact;

use std::error::Error;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::time::{Duration, Instant};

use regent::infra::fault::{self, Impairment};
use regent::verify::{self, Fault, Target};

use crate::harness::cluster::{Cluster, Seen};
use crate::harness::runner::{Scenario, suite};

/// The scenarios of CI: one for each capability. The first is the main one.
///
/// CI should take about an hour, so repetitions and slow variants belong in [`crate::scenarios::soak`].
pub const ALL: &[Scenario] = suite![
    Shared(failover_of_the_etcd_leader),
    Shared(up_again_changes_nothing),
    Shared(the_commands_see_the_cluster),
    Shared(platform::case_e2e),
    Shared(platform::case_pod_to_lb),
    Shared(platform::case_dns),
    Shared(platform::case_dns_outside),
    Shared(node_image::case_userns),
    Shared(node_image::case_own_images),
    Shared(recovery::damage_on_every_node_is_repaired),
    Shared(keys::service_account_key_rotation),
    Commands(failpoints::killed_at_every_step),
    Commands(commands::case_secrets),
    Commands(commands::case_other_file),
    Commands(safety::preflight_protects_workloads),
    Commands(application::a_service_loses_its_only_pod),
    Commands(commands::a_change_is_rehearsed),
    Commands(matrix::a_matrix_runs_one_cell),
    Commands(etcd_space::etcd_is_out_of_space),
    Commands(snapshot::snapshot_restore),
    Commands(quorum::one_of_two_members_is_lost),
    Commands(backup::a_backup_recreates_the_cluster),
    Commands(settings::a_changed_flag_recreates_the_control_plane),
    Alone(labs::lab_up_and_down),
    Parallel(first_half_hour::a_first_half_hour),
    Parallel(on_servers::adopted_cluster_gets_two_more_nodes),
    Parallel(external_etcd::a_load_balancer_and_a_node_of_etcd_are_lost),
    Machines(virtual_machines::a_vm_boots_and_survives_a_power_cut),
    Parallel(on_servers::servers_are_load_balancers),
    Parallel(labs::faults_take_effect_and_heal),
];

/// Cuts the power of the etcd leader's node while clients read, write and watch. New leaders are elected, the load
/// balancer drops the dead API server, and no acknowledged write is lost. Only the controller on that server suffers.
async fn failover_of_the_etcd_leader(cluster: &Cluster) -> Seen {
    let scenario = verify::Scenario::power_cut(Target::EtcdLeader);
    let verdict = cluster.passes(scenario).await?;
    let controllers = client_go::only_the_lost_server_s_controller_suffers(&verdict)?;
    Ok(format!("{}; {controllers}", verify::headline(&verdict)))
}

/// `up` changes nothing on a healthy cluster.
async fn up_again_changes_nothing(cluster: &Cluster) -> Seen {
    cluster.is_as_planned().await?;
    Ok("unchanged".to_owned())
}

/// The everyday commands work on a running cluster.
async fn the_commands_see_the_cluster(cluster: &Cluster) -> Seen {
    let nodes = cluster.regent(&["kubectl", "get", "nodes", "--no-headers"], 0)?;
    let ready = nodes
        .lines()
        .filter(|line| line.contains(" Ready "))
        .count();
    expect(ready == 5, format!("5 nodes are Ready, not {ready}"))?;

    // `status` gives etcd 0.7 s, then 2 s.
    patiently(|| {
        let status = cluster.regent(&["status", "--json"], 0)?;
        let status: serde_json::Value = serde_json::from_str(&status)?;
        let leaders = status["nodes"].as_array().map_or(0, |nodes| {
            nodes.iter().filter(|node| node["etcd"] == "leader").count()
        });
        expect(
            leaders == 1,
            format!("there is one etcd leader, not {leaders}"),
        )
    })?;

    let name = cluster.regent(&["ssh", "master1", "hostname"], 0)?;
    expect(
        name == "m1\n",
        format!("master1 calls itself m1, not {name:?}"),
    )?;
    // `ssh` and `exec` pass the command's exit code through.
    cluster.regent(&["ssh", "w1", "exit 7"], 7)?;
    cluster.regent(&["exec", "--", "sh", "-c", "exit 9"], 9)?;

    let kubeconfig = cluster.regent(&["exec", "--", "sh", "-c", "cat \"$KUBECONFIG\""], 0)?;
    let printed = cluster.regent(&["kubeconfig"], 0)?;
    expect(
        kubeconfig == printed,
        "exec and kubeconfig mean the same file",
    )?;
    let signed = cluster.regent(&["kubeconfig", "--user", "ada", "--ttl", "8h"], 0)?;
    is_adas_for_a_day(cluster, &signed).await?;

    // `probe` and `doctor --cluster` need no lab, and treat this cluster like any other.
    let regent = env!("CARGO_BIN_EXE_regent");
    let probed = ["exec", "--", regent, "probe", "--for", "3s", "--json"];
    let probed = cluster.regent(&probed, 0)?;
    let probed: serde_json::Value =
        serde_json::from_str(probed.lines().last().unwrap_or_default())?;
    let acknowledged = probed["ledger"]["acknowledged"].as_u64().unwrap_or(0);
    expect(
        acknowledged > 30 && probed["watch"]["delivered"].as_u64() >= Some(acknowledged),
        format!("clients write and watch for 3 s: {probed}"),
    )?;

    let examined = cluster.regent(&["exec", "--", regent, "doctor", "--cluster"], 0)?;
    expect(!examined.contains("doubtful"), examined)?;

    let begun = Instant::now();
    let machines = examined_as_machines(cluster, regent, &[])?;
    let took = begun.elapsed();
    let taken = machines.matches("/etc/kubernetes/kubelet.conf exists");
    expect(
        taken.count() == 5 && !machines.contains("says nothing"),
        machines,
    )?;
    what_is_harmless_is_mended(cluster, regent).await?;

    let journal = cluster.regent(&["logs", "m1", "--unit", "kubelet", "--lines", "5"], 0)?;
    expect(journal.contains("kubelet"), "kubelet's journal is there")?;
    cluster.regent(&["logs", "m7"], 2)?;
    // The runner holds the lab's lock, so another `up` is refused.
    cluster.regent(&["up"], 4)?;
    Ok(format!(
        "kubectl, status, ssh, exec, kubeconfig, probe, doctor, logs; six machines examined in {took:.1?}"
    ))
}

/// Checks that an issued kubeconfig authenticates as the user `ada` and expires after eight hours.
async fn is_adas_for_a_day(cluster: &Cluster, kubeconfig: &str) -> Result<(), Box<dyn Error>> {
    const ASK: &str = "
        umask 077
        cd $(mktemp -d)
        cat >ada.conf <<'END'
KUBECONFIG
END
        sed -n 's/^ *client-certificate-data: //p' ada.conf | base64 -d >ada.crt
        ends_within() { ! openssl x509 -noout -checkend $1 -in ada.crt >/dev/null; }
        if ends_within 28000; then echo 'too soon: '; fi
        if ! ends_within 28801; then echo 'too late: '; fi
        kubectl --kubeconfig ada.conf auth whoami --output 'jsonpath={.status.userInfo.username}'
        rm -r $PWD";
    let ask = ASK.replace("KUBECONFIG", kubeconfig.trim_end());
    let said = cluster.node("m1")?.script(ask).run().await?;
    expect(said == "ada", format!("ada's for eight hours: {said}"))
}

/// `doctor --fix` enables IP forwarding, and `doctor` alone only reports it. The test uses a load balancer, which does
/// not need forwarding.
async fn what_is_harmless_is_mended(cluster: &Cluster, regent: &str) -> Result<(), Box<dyn Error>> {
    const FINDING: &str = "IP forwarding is disabled";
    let lb1 = cluster.node("lb1")?;
    let before = lb1.script("sysctl -n net.ipv4.ip_forward; sysctl -qw net.ipv4.ip_forward=0");
    let before = before.run().await?;
    let found = examined_as_machines(cluster, regent, &[])?;
    let left = examined_as_machines(cluster, regent, &["--fix"])?;
    let back =
        format!("rm /etc/sysctl.d/90-ip-forward.conf; sysctl -w net.ipv4.ip_forward={before}");
    lb1.script(back).run().await?;
    let is_mended = found.contains(FINDING) && !left.contains(FINDING);
    expect(is_mended, format!("{found}\nand then\n{left}"))
}

/// Runs `regent doctor --ssh` on all nodes, as if they were servers that are already in use, and returns its output.
fn examined_as_machines(
    cluster: &Cluster,
    regent: &str,
    more: &[&str],
) -> Result<String, Box<dyn Error>> {
    let directory = tempfile::tempdir()?;
    let [key, config] = ["key", "config"].map(|name| directory.path().join(name));
    std::fs::write(&key, &cluster.site.lab.secrets().client.private)?;
    std::fs::set_permissions(&key, Permissions::from_mode(0o600))?;
    let options = format!(
        "IdentityFile {}\nUser root\nStrictHostKeyChecking no\nUserKnownHostsFile /dev/null\n",
        key.display()
    );
    std::fs::write(&config, options)?;
    let config = config.to_str().ok_or("a path")?;
    let nodes = cluster.site.plan.nodes.iter();
    let hosts: Vec<_> = nodes.map(|node| node.address.to_string()).collect();
    let doctor = [
        "exec",
        "--",
        regent,
        "doctor",
        "--ssh-config",
        config,
        "--ssh",
    ];
    let hosts = hosts.iter().map(String::as_str);
    cluster.regent(
        &doctor
            .into_iter()
            .chain(hosts)
            .chain(more.iter().copied())
            .collect::<Vec<_>>(),
        1,
    )
}

/// Deletes an acknowledged write and scales CoreDNS to zero during a run. The verdict must be `fail` and name both.
///
/// The run's own fault is 1 % packet loss on a worker, which passes on its own and can be proven with few packets. The
/// sabotage waits for the fault, however long a busy machine takes, because failing clients would delay the fault.
pub async fn sabotaged_cluster_fails_verification(cluster: &Cluster) -> Seen {
    const NAMESPACES: &str =
        "kubectl --kubeconfig /etc/kubernetes/admin.conf get namespaces --output name";
    // Namespaces may remain from earlier runs, and from a load that was restarted because it overloaded the cluster.
    const SABOTAGE: &str = "
        export KUBECONFIG=/etc/kubernetes/admin.conf
        turns=40
        until load=$(kubectl get namespaces --output name | grep -Fvx 'BEFORE' | tail -n 1) &&
            load=${load#namespace/} && kubectl --namespace \"$load\" get configmap w-000100; do
            turns=$((turns - 1))
            [ $turns -gt 0 ] || { echo 'the load did not come so far' >&2; exit 1; }
            sleep 0.5
        done
        kubectl --namespace \"$load\" delete configmap w-000100
        kubectl --namespace kube-system scale deployment coredns --replicas=0
        sleep 12
        kubectl --namespace kube-system scale deployment coredns --replicas=5";
    let loss = Impairment::PacketLoss(1);
    let fault = Fault::Node {
        fault: fault::Fault::Within(loss),
        target: Target::Node("w1".parse()?),
    };
    let m1 = cluster.node("m1")?;
    let scenario = verify::Scenario::new(fault);
    let before = m1.script(NAMESPACES).run().await?;
    let sabotage = SABOTAGE.replace("BEFORE", before.trim());
    let sabotage = async {
        let patience = Duration::from_secs(240);
        cluster
            .until_impaired(&"w1".parse()?, loss, patience)
            .await?;
        Ok::<_, Box<dyn std::error::Error>>(m1.script(sabotage).deadline(patience).run().await?)
    };
    let (verdict, sabotaged) = futures::join!(cluster.verdict(&scenario), sabotage);
    sabotaged?;
    let verdict = verdict?;
    expect(
        verdict.verdict == verify::Ruling::Fail,
        format!("a failure, not {}", verify::headline(&verdict)),
    )?;
    for reason in ["acknowledged writes lost: 1 (w-000100)", "cluster DNS"] {
        expect(
            verdict.reasons.iter().any(|said| said.contains(reason)),
            format!("`{reason}` among {:?}", verdict.reasons),
        )?;
    }
    let etcd = std::fs::read_to_string(format!("evidence/{}/bundle/m1/etcd.txt", verdict.run))?;
    for told in ["\"msg\":", "\netcd_server_has_leader "] {
        expect(etcd.contains(told), format!("{told:?} in the bundle"))?;
    }
    Ok(verdict.reasons.join("; "))
}

/// How long a shared machine may take for something that an idle one does at once.
const PATIENCE: Duration = Duration::from_secs(60);

/// Retries `attempt` until it succeeds or the timeout `PATIENCE` expires.
pub fn patiently<T>(
    mut attempt: impl FnMut() -> Result<T, Box<dyn Error>>,
) -> Result<T, Box<dyn Error>> {
    let begun = Instant::now();
    loop {
        match attempt() {
            Err(_) if begun.elapsed() < PATIENCE => std::thread::sleep(Duration::from_millis(100)),
            ended => return ended,
        }
    }
}

/// Returns an error that describes the expectation, unless `holds` is true.
pub fn expect(holds: bool, what: impl Into<String>) -> Result<(), Box<dyn std::error::Error>> {
    if holds {
        Ok(())
    } else {
        Err(format!("expected: {}", what.into()).into())
    }
}
