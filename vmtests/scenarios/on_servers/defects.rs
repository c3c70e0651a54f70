//! Reproduces common defects of existing clusters, and checks that regent reports and repairs them.

use std::time::{Duration, Instant};

use regent::store::image::NodeImage;

use super::{SETTLED, is_unchanged};
use crate::harness::cluster::Seen;
use crate::harness::lab::Result;
use crate::harness::process::{finish, refuses, said, says};
use crate::harness::program::FAILED;
use crate::harness::servers::Servers;
use crate::scenarios::expect;
use crate::scenarios::recovery::END;

const AS_ADMIN: &str = "export KUBECONFIG=/etc/kubernetes/admin.conf";

/// A defect of a cluster with two control-plane nodes.
struct Defect {
    /// The script that causes the defect.
    by: &'static str,
    /// The text with which `regent doctor --cluster` reports it.
    named: &'static str,
    /// The step of `up` that repairs it.
    step: &'static str,
}

const TWO: Defect = Defect {
    by: "",
    named: "2 control-plane nodes tolerate no more failures than 1",
    step: "join control plane",
};

const CROWDED: Defect = Defect {
    by: "kubectl cordon server2
        kubectl --namespace kube-system rollout restart deployment/coredns
        kubectl --namespace kube-system rollout status deployment/coredns --timeout 60s
        kubectl uncordon server2",
    named: "every CoreDNS pod is on server1",
    step: "settle",
};

const NO_KEYS: Defect = Defect {
    by: "kubectl --namespace kube-system delete secret kubeadm-certs",
    named: "kubeadm-certs does not exist",
    step: "join control plane",
};

const NO_ADMIN: Defect = Defect {
    by: "rm /etc/kubernetes/admin.conf",
    named: "server2 lacks admin.conf",
    step: "restore",
};

impl Defect {
    /// Causes the defect on the second server and adopts the cluster. `doctor` must report the defect, and adding a
    /// third node must repair it.
    fn is_mended(&self, image: &NodeImage) -> Seen {
        let servers = adopted_after(image, self.by)?;
        names(&servers, &[self.named, &format!("step `{}`", self.step)])?;
        let (took, done) = a_third_joins(&servers)?;
        expect(done.contains(self.step), done)?;
        let mended = examined(&servers)?;
        expect(
            mended.contains("DNS") && !mended.contains(self.named),
            mended,
        )?;
        servers.end()?;
        Ok(format!("mended in {took:.1?}"))
    }
}

/// Creates a two-node cluster behind a load balancer, runs `script` on the second server, and adopts the cluster.
fn adopted_after(image: &NodeImage, script: &str) -> Result<Servers> {
    let (servers, _) = Servers::with_a_load_balancer(image)?;
    servers.on(1, &format!("{AS_ADMIN}\n{script}"))?;
    says(servers.command(&["adopt", "--ssh", &servers.addresses().0[0]])?)?;
    Ok(servers)
}

/// Adds a third control-plane node. Returns the duration and output of `up`.
fn a_third_joins(servers: &Servers) -> Result<(Duration, String)> {
    let joins = format!(
        "controlPlane:\n  machines: [{}]\n",
        servers.addresses().0[2]
    );
    servers.edit("controlPlane:\n", &joins)?;
    let begun = Instant::now();
    let up = finish(up_with_steps(servers)?)?;
    expect(up.status.success(), said(&up))?;
    Ok((begun.elapsed(), said(&up)))
}

/// Two control-plane nodes tolerate no failure.
pub fn adopted_two_nodes_get_a_third(image: &NodeImage) -> Seen {
    TWO.is_mended(image)
}

/// All CoreDNS pods run on the first node, so cluster DNS depends on it.
pub fn adopted_coredns_are_on_one_node(image: &NodeImage) -> Seen {
    CROWDED.is_mended(image)
}

/// The Secret that `--upload-certs` created no longer exists.
pub fn adopted_join_credentials_are_gone(image: &NodeImage) -> Seen {
    NO_KEYS.is_mended(image)
}

/// The second node has no `admin.conf`, so the cluster cannot be administered from it.
pub fn adopted_node_has_no_admin_conf(image: &NodeImage) -> Seen {
    NO_ADMIN.is_mended(image)
}

/// The owner has pinned CoreDNS to one node. regent reports this and keeps it, and nodes can still join.
pub fn adopted_coredns_are_pinned(image: &NodeImage) -> Seen {
    const PINS: &str = r#"kubectl --namespace kube-system patch deployment/coredns \
            --patch '{"spec": {"template": {"spec": {"nodeSelector": {"kubernetes.io/hostname": "server1"}}}}}'
        kubectl --namespace kube-system rollout status deployment/coredns --timeout 60s"#;
    let servers = adopted_after(image, PINS)?;
    let asked = "kubectl --namespace kube-system get deployment/coredns --output jsonpath={.spec}";
    let spec = || servers.on(0, &format!("{AS_ADMIN}\n{asked}"));
    let before = spec()?;
    let (took, _) = a_third_joins(&servers)?;
    expect(spec()? == before, format!("CoreDNS is still {before}"))?;
    names(&servers, &[CROWDED.named])?;
    servers.end()?;
    Ok(format!("a third node in {took:.1?}"))
}

