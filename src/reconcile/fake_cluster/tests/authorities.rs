//! CA rotation.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use super::{assert_healthy, on_threads};
use crate::fake_cluster::bench::Bench;
use crate::fixture::assert_contains;
use crate::{Outcome, rotate_authorities};

const NODES: [&str; 3] = ["m1", "m2", "w1"];

#[test]
fn authorities_are_replaced_from_every_point() {
    on_threads(async || are_replaced(Bench::new(2, 1), &["m1", "m2"]).await);
}

#[test]
fn the_ca_of_an_external_etcd_is_replaced_too() {
    on_threads(async || {
        let nodes = ["e1", "e2", "e3", "m1", "m2"];
        are_replaced(Bench::with_etcd(3, 2, 1), &nodes).await;
    });
}

/// A rotation resumes after a kill at any point, and every node accepts every certificate throughout. Once some nodes
/// trust only the new CA, `up` finishes the rotation before any join. `of_etcd` lists the nodes that trust etcd's CA.
async fn are_replaced(bench: Bench, of_etcd: &[&str]) {
    let bench = &bench.founded().await;
    let trusted_by = |nodes: &[&str], ca: &str| {
        let file = |node: &&str| bench.disk(node).join("etc/kubernetes/pki").join(ca);
        let read = nodes.iter().map(|node| fs::read(file(node)).unwrap());
        read.collect::<BTreeSet<_>>()
    };
    let trusted = || trusted_by(&NODES, "ca.crt");
    let (old, old_of_etcd) = (trusted(), trusted_by(of_etcd, "etcd/ca.crt"));
    let (mut shown, mut begun, mut commands) = (false, false, 1);
    let mut verified = Verified::new();
    while trusted() == old {
        let site = bench.site();
        let result = bench.killed_at(commands, rotate_authorities(&site)).await;
        all_know_each_other(bench, of_etcd, commands, &mut verified);
        match result {
            // From here on, a run skips the earlier phases.
            None if !begun && trusted_by(of_etcd, "etcd/ca.crt") != old_of_etcd => {
                (begun, commands) = (true, 1);
            }
            None => commands += 7,
            Some(result) => {
                assert!(!shown, "killed only until command {commands}");
                assert!(result.unwrap().old_trusted);
                shown = true;
            }
        }
    }
    bench.steps();
    assert_eq!(bench.up().await.unwrap(), Outcome::Changed);
    assert!(bench.steps().contains("trust"));
    assert!(trusted().len() == 1 && trusted() != old);
    let of_etcd_now = trusted_by(of_etcd, "etcd/ca.crt");
    assert!(of_etcd_now.len() == 1 && of_etcd_now != old_of_etcd);
    all_know_each_other(bench, of_etcd, 0, &mut verified);
    for node in of_etcd {
        let disk = bench.disk(node);
        assert!(!disk.join("etc/kubernetes/pki/next").exists(), "{node}");
        assert!(
            disk.join("run/started").exists(),
            "{node} has not started again"
        );
    }
    assert_healthy(bench, "other authorities").await;
}

/// Otherwise metrics-server, and API servers that verify kubelets, would refuse them once the old CA is gone.
#[test]
fn a_kubelet_gets_its_own_serving_certificate_from_the_new_ca() {
    const ISSUE: &str =
        "openssl req -new -key apiserver.key -subj /O=system:nodes/CN=system:node:w1 \
            -addext subjectAltName=DNS:w1,IP:192.0.2.1 |
        openssl x509 -req -copy_extensions copyall -CA ca.crt -CAkey ca.key; cat apiserver.key";
    on_threads(async || {
        let bench = Bench::new(1, 1).founded().await;
        let pki = bench.disk("m1").join("etc/kubernetes/pki");
        let shell = |script: &str| {
            let mut shell = Command::new("sh");
            let output = shell.args(["-ec", script]).current_dir(&pki).output();
            String::from_utf8(output.unwrap().stdout).unwrap()
        };
        let file = "var/lib/kubelet/pki/kubelet-server-current.pem";
        let [of_m1, of_w1] = ["m1", "w1"].map(|node| bench.disk(node).join(file));
        let old = shell(ISSUE);
        fs::write(&of_w1, &old).unwrap();
        // m1 claims to be w1.
        fs::write(&of_m1, &old).unwrap();
        for _step in 1..=2 {
            rotate_authorities(&bench.site()).await.unwrap();
            let trusted = fs::read(pki.join("ca.crt")).unwrap();
            verify(&trusted, &fs::read(&of_w1).unwrap()).unwrap();
        }
        let names = shell(&format!(
            "openssl x509 -noout -ext subjectAltName -in {of_w1}"
        ));
        assert_contains(&names, "DNS:w1, IP Address:192.0.2.1\n");
        assert_eq!(fs::read_to_string(&of_m1).unwrap(), old);
    });
}

