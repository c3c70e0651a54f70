//! The long suite, `just soak`: repetitions, slow variants, and scenarios that judge timing and so need an idle machine.
//! A scenario that CI runs too does more work here (see `in_full`).
//!
//! CI covers these only with tests that need no lab:
//!
//! - Upgrades of Kubernetes: building a second version takes over half as long as the whole first run.
//! - A lab on another host: its nodes are virtual machines, which boot slowly under emulation.
//! - Rotation of the Secrets key: API servers reload it once a minute, so it takes four minutes.

use std::time::Duration;

use regent::infra::fault::{self, Impairment};
use regent::verify::{self, Fault, Target};

use crate::harness::cluster::{Cluster, Seen};
use crate::harness::own_cluster;
use crate::harness::runner::{Scenario, suite};
use crate::scenarios::access;
use crate::scenarios::addons;
use crate::scenarios::any_version;
use crate::scenarios::application;
use crate::scenarios::backup;
use crate::scenarios::baseline;
use crate::scenarios::certificate;
use crate::scenarios::checks;
use crate::scenarios::commands;
use crate::scenarios::egress;
use crate::scenarios::etcd;
use crate::scenarios::etcd_space;
use crate::scenarios::external_etcd;
use crate::scenarios::failpoints;
use crate::scenarios::first_verdict;
use crate::scenarios::image_cache;
use crate::scenarios::import;
use crate::scenarios::keys;
use crate::scenarios::labs;
use crate::scenarios::leader_lost;
use crate::scenarios::lifecycle;
use crate::scenarios::load;
use crate::scenarios::load_balancers;
use crate::scenarios::login;
use crate::scenarios::matrix;
use crate::scenarios::migration;
use crate::scenarios::mounts;
use crate::scenarios::on_servers;
use crate::scenarios::operations;
use crate::scenarios::peer;
use crate::scenarios::platform;
use crate::scenarios::quorum;
use crate::scenarios::recovery;
use crate::scenarios::released;
use crate::scenarios::remote_host;
use crate::scenarios::safety;
use crate::scenarios::settings;
use crate::scenarios::simulated_host;
use crate::scenarios::slowed_machines;
use crate::scenarios::snapshot;
use crate::scenarios::stop_and_start;
use crate::scenarios::tuning;
use crate::scenarios::versions;
use crate::scenarios::virtual_machines;
use crate::scenarios::workload_impact;
use crate::scenarios::{self, expect};

