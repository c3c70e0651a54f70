//! Damages nodes of the shared cluster by hand, and checks that one `up` repairs them without data loss.

use std::time::Instant;

use regent::name::NodeName;
use regent::reconcile::Outcome;

use crate::harness::cluster::{Cluster, RECOVERED, Seen};
use crate::harness::runner::in_full;
use crate::scenarios::expect;

/// A node loses all of regent's marker files, then its power. `up` must judge it by its etcd and kubeadm state, and
/// keep its CA and data.
pub async fn case_mark(cluster: &Cluster) -> Seen {
    let m1: NodeName = "m1".parse()?;
    cluster.note("mark").await?;
    let who = "sha256sum /etc/kubernetes/pki/ca.crt; stat --format %i /var/lib/etcd/member";
    let before = run(cluster, &m1, who).await?;
    run(cluster, &m1, "rm -rf /var/lib/regent/*; sync").await?;
    cluster.cut(&m1).await?;
    let took = mended(cluster, "mark").await?;
    let after = run(cluster, &m1, who).await?;
    expect(before == after, format!("m1 is {before}, not {after}"))?;
    Ok(format!("m1 kept its CA and its data; {took}"))
}

/// One `up` rejoins a node in each case: a worker reset and deleted, a Node object deleted, and a control-plane node
/// reset and deleted. The long suite also removes an etcd member.
pub async fn case_readd(cluster: &Cluster) -> Seen {
    const RESET: &str = "kubeadm reset --force";
    const MEMBER: &str = "
        cd /etc/kubernetes/pki/etcd
        ctl=\"etcdctl --cacert ca.crt --cert healthcheck-client.crt --key healthcheck-client.key\"
        id=$($ctl member list | grep ' m2,' | cut -d, -f1)
        $ctl member remove \"$id\"";
    let mut seen = Vec::new();
    for (what, node, on, script) in [
        ("a worker reset and deleted", "w1", Some("w1"), RESET),
        ("a Node deleted", "w2", None, ""),
        (
            "a control-plane node reset and deleted",
            "m3",
            Some("m3"),
            RESET,
        ),
        ("a member removed", "m2", Some("m1"), MEMBER),
    ] {
        if script == MEMBER && !in_full() {
            continue;
        }
        cluster.note(node).await?;
        if let Some(on) = on {
            run(cluster, &on.parse()?, script).await?;
        }
        if script != MEMBER {
            cluster.regent(&["kubectl", "delete", "node", node], 0)?;
        }
        let took = mended(cluster, node)
            .await
            .map_err(|error| format!("{what}: {error}"))?;
        seen.push(format!("{what}: {took}"));
    }
    Ok(seen.join("; "))
}

/// Damages essential files and services on every node, and deletes kube-proxy's DaemonSet. One `up` repairs it all.
pub async fn damage_on_every_node_is_repaired(cluster: &Cluster) -> Seen {
    const DAMAGE: [(&str, &str); 6] = [
        ("lb1", "echo nonsense >/etc/haproxy/haproxy.cfg"),
        (
            "m1",
            "cd /etc/kubernetes; : >admin.conf; rm pki/etcd/peer.key pki/sa.pub",
        ),
        (
            "m2",
            "cd /etc/kubernetes; rm pki/apiserver.crt manifests/kube-scheduler.yaml; : >/etc/hosts; \
             rm /var/lib/kubelet/pki/*; systemctl restart kubelet",
        ),
        (
            "m3",
            "truncate -s 300 /etc/kubernetes/controller-manager.conf; systemctl disable --quiet --now kubelet; \
             systemctl stop containerd",
        ),
        ("w1", "rm -rf /etc/kubernetes; rm /etc/cni/net.d/*"),
        (
            "w2",
            "rm /var/lib/kubelet/config.yaml; systemctl restart kubelet",
        ),
    ];
    cluster.note("damage").await?;
    let proxy = [
        "delete",
        "daemonset",
        "kube-proxy",
        "--namespace",
        "kube-system",
    ];
    cluster.regent(&[&["kubectl"], &proxy[..]].concat(), 0)?;
    for (node, script) in DAMAGE {
        run(cluster, &node.parse()?, script).await?;
    }
    let took = mended(cluster, "damage").await?;
    cluster.is_as_planned().await?;
    Ok(took)
}

