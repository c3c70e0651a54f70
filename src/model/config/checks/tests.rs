use proptest::prelude::*;

use super::*;
use crate::config::{Budgets, Tuning};

const HEAD: &str = "apiVersion: regent/v1\nname: demo\n";
const SHOP: &str = "- {name: shop, http: \"http://shop.default/healthz\", budget: 2s}\n";

fn read(rest: &str) -> Result<Vec<CheckSpec>, String> {
    let loaded = load_checks(&format!("{HEAD}{rest}"), "cluster.yaml");
    loaded
        .map(|loaded| loaded.map(|it| it.spec.checks).unwrap_or_default())
        .map_err(|errors| errors.to_string())
}

#[test]
fn the_three_kinds_are_read_with_their_defaults() {
    let checks = read(&format!(
        "checks:\n{SHOP}- {{name: db, tcp: \"db.default:5432\", budget: 30s}}\n\
         - {{name: orders, exec: [./place-order.sh], every: 500ms, budget: 10s}}\n\
         - {{name: rows, ledger: {{write: [./w], list: [./l]}}, forward: {{DB: \"db:1\"}}}}\n"
    ));
    let timing = |check: &CheckSpec| {
        let [every, timeout] = [check.interval(), check.time_limit()].map(|it| it.as_millis());
        (check.kind(), every, timeout, check.needs_node())
    };
    let expected = [
        ("http", 100, 2000, true),
        ("tcp", 500, 2000, true),
        ("exec", 500, 10_000, false),
        ("ledger", 500, 10_000, true),
    ];
    let found: Vec<_> = checks.unwrap().iter().map(timing).collect();
    assert_eq!(found, expected);
}

#[test]
fn a_mistake_in_a_check_is_named() {
    for (keys, expected) in [
        ("budget: 2s", "needs one of"),
        ("tcp: 'a:1'", "`budget` is missing"),
        ("tcp: 'a:1', budgte: 2s", "did you mean `budget`"),
        ("tcp: 'a:1', budget: 2", "has no unit"),
        ("tcp: a, budget: 2s", "it has no port"),
        ("tcp: 'tcp://a:1', budget: 2s", "it is a URL"),
        ("tcp: '1.2.3.400:1', budget: 2s", "neither a name"),
        ("tcp: 'a:1', exec: [b], budget: 2s", "has `tcp` and `exec`"),
        ("http: shop/healthz, budget: 2s", "does not start with"),
        ("http: 'http://a', status: 2xx, budget: 2s", "HTTP status"),
        ("http: 'http://a', ca: a.crt, budget: 2s", "`https` URL"),
        ("tcp: 'a:1', status: 200, budget: 2s", "only to `http`"),
        ("exec: ./a b, budget: 2s", "must be a list"),
        ("exec: [], budget: 2s", "names no program"),
        ("exec: [a], from: node, budget: 2s", "runs on the host"),
        ("exec: [a], forward: {PATH: 'a:1'}, budget: 2s", "variable"),
        ("ledger: {write: [a]}", "needs `write` and `list`"),
        ("exec: [a], every: 5s, budget: 2s", "could miss an outage"),
        ("exec: [a], every: 1ms, budget: 2s", "out of range"),
        ("exec: [a], timeout: 0s, budget: 2s", "out of range"),
        ("exec: [a], timeout: 50s, budget: 2s", "at once"),
    ] {
        let error = read(&format!("checks:\n- {{name: a, {keys}}}\n")).unwrap_err();
        assert!(error.contains(expected), "{keys}: {error}");
    }
    let twice = read(&format!("checks:\n{SHOP}{SHOP}")).unwrap_err();
    assert!(twice.contains("two checks are named `shop`"), "{twice}");
}

#[test]
fn a_misspelt_variable_is_an_error() {
    let with = |write: &str, list: &str| {
        read(&format!(
            "checks:\n- {{name: a, forward: {{DB: 'a:1', d: 'a:2'}}, ledger: {{write: [w, '{write}'], list: [l, '{list}']}}}}\n"
        ))
    };
    for (write, list, name) in [
        ("$(DB_HOST):$(DB_PROT)", "x", "DB_PROT"),
        ("$(REGENT_RECROD)", "x", "REGENT_RECROD"),
        ("x", "$(REGENT_RECORD)", "REGENT_RECORD"),
    ] {
        let error = with(write, list).unwrap_err();
        let expected = format!("`$({name})` is not a variable");
        assert!(error.contains(&expected), "{error}");
    }
    with(
        "$(DB) $(DB_PORT) $(REGENT_RECORD)",
        "$(date) $(d x) $(OTHER) $(DB_",
    )
    .unwrap();
}

#[test]
fn a_typo_never_turns_a_check_off() {
    let keys = ["check", "Checks", "chekcs", "CHECKS", "healthChecks", "xyz"];
    let misspelt = keys.map(|key| format!("{key}:\n{SHOP}"));
    let misplaced = [
        format!("verify:\n  checks:\n  {SHOP}"),
        format!("verify:\n  labels:\n    checks:\n    {SHOP}"),
        format!("spec:\n  checks:\n  {SHOP}"),
        format!("checks:\n{SHOP}checks: []\n"),
        format!("checks: []\nchecks:\n{SHOP}"),
        format!("checks:\n{SHOP}every: 1s\n"),
        format!("images:\n- a.tar\n# checks:\n{SHOP}"),
        format!("checks\n{SHOP}"),
        format!("checks:\n{SHOP}workers: [\n"),
        format!("---\nchecks:\n{SHOP}"),
        format!("checks:\n  {}", &SHOP[2..]),
        "checks:\n".to_owned(),
        "check:\n".to_owned(),
        format!("workers: [\nxyz:\n{SHOP}"),
        "workers: [\n'Checks' :\n".to_owned(),
    ];
    for rest in misspelt.iter().chain(&misplaced) {
        assert!(read(rest).is_err(), "{rest}");
    }
}