/// An autoscaler wants more CoreDNS pods than there will be nodes, and all run on one node. `up` spreads them without
/// changing their number, and does so again after a scale-down leaves two on one node.
pub fn adopted_coredns_are_autoscaled(image: &NodeImage) -> Seen {
    const SCALES: &str = "kubectl --namespace kube-system scale deployment/coredns --replicas 4
        kubectl --namespace kube-system autoscale deployment/coredns --min 4 --max 4";
    const SHRINKS: &str = r#"system="kubectl --namespace kube-system" dns="pods --selector k8s-app=kube-dns"
        $system rollout status deployment/coredns --timeout 60s
        nodes='{{range .items}}{{if not .metadata.deletionTimestamp}}{{println .spec.nodeName}}{{end}}{{end}}'
        fullest=$($system get $dns --output go-template="$nodes" | sort | uniq -d | sed -n 1p)
        $system annotate $dns --field-selector spec.nodeName=$fullest controller.kubernetes.io/pod-deletion-cost=1
        $system patch hpa/coredns --patch '{"spec": {"minReplicas": 2, "maxReplicas": 2}}'
        $system wait deployment/coredns --for jsonpath={.status.replicas}=2 --timeout 60s"#;
    let servers = adopted_after(image, &format!("{SCALES}\n{}", CROWDED.by))?;
    let asked = "kubectl --namespace kube-system get deployment/coredns --output jsonpath={.spec.replicas}{.spec.strategy}";
    let numbers = || servers.on(0, &format!("{AS_ADMIN}\n{asked}"));
    let before = numbers()?;
    names(&servers, &[CROWDED.named])?;
    let (took, _) = a_third_joins(&servers)?;
    let (now, mended) = (numbers()?, examined(&servers)?);
    expect(now == before, format!("{before}, not {now}"))?;
    let crowded = "every CoreDNS pod is on";
    expect(!mended.contains(crowded), mended)?;
    servers.on(0, &format!("{AS_ADMIN}\n{SHRINKS}"))?;
    names(&servers, &[crowded])?;
    says(servers.command(&["up"])?)?;
    let mended = examined(&servers)?;
    expect(!mended.contains(crowded), mended)?;
    servers.end()?;
    Ok(format!("spread in {took:.1?}"))
}

/// For the first control-plane node: adds the etcd member that a failed join of the third server would leave.
const FIRST: &str = "
cd /etc/kubernetes/pki/etcd
kubectl --namespace kube-system exec etcd-server1 -- etcdctl --cacert $PWD/ca.crt --cert $PWD/server.crt --key $PWD/server.key \\
    member add server3 --peer-urls https://THIRD:2380";

/// For the second control-plane node: expires the API server's certificate and deletes `admin.conf`.
const SECOND: &str = "
end apiserver.crt ca
rm /etc/kubernetes/admin.conf
sha256sum /var/lib/kubelet/config.yaml";

/// Adopts a two-node cluster with all these defects at once. `regent doctor --cluster` reports each, and an `up` that
/// adds a third node repairs them all.
pub fn doctor_names_and_repairs_bad_state(image: &NodeImage) -> Seen {
    let (servers, _) = Servers::with_a_load_balancer(image)?;
    let (addresses, _) = servers.addresses();
    let [first, second, third] = &*addresses else {
        return Err(format!("three servers, not {addresses:?}").into());
    };
    let spoils = [
        AS_ADMIN,
        CROWDED.by,
        NO_KEYS.by,
        &FIRST.replace("THIRD", third),
    ]
    .join("\n");
    servers.on(0, &spoils)?;
    let kubelet = servers.on(1, &format!("{END}\n{SECOND}"))?;
    // This node's etcd bootstrapped the cluster, and would restart if regent rewrote its static pod.
    let etcd = "sha256sum /etc/kubernetes/manifests/etcd.yaml";
    let gone = "rm /etc/kubernetes/scheduler.conf /etc/kubernetes/kubelet.conf";
    let founder = servers.on(0, &format!("{gone}\n{etcd}"))?;

    let regent = |args: &[&str]| says(servers.command(args)?);
    let lacking = refuses(servers.command(&["adopt", "--ssh", second])?, FAILED)?;
    expect(lacking.contains("no /etc/kubernetes/admin.conf"), lacking)?;
    regent(&["adopt", "--ssh", first])?;
    let left = format!("etcd still lists a member at {third}");
    let told = names(
        &servers,
        &[
            TWO.named,
            CROWDED.named,
            "reached an API server whose certificate has expired",
            &left,
            NO_ADMIN.named,
            "server1 lacks scheduler.conf, kubelet.conf",
            NO_KEYS.named,
        ],
    )?;

    let (took, done) = a_third_joins(&servers)?;
    for step in ["restore", "forget member", "join control plane", "settle"] {
        let as_told = told.contains(&format!("step `{step}`")) && done.contains(step);
        expect(as_told, format!("`{step}` in both {told} and {done}"))?;
    }
    let mended = examined(&servers)?;
    expect(!mended.contains("missing"), mended)?;
    let now = "test -s /etc/kubernetes/admin.conf; sha256sum /var/lib/kubelet/config.yaml";
    let now = servers.on(1, now)?;
    expect(kubelet == now, format!("{kubelet} before, then {now}"))?;
    let now = servers.on(
        0,
        &format!(
            "test -s /etc/kubernetes/scheduler.conf; test -s /etc/kubernetes/kubelet.conf; {etcd}"
        ),
    )?;
    expect(founder == now, format!("{founder} before, then {now}"))?;
    servers.end()?;
    Ok(format!("seven defects named, mended in {took:.1?}"))
}

