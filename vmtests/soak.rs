//! The long suite, `just soak`: repetitions, slow variants, and scenarios that judge timing and so need an idle machine.
//! A scenario that CI runs too does more work here (see `in_full`).
//!
//! CI covers these only with tests that need no lab:
//!
//! - Upgrades of Kubernetes: building a second version takes over half as long as the whole first run.
//! - A lab on another host: its nodes are virtual machines, which boot slowly under emulation.
//! - Rotation of the Secrets key: API servers reload it once a minute, so it takes four minutes.

use std::time::{Duration, Instant};

use regent::infra::fault::{self, Impairment};
use regent::verify::{self, Fault, Target};

use crate::backup_scenarios;
use crate::balancer_scenarios;
use crate::baseline_scenarios;
use crate::certificate_scenarios;
use crate::cluster::{Cluster, Seen};
use crate::command_scenarios;
use crate::etcd_scenarios;
use crate::external_scenarios;
use crate::failpoints;
use crate::key_scenarios;
use crate::lab_scenarios;
use crate::leader_lost;
use crate::life_scenarios;
use crate::login_scenarios;
use crate::machine_scenarios;
use crate::matrix_scenarios;
use crate::migration_scenarios;
use crate::operations;
use crate::own_cluster;
use crate::peer_scenarios;
use crate::platform_scenarios;
use crate::quorum_scenarios;
use crate::recovery_scenarios;
use crate::released_scenarios;
use crate::remote_scenarios;
use crate::runner::{Scenario, suite};
use crate::safety_scenarios;
use crate::scenarios::{self, expect};
use crate::server_scenarios;
use crate::settings_scenarios;
use crate::snapshot_scenarios;
use crate::space_scenarios;
use crate::spinners::Spinners;
use crate::version_scenarios;

