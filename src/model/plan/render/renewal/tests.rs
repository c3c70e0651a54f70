use std::fs::{self, File};
use std::process::Command;

use jiff::{SignedDuration, Timestamp};
use rcgen::{CertificateParams, KeyPair, date_time_ymd};
use regent_testing::{TempDir, write_file};

use super::*;
use crate::fixture::planned;

const RENEWED: &str = "renewed\nstopped kube-scheduler\nstopped kube-controller\nreleased\n";

fn in_days(days: i64) -> Timestamp {
    Timestamp::now() + SignedDuration::from_hours(24 * days)
}

fn certificate(days_left: i64) -> String {
    let end = in_days(days_left).to_zoned(jiff::tz::TimeZone::UTC);
    let mut params = CertificateParams::default();
    params.not_after = date_time_ymd(end.year().into(), end.month() as u8, end.day() as u8);
    let key = KeyPair::generate().unwrap();
    params.self_signed(&key).unwrap().pem()
}

/// What the service does on a node whose certificate is for 365 days.
fn done(days_left: i64, variables: &[(&str, &str)]) -> String {
    let root = TempDir::with(&[("pki/ca.key", "key"), ("log", "")]);
    let path = root.join("pki/apiserver.crt");
    write_file(&path, certificate(days_left));
    let written = in_days(days_left - 365).into();
    File::open(path).unwrap().set_modified(written).unwrap();
    let mut script = include_str!("renew-in-time.sh").to_owned();
    for directory in ["/etc/kubernetes", "/var/lib/", "/run/regent"] {
        script = script.replace(directory, &format!("{}{directory}", &*root));
    }
    let script = format!("{}{script}", include_str!("fake-programs.sh"));
    let mut shell = Command::new("sh");
    shell.args(["-c", &script, "sh", "renewer", "m1", "m2", "m3"]);
    shell.envs([("ROOT", &*root), ("RUNTIME_DIRECTORY", &*root)]);
    shell.env("REGENT_PKI", root.join("pki"));
    let output = shell.envs(variables.iter().copied()).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stderr), "");
    fs::read_to_string(root.join("log")).unwrap()
}

#[test]
fn certificates_are_renewed_in_their_last_third() {
    assert_eq!(done(130, &[]), "");
    assert_eq!(done(115, &[]), RENEWED);
    assert_eq!(done(-2, &[]), "");
}

#[test]
fn an_unhealthy_peer_delays_the_renewal_until_the_last_week() {
    assert_eq!(done(115, &[("DOWN", "m3")]), "");
    assert_eq!(done(5, &[("DOWN", "m3")]), RENEWED);
    assert_eq!(done(5, &[("DOWN", "m1")]), "");
}

#[test]
fn a_clock_that_is_ahead_renews_nothing() {
    assert_eq!(done(5, &[("SKEW", "600")]), "");
}

#[test]
fn nodes_take_turns_and_a_dead_one_loses_its_turn() {
    let with_turn = |node: &str, days| {
        let since = in_days(days).strftime("%FT%TZ");
        done(115, &[("TURN", &format!("{node} {since}"))])
    };
    assert_eq!(with_turn("m2", 0), "");
    assert_eq!(with_turn("m2", -1), "released\n");
    assert_eq!(with_turn("m1", 0), RENEWED);
}

#[test]
fn the_api_server_restarts_only_for_its_loopback_certificate() {
    let serving = |name: &str, days| {
        let served = format!("subject={name}\n{}", certificate(days));
        done(300, &[("LOOPBACK", &served)])
    };
    let restarted = "stopped kube-apiserver\nreleased\n";
    assert_eq!(serving("apiserver-loopback-client@1", 50), restarted);
    assert_eq!(serving("apiserver-loopback-client@1", 70), "");
    assert_eq!(serving("kube-apiserver", 50), "");
}

#[test]
fn an_adopted_node_renews_only_when_asked() {
    let mut plan = planned(|_| {});
    let own = plan.control_plane().next().unwrap().clone();
    let adopted = NodePlan {
        adopted: true,
        ..own.clone()
    };
    for (key, expected) in [
        (None, [true, false]),
        (Some(true), [true, true]),
        (Some(false), [false, false]),
    ] {
        plan.renews_certificates = key;
        assert_eq!([&own, &adopted].map(|it| runs_on(&plan, it)), expected);
    }
}