/// Expires every certificate that kubeadm issued, and restarts the controller manager and scheduler with theirs. The
/// API server keeps running.
const A_YEAR_LATER: &str = "
/root/tutorial configure 'kind: ClusterConfiguration' 'certificateValidityPeriod: 1s'
kubeadm certs renew all --config /root/kubeadm.yaml
pkill --exact 'kube-(controller|scheduler)'
turns=100
while kubectl --kubeconfig /etc/kubernetes/admin.conf get nodes; do [ $((turns -= 1)) -gt 0 ]; sleep 0.1; done";

/// After a year without maintenance all certificates have expired. `adopt` changes nothing, and `up` makes the cluster
/// work again.
pub fn adopted_certificates_have_expired(image: &NodeImage) -> Seen {
    const FILES: &str = "find /etc/kubernetes -type f -exec sha256sum {} + | sort";
    let servers = Servers::with_a_cluster(image)?;
    let regent = |args: &[&str]| says(servers.command(args)?);
    servers.on(0, A_YEAR_LATER)?;
    let before = servers.on(0, FILES)?;
    let to_do = regent(&["adopt", "--ssh", &servers.addresses().0[0]])?;
    expect(to_do.contains("kubeadm certs renew"), to_do)?;
    let file = std::fs::read_to_string(servers.cluster_file()?)?;
    expect(
        file.contains("certificate expires on") && !file.contains("patched"),
        file,
    )?;
    names(
        &servers,
        &[
            "certificates on server1 have expired",
            "step `renew certificates`",
        ],
    )?;
    expect(
        servers.on(0, FILES)? == before,
        "no file is changed by looking",
    )?;
    let begun = Instant::now();
    regent(&["up"])?;
    let took = begun.elapsed();
    servers.on(
        0,
        "kubectl --kubeconfig /etc/kubernetes/admin.conf get nodes",
    )?;
    is_unchanged(&servers)?;
    servers.end()?;
    Ok(format!("mended in {took:.1?}"))
}

/// One of three control-plane Nodes was deleted, but its etcd member was not. `up` keeps the member while it runs, and
/// removes it once its server is gone.
pub fn adopted_member_has_no_node(image: &NodeImage) -> Seen {
    let servers = Servers::behind_the_first(image, 3)?;
    let (addresses, _) = servers.addresses();
    servers.on(
        2,
        "systemctl stop kubelet; pkill --exact 'kube-(apiserver|controller|scheduler)'",
    )?;
    servers.on(
        0,
        "export KUBECONFIG=/etc/kubernetes/admin.conf; kubectl delete node server3
        kubectl delete pods --all-namespaces --force --field-selector spec.nodeName=server3",
    )?;
    says(servers.command(&["adopt", "--ssh", &addresses[0]])?)?;
    let lives = refuses(servers.command(&["up"])?, FAILED)?;
    expect(lives.contains("its etcd member still listens"), lives)?;
    servers.lose(2)?;
    let left = format!("etcd still lists a member at {}", addresses[2]);
    names(&servers, &[&left, "step `forget member`"])?;
    let up = finish(up_with_steps(&servers)?)?;
    let is_gone = up.status.success() && said(&up).contains("server3: forget member done");
    expect(is_gone, said(&up))?;
    is_unchanged(&servers)?;
    servers.end()?;
    Ok("kept while it lived, then taken out".to_owned())
}

/// Returns the output of `regent doctor --cluster`, whatever its exit code.
pub fn examined(servers: &Servers) -> Result<String> {
    let mut examine = servers.command(&["doctor", "--cluster"])?;
    examine.env_remove("KUBECONFIG");
    Ok(said(&finish(examine)?))
}

/// Waits until `doctor` reports all these defects. etcd logs an unreachable member only now and then.
fn names(servers: &Servers, defects: &[&str]) -> Result<String> {
    let begun = Instant::now();
    loop {
        let told = examined(servers)?;
        if defects.iter().all(|defect| told.contains(defect)) {
            return Ok(told);
        }
        expect(begun.elapsed() < SETTLED, format!("{defects:?} in {told}"))?;
    }
}

/// `regent up`, listing each step. The debug log is off, because it also names steps that are skipped.
fn up_with_steps(servers: &Servers) -> Result<std::process::Command> {
    let mut up = servers.command(&["up", "--verbose"])?;
    up.env("REGENT_LOG", "off");
    Ok(up)
}