/// Every long scenario.
pub const ALL: &[Scenario] = suite![
    Alone(failpoints::each_failpoint_from_nothing),
    Alone(operations::operations_killed_at_every_point),
    Alone(leader_lost::leader_lost_during_operations),
    Alone(access::the_host_reaches_a_lab),
    Alone(matrix::the_whole_matrix),
    Alone(matrix::the_short_matrix),
    Alone(matrix::the_matrix_of_twins),
    Alone(baseline::gate_detects_regression),
    Alone(baseline::gate_waits_for_busy_host),
    Alone(baseline::forty_gates_pass_what_is_unchanged),
    Alone(operations::an_upgrade_in_place_is_killed_with_the_leader),
    Alone(operations::a_rotation_is_killed_with_the_leader),
    Alone(operations::an_upgrade_by_new_nodes_is_killed_with_the_leader),
    Commands(lifecycle::a_learner_never_starts),
    Commands(safety::drain_waits_for_a_slow_pod),
    Alone(safety::preflight_time_by_cluster_size),
    Alone(workload_impact::a_lost_worker_shows_in_workloads),
    Alone(workload_impact::workload_watches_by_cluster_size),
    Alone(application::redis_fails_alone_and_passes_replicated),
    Alone(addons::addons_serve_an_application),
    Alone(addons::addons_run_on_flannel),
    Alone(tuning::benchmark::fastest_is_timed_beside_fast),
    Alone(tuning::no_false_failover_with_the_fastest_tuning),
    Alone(tuning::only_a_silent_api_server_is_evicted),
    Shared(tuning::no_false_alarm_under_full_load),
    Shared(ten_leaders_lost_in_a_row),
    Shared(failover_of_an_etcd_follower),
    Shared(soft_kill_of_the_etcd_leader),
    Shared(a_killed_node_comes_back),
    Shared(a_worker_loses_packets),
    Alone(image_cache::images_are_pulled_once_and_pinned),
    Alone(image_cache::image_cache_failures_and_switching),
    Alone(load::images_are_loaded_from_every_source),
    Alone(load_balancers::load_balancers_are_lost),
    Alone(load_balancers::control_plane_nodes_balance),
    Alone(import::a_kind_configuration_becomes_a_lab),
    Alone(first_verdict::first_verdict_from_a_bundle),
    Alone(first_verdict::first_verdict_from_a_cache),
    Alone(versions::every_version_of_kubernetes),
    Alone(any_version::mirrored_1_31_survives_a_failover),
    Alone(any_version::mirrored_1_33_survives_a_failover),
    Alone(any_version::mirrored_1_34_survives_a_failover),
    Alone(any_version::mirrored_1_33_upgrades_to_1_34),
    Alone(versions::in_place_upgrade),
    Alone(versions::rolling_debian_renewal),
    Alone(versions::a_version_that_does_not_start),
    Alone(quorum::a_lost_quorum_is_restored),
    Alone(external_etcd::etcd_has_nodes_of_its_own),
    Alone(external_etcd::the_user_says_which_of_two_clusters),
    Alone(own_cluster::the_other_choices_make_a_cluster),
    Machines(remote_host::a_lab_on_another_host),
    Machines(etcd::etcd_durability),
    Machines(virtual_machines::a_control_plane_loses_power),
    Machines(slowed_machines::three_control_plane_vms_lose_their_leader),
    Shared(a_worker_is_lost),
    Shared(the_load_balancer_restarts),
    Commands(lifecycle::nodes_come_and_go),
    Alone(lifecycle::the_control_plane_grows_and_shrinks),
    Commands(settings::a_flag_reaches_a_running_cluster),
    Alone(keys::certificates_change_under_load),
    Commands(quorum::the_whole_control_plane_loses_power),
    Alone(migration::one_becomes_three),
    Alone(checks::checks_judge_an_application),
    Alone(stop_and_start::a_lab_stops_and_starts),
    Alone(peer::new_nodes_work_like_their_peers),
    Alone(on_servers::server_permanently_lost),
    Alone(on_servers::container_nodes_become_host_nodes),
    Alone(on_servers::server_recovers_from_killed_verifier),
    Alone(on_servers::servers_behind_a_jump_host),
    Alone(on_servers::adopted_cluster_becomes_highly_available),
    Alone(on_servers::an_existing_cluster_is_migrated_and_upgraded),
    Alone(on_servers::adopted_cluster_gets_container_nodes),
    Alone(on_servers::adopted_cluster_behind_a_jump_host),
    Alone(on_servers::adopted_first_node_is_replaced),
    Alone(on_servers::adopted_cluster_outlives_its_first_node),
    Alone(on_servers::adopted_cluster_is_rehearsed_on),
    Alone(on_servers::adopted_data_is_rehearsed_on),
    Alone(on_servers::adopted_loss_of_a_node_is_rehearsed),
    Alone(on_servers::a_replacement_on_servers_is_rehearsed),
    Alone(on_servers::adopted_secrets_are_read_everywhere),
    Alone(on_servers::adopted_cluster_is_restored_elsewhere),
    Alone(on_servers::adopted_layout_is_unusual),
    Alone(on_servers::new_nodes_copy_their_peers),
    Alone(on_servers::adopted_cluster_is_only_described),
    Alone(on_servers::any_cluster_is_adopted_and_backed_up),
    Alone(on_servers::adopted_upgrade_is_rehearsed),
    Alone(on_servers::adopted_nodes_are_upgraded),
    Alone(on_servers::adopted_node_is_upgraded_next_to_new_ones),
    Alone(on_servers::adopted_load_balancer_stays),
    Alone(on_servers::adopted_load_balancer_is_examined),
    Alone(on_servers::doctor_names_and_repairs_bad_state),
    Alone(on_servers::adopted_certificates_have_expired),
    Alone(on_servers::adopted_member_has_no_node),
    Alone(on_servers::adopted_cluster_has_aged),
    Alone(on_servers::adopted_worker_goes_to_another_cluster),
    Alone(on_servers::adopted_quorum_is_lost),
    Alone(on_servers::adopted_last_member_is_silent),
    Alone(on_servers::adopted_two_nodes_get_a_third),
    Alone(on_servers::adopted_coredns_are_on_one_node),
    Alone(on_servers::adopted_coredns_are_pinned),
    Alone(on_servers::adopted_coredns_are_autoscaled),
    Alone(on_servers::adopted_join_credentials_are_gone),
    Alone(on_servers::adopted_node_has_no_admin_conf),
    Alone(on_servers::servers_are_load_balancers),
    Alone(on_servers::adopted_endpoint_is_no_single_node),
    Alone(on_servers::adopted_etcd_is_external),
    Alone(on_servers::adopted_from_inventory),
    Alone(login::adopted_with_fish_noise_and_another_kubeconfig),
    Alone(on_servers::six_servers_are_checked),
    Alone(on_servers::mixed_servers_become_a_cluster),
    Alone(on_servers::servers_become_a_cluster),
    Alone(on_servers::host_nodes_become_a_cluster),
    Alone(on_servers::killed_at_every_step_of_an_installation),
    Alone(on_servers::five_servers_become_a_cluster),
    Alone(on_servers::five_host_nodes_are_timed_beside_containers),
    Machines(on_servers::a_host_node_on_a_stock_debian_vm),
    Alone(on_servers::an_ordinary_user_manages_a_server),
    Alone(on_servers::servers_have_an_older_debian),
    Alone(on_servers::servers_with_ubuntu_binaries),
    Alone(on_servers::host_nodes_run_on_other_systems),
    Alone(on_servers::servers_are_upgraded),
    Alone(on_servers::host_nodes_live_without_regent),
    Alone(backup::backup_restores_everything),
    Alone(released::a_released_lab_keeps_working),
    Alone(labs::killed_at_any_moment),
    Shared(scenarios::sabotaged_cluster_fails_verification),
    Shared(platform::services_survive_a_restart_of_kube_proxy),
    Shared(platform::a_dead_backend_does_not_outlast_its_endpoint),
    Shared(platform::case_propagation),
    Shared(platform::case_reboot),
    Shared(recovery::case_mark),
    Shared(recovery::deleted_dns_comes_back),
    Shared(recovery::expired_certificates_are_renewed),
    Shared(keys::authorities_are_replaced),
    Shared(recovery::case_lost_disk),
    Shared(recovery::case_stale),
    Alone(labs::labs_do_not_see_each_other),
    Alone(simulated_host::simulated_hosts_reach_only_their_outside),
    Alone(egress::egress_is_switched_on_a_running_lab),
    Alone(mounts::mounts_outlive_their_nodes),
    Alone(labs::dead_daemons_are_started_again),
    Alone(labs::case_foreign),
    Alone(certificate::rewritten_certificates_keep_the_cross_certificate),
    Commands(commands::case_added_node),
    Commands(settings::labels_and_names_reach_a_running_cluster),
    Commands(commands::two_operators_at_once),
    Commands(commands::a_killed_verification_leaves_a_known_fault),
    Commands(commands::case_exit_hang),
    Commands(commands::case_proxy),
    Commands(commands::case_umask),
    Commands(commands::kubectl_needs_a_kubeconfig),
    Commands(commands::case_crd),
    Alone(versions::in_place_upgrade_of_single_node),
    Machines(virtual_machines::machines_boot_and_lose_power),
    Machines(virtual_machines::vm_with_server_faults),
    Commands(commands::a_change_is_rehearsed),
    Commands(commands::case_sighup),
    Commands(matrix::matrix_resume),
    Commands(matrix::matrix_resume_from_snapshot),
    Commands(etcd_space::etcd_is_out_of_space),
    Commands(snapshot::snapshot_restore),
    Shared(recovery::case_readd),
];

