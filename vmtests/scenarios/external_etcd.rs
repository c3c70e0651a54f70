//! Clusters with an external etcd: on dedicated nodes, or one that existed before the cluster.

use std::net::IpAddr;

use camino::Utf8Path;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, ExtendedKeyUsagePurpose, IsCa, KeyPair,
    SanType,
};

use crate::harness::bare_lab::holder;
use crate::harness::prelude::*;
use crate::harness::store;
use crate::scenarios::settings::{node_uids, with_other_settings};

const THREE_MEMBERS: &str = "etcd: {external: {count: 3}}\n";

/// The cluster also has two load balancers and the non-default settings, so that CI tests them all on one cluster.
pub fn etcd_comes_up_on_nodes_of_its_own(workspace: &Workspace) -> Result<Lab> {
    with_other_settings(
        Lab::new(workspace)?,
        2,
        &format!("workers: {{count: 0}}\n{THREE_MEMBERS}"),
    )
}

pub fn a_load_balancer_and_a_node_of_etcd_are_lost(lab: &Lab) -> Result {
    let holders = &lab.status()?["endpoint"]["holders"];
    let balancer = holders[0].as_str().filter(|_| holders[1].is_null());
    lab.run(&format!(
        "node power-cut {}",
        balancer.ok_or_else(|| format!("expected one holder, not {holders}"))?
    ))?;
    lab.run("node power-cut e1")?;
    lab.store("meanwhile")?;
    lab.up_changes_it()?;
    lab.is_unchanged()?;
    lab.has_stored("meanwhile")
}

/// One member loses its disk, and another's serving certificate expires within a month.
pub fn etcd_nodes_are_repaired(lab: &Lab) -> Result {
    const SOON: &str = "
        cd /etc/kubernetes/pki/etcd
        openssl x509 -in server.crt -CA ca.crt -CAkey ca.key -days 10 -out /run/soon.crt 2>/dev/null
        cat /run/soon.crt >server.crt";
    lab.lose_disks(&["e2"])?;
    lab.ssh("e1", SOON)?;
    lab.run("up")?;
    lab.ssh(
        "e1",
        "openssl x509 -noout -checkend 8640000 -in /etc/kubernetes/pki/etcd/server.crt",
    )?;
    lab.is_healthy()?;
    lab.is_unchanged()?;
    lab.edit_into("stacked.yaml", THREE_MEMBERS, "")?;
    lab.refuses("-f stacked.yaml up", USAGE, &["etcd: external"])
        .map(drop)
}

/// The lab's nodes are not recreated.
pub fn a_lab_with_etcd_nodes_gets_new_timers_and_flags(lab: &Lab) -> Result {
    let boot = || lab.ssh("e3", "cut -d ' ' -f 22 /proc/1/stat");
    let before = (node_uids(lab)?, boot()?);
    lab.edit("tuning: kubeadm-docs", "tuning: fastest")?;
    lab.edit("snapshot-count: \"5000\"", "snapshot-count: \"6000\"")?;
    lab.up_changes_it()?;
    lab.ssh("e3", "pgrep --full '^etcd .*--election-timeout=250'")?;
    lab.ssh("e3", "pgrep --full '^etcd .*--snapshot-count=6000'")?;
    lab.ssh(
        "m2",
        "grep -x 'nodeLeaseDurationSeconds: 20' /var/lib/kubelet/config.yaml",
    )?;
    equal((node_uids(lab)?, boot()?), before)?;
    lab.is_unchanged()
}

pub fn etcd_nodes_get_a_new_authority(lab: &Lab) -> Result {
    rotate_authority(lab, || lab.run("rotate ca").map(drop))
}

/// The etcd members restart one at a time, then the API servers.
fn rotate_authority(lab: &Lab, rotate: impl Fn() -> Result) -> Result {
    let trusted = |node| lab.ssh(node, "cat /etc/kubernetes/pki/etcd/ca.crt");
    let before = trusted("e1")?;
    rotate()?;
    expect(trusted("e1")? == before, "trust in the old CA")?;
    rotate()?;
    for node in ["e1", "e2", "e3", "m1", "m2"] {
        expect(
            trusted(node)? != before,
            format_args!("trust in another CA on {node}"),
        )?;
    }
    lab.is_healthy()?;
    lab.is_unchanged()
}

