//! The key that API servers encrypt Secrets with.

use std::fs;

use regent_model::config::SecretsCipher;
use regent_model::plan::render::kubeadm::encryption_keys;

use super::on_threads;
use crate::fake_cluster::bench::Bench;
use crate::{Outcome, ReconcileError, rotate_secrets_key};

pub(super) const FILE: &str = "etc/kubernetes/pki/secrets.key";

fn encrypting() -> Bench {
    Bench::of(|spec| {
        (spec.control_plane.count, spec.workers.count) = (2, 0);
        spec.encryption.secrets = SecretsCipher::Secretbox;
    })
}

/// All API servers share one key. A node that loses it joins again. No new key is generated while data needs the old
/// one.
#[test]
fn secrets_have_one_key() {
    on_threads(async || {
        let bench = encrypting().founded().await;
        let key = |node: &str| bench.read(node, FILE);
        let drawn = key("m1");
        assert!(drawn.contains("- secretbox:"), "{drawn}");
        assert_eq!(key("m2"), drawn);
        let lose = |node: &str| fs::remove_file(bench.disk(node).join(FILE)).unwrap();
        lose("m1");
        assert_eq!(bench.up().await.unwrap(), Outcome::Changed);
        assert_eq!(key("m1"), drawn);
        lose("m1");
        lose("m2");
        let error = bench.up().await.unwrap_err();
        assert!(matches!(error, ReconcileError::Refused(_)), "{error:?}");
        assert_eq!(bench.truth.members().len(), 2);
    });
}

/// A rotation resumes after a kill at any point, and etcd's Secrets end up encrypted with the remaining key.
#[test]
fn the_key_is_replaced_from_every_point() {
    on_threads(async || {
        let bench = encrypting().founded().await;
        for commands in (1..).step_by(4) {
            let site = bench.site();
            let whole = bench.killed_at(commands, rotate_secrets_key(&site)).await;
            let done = whole.is_some();
            let rotated = match whole {
                Some(rotated) => rotated,
                None => rotate_secrets_key(&site).await,
            };
            let rotated = rotated.unwrap();
            for node in ["m1", "m2"] {
                let keys = bench.read(node, FILE);
                let keys = encryption_keys(&keys).unwrap();
                let numbers: Vec<_> = keys.iter().map(|key| key.number()).collect();
                assert_eq!(numbers, [rotated.key], "killed at command {commands}");
            }
            assert_eq!(bench.truth.sealed(), format!("key{}", rotated.key));
            if done {
                break;
            }
        }
    });
}