/// How often the leader is lost.
const LOSSES: usize = 10;

/// A worker loses power: its pods must become Ready on the other one.
async fn a_worker_is_lost(cluster: &Cluster) -> Seen {
    let lost = verify::Scenario::power_cut(Target::AnyWorker);
    let verdict = cluster.passes(lost).await?;
    let recovery = &verdict.recovery;
    // No pod is Ready elsewhere until Kubernetes has given up on the lost worker.
    expect(
        recovery.not_ready_ms.is_some() && recovery.not_ready_ms < recovery.pods_elsewhere_ms,
        format!("the pods move once the worker is given up: {recovery:?}"),
    )?;
    Ok(verify::headline(&verdict))
}

/// Restarting haproxy closes every connection, and the clients reconnect.
async fn the_load_balancer_restarts(cluster: &Cluster) -> Seen {
    cluster
        .survives(verify::Scenario::restart_load_balancer())
        .await
}

/// An etcd follower's node loses power. There is no etcd election, but one API server is lost.
async fn failover_of_an_etcd_follower(cluster: &Cluster) -> Seen {
    cluster
        .survives(verify::Scenario::power_cut(Target::EtcdFollower))
        .await
}

/// A killed control-plane node restarts from its disk. It is Ready within 30 s, and rejoins the load balancer and
/// etcd's quorum.
async fn a_killed_node_comes_back(cluster: &Cluster) -> Seen {
    let m2 = "m2".parse()?;
    cluster.kill(&m2).await?;
    // The node lease is renewed every 10 s. With fast tuning, the node becomes NotReady after 20 s without a renewal.
    cluster
        .until_ready(&m2, false, Duration::from_secs(60))
        .await?;
    cluster.start(&m2).await?;
    let took = cluster
        .until_ready(&m2, true, Duration::from_secs(30))
        .await?;
    cluster.healthy(Duration::from_secs(60)).await?;
    // A pod can start 10 s late if its cgroups are removed while kubelet creates them.
    let taken = "journalctl -b -u kubelet -o cat | grep 'devices/kubepods.*no such file' || true";
    let taken = cluster.node("m2")?.script(taken).run().await?;
    expect(taken.is_empty(), format!("control groups stay: {taken}"))?;
    Ok(format!("Ready {:.1} s after its start", took.as_secs_f64()))
}

/// Kills the etcd leader's node. Unlike in a power cut, its peers see their connections close.
async fn soft_kill_of_the_etcd_leader(cluster: &Cluster) -> Seen {
    cluster
        .survives(verify::Scenario::kill(Target::EtcdLeader))
        .await
}

/// A worker drops a fifth of its incoming packets, as its own counters prove. The cluster stays within its budgets.
async fn a_worker_loses_packets(cluster: &Cluster) -> Seen {
    let loss = Fault::Node {
        fault: fault::Fault::Within(Impairment::PacketLoss(20)),
        target: Target::Node("w1".parse()?),
    };
    cluster.survives(verify::Scenario::new(loss)).await
}

/// Cuts the etcd leader's power repeatedly. Every run must stay within the budgets.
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