/// The budgets are wide because an API server keeps sending a share of its requests to a silent member for ten seconds;
/// see the failure model.
pub fn etcd_nodes_come_up_with_wide_budgets(workspace: &Workspace) -> Result<Lab> {
    let outages = [
        "newConnectionOutage",
        "reusedConnectionOutage",
        "readOutage",
        "writeOutage",
        "watchGap",
        "hangingRequests",
    ];
    let budgets = outages.map(|key| format!("{key}: 13s")).join(", ");
    Lab::new(workspace)?.up(&format!(
        "{}{THREE_MEMBERS}budgets: {{{budgets}}}\n",
        nodes(2, 1)
    ))
}

pub fn an_external_leader_is_lost_under_load(lab: &Lab) -> Result {
    contains(&lab.passes("verify")?["fault"]["words"], "etcd leader e")
}

pub fn an_external_authority_is_replaced_under_load(lab: &Lab) -> Result {
    rotate_authority(lab, || lab.passes_during("regent rotate ca").map(drop))
}

/// A user runs `kubeadm init` again on the first of two control-plane nodes, and the lab's kubeconfig is missing. `up`
/// must refuse to guess which cluster is the lab's, or it could reset the node with the last copy of the keys.
pub fn the_user_says_which_of_two_clusters(lab: &Lab) -> Result {
    const BY_HAND: &str = r#"
        version=--kubernetes-version=$(kubeadm version --output short)
        kubeadm reset --force
        kubeadm init --skip-phases=preflight,wait-control-plane,upload-config,upload-certs,mark-control-plane,bootstrap-token,kubelet-finalize,addon,show-join-command "$version""#;
    const KEYS: &str = "cd /etc/kubernetes/pki && sha256sum ca.key sa.key";
    lab.store("before")?;
    let keys = lab.ssh("m2", KEYS)?;
    lab.ssh("m1", BY_HAND)?;
    let kubeconfig = lab.paths()?.kubeconfig();
    fs::remove_file(&kubeconfig)?;
    lab.refuses("up", FAILED, &["one on m1, and another on m2"])?;

    // Follow the advice in the error message.
    fs::write(
        &kubeconfig,
        lab.ssh("m2", "cat /etc/kubernetes/admin.conf")?,
    )?;
    lab.run("up")?;
    lab.is_healthy()?;
    lab.has_stored("before")?;
    equal(lab.ssh("m1", KEYS)?, keys)
}

/// The etcd runs at the lab's gateway address, which the nodes can reach. regent uses it, and changes nothing there.
pub fn an_existing_etcd_is_used_and_left_alone(lab: &Lab) -> Result {
    let files = "caFile: etcd/ca.crt, certFile: etcd/client.crt, keyFile: etcd/client.key";
    lab.write(&format!(
        "{}etcd: {{external: {{endpoints: ['https://198.18.0.1:2379'], {files}}}}}\n",
        nodes(1, 0)
    ))?;
    write_certificates(&lab.directory().join("etcd"))?;
    // Start both concurrently: `up` waits for etcd, and etcd needs the lab's network.
    let up = Background::start(lab.command("up")?)?;
    let _etcd = start_etcd(lab)?;
    let up = up.finish()?;
    expect(up.status.success(), printed(&up))?;
    lab.is_unchanged()?;
    contains(lab.status_with("")?, "https://198.18.0.1:2379: leader")?;
    lab.refuses("verify", USAGE, &["does not change an external etcd"])?;
    lab.refuses("etcd defrag", FAILED, &["does not change an external etcd"])?;
    contains(lab.run_verbosely("rotate ca")?, "etcd keeps its CA")?;
    // etcd ends with this step, so the journey's last check would come too late.
    lab.works_if_it_exists()?;
    lab.run("down").map(drop)
}

/// Starts an etcd process in the lab's network namespace, outside any node.
fn start_etcd(lab: &Lab) -> Result<Background> {
    let holder = eventually(|| holder(&lab.paths()?))?;
    // The address exists only after the nodes' network has started.
    let script = format!(
        "until grep -q ' 198.18.0.1$' /proc/self/net/fib_trie; do sleep 0.1; done
        cd etcd && exec {} --data-dir data --listen-peer-urls http://127.0.0.1:2380 \
            --listen-client-urls https://198.18.0.1:2379 --advertise-client-urls https://198.18.0.1:2379 \
            --client-cert-auth --trusted-ca-file ca.crt --cert-file server.crt --key-file server.key",
        store::part("etcd-")?
    );
    Background::start(lab.command_of(
        "nsenter",
        &format!("--net=/proc/{holder}/ns/net sh -c {}", quote(&script)),
    )?)
}

/// Writes a CA, a server certificate and a client certificate.
fn write_certificates(directory: &Utf8Path) -> Result {
    const GATEWAY: [u8; 4] = [198, 18, 0, 1];
    fs::create_dir_all(directory)?;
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
