//! Operations that rewrite certificates: renewals, upgrades, joins and new names.

use std::fs;
use std::process::Command;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use camino::Utf8PathBuf;
use regent_model::config::UpgradeStrategy;

use super::authorities::verify;
use super::{on_cluster, on_threads};
use crate::fake_cluster::bench::Bench;
use crate::{Action, rotate_authorities};

const ADMIN: &str = "etc/kubernetes/admin.conf";
const SERVED: &str = "etc/kubernetes/pki/apiserver.crt";
const ROOT: &str = "root/.kube/config";

fn pki(bench: &Bench, node: &str) -> Utf8PathBuf {
    bench.disk(node).join("etc/kubernetes/pki")
}

/// A cluster at Kubernetes 1.36 that is upgraded in place.
async fn in_place(control_plane: u8) -> Bench {
    let bench = Bench::of(|spec| {
        spec.kubernetes = "1.36".parse().unwrap();
        spec.upgrade.strategy = UpgradeStrategy::InPlace;
        (spec.control_plane.count, spec.workers.count) = (control_plane, 0);
    });
    bench.founded().await
}

async fn upgrade(bench: &Bench) {
    let newer = bench.planned(|spec| spec.kubernetes = "1.37".parse().unwrap());
    bench.up_to(&newer).await.unwrap();
}

/// Runs both steps of `rotate ca`, and returns the replaced CA certificate. From then on the stand-in for kubeadm signs with the new CA and, like
/// kubeadm, writes the API server's certificate without a chain.
async fn rotate(bench: &Bench) -> Vec<u8> {
    let old = fs::read(pki(bench, "m1").join("ca.crt")).unwrap();
    for _ in 0..2 {
        rotate_authorities(&bench.site()).await.unwrap();
    }
    let mut copy = Command::new("cp");
    copy.arg("-rT").arg(pki(bench, "m1"));
    assert!(copy.arg(bench.shared("pki")).status().unwrap().success());
    fs::copy(bench.disk("m1").join(ADMIN), bench.shared("admin.conf")).unwrap();
    let _ = fs::remove_file(bench.shared("pki/ca.cross"));
    for name in ["pki/apiserver.crt", "pki/apiserver-kubelet-client.crt"] {
        let chain = fs::read_to_string(bench.shared(name)).unwrap();
        let leaf = chain.split_inclusive("-----END CERTIFICATE-----\n").next();
        fs::write(bench.shared(name), leaf.unwrap()).unwrap();
    }
    old
}

/// Asserts that a client which trusts only `ca` accepts the node's API server.
fn assert_trusted(bench: &Bench, node: &str, ca: &[u8], after: &str) {
    let verified = verify(ca, bench.read(node, SERVED).as_bytes());
    assert_eq!(verified, Ok(()), "{node} after {after}");
}

#[test]
fn the_cross_certificate_survives_every_reissue() {
    on_cluster(3, 0, async |bench| {
        let old = rotate(&bench).await;
        // The released version left no such file.
        for node in ["m1", "m2", "m3"] {
            let _ = fs::remove_file(pki(&bench, node).join("ca.cross"));
        }
        let m2 = || "m2".parse().unwrap();
        bench.act(Action::Certify(m2())).await.unwrap();
        assert_trusted(&bench, "m2", &old, "a new name");
        bench.act(Action::Renew(m2())).await.unwrap();
        assert_trusted(&bench, "m2", &old, "a renewal");
        fs::remove_file(pki(&bench, "m2").join("apiserver.crt")).unwrap();
        bench.up().await.unwrap();
        assert_trusted(&bench, "m2", &old, "a repair");
        bench.replace("m3").await.unwrap();
        assert_trusted(&bench, "m3", &old, "a replacement");
    });
}

#[test]
fn cross_certificates_survive_another_rotation_and_an_upgrade() {
    on_threads(async || {
        let bench = in_place(1).await;
        let first = rotate(&bench).await;
        let second = rotate(&bench).await;
        assert_trusted(&bench, "m1", &first, "a second rotation");
        upgrade(&bench).await;
        for ca in [first, second] {
            assert_trusted(&bench, "m1", &ca, "an upgrade");
        }
    });
}

/// Makes `kubeadm certs renew` record its configuration and replace the credentials in `admin.conf`. Returns the kubeconfigs before and after.
fn renewal_changes_credentials(bench: &Bench) -> (String, String) {
    let before = bench.read("m1", ADMIN);
    let renewed = |line: &str| match line.split_once("-data: ") {
        Some((key, value)) if key.contains("client-") => {
            let pem = [STANDARD.decode(value).unwrap(), b"\n".to_vec()].concat();
            format!("{key}-data: {}\n", STANDARD.encode(pem))
        }
        _ => format!("{line}\n"),
    };
    let after: String = before.lines().map(renewed).collect();
    fs::write(bench.shared("renewed.conf"), &after).unwrap();
    let kubeadm = bench.truth.root.join("programs/kubeadm");
    let renews = "\"certs renew\"*)\n\
                  cp \"$config\" /cluster/renewed-with\n\
                  cp /cluster/renewed.conf /etc/kubernetes/admin.conf\n";
    let text = fs::read_to_string(&kubeadm).unwrap();
    assert!(text.contains("\"certs renew\"*)\n"));
    regent_testing::write_scripts(&[(&kubeadm, text.replace("\"certs renew\"*)\n", renews))]);
    (before, after)
}

#[test]
fn an_in_place_upgrade_renews_certificates() {
    on_threads(async || {
        let bench = in_place(3).await;
        let configuration =
            bench.truth.read_shared("config") + "certificateValidityPeriod: 2160h0m0s\n";
        fs::write(bench.shared("config"), configuration).unwrap();
        let renewed = bench.truth.read_shared("pki/apiserver.crt") + "\n";
        fs::write(bench.shared("pki/apiserver.crt"), &renewed).unwrap();
        let (before, after) = renewal_changes_credentials(&bench);
        let other = "- name: other\n  user:\n    client-certificate-data: b3RoZXI=\n    client-key-data: a2V5\n";
        bench.write("m1", ROOT, &before);
        bench.write("m2", ROOT, &format!("{before}{other}"));
        bench.write("m3", ROOT, other);

        upgrade(&bench).await;
        for node in ["m1", "m2", "m3"] {
            assert_eq!(bench.read(node, SERVED), renewed);
        }
        let given = bench.truth.read_shared("renewed-with");
        assert!(given.contains("\ncertificateValidityPeriod: 2160h0m0s\n"));
        assert_eq!(bench.read("m1", ROOT), after);
        assert_eq!(bench.read("m2", ROOT), format!("{after}{other}"));
        assert_eq!(bench.read("m3", ROOT), other);
        let key = after.lines().last().unwrap().trim();
        let own = fs::read_to_string(bench.site().kubeconfig()).unwrap();
        assert!(own.contains(key), "regent's kubeconfig was not refreshed");
    });
}

#[test]
fn roots_kubeconfig_follows_a_renewal() {
    on_cluster(1, 0, async |bench| {
        let (before, after) = renewal_changes_credentials(&bench);
        bench.write("m1", ROOT, &before);
        let renew = Action::Renew("m1".parse().unwrap());
        bench.act(renew).await.unwrap();
        assert_eq!(bench.read("m1", ROOT), after);
        assert!(!bench.disk("m1").join("var/lib/regent/renewing").exists());
    });
}
