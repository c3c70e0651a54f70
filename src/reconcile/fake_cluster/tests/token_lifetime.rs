//! The old service account key stays until the longest-lived token has expired.

use std::fs::{self, File};
use std::time::{Duration, SystemTime};

use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

use super::on_threads;
use crate::fake_cluster::bench::Bench;
use crate::rotate_service_account_key;

pub(super) const MANIFEST: &str = "etc/kubernetes/manifests/kube-apiserver.yaml";

/// Backdates a file on a node.
pub(super) fn age(bench: &Bench, node: &str, path: &str, minutes: u64) {
    let file = File::options()
        .write(true)
        .open(bench.disk(node).join(path));
    let then = SystemTime::now() - Duration::from_secs(60 * minutes);
    file.unwrap().set_modified(then).unwrap();
}

/// A cluster whose new key has been signing for this long.
async fn rotated(minutes: u64) -> Bench {
    let bench = Bench::new(1, 0).founded().await;
    age(&bench, "m1", MANIFEST, 60);
    assert!(hours_left(&bench).await.is_some());
    age(&bench, "m1", "etc/kubernetes/pki/sa.key", minutes + 1);
    age(&bench, "m1", "run/started", minutes);
    bench
}

/// Runs the command. Returns the remaining wait to the nearest hour, or none if the old key is gone.
async fn hours_left(bench: &Bench) -> Option<i64> {
    let signed = rotate_service_account_key(&bench.site(), None)
        .await
        .unwrap();
    assert_eq!(signed.key, 2);
    let left = signed.old_until?.duration_since(Timestamp::now());
    Some((left.as_mins() + 30) / 60)
}

fn pod(name: &str, phase: &str, seconds: i64) -> Value {
    let token = json!({ "serviceAccountToken": { "path": "token", "expirationSeconds": seconds } });
    json!({
        "metadata": { "name": name, "namespace": "default" },
        "spec": { "containers": [], "volumes": [{ "name": "token", "projected": { "sources": [token] } }] },
        "status": { "phase": phase },
    })
}

#[test]
fn the_old_key_outlives_the_longest_token() {
    on_threads(async || {
        let bench = rotated(71).await;
        let calico = pod("calico-node", "Running", 86400);
        bench.set_objects("pods", &[calico]);
        assert_eq!(hours_left(&bench).await, Some(23));
        // The same token may come from the TokenRequest API.
        bench.set_objects("pods", &[]);
        assert_eq!(hours_left(&bench).await, Some(23));

        // The longest one is on the second page.
        let mut pods = vec![pod("short", "Running", 3607); 500];
        pods.extend([
            pod("done", "Succeeded", 999_999),
            pod("long", "Running", 72 * 3600),
        ]);
        bench.set_objects("pods", &pods);
        assert_eq!(hours_left(&bench).await, Some(71));

        let requests = json!([{ "audience": "vault", "expirationSeconds": 96 * 3600 }]);
        let driver =
            json!({ "metadata": { "name": "csi" }, "spec": { "tokenRequests": requests } });
        bench.set_objects("csidrivers", &[driver]);
        assert_eq!(hours_left(&bench).await, Some(95));

        let command = [
            "kube-apiserver",
            "--service-account-max-token-expiration=720h0m0s",
        ];
        let manifest = json!({ "spec": { "containers": [{ "command": command }] } });
        fs::write(bench.disk("m1").join(MANIFEST), manifest.to_string()).unwrap();
        assert_eq!(hours_left(&bench).await, Some(719));
    });
}

/// A wait of days would never end on a cluster whose API servers restart now and then.
#[test]
fn an_api_server_restart_does_not_restart_the_wait() {
    on_threads(async || {
        let bench = rotated(20 * 60).await;
        assert_eq!(hours_left(&bench).await, Some(4));
        age(&bench, "m1", "run/started", 0);
        assert_eq!(hours_left(&bench).await, Some(4));
    });
}

#[test]
fn a_chosen_lifetime_overrides_the_clusters() {
    on_threads(async || {
        let bench = rotated(30 * 60).await;
        bench.set_objects("pods", &[pod("long", "Running", 72 * 3600)]);
        for (hours, stays) in [(31, true), (29, false)] {
            let chosen = Some(SignedDuration::from_hours(hours));
            let signed = rotate_service_account_key(&bench.site(), chosen).await;
            assert_eq!(signed.unwrap().old_until.is_some(), stays, "{hours} hours");
        }
    });
}
