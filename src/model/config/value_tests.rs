//! Values as Kubernetes users type them. The expected amounts follow `resource.ParseQuantity` and Go's
//! `time.ParseDuration`.

use std::time::Duration;

use proptest::prelude::*;

use super::{Limit, Memory, Period};
use crate::testing::{assert_refused, spec};

/// UNITS
#[test]
fn values_are_read_as_kubernetes_users_type_them() {
    let spec = spec(
        r#"
controlPlane: {memory: 4Gi, cpus: 4000m}
workers:
  count: "2"
  memory: 1.5Gi
  cpus: "3"
  labels: {node-role.kubernetes.io/worker: "", gpu: true, rack: 07}
loadBalancer: {memory: 4096Mi}
budgets: {writeOutage: 1.5s, nodeReady: 1m30s}
kubeadm: {extraArgs: {apiServer: {v: 2, profiling: false}}}
"#,
    );
    assert_eq!(spec.control_plane.memory, Memory::gib(4));
    assert_eq!(spec.workers.memory, Memory::mib(1536));
    assert_eq!(spec.load_balancer.memory, Memory::gib(4));
    assert_eq!((spec.control_plane.cpus, spec.workers.cpus), (4, 3));
    assert_eq!(spec.workers.count, 2);
    assert_eq!(spec.budgets.write_outage.0, Duration::from_millis(1500));
    assert_eq!(spec.budgets.node_ready, Limit::seconds(90));
    let labels = &spec.workers.labels;
    assert_eq!(labels["node-role.kubernetes.io/worker"], "");
    assert_eq!([&labels["gpu"], &labels["rack"]], ["true", "07"]);
    let flags = spec.kubeadm.extra_args.to_string();
    assert_eq!(flags, "apiServer --profiling=false, apiServer --v=2");
}

#[test]
fn memory_is_a_quantity_rounded_up_to_whole_mib() {
    for (text, mib) in [
        ("4G", 3815),
        ("1e9", 954),
        ("1E9", 954),
        ("2.5e+9", 2385),
        ("1536M", 1465),
        ("2000000k", 1908),
        ("2000000Ki", 1954),
        ("2147483648", 2048),
        ("2147483649", 2049),
        ("2147483648000m", 2048),
        (".5Gi", 512),
        ("+2.Gi", 2048),
        ("0.001Ti", 1049),
        ("1.5GiB", 1536),
        ("2TiB", 2 << 20),
    ] {
        assert_eq!(text.parse(), Ok(Memory::mib(mib)), "{text}");
    }
    // Kubernetes reads these as half a byte and as 2 KiB.
    assert_refused("workers: {memory: 512m}", "write `512MiB`");
    assert_refused("workers: {memory: 2048}", "write `2GiB`");
    assert_refused("workers: {memory: 1.5GB}", "write `1536MiB`");
    assert_refused("controlPlane: {memory: 1700M}", "1700M (1622MiB) is too");
}

#[test]
fn cpus_are_a_quantity_of_whole_cpus() {
    for text in ["4", "'4'", "4.0", "4000m", "4e0", "0.004k"] {
        assert_eq!(spec(&format!("workers: {{cpus: {text}}}")).workers.cpus, 4);
    }
    assert_refused("workers: {cpus: 1500m}", "not a whole number of CPUs");
    assert_refused("workers: {cpus: 65000m}", "out of range");
    // YAML 1.1 reads this as 8.
    assert_refused("workers: {cpus: 010}", "not a whole number");
}

#[test]
fn durations_follow_go_syntax() {
    for (text, ms) in [
        ("0", 0),
        ("+.5s", 500),
        ("1.s", 1000),
        ("1h0m0s", 3_600_000),
        ("0.25h", 900_000),
        ("30s1m", 90_000),
        ("1m0.5s", 60_500),
        ("2000us", 2),
        ("2000µs", 2),
        ("2000μs", 2),
        // A budget of zero means that no request may fail.
        ("1ns", 1),
    ] {
        assert_eq!(text.parse(), Ok(Limit(Duration::from_millis(ms))), "{text}");
    }
    for (text, seconds) in [
        ("1.5h", 5400),
        ("1h30m", 5400),
        ("24h0m0s", 86_400),
        ("90s", 90),
        ("1d12h", 129_600),
    ] {
        let period = text.parse().map(Period::duration);
        assert_eq!(period, Ok(Duration::from_secs(seconds)), "{text}");
    }
    assert_refused("budgets: {nodeReady: 1m30}", "`1m30` is not a duration");
    assert_refused("budgets: {nodeReady: 1.5}", "write `1.5s`");
}

#[test]
fn budgets_need_no_up() {
    let keys = "budgets: {watchGap: 1s, serviceOutage: 0s, services: {default/shop: 1m}, containerRestarts: 0, leaseUnheld: 1s, \
                informerStaleness: 5s, informerFailover: 50s, timeWithoutLeader: 25s}";
    let budgets = spec(keys).budgets;
    assert_eq!(
        budgets.services.limits()["default/shop"],
        Limit::seconds(60)
    );
    let running = crate::fixture::planned(|_| {});
    assert!(
        !serde_json::to_string(&running)
            .unwrap()
            .contains("serviceOutage")
    );
    let wanted = crate::fixture::planned(|spec| spec.budgets = budgets);
    assert_eq!(crate::plan::difference(&running, &wanted), []);
    assert_refused("budgets: {services: {shop.web.svc: 2s}}", "`web/shop`");
    assert_refused("budgets: {services: {default/shop: 2}}", "write `2s`");
    assert_refused("budgets: {services: [default/shop]}", "must be a map");
    assert_refused("budgets: {containerRestarts: -1}", "is not a count");
}

