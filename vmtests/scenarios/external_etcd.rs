//! Clusters with an external etcd: on dedicated nodes, or one that existed before the cluster.

use std::net::IpAddr;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use camino::{Utf8Path, Utf8PathBuf};
use futures::FutureExt;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, ExtendedKeyUsagePurpose, IsCa, KeyPair,
    SanType,
};
use regent::config::ClusterSpec;
use regent::reconcile::{Outcome, endpoint_holders};
use regent::store::image::NodeImage;

use crate::harness::cluster::{Cluster, RECOVERED, Seen};
use crate::harness::lab::{Result, holder};
use crate::harness::own_cluster::{wishes, with_other_choices};
use crate::harness::process::said;
use crate::harness::program::{FAILED, Program, USAGE};
use crate::scenarios::commands::Ended;
use crate::scenarios::expect;
use crate::scenarios::lifecycle::during;
use crate::scenarios::operations::file;

/// A cluster with dedicated etcd nodes. The budgets are wide because an API server keeps sending a share of its
/// requests to a silent member for ten seconds; see the failure model.
const APART: &str = "\
etcd: { external: { count: 3 } }
controlPlane: { count: 2 }
workers: { count: 1 }
budgets:
  newConnectionOutage: 13s
  reusedConnectionOutage: 13s
  readOutage: 13s
  writeOutage: 13s
  watchGap: 13s
  hangingRequests: 13s
";