/// Every long scenario.
pub const ALL: &[Scenario] = suite![
    Alone(failpoints::each_failpoint_from_nothing),
    Alone(operations::operations_killed_at_every_point),
    Alone(leader_lost::the_leader_is_lost_amid_operations),
    Alone(matrix_scenarios::the_whole_matrix),
    Alone(matrix_scenarios::the_short_matrix),
    Alone(matrix_scenarios::the_matrix_of_twins),
    Alone(baseline_scenarios::a_worse_cluster_is_told_from_another_run),
    Alone(baseline_scenarios::a_gate_waits_for_its_machine),
    Alone(baseline_scenarios::forty_gates_pass_what_is_unchanged),
    Alone(operations::an_upgrade_in_place_is_killed_with_the_leader),
    Alone(operations::a_rotation_is_killed_with_the_leader),
    Alone(operations::an_upgrade_by_new_nodes_is_killed_with_the_leader),
    Commands(life_scenarios::a_learner_never_starts),
    Commands(safety_scenarios::drain_waits_for_a_slow_pod),
    Alone(safety_scenarios::preflight_time_by_cluster_size),
    Shared(no_false_alarm_under_full_load),
    Shared(ten_leaders_lost_in_a_row),
    Shared(failover_of_an_etcd_follower),
    Shared(soft_kill_of_the_etcd_leader),
    Shared(a_killed_node_comes_back),
    Shared(a_worker_loses_packets),
    Alone(balancer_scenarios::load_balancers_are_lost),
    Alone(balancer_scenarios::control_plane_nodes_balance),
    Alone(version_scenarios::every_version_of_kubernetes),
    Alone(version_scenarios::nodes_stay_as_kubernetes_changes),
    Alone(version_scenarios::another_debian_comes_node_by_node),
    Alone(version_scenarios::a_version_that_does_not_start),
    Alone(quorum_scenarios::a_lost_quorum_is_restored),
    Alone(external_scenarios::etcd_has_nodes_of_its_own),
    Alone(external_scenarios::the_user_says_which_of_two_clusters),
    Alone(own_cluster::the_other_choices_make_a_cluster),
    Machines(remote_scenarios::a_lab_on_another_host),
    Machines(etcd_scenarios::etcd_keeps_its_word),
    Machines(machine_scenarios::a_control_plane_loses_power),
    Shared(a_worker_is_lost),
    Shared(the_load_balancer_restarts),
    Commands(life_scenarios::nodes_come_and_go),
    Alone(life_scenarios::the_control_plane_grows_and_shrinks),
    Commands(settings_scenarios::a_flag_reaches_a_running_cluster),
    Alone(key_scenarios::certificates_change_under_load),
    Commands(quorum_scenarios::the_whole_control_plane_loses_power),
    Alone(migration_scenarios::one_becomes_three),
    Alone(peer_scenarios::new_nodes_work_like_their_peers),
    Alone(server_scenarios::a_server_is_gone_for_good),
    Alone(server_scenarios::a_server_outlives_its_tester),
    Alone(server_scenarios::servers_behind_a_jump_host),
    Alone(server_scenarios::somebody_s_cluster_becomes_highly_available),
    Alone(server_scenarios::somebody_s_cluster_behind_a_jump_host),
    Alone(server_scenarios::somebody_s_first_node_is_replaced),
    Alone(server_scenarios::somebody_s_cluster_outlives_its_first_node),
    Alone(server_scenarios::somebody_s_cluster_is_rehearsed_on),
    Alone(server_scenarios::somebody_s_data_is_rehearsed_on),
    Alone(server_scenarios::somebody_s_loss_of_a_node_is_rehearsed),
    Alone(server_scenarios::a_replacement_on_servers_is_rehearsed),
    Alone(server_scenarios::somebody_s_secrets_are_read_everywhere),
    Alone(server_scenarios::somebody_s_cluster_comes_back_elsewhere),
    Alone(server_scenarios::somebody_s_cluster_is_only_described),
    Alone(server_scenarios::somebody_s_upgrade_is_rehearsed),
    Alone(server_scenarios::somebody_s_nodes_are_upgraded),
    Alone(server_scenarios::somebody_s_node_is_upgraded_beside_others),
    Alone(server_scenarios::somebody_s_load_balancer_stays),
    Alone(server_scenarios::somebody_s_load_balancer_is_examined),
    Alone(server_scenarios::a_bad_state_is_named_and_mended),
    Alone(server_scenarios::somebody_s_certificates_have_all_ended),
    Alone(server_scenarios::somebody_s_member_has_no_node),
    Alone(server_scenarios::somebody_s_cluster_has_aged),
    Alone(server_scenarios::somebody_s_worker_goes_to_another_cluster),
    Alone(server_scenarios::somebody_s_quorum_is_lost),
    Alone(server_scenarios::somebody_s_last_member_is_silent),
    Alone(server_scenarios::somebody_s_two_nodes_get_a_third),
    Alone(server_scenarios::somebody_s_coredns_are_on_one_node),
    Alone(server_scenarios::somebody_s_coredns_are_pinned),
    Alone(server_scenarios::somebody_s_coredns_are_autoscaled),
    Alone(server_scenarios::somebody_s_keys_to_join_by_are_gone),
    Alone(server_scenarios::somebody_s_node_has_no_admin_conf),
    Alone(server_scenarios::servers_are_load_balancers),
    Alone(server_scenarios::somebody_s_endpoint_is_no_single_node),
    Alone(server_scenarios::somebody_s_etcd_is_external),
    Alone(server_scenarios::somebody_s_inventory_leads_to_his_nodes),
    Alone(login_scenarios::adopted_with_fish_noise_and_another_kubeconfig),
    Alone(server_scenarios::six_servers_are_looked_at),
    Alone(server_scenarios::unlike_servers_become_a_cluster),
    Alone(server_scenarios::servers_become_a_cluster),
    Alone(server_scenarios::five_servers_become_a_cluster),
    Alone(server_scenarios::servers_have_an_older_debian),
    Alone(server_scenarios::servers_have_ubuntu_s_programs),
    Alone(server_scenarios::servers_go_on_to_the_next_kubernetes),
    Alone(backup_scenarios::a_backup_brings_everything_back),
    Alone(released_scenarios::a_released_lab_keeps_working),
    Alone(lab_scenarios::killed_at_any_moment),
    Shared(scenarios::a_cluster_that_breaks_its_word_fails),
    Shared(platform_scenarios::services_survive_a_restart_of_kube_proxy),
    Shared(platform_scenarios::a_dead_backend_does_not_outlast_its_endpoint),
    Shared(platform_scenarios::case_propagation),
    Shared(platform_scenarios::case_reboot),
    Shared(recovery_scenarios::case_mark),
    Shared(recovery_scenarios::deleted_dns_comes_back),
    Shared(recovery_scenarios::ended_certificates_are_renewed),
    Shared(key_scenarios::authorities_are_replaced),
    Shared(recovery_scenarios::case_lost_disk),
    Shared(recovery_scenarios::case_stale),
    Alone(lab_scenarios::labs_do_not_see_each_other),
    Alone(lab_scenarios::dead_daemons_are_started_again),
    Alone(lab_scenarios::case_foreign),
    Alone(certificate_scenarios::rewritten_certificates_keep_the_cross_certificate),
    Commands(command_scenarios::case_added_node),
    Commands(settings_scenarios::labels_and_names_reach_a_running_cluster),
    Commands(command_scenarios::two_operators_at_once),
    Commands(command_scenarios::a_killed_verification_leaves_a_known_fault),
    Commands(command_scenarios::case_exit_hang),
    Commands(command_scenarios::case_proxy),
    Commands(command_scenarios::case_umask),
    Commands(command_scenarios::kubectl_needs_a_kubeconfig),
    Commands(command_scenarios::case_crd),
    Alone(version_scenarios::one_node_stays_as_kubernetes_changes),
    Machines(machine_scenarios::machines_boot_and_lose_power),
    Machines(machine_scenarios::a_machine_suffers_as_a_server),
    Commands(command_scenarios::a_change_is_rehearsed),
    Commands(command_scenarios::case_sighup),
    Commands(matrix_scenarios::a_matrix_is_gone_on_with),
    Commands(matrix_scenarios::a_matrix_goes_on_from_a_snapshot),
    Commands(space_scenarios::etcd_is_out_of_space),
    Commands(snapshot_scenarios::a_snapshot_brings_the_lab_back),
    Shared(recovery_scenarios::case_readd),
];

