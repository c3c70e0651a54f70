//! Runs checks against real processes, and against SSH, DNS and HTTP servers on loopback.

mod commands;
mod servers;

use std::time::Duration;

use camino::Utf8Path;
use regent_model::config::load_checks;
use regent_model::event::Events;
use regent_model::fixture::planned;

use self::servers::{Cluster, web};
use super::*;
use crate::clock::Moment;
use crate::evidence::Phases;
use crate::fixture::{TempDir, assert_contains};
use crate::observation::Occurrence;

/// Parses the items of `checks`.
fn checks(items: &str, directory: &Utf8Path) -> Result<Checks, UnusableFile> {
    let text = format!("apiVersion: regent/v1\nname: demo\nchecks:\n{items}");
    let loaded = load_checks(&text, "cluster.yaml").unwrap_or_else(|error| panic!("{error}"));
    Checks::new(loaded.unwrap().spec.checks, directory)
}

/// Ends the checks as a run does after a fault at `fault`, and returns their lines and their measurement.
async fn finish(
    mut running: Running,
    cluster: &Cluster,
    fault: Moment,
) -> (Vec<Line>, Vec<String>) {
    running.wind_down(Duration::ZERO, &Events::none());
    running.stopped().await;
    running.list_ledgers(Duration::ZERO).await;
    let phases = Phases {
        fault: Some(fault),
        end: cluster.recorder.clock.now(),
        ..crate::fixture::evidence().run.phases
    };
    let lines = running.into_lines();
    let found = measure(&lines, phases, false);
    (lines, [found.lost, found.void, found.missed].concat())
}

async fn started(cluster: &Cluster, items: &str, directory: &Utf8Path) -> Running {
    let running = cluster.start(&checks(items, directory).unwrap());
    let is_ready = running
        .await_ready(Duration::from_secs(20), &Events::none())
        .await;
    assert!(is_ready, "{:?}", running.into_lines().last());
    running
}

async fn pause(millis: u64) {
    tokio::time::sleep(Duration::from_millis(millis)).await;
}

#[tokio::test]
async fn requests_have_the_outcome_that_a_pod_would_see() {
    let (cluster, directory) = (Cluster::new().await, TempDir::new());
    let (plain, _server) = web(None).await;
    let certified = rcgen::generate_simple_self_signed(["shop.default".to_owned()]).unwrap();
    std::fs::write(directory.join("ca.crt"), certified.cert.pem()).unwrap();
    let (secure, _secure_server) = web(Some(&certified)).await;
    let http = |rest: &str| format!("http: 'http://shop.default:{plain}{rest}");
    let tcp = |host: &str| format!("tcp: '{host}:{plain}'");
    let https = |host: &str, rest: &str| format!("http: 'https://{host}:{secure}/'{rest}");
    let cases = [
        (http("/'"), "good"),
        (tcp("shop"), "good"),
        (tcp("Shop.default.svc"), "good"),
        (tcp("shop.default.svc.cluster.local"), "good"),
        (tcp("db-0.db.data"), "good"),
        (tcp("127.0.0.1"), "good"),
        (tcp("127.0.0.1") + ", from: host", "good"),
        (tcp("shop.other"), "dns"),
        (format!("tcp: 'shop:{}'", cluster.closed_port), "refused"),
        (http("/503'"), "http503"),
        (http("/503', status: [200, 503]"), "good"),
        (http("/302'"), "http302"),
        (http("/', contains: 'host: shop.default'"), "good"),
        (
            http("/', contains: 'host: a.b', headers: {Host: a.b}"),
            "good",
        ),
        (http("/', contains: missing"), "body"),
        (http("/hang', timeout: 200ms"), "timeout"),
        (http("/flood'"), "output"),
        (https("shop", ""), "good"),
        (https("shop.default", ", ca: ca.crt"), "good"),
        (https("shop", ", ca: ca.crt"), "tls"),
        (
            format!(
                "http: 'http://ann:hunter2@shop:{plain}/?k=hunter2', contains: YW5uOmh1bnRlcjI="
            ),
            "good",
        ),
        (
            format!("http: 'http://ann:hunter2@shop:{plain}/503?k=hunter2'"),
            "http503",
        ),
    ];
    let item = |(index, (keys, _)): (usize, &(String, &str))| {
        let timeout = if keys.contains("timeout") {
            ""
        } else {
            "timeout: 20s, "
        };
        format!("- {{name: c{index}, budget: 1s, every: 1s, {timeout}{keys}}}\n")
    };
    let items: String = cases.iter().enumerate().map(item).collect();
    let running = cluster.start(&checks(&items, &directory).unwrap());
    // Moving waits for one attempt of each check.
    running.move_off_nodes(["w1".parse().unwrap()].into()).await;
    let lines = running.into_lines();
    for (index, (keys, outcome)) in cases.iter().enumerate() {
        let first = attempts(&lines, &format!("c{index}"))[0];
        assert_eq!(first.outcome, *outcome, "{keys}: {}", first.detail);
        let from = if keys.contains("from: host") {
            "host"
        } else {
            "w2"
        };
        assert_eq!(first.from, from, "{keys}");
    }
    let stored = serde_json::to_string(&lines).unwrap();
    assert!(!stored.contains("hunter2") && !stored.contains("YW5uOmh1bnRlcjI="));
}

