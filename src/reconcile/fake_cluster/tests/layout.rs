//! A cluster with another API port and other directories.

use std::fs;

use regent_model::fixture::unusual;

use super::{assert_healthy, on_threads};
use crate::fake_cluster::bench::Bench;
use crate::{Outcome, rotate_authorities};

#[test]
fn another_layout_is_created_repaired_and_rotated() {
    on_threads(async || {
        let bench = Bench::of(|spec| {
            unusual(spec);
            (spec.control_plane.count, spec.workers.count) = (2, 1);
        });
        let bench = bench.founded().await;
        assert_healthy(&bench, "creation").await;

        let pki = |node| bench.disk(node).join("etc/cluster/keys");
        for file in ["etcd/peer.key", "sa.pub"] {
            fs::remove_file(pki("m2").join(file)).unwrap();
        }
        assert_eq!(bench.up().await.unwrap(), Outcome::Changed);
        assert!(pki("m2").join("etcd/peer.key").exists());

        let old = fs::read(pki("w1").join("ca.crt")).unwrap();
        for old_trusted in [true, false] {
            let rotated = rotate_authorities(&bench.site()).await.unwrap();
            assert_eq!(rotated.old_trusted, old_trusted);
        }
        assert_ne!(fs::read(pki("w1").join("ca.crt")).unwrap(), old);

        let has = |node, path| bench.disk(node).join(path).exists();
        assert!(has("m2", "var/lib/cluster-data/member"));
        for node in ["m1", "m2", "w1"] {
            for default in ["etc/kubernetes/pki/ca.crt", "var/lib/etcd/member"] {
                assert!(!has(node, default), "{node}: {default}");
            }
        }
    });
}