/// How often the leader is lost.
const LOSSES: usize = 10;

/// How long the processors are kept busy.
const BUSY: Duration = Duration::from_secs(600);

/// A worker loses power: its pods must become Ready on the other one.
async fn a_worker_is_lost(cluster: &Cluster) -> Seen {
    let lost = verify::Scenario::power_cut(Target::AnyWorker);
    let verdict = cluster.passes(lost).await?;
    let recovery = &verdict.recovery;
    // None is Ready elsewhere before Kubernetes gives up those on the lost worker.
    expect(
        recovery.not_ready_ms.is_some() && recovery.not_ready_ms < recovery.pods_elsewhere_ms,
        format!("the pods move once the worker is given up: {recovery:?}"),
    )?;
    Ok(verify::headline(&verdict))
}

/// haproxy restarts: every connection ends, and clients come back.
async fn the_load_balancer_restarts(cluster: &Cluster) -> Seen {
    cluster
        .survives(verify::Scenario::restart_load_balancer())
        .await
}

/// A control-plane node without the leader loses power: no election, but its API server is gone.
async fn failover_of_an_etcd_follower(cluster: &Cluster) -> Seen {
    cluster
        .survives(verify::Scenario::power_cut(Target::EtcdFollower))
        .await
}

/// A killed control-plane node is started from its disk: Ready within 30 s, its API server balanced again, its
/// member in the quorum.
async fn a_killed_node_comes_back(cluster: &Cluster) -> Seen {
    let m2 = "m2".parse()?;
    cluster.kill(&m2).await?;
    // The node lease is renewed every 10 s; with fast tuning 20 s of silence make it not Ready.
    cluster
        .until_ready(&m2, false, Duration::from_secs(60))
        .await?;
    cluster.start(&m2).await?;
    let took = cluster
        .until_ready(&m2, true, Duration::from_secs(30))
        .await?;
    cluster.healthy(Duration::from_secs(60)).await?;
    // A pod whose control groups are taken away while kubelet makes them comes 10 s later, if it is unlucky.
    let taken = "journalctl -b -u kubelet -o cat | grep 'devices/kubepods.*no such file' || true";
    let taken = cluster.node("m2")?.script(taken).run().await?;
    expect(taken.is_empty(), format!("control groups stay: {taken}"))?;
    Ok(format!("Ready {:.1} s after its start", took.as_secs_f64()))
}

/// The same node as in the main scenario, but its peers see their connections closed.
async fn soft_kill_of_the_etcd_leader(cluster: &Cluster) -> Seen {
    cluster
        .survives(verify::Scenario::kill(Target::EtcdLeader))
        .await
}

/// A worker loses a fifth of what it receives, which its own counters prove; nobody else notices much.
async fn a_worker_loses_packets(cluster: &Cluster) -> Seen {
    let loss = Fault::Node {
        fault: fault::Fault::Within(Impairment::PacketLoss(20)),
        target: Target::Node("w1".parse()?),
    };
    cluster.survives(verify::Scenario::new(loss)).await
}

/// What holds once must hold each time: the leader's power is cut again and again, and every cut is within budget.
async fn ten_leaders_lost_in_a_row(cluster: &Cluster) -> Seen {
    for loss in 1..=LOSSES {
        let seen = cluster
            .survives(verify::Scenario::power_cut(Target::EtcdLeader))
            .await
            .map_err(|error| format!("loss {loss} of {LOSSES}: {error}"))?;
        println!("        {loss} of {LOSSES}: {seen}");
    }
    Ok(format!("{LOSSES} of {LOSSES}"))
}

/// A machine with more to do than it can is slow, not dead: the load balancer must not take a server out.
async fn no_false_alarm_under_full_load(cluster: &Cluster) -> Seen {
    let began = Instant::now();
    let spinners = Spinners::start();
    // The load is the subject, so there is nothing to wait for but its time.
    tokio::time::sleep(BUSY).await;
    drop(spinners);
    let log = cluster.balancer_log(began.elapsed()).await?;
    let alarms: Vec<_> = log.lines().filter(|line| line.contains(" DOWN")).collect();
    let failures = log.matches("failed, reason").count();
    match alarms.first() {
        None => Ok(format!(
            "no server was taken out in {} s; {failures} single checks failed",
            BUSY.as_secs()
        )),
        Some(first) => Err(format!("{} false alarms, the first: {first}", alarms.len()).into()),
    }
}