#[test]
fn drain_timeout_reaches_the_plan_and_is_no_difference() {
    let timeout = spec("drainTimeout: 90m").drain_timeout;
    let mut running = crate::fixture::planned(|_| {});
    assert!(
        !serde_json::to_string(&running)
            .unwrap()
            .contains("drainTimeout")
    );
    let wanted = crate::fixture::planned(|spec| spec.drain_timeout = timeout);
    assert_eq!(crate::plan::difference(&running, &wanted), []);
    running.take_command_options(&wanted);
    assert_eq!(running.drain_timeout, Some(Limit::seconds(5400)));
    assert_refused("drainTimeout: 0s", "cannot be zero");
}

#[test]
fn taints_and_flags_accept_kubeadm_syntax() {
    let copied = spec(
        r#"
workers:
  taints:
  - {key: dedicated, value: batch, effect: NoSchedule}
  - {key: spot, value: true, effect: PreferNoSchedule}
  - {key: gone, effect: NoExecute}
kubeadm:
  extraArgs:
    apiServer:
    - {name: v, value: "2"}
"#,
    );
    let typed = spec(
        r#"
workers: {taints: ["dedicated=batch:NoSchedule", "spot=true:PreferNoSchedule", "gone=:NoExecute"]}
kubeadm: {extraArgs: {apiServer: {v: 2}}}
"#,
    );
    assert_eq!(copied, typed);
    for (taint, because) in [
        ("{key: a}", "`effect` is missing"),
        ("{key: a, effect: Never}", "is not a valid taint"),
        ("{key: a=b, effect: NoExecute}", "is not a valid taint"),
        ("{key: a, operator: Exists}", "unknown key `operator`"),
        ("'a:NoSchedule-'", "removes a taint"),
    ] {
        assert_refused(&format!("workers: {{taints: [{taint}]}}"), because);
    }
    for (flags, because) in [
        ("{name: v, value: 1}, {name: v, value: 2}", "given twice"),
        ("{name: secure-port, value: 1}", "cannot be set"),
        ("{name: v}", "`value` is missing"),
    ] {
        let keys = format!("kubeadm: {{extraArgs: {{apiServer: [{flags}]}}}}");
        assert_refused(&keys, because);
    }
}

#[test]
fn labels_that_identify_a_node_are_refused() {
    for (key, by) in [
        ("node-role.kubernetes.io/control-plane", "kubeadm sets"),
        ("kubernetes.io/hostname", "kubelet sets"),
        ("kubernetes.io/arch", "kubelet sets"),
    ] {
        assert_refused(&format!("workers: {{labels: {{{key}: x}}}}"), by);
    }
}

#[test]
fn indentation_by_no_break_spaces_is_named() {
    assert_refused("workers:\n\u{a0}\u{a0}count: 2", "no-break space");
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..regent_testing::seeded(1) })]

    #[test]
    fn any_accepted_value_survives_being_stored(
        text in "[-+]?[0-9]{0,4}(\\.[0-9]{0,45})?([KMGTPE]i?B?|[eE][-+]?[0-9]{1,12}|[numµ]?s|[mhdk ])?([0-9]{1,45}[ms])?",
    ) {
        if let Ok(memory) = text.parse::<Memory>() {
            prop_assert_eq!(memory.to_string().parse(), Ok(memory));
        }
        if let Ok(limit) = text.parse::<Limit>() {
            prop_assert_eq!(limit.to_string().parse(), Ok(limit));
        }
        if let Ok(period) = text.parse::<Period>() {
            prop_assert_eq!(period.to_string().parse(), Ok(period));
        }
    }

    #[test]
    fn every_spelling_of_an_amount_is_the_same(mib in 1..1u64 << 24) {
        let bytes = mib << 20;
        for text in [
            format!("{mib}MiB"),
            format!("{mib}Mi"),
            format!("{}Ki", mib << 10),
            format!("{:.10}Gi", mib as f64 / 1024.0),
            format!("{bytes}"),
            format!("{bytes}000m"),
            format!("{bytes:e}"),
            format!("{}.{:06}M", bytes / 1_000_000, bytes % 1_000_000),
        ] {
            prop_assert_eq!(text.parse(), Ok(Memory(bytes)), "{}", text);
        }
    }

    #[test]
    fn every_spelling_of_a_duration_is_the_same(ms in 0..=86_400_000u64) {
        let (seconds, rest) = (ms / 1000, ms % 1000);
        for text in [
            format!("{ms}ms"),
            format!("{ms}000000ns"),
            format!("{seconds}.{rest:03}s"),
            format!("{}h{}m{}.{rest:03}s", seconds / 3600, seconds / 60 % 60, seconds % 60),
        ] {
            prop_assert_eq!(text.parse(), Ok(Limit(Duration::from_millis(ms))), "{}", text);
        }
    }
}