/// One `up` restores CoreDNS after it is scaled to zero and its Service and ConfigMap are deleted. A user's edits to
/// kubeadm's other objects are kept.
pub async fn deleted_dns_comes_back(cluster: &Cluster) -> Seen {
    let kubectl = |words: &[&str]| {
        let kube_system = ["kubectl", "--namespace", "kube-system"];
        cluster.regent(&[&kube_system, words].concat(), 0)
    };
    cluster.note("dns").await?;
    kubectl(&["annotate", "configmap", "kube-proxy", "edited=yes"])?;
    kubectl(&["scale", "deployment", "coredns", "--replicas=0"])?;
    kubectl(&["delete", "service/kube-dns", "configmap/coredns"])?;
    let took = mended(cluster, "dns").await?;
    let edited = "jsonpath={.metadata.annotations.edited}";
    let edited = kubectl(&["get", "configmap", "kube-proxy", "--output", edited])?;
    expect(edited == "yes", format!("kube-proxy's stays: {edited:?}"))?;
    Ok(took)
}

/// Makes a node's API server certificate expire in ten days.
pub const SOON: &str = "
    cd /etc/kubernetes/pki
    openssl x509 -in apiserver.crt -CA ca.crt -CAkey ca.key -days 10 -out /run/soon.crt 2>/dev/null
    cat /run/soon.crt >apiserver.crt";

/// Defines `end CERTIFICATE AUTHORITY`, which re-signs a certificate with a validity period in the past.
pub const END: &str = "
    end() {
        openssl x509 -in \"$1\" -CA \"$2.crt\" -CAkey \"$2.key\" \
            -not_before 20250101000000Z -not_after 20250102000000Z -out /run/ended.crt 2>/dev/null
        cat /run/ended.crt >\"$1\"
    }
    cd /etc/kubernetes/pki";

/// `up` renews expired certificates on a control-plane node and on a worker.
pub async fn expired_certificates_are_renewed(cluster: &Cluster) -> Seen {
    const PEM: &str = "/var/lib/kubelet/pki/kubelet-client-current.pem";
    let (m2, w1): (NodeName, NodeName) = ("m2".parse()?, "w1".parse()?);
    cluster.note("ended").await?;
    let own = "end apiserver.crt ca\nend front-proxy-client.crt front-proxy-ca";
    run(cluster, &m2, &format!("{END}\n{own}")).await?;
    // A worker has no CA key, so sign its certificate on m2.
    let certificate = run(cluster, &w1, &format!("openssl x509 -in {PEM}")).await?;
    let made =
        format!("{END}\necho '{certificate}' >/run/w1.crt\nend /run/w1.crt ca\ncat /run/w1.crt");
    let ended = run(cluster, &m2, &made).await?;
    let put = format!(
        "key=$(openssl pkey -in {PEM})\necho '{ended}' >{PEM}\necho \"$key\" >>{PEM}\nsystemctl restart kubelet"
    );
    run(cluster, &w1, &put).await?;
    // The other control-plane nodes' certificates expire soon.
    let others: [NodeName; 2] = ["m1".parse()?, "m3".parse()?];
    for node in &others {
        run(cluster, node, SOON).await?;
    }
    let took = mended(cluster, "ended").await?;
    let days = 100 * 24 * 3600;
    let good =
        format!("openssl x509 -noout -checkend {days} -in /etc/kubernetes/pki/apiserver.crt");
    for node in &others {
        run(cluster, node, &good).await?;
    }
    Ok(took)
}

/// A control-plane node that is off loses its disk: its member is removed, and it joins as a new one.
pub async fn case_lost_disk(cluster: &Cluster) -> Seen {
    let m2: NodeName = "m2".parse()?;
    cluster.note("disk").await?;
    cluster.cut(&m2).await?;
    std::fs::remove_dir_all(cluster.site.lab.paths().node(&m2))?;
    mended(cluster, "disk").await
}

/// Every node loses power. `up` must not succeed until the cluster is really up, so no check may trust status from
/// before the cut.
pub async fn case_stale(cluster: &Cluster) -> Seen {
    cluster.note("stale").await?;
    for node in &cluster.site.plan.nodes {
        cluster.cut(&node.name).await?;
    }
    mended(cluster, "stale").await
}

/// Runs one `up`, which must change something. The cluster must then pass a separate `status` check and still have the
/// marker `word`.
async fn mended(cluster: &Cluster, word: &str) -> Seen {
    let begun = Instant::now();
    let changed = cluster.up().await? == Outcome::Changed;
    expect(changed, "`up` has something to mend")?;
    let took = begun.elapsed();
    cluster.until_whole().await?;
    cluster.until_noted(word, RECOVERED).await?;
    Ok(format!("up in {took:.1?}"))
}

async fn run(cluster: &Cluster, name: &NodeName, script: &str) -> Seen {
    Ok(cluster.node(name.as_str())?.script(script).run().await?)
}