#[tokio::test]
async fn a_check_moves_when_its_node_is_lost_or_changed() {
    let mut cluster = Cluster::new().await;
    let (port, _server) = web(None).await;
    let item = format!("- {{name: shop, http: 'http://shop:{port}/', budget: 5s}}");
    let running = started(&cluster, &item, "/".into()).await;
    let fault = cluster.recorder.clock.now();
    cluster.lose("w1");
    pause(1000).await;
    cluster.recorder.now(Occurrence::Work {
        node: "w2".to_owned(),
        under_way: true,
    });
    pause(600).await;
    let (lines, reasons) = finish(running, &cluster, fault).await;
    let attempts = attempts(&lines, "shop");
    assert!(!attempts.iter().any(|it| it.has_failed()), "{attempts:?}");
    let good = attempts.iter().filter(|attempt| attempt.succeeded());
    let mut nodes: Vec<_> = good.map(|attempt| attempt.from.as_str()).collect();
    nodes.dedup();
    assert_eq!((nodes, reasons), (vec!["w1", "w2", "m1"], Vec::new()));
}

#[tokio::test]
async fn a_node_that_forbids_forwarding_is_no_outage() {
    let cluster = Cluster::new().await;
    // The test's SSH server forwards only to 127.0.0.1.
    let item = "- {name: db, tcp: '127.0.0.2:1', budget: 2s}";
    let running = cluster.start(&checks(item, "/".into()).unwrap());
    assert!(!running.await_ready(Duration::ZERO, &Events::none()).await);
    let lines = running.into_lines();
    assert!(attempts(&lines, "db").iter().all(|it| !it.is_observed()));
    let last = format!("{:?}", lines.last());
    assert_contains(&last, "AllowTcpForwarding");
}

#[tokio::test]
async fn a_ledger_finds_a_loss_among_older_records() {
    let (cluster, directory) = (Cluster::new().await, TempDir::new());
    let file = directory.join("rows");
    let older: String = (0..2000).map(|number| format!("| {number} |\n")).collect();
    std::fs::write(&file, &older).unwrap();
    let item = "- {name: rows, every: 100ms, ledger: {write: [sh, -c, 'echo \"| $1 |\" >>rows', sh], list: [cat, rows]}}";
    let running = started(&cluster, item, &directory).await;
    let fault = cluster.recorder.clock.now();
    std::fs::write(&file, &older).unwrap();
    pause(300).await;
    let (_, reasons) = finish(running, &cluster, fault).await;
    assert_eq!(reasons.len(), 1, "{reasons:?}");
    assert_contains(&reasons[0], "acknowledged records lost");
}

#[tokio::test]
async fn a_ledger_whose_commands_do_not_fit_is_not_ready() {
    let cluster = Cluster::new().await;
    let item = "- {name: rows, timeout: 1s, ledger: {write: ['true'], list: [seq, 1000]}}";
    let running = cluster.start(&checks(item, "/".into()).unwrap());
    let limit = Duration::from_secs(4);
    assert!(!running.await_ready(limit, &Events::none()).await);
    let last = format!("{:?}", running.into_lines().last());
    assert_contains(&last, "`list` does not print the record");
}

#[tokio::test]
async fn a_command_reaches_a_service_and_is_awaited_within_its_budget() {
    let (cluster, directory) = (Cluster::new().await, TempDir::new());
    let (port, _server) = web(None).await;
    let script = "[ ! -e down ] && [ $KUBECONFIG = /admin.conf ] && exec 3<>/dev/tcp/$WEB_HOST/$(WEB_PORT) \
                  && printf \"GET / HTTP/1.0\\r\\n\\r\\n\" >&3 && grep -q 200 <&3";
    let item = format!(
        "- {{name: web, exec: [bash, -c, '{script}'], forward: {{WEB: 'shop:{port}'}}, every: 200ms, timeout: 1s, budget: 30s}}"
    );
    let running = started(&cluster, &item, &directory).await;
    let (fault, down) = (cluster.recorder.clock.now(), directory.join("down"));
    std::fs::write(&down, "").unwrap();
    pause(600).await;
    let recover = async {
        pause(2500).await;
        std::fs::remove_file(&down).unwrap();
    };
    let ((lines, reasons), ()) = futures::join!(finish(running, &cluster, fault), recover);
    assert_eq!(reasons, Vec::<String>::new());
    let failed = attempts(&lines, "web").into_iter();
    assert!(failed.filter(|it| it.outcome == "exit1").count() >= 10);
}

#[test]
fn a_fault_that_leaves_no_node_is_known_in_advance() {
    let plan = planned(|spec| spec.workers.count = 1);
    let is_unobservable = |keys: &str, target: &str| {
        let item = format!("- {{name: a, budget: 2s, {keys}}}");
        let scenario = Scenario::power_cut(target.parse().unwrap());
        let checks = checks(&item, "/".into()).unwrap();
        checks.unobservable(&plan, &scenario).is_some()
    };
    assert!(is_unobservable("tcp: 'a:1'", "host"));
    assert!(is_unobservable("tcp: 'a:1', from: w1", "any-worker"));
    assert!(!is_unobservable("tcp: 'a:1'", "control-plane"));
    assert!(!is_unobservable("tcp: 'a:1', from: host", "host"));
    assert!(!is_unobservable("exec: [sh]", "host"));
    let typo = checks(
        "- {name: a, budget: 2s, tcp: 'a:1', from: hots}",
        "/".into(),
    );
    assert!(typo.unwrap().unknown_origin(&plan).is_some());
}

#[test]
fn an_unusable_program_is_refused_before_the_run() {
    let directory = TempDir::new();
    std::fs::write(directory.join("order.sh"), "").unwrap();
    for (program, expected) in [
        ("./typo.sh", "there is no file"),
        ("./order.sh", "chmod +x"),
        ("order.sh", "write `./order.sh`"),
        ("'./order.sh now'", "only the program"),
    ] {
        let item = format!("- {{name: a, budget: 2s, exec: [{program}]}}");
        let unusable = checks(&item, &directory).unwrap_err();
        assert_eq!(unusable.key, "checks[0].exec");
        assert_contains(&unusable.message, expected);
    }
}
