//! Rotation of the service account signing key.

use std::fs;

use super::token_lifetime::{MANIFEST, age};
use super::{assert_healthy, on_cluster};
use crate::{Outcome, rotate_service_account_key};

/// A rotation resumes after a kill at any point. The old key stays as long as pods have tokens that it signed.
#[test]
fn service_account_key_rotation() {
    on_cluster(2, 0, async |bench| {
        let key = "etc/kubernetes/pki/sa.key";
        for node in ["m1", "m2"] {
            age(&bench, node, MANIFEST, 60);
        }
        let rotate = async || {
            rotate_service_account_key(&bench.site(), None)
                .await
                .unwrap()
        };
        let (commands, signed) = bench.killed_until_done((1..).step_by(3), &rotate).await;
        assert!(commands > 10, "killed only until command {commands}");
        assert_eq!((signed.key, signed.old_until.is_some()), (2, true));
        let numbers = |node: &str| -> Vec<String> {
            let text = bench.read(node, key);
            let found = text
                .lines()
                .filter_map(|line| line.strip_prefix("regent: key "));
            found.map(str::to_owned).collect()
        };
        assert_eq!(["m1", "m2"].map(numbers), [["2", "1"], ["2", "1"]]);
        // Lost public keys are all regenerated: an API server rejects tokens whose public key it lacks.
        let public = |node: &str| bench.disk(node).join("etc/kubernetes/pki/sa.pub");
        fs::remove_file(public("m2")).unwrap();
        assert_eq!(bench.up().await.unwrap(), Outcome::Changed);
        let [given, made] = ["m1", "m2"].map(|node| fs::read_to_string(public(node)).unwrap());
        assert_eq!(given, made);
        for node in ["m1", "m2"] {
            let started = bench.disk(node).join("run/started");
            assert!(started.exists(), "{node} has not started again");
            age(&bench, node, "run/started", 25 * 60);
            age(&bench, node, key, 25 * 60);
        }
        // By the nodes' clocks, which are behind this machine's, they have just started.
        let clock = bench.truth.root.join("programs/date");
        let behind = "#!/bin/sh\nexec /usr/bin/date --date='25 hours ago' \"$@\"\n";
        regent_testing::write_scripts(&[(&clock, behind)]);
        let signed = rotate().await;
        assert!(signed.old_until.is_some(), "{signed:?}");
        fs::remove_file(clock).unwrap();
        let signed = rotate().await;
        assert_eq!((signed.key, signed.old_until), (2, None));
        assert_eq!(["m1", "m2"].map(numbers), [["2"], ["2"]]);
        assert_healthy(&bench, "another key").await;
    });
}