/// A cluster that uses an existing etcd at the lab's gateway address, which the nodes can reach.
const EXISTING: &str = "\
etcd:
  external:
    endpoints: [https://198.18.0.1:2379]
    caFile: etcd/ca.crt
    certFile: etcd/client.crt
    keyFile: etcd/client.key
controlPlane: { count: 1 }
workers: { count: 0 }
";
const GATEWAY: [u8; 4] = [198, 18, 0, 1];

/// The timeout for a lab's holder process to start, which takes seconds.
const BEGUN: Duration = Duration::from_secs(60);

/// The API keeps working when one of three etcd nodes and one of two load balancers lose power. The cluster also has
/// the non-default settings, so that CI tests them all on one cluster.
pub fn a_load_balancer_and_a_node_of_etcd_are_lost(image: &NodeImage) -> Seen {
    let apart = |spec: &mut ClusterSpec| {
        spec.etcd.external.count = Some(3);
        spec.load_balancer.count = 2;
    };
    with_other_choices(image, apart, |cluster| goes_on(cluster).boxed_local())
}

async fn goes_on(cluster: &Cluster) -> Seen {
    let begun = Instant::now();
    cluster.up().await?;
    let up = begun.elapsed();
    cluster.until_noted("applied", RECOVERED).await?;
    wishes(cluster).await?;
    cluster.is_as_planned().await?;

    let (holders, member) = (endpoint_holders(&cluster.site).await, "e1".parse()?);
    let [balancer] = &*holders else {
        return Err(format!("one load balancer has the address, not {holders:?}").into());
    };
    cluster.cut(balancer).await?;
    cluster.cut(&member).await?;
    let begun = Instant::now();
    cluster.note("meanwhile").await?;
    let without = begun.elapsed();
    let mended = cluster.up().await? == Outcome::Changed;
    expect(mended, "`up` starts them again")?;
    cluster.is_as_planned().await?;
    cluster.until_noted("meanwhile", RECOVERED).await?;
    Ok(format!(
        "up in {up:.1?}; without {balancer} and {member} the API stored something after {without:.1?}"
    ))
}

/// With dedicated etcd nodes: the leader loses power under load, a node loses its disk, the certificates are renewed,
/// and the CA is rotated. Then a second cluster uses an etcd that regent did not create.
pub fn etcd_has_nodes_of_its_own(image: &NodeImage) -> Seen {
    let program = Program::with(&file(APART))?;
    let own = apart(&program)?;
    program.down()?;
    let existing = existing(image)?;
    Ok(format!("{own}; {existing}"))
}

fn apart(program: &Program) -> Seen {
    let begun = Instant::now();
    program.says(&["up"])?;
    let up = begun.elapsed();
    program.is_healthy()?;
    let said = program.says(&["verify", "--json"])?;
    let verdict: serde_json::Value = serde_json::from_str(said.lines().last().unwrap_or_default())?;
    let words = verdict["fault"]["words"].as_str().unwrap_or_default();
    expect(
        words.starts_with("etcd leader e"),
        format!("one of etcd's nodes was hit, not {words}"),
    )?;

    program.says(&["node", "cut", "e2"])?;
    std::fs::remove_dir_all(program.paths()?.node(&"e2".parse()?))?;
    let begun = Instant::now();
    program.says(&["up"])?;
    let mended = begun.elapsed();
    program.is_healthy()?;
    program.is_as_planned()?;
    certificates_are_renewed(program)?;
    let rotated = authority_is_replaced(program)?;

    program.write(&file("controlPlane: { count: 2 }\nworkers: { count: 1 }\n"))?;
    let refused = program.refuses(&["up"], USAGE)?;
    expect(refused.contains("etcd: external"), refused)?;
    program.write(&file(APART))?;
    Ok(format!(
        "up in {up:.1?}, {words}, a lost disk mended in {mended:.1?}, {rotated}"
    ))
}

/// A user runs `kubeadm init` again on the first of two control-plane nodes, and the lab's kubeconfig is missing. `up`
/// must refuse to guess which cluster is the lab's, or it could reset the node with the last copy of the keys.
pub fn the_user_says_which_of_two_clusters(_: &NodeImage) -> Seen {
    const NODES: &str =
        "etcd: { external: { count: 1 } }\ncontrolPlane: { count: 2 }\nworkers: { count: 0 }\n";
    let program = Program::with(&file(NODES))?;
    program.down_after(two_clusters(&program))
}

fn two_clusters(program: &Program) -> Seen {
    const BY_HAND: &str = r#"
        version=--kubernetes-version=$(kubeadm version --output short)
        kubeadm reset --force
        kubeadm init --skip-phases=preflight,wait-control-plane,upload-config,upload-certs,mark-control-plane,bootstrap-token,kubelet-finalize,addon,show-join-command "$version""#;
    const KEYS: &str = "cd /etc/kubernetes/pki && sha256sum ca.key sa.key";
    program.says(&["up"])?;
    program.note("before")?;
    let keys = program.says(&["ssh", "m2", KEYS])?;
    program.says(&["ssh", "m1", BY_HAND])?;
    let kubeconfig = program.paths()?.kubeconfig();
    std::fs::remove_file(&kubeconfig)?;
    let refused = program.refuses(&["up"], FAILED)?;
    expect(refused.contains("one on m1, and another on m2"), refused)?;

    // Follow the advice in the error message.
    let admin = program.says(&["ssh", "m2", "cat /etc/kubernetes/admin.conf"])?;
    std::fs::write(&kubeconfig, admin)?;
    program.says(&["up"])?;
    program.is_healthy()?;
    program.keeps(&["before".to_owned()])?;
    let has = program.says(&["ssh", "m1", KEYS])?;
    expect(has == keys, "m1 has the cluster's keys again")?;
    Ok("refused; with a node's admin.conf the other one joins again".to_owned())
}

/// `up` renews an etcd serving certificate that expires within a month.
fn certificates_are_renewed(program: &Program) -> Result {
    const SOON: &str = "
        cd /etc/kubernetes/pki/etcd
        openssl x509 -in server.crt -CA ca.crt -CAkey ca.key -days 10 -out /run/soon.crt 2>/dev/null
        cat /run/soon.crt >server.crt";
    const GOOD: &str =
        "openssl x509 -noout -checkend 8640000 -in /etc/kubernetes/pki/etcd/server.crt";
    program.says(&["ssh", "e1", SOON])?;
    program.says(&["up"])?;
    program.says(&["ssh", "e1", GOOD])?;
    program.is_as_planned()
}

/// Runs both steps of a CA rotation under load. The etcd members restart one at a time, then the API servers.
fn authority_is_replaced(program: &Program) -> Seen {
    let trusted = |node| program.says(&["ssh", node, "cat /etc/kubernetes/pki/etcd/ca.crt"]);
    let (before, file) = (trusted("e1")?, program.file()?);
    let shown = during(program, &file, "@regent rotate ca")?;
    expect(trusted("e1")? == before, "the old one is trusted")?;
    let replaced = during(program, &file, "@regent rotate ca")?;
    for node in ["e1", "e2", "e3", "m1", "m2"] {
        expect(trusted(node)? != before, "another one is trusted")?;
    }
    program.is_healthy()?;
    program.is_as_planned()?;
    Ok(format!(
        "certificates by another authority in {shown}; it alone is trusted after {replaced}"
    ))
}

fn existing(image: &NodeImage) -> Seen {
    let program = Program::with(&file(EXISTING))?;
    let directory = program.directory()?.join("etcd");
    std::fs::create_dir(&directory)?;
    certificates(&directory)?;
    let began = Instant::now();
    // Start both concurrently: `up` waits for etcd, and etcd needs the lab's network.
    let (etcd, up) = std::thread::scope(|scope| {
        let up = scope.spawn(|| program.says(&["up"]).map_err(|error| error.to_string()));
        let etcd = start_etcd(&program, image, &directory);
        (etcd, up.join())
    });
    let etcd = etcd?;
    up.map_err(|_| "`up` panicked")??;
    let took = began.elapsed();
    program.is_healthy()?;
    program.is_as_planned()?;
    let status = program.says(&["status"])?;
    expect(status.contains("https://198.18.0.1:2379: leader"), status)?;
    for (asked, code, why) in [
        (&["verify"][..], USAGE, "does not change an external etcd"),
        (
            &["etcd", "defrag"],
            FAILED,
            "does not change an external etcd",
        ),
    ] {
        let refused = program.refuses(asked, code)?;
        expect(refused.contains(why), refused)?;
    }
    let rotated = program.regent(&["rotate", "ca"])?;
    let told = said(&rotated);
    let well = rotated.status.success() && told.contains("etcd keeps its CA");
    expect(well, told)?;
    program.is_healthy()?;
    drop(etcd);
    program.down()?;
    Ok(format!("one that existed used after {took:.1?}"))
}

/// Starts an etcd process in the lab's network namespace, outside any node.
fn start_etcd(program: &Program, image: &NodeImage, pki: &Utf8Path) -> Result<Ended> {
    let begun = Instant::now();
    let holder = loop {
        match holder(&program.paths()?) {
            Ok(holder) => break holder,
            Err(error) if begun.elapsed() > BEGUN => return Err(error),
            Err(_) => std::thread::sleep(Duration::from_millis(100)),
        }
    };
    // The address exists only after the nodes' network has started.
    let script = format!(
        "until grep -q ' 198.18.0.1$' /proc/self/net/fib_trie; do sleep 0.1; done\n\
             exec {} --data-dir {pki}/data --listen-peer-urls http://127.0.0.1:2380 \
             --listen-client-urls https://198.18.0.1:2379 --advertise-client-urls https://198.18.0.1:2379 \
             --client-cert-auth --trusted-ca-file {pki}/ca.crt --cert-file {pki}/server.crt --key-file {pki}/server.key",
        binary(image)?
    );
    let child = Command::new("nsenter")
        .arg(format!("--net=/proc/{holder}/ns/net"))
        .args(["sh", "-c", &script])
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(std::fs::File::create(pki.join("log"))?)
        .spawn()?;
    Ok(Ended(child))
}

/// Returns the store's `etcd` binary.
fn binary(image: &NodeImage) -> Result<Utf8PathBuf> {
    let mut parts = image.parts.iter();
    let found = parts.find(|(name, _)| name.starts_with("etcd-"));
    Ok(found.ok_or("no etcd in the store")?.1.clone())
}

/// Writes a CA, a server certificate and a client certificate.
fn certificates(directory: &Utf8Path) -> Result {
    let mut params = CertificateParams::new(Vec::new())?;
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority = CertifiedIssuer::self_signed(params, KeyPair::generate()?)?;
    std::fs::write(directory.join("ca.crt"), authority.pem())?;
    for (name, usage) in [
        ("server", ExtendedKeyUsagePurpose::ServerAuth),
        ("client", ExtendedKeyUsagePurpose::ClientAuth),
    ] {
        let key = KeyPair::generate()?;
        let mut params = CertificateParams::new(Vec::new())?;
        params.subject_alt_names = vec![SanType::IpAddress(IpAddr::from(GATEWAY))];
        // etcd's gRPC gateway uses the server certificate as a client certificate.
        params.extended_key_usages = vec![usage, ExtendedKeyUsagePurpose::ClientAuth];
        let certificate = params.signed_by(&key, &authority)?;
        std::fs::write(directory.join(format!("{name}.crt")), certificate.pem())?;
        std::fs::write(directory.join(format!("{name}.key")), key.serialize_pem())?;
    }
    Ok(())
}