/// Verified pairs of a CA and a certificate. Most kills change none of them.
type Verified = BTreeSet<(Vec<u8>, Vec<u8>)>;

/// Asserts that every node accepts the certificates that the others present.
fn all_know_each_other(bench: &Bench, of_etcd: &[&str], commands: usize, verified: &mut Verified) {
    let pki = |name: &str| format!("etc/kubernetes/pki/{name}.crt");
    let kubelet = "var/lib/kubelet/pki/kubelet-client-current.pem";
    let shown = [
        ("m1", pki("apiserver"), &NODES[..], "ca"),
        ("m2", pki("apiserver-kubelet-client"), &NODES, "ca"),
        ("w1", kubelet.to_owned(), &NODES, "ca"),
        (of_etcd[0], pki("etcd/server"), of_etcd, "etcd/ca"),
        (of_etcd[1], pki("etcd/peer"), of_etcd, "etcd/ca"),
        ("m2", pki("apiserver-etcd-client"), of_etcd, "etcd/ca"),
    ];
    for (from, path, nodes, ca) in shown {
        // Read once: a killed command may still be running on the node.
        let shown = fs::read(bench.disk(from).join(&path)).unwrap();
        for to in nodes {
            let trusted = bench.disk(to).join(pki(ca));
            let pair = (fs::read(trusted).unwrap(), shown.clone());
            if !verified.contains(&pair) {
                let result = verify(&pair.0, &pair.1);
                assert!(
                    result.is_ok(),
                    "killed at command {commands}: {to} does not know {path} of {from}: {result:?}"
                );
                verified.insert(pair);
            }
        }
    }
}

/// Verifies a certificate and its chain against a CA.
pub(super) fn verify(trusted: &[u8], shown: &[u8]) -> Result<(), String> {
    let scratch = tempfile::tempdir().unwrap();
    let [authority, certificate] = ["ca", "shown"].map(|name| scratch.path().join(name));
    fs::write(&authority, trusted).unwrap();
    fs::write(&certificate, shown).unwrap();
    let verified = Command::new("openssl")
        .args(["verify", "-CAfile"])
        .arg(authority)
        .arg("-untrusted")
        .args([&certificate, &certificate])
        .output()
        .unwrap();
    match verified.status.success() {
        true => Ok(()),
        false => Err(String::from_utf8_lossy(&verified.stderr).into_owned()),
    }
}

/// The API servers' client certificate for an external etcd is signed on the etcd nodes.
#[test]
fn an_external_etcds_certificates_are_renewed() {
    on_threads(async || {
        let bench = Bench::with_etcd(1, 1, 0).founded().await;
        for node in ["e1", "m1"] {
            for kind in ["crt", "key"] {
                let ending = bench.truth.root.join(format!("cluster/ending.{kind}"));
                let client = format!("etc/kubernetes/pki/apiserver-etcd-client.{kind}");
                fs::copy(ending, bench.disk(node).join(client)).unwrap();
            }
        }
        bench.steps();
        assert_eq!(bench.up().await.unwrap(), Outcome::Changed);
        assert!(bench.steps().contains("renew certificates"));
        assert_healthy(&bench, "a renewal").await;
    });
}
