//! Fault injection.

use std::fs;

use regent_infra::fault::{self, Component, FaultError, Impairment};
use regent_infra::provider;
use regent_infra::site::Site;

use super::on_cluster;
use crate::Outcome;
use crate::fake_cluster::bench::Bench;

/// A fault is recorded while it is active, and `up` brings the node back. A fault that the provider cannot inject is
/// refused and not recorded.
#[test]
fn a_fault_is_on_record_until_it_is_over() {
    on_cluster(1, 1, async |bench| {
        let w1 = "w1".parse().unwrap();
        let site = bench.site();
        for fault in fault::Fault::ALL {
            let fault::Fault::Outside(outside) = fault else {
                continue;
            };
            let result = fault::inject(&site, &w1, fault).await;
            let faults = site.lab.record().faults;
            if outside == provider::Fault::PowerCut {
                result.unwrap();
                assert_eq!(faults[0].revert, "regent node start w1");
                fault::revert(&site, &w1).await.unwrap();
            } else {
                assert!(
                    matches!(result, Err(FaultError::Missing { .. })),
                    "{result:?}"
                );
                assert_eq!(faults, []);
            }
        }
        let partition = fault::Fault::Within(Impairment::EtcdPartition);
        let alone = fault::strength(&site, &"m1".parse().unwrap(), partition).unwrap();
        let why = "etcd has no other member";
        assert_eq!(alone, provider::Strength::Missing(why));
        let stop = fault::Fault::Within(Impairment::ComponentStop(Component::Kubelet));
        let kubelet = bench.disk("w1").join("run/units/kubelet");
        fault::inject(&site, &w1, stop).await.unwrap();
        assert!(!kubelet.exists());
        let revert = &site.lab.record().faults[0].revert;
        assert_eq!(revert, "regent node heal w1");
        fault::revert(&site, &w1).await.unwrap();
        assert!(kubelet.exists());
        assert_eq!(site.lab.record().faults, []);
        memory_is_taken_in_turn(&bench, &site).await;
        // The boot that reverts the next fault ends this one too, so it must leave the record.
        fault::inject(&site, &w1, stop).await.unwrap();
        fault::inject(&site, &w1, fault::Fault::Outside(provider::Fault::PowerCut))
            .await
            .unwrap();
        drop(site);
        assert_eq!(bench.up().await.unwrap(), Outcome::Changed);
        assert_eq!(bench.site().lab.record().faults, []);
    });
}

/// Stand-ins for nodes that have 100 MiB free each, on a host that can spare that only once.
const SCARCE: [(&str, &str); 3] = [
    (
        "awk",
        "case \"$*\" in *vmstat*) [ -e /cluster/taken ] && echo 150 || echo 250 ;; *) echo 100 ;; esac",
    ),
    ("mount", ":"),
    ("dd", "touch /cluster/taken"),
];

/// Nodes that are hit at once must not each count the same free memory, and together take more than there is.
async fn memory_is_taken_in_turn(bench: &Bench, site: &Site) {
    let programs = SCARCE.map(|(name, does)| {
        let program = bench.truth.root.join("programs").join(name);
        regent_testing::write_scripts(&[(&program, format!("#!/bin/sh\n{does}\n"))]);
        program
    });
    let (m1, w1) = ("m1".parse().unwrap(), "w1".parse().unwrap());
    let pressure = fault::Fault::Within(Impairment::MemoryPressure);
    let (first, second) = futures::join!(
        fault::inject(site, &m1, pressure),
        fault::inject(site, &w1, pressure),
    );
    first.unwrap();
    assert!(
        matches!(second, Err(FaultError::Missing { .. })),
        "{second:?}"
    );
    for program in programs {
        fs::remove_file(program).unwrap();
    }
    fault::revert(site, &m1).await.unwrap();
    assert_eq!(site.lab.record().faults, []);
}