#[test]
fn a_typo_never_turns_a_budget_off() {
    for rest in [
        "budgets: {serviceOutgae: 1s}",
        "budgets: {serviceDowntime: 1s}",
        "budgets: {timeWithoutLeader: soon}",
        "budgets: {leaseUnheld: 9s, leaseUnheld: 1s}",
        "budgets: {services: {a/b: 1s}, a/c: 1s}",
        "budgets: {writeOutage: {informerFailover: 1s}}",
        "budgets:\n  serviceOutage:1s",
        "budgets: {}\nbudgets: {containerRestarts: 0}",
        "budgest: {serviceOutage: 1s}",
        "informerStaleness: 1s",
        "verify: {services: {a/b: 1s}}",
        "budgets: {serviceOutage: 1s}\nworkers: [",
        "budgets: {writeOutage: soon}",
        "budgets: {podServiceSilenc: 1s}",
        "budgets: {other: 1s}",
        "budgets: 3",
        "budget: {writeOutage: 1s}",
        "budgest: {readOutgae: 1s}",
        "watchGap: 1s",
        "budgets: {nodeReady: 1s}\n\tworkers: {}",
    ] {
        assert!(read(rest).is_err(), "{rest}");
    }
}

#[test]
fn errors_elsewhere_leave_the_budgets_of_the_file_on() {
    let text = format!("{HEAD}network: 3\nbudgets: {{containerRestarts: 1}}\n");
    let loaded = load_checks(&text, "cluster.yaml").unwrap().unwrap();
    assert_eq!(loaded.spec.budgets.container_restarts, Some(1));
}

/// A tuning that `up` has not applied must not loosen the budgets.
#[test]
fn the_file_sets_budgets_and_the_running_cluster_their_defaults() {
    let text = format!(
        "{HEAD}loadBalancer: {{tuning: kubeadm-docs}}
budgets: {{writeOutage: 10ms, readOutage: 20s, clusterDnsFailures: 1%, services: {{a/b: 1s}}}}"
    );
    let loaded = load_checks(&text, "cluster.yaml").unwrap().unwrap();
    let (file, running) = (loaded.spec.budgets, Budgets::of(Tuning::Fast));
    let expected = Budgets {
        write_outage: "10ms".parse().unwrap(),
        read_outage: Limit::seconds(20),
        cluster_dns_failures: "1%".parse().unwrap(),
        services: file.services,
        ..running
    };
    assert_eq!(loaded.budgets_over(running), expected);
}

#[test]
fn a_file_without_checks_may_have_any_error() {
    for rest in [
        "workers: [",
        "workers: [ # checks: none\n# budgets: {serviceOutage: 1s}",
        "network: {}\n\tworkers: {labels: {service: check}}",
        "timeout: 5m",
        "network: {services: 10.96.0.0/12}",
    ] {
        assert_eq!(read(rest), Ok(Vec::new()), "{rest}");
    }
}

#[test]
fn errors_elsewhere_leave_the_checks_on() {
    for other in [
        "workers: {count: many}\n",
        "wrokers: {count: 3}\n",
        "workers: {count: many, labels: {check: \"true\"}}\n",
        "workers: {count: many, labels: {http: \"true\"}}\n",
        "budgets: {writeOutage: 1s}\nnetwork: 3\n",
    ] {
        let names = |rest: String| read(&rest).map(|checks| checks.len());
        assert_eq!(names(format!("{other}checks:\n{SHOP}")), Ok(1), "{other}");
        assert_eq!(names(format!("checks:\n{SHOP}{other}")), Ok(1), "{other}");
        assert_eq!(names(other.to_owned()), Ok(0), "{other}");
    }
}

#[test]
fn credentials_are_sent_but_never_shown() {
    let url: HttpUrl = "HTTPS://ann:p%40ss@Shop.default:8443/a?token=hunter2#top"
        .parse()
        .unwrap();
    assert_eq!(url.to_string(), "HTTPS://***@Shop.default:8443/a?***");
    assert_eq!(url.address.to_string(), "shop.default:8443");
    assert_eq!(url.path, "/a?token=hunter2");
    assert_eq!(url.authorization.as_deref(), Some("Basic YW5uOnBAc3M="));
    for keys in [
        "http: 'http://ann:hunter2@shop/'",
        "http: 'http://ann:hunter2/x@shop/', budget: 2s",
        "http: 'http://shop/?token=hunter2'",
        "tcp: 'postgres://ann:hunter2@db:5432', budget: 2s",
        "exec: [psql, 'postgres://ann:hunter2@db']",
    ] {
        let error = read(&format!("checks:\n- {{name: a, {keys}}}\n")).unwrap_err();
        assert!(!error.contains("hunter2"), "{error}");
    }
}

proptest! {
    #![proptest_config(regent_testing::seeded(1))]

    #[test]
    fn no_url_shows_its_password(
        before in "[a-z:/?#@%é]{0,6}",
        after in "[a-z:/?#@%é]{0,6}",
        rest in "[a-z0-9:/?#@\\[\\].é]{0,12}",
    ) {
        let text = format!("http://ann:{before}SECRET{after}@shop{rest}");
        let shown = match text.parse::<HttpUrl>() {
            Ok(url) => format!("{url} {url:?}"),
            Err(error) => error.in_full(),
        };
        prop_assert!(!shown.contains("SECRET"), "{}", shown);
    }
}
