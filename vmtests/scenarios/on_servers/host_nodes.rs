//! Servers become ordinary nodes, and get their earlier state back.

use super::{describe, enable_backups};
use crate::harness::images::Images;
use crate::harness::prelude::*;
use crate::harness::rack::systems::{DEBIAN, WITH_CONTAINERD};
use crate::harness::rack::{LAN_PAGE, NETWORK};
use crate::harness::seed;
use crate::harness::servers::{ENDPOINT, ENDPOINT_NAME, FIRST, SECOND, Servers, THIRD};

/// What a company sets on its servers: a CA, a name, and a proxy. The only way to `behind-proxy.example` leads through
/// the proxy, for which the rack's registry stands in. There is also a directory with data.
const BELONGS_TO_A_COMPANY: &str = "
echo company >/etc/ssl/certs/company.pem
echo '198.18.0.77 login.company.example' >>/etc/hosts
printf 'http_proxy=\"http://198.18.0.1:5000\"\\nno_proxy=.company.example\\n' >>/etc/environment
mkdir -p /etc/containerd/certs.d/behind-proxy.example /mnt/data
echo 'server = \"http://behind-proxy.example\"' >/etc/containerd/certs.d/behind-proxy.example/hosts.toml
echo from-the-server >/mnt/data/index.html
";

/// Gives the server's containerd a container that is not Kubernetes'.
const HAS_A_CONTAINER: &str = "ctr --namespace own containers create --rootfs /srv own true";

/// Identifies the server's containerd process, its configuration and its containers.
const CONTAINERD: &str =
    "systemctl show --property InvocationID containerd; sha256sum /etc/containerd/config.toml
ctr --namespace own containers list --quiet";

/// A web server for the first server's directory, behind a NodePort.
const WEB: &str = "
apiVersion: apps/v1
kind: Deployment
metadata: {name: app}
spec:
  selector: {matchLabels: {app: app}}
  template:
    metadata: {labels: {app: app}}
    spec:
      nodeName: server1
      terminationGracePeriodSeconds: 1
      containers:
      - name: app
        image: behind-proxy.example/busybox:rack
        command: [httpd, -f, -p, '8080', -h, /data]
        volumeMounts: [{name: data, mountPath: /data}]
      volumes: [{name: data, hostPath: {path: /mnt/data, type: Directory}}]
---
apiVersion: v1
kind: Service
metadata: {name: app}
spec:
  type: NodePort
  selector: {app: app}
  ports: [{port: 8080, nodePort: 30080}]
";

/// One has no containerd, one a containerd that suits and has a container, and one Debian's default configuration.
pub fn three_servers_belong_to_a_company(workspace: &Workspace) -> Result<Servers> {
    Servers::start(workspace, &[&DEBIAN, &WITH_CONTAINERD, &WITH_CONTAINERD])?
        .with_registry(&[])?
        .set_up(|servers| {
            servers.on(1, BELONGS_TO_A_COMPANY)?;
            servers.configure_containerd(2)?;
            servers.on(
                2,
                &format!("{HAS_A_CONTAINER}; ip address add 198.18.0.122/24 dev eth0"),
            )?;
            servers.put("containerd", servers.on(2, CONTAINERD)?)?;
            servers.remember()?;
            servers.run(&format!(
                "init --ssh {FIRST} {SECOND} {THIRD} --endpoint {ENDPOINT}"
            ))?;
            servers.rename_the_cluster()?;
            let archive = Images::new(servers.directory())?.write("example.org/own:1", "1", 0)?;
            servers.edit(
                "\ncontrolPlane:",
                &format!("\nimages: [{archive}]\ncontrolPlane:"),
            )
        })
}

/// regent adjusts only a containerd without containers. The refusal comes before any change, and has the fix.
pub fn a_busy_containerd_is_refused(servers: &Servers) -> Result {
    servers.on(3, HAS_A_CONTAINER)?;
    servers.refuses(
        "up",
        LACKING,
        &["containers of its own", "SystemdCgroup = true"],
    )?;
    servers.on(
        3,
        "ctr --namespace own containers delete own; ctr namespaces remove own",
    )?;
    servers.are_as_before()
}

/// Each part of the store crosses the link to the servers once.
pub fn host_nodes_become_a_cluster(servers: &Servers) -> Result {
    let output = servers.run_verbosely("up")?;
    let sent: Vec<_> = output
        .lines()
        .filter_map(|line| Some(line.split_once(": sending ")?.1))
        .collect();
    expect(
        !sent.is_empty() && sent.len() == std::collections::BTreeSet::from_iter(&sent).len(),
        &output,
    )?;
    servers.is_unchanged()?;
    servers.deploy(WEB)
}

/// It has the server's name and disks, and an administrator finds what kubeadm's guide describes.
pub fn a_host_node_is_its_server(servers: &Servers) -> Result {
    equal(
        servers.run("kubectl exec deploy/app -- cat /data/index.html")?,
        "from-the-server\n",
    )?;
    servers.has_nodes("server1 server2 server3")?;
    let found = servers.as_admin(
        1,
        "kubeadm version; kubelet --version; crictl ps --name kube-apiserver; ls /etc/kubernetes/manifests
        kubectl get nodes; journalctl --quiet --unit kubelet | head -n 1 | grep .
        for unit in containerd kubelet pod-routes regent-haproxy regent-keepalived; do systemctl is-enabled $unit; done
        systemctl show --property DropInPaths --property NeedDaemonReload kubelet; if command -v etcdctl; then exit 1; fi",
    )?;
    contains_all(
        found,
        &["Running", "10-kubeadm.conf", "NeedDaemonReload=no"],
    )
}

/// The LAN has no route to pods, so only masqueraded traffic gets an answer. In the other direction, a NodePort answers on
/// the second server's second address, although the pod is on the first.
pub fn pods_and_the_lan_reach_each_other(servers: &Servers) -> Result {
    eventually(|| {
        equal(
            servers.run(&format!(
                "kubectl exec deploy/app -- wget -qT 5 -O - {LAN_PAGE}"
            ))?,
            "lan\n",
        )
    })?;
    eventually(|| {
        equal(
            servers.shell("curl --noproxy '*' -sSm 5 http://198.18.0.122:30080/")?,
            "from-the-server\n",
        )
    })
}

/// The kubelet has Kubernetes' defaults, and its garbage collection spares the images that no registry has.
pub fn image_collection_spares_regents_images(servers: &Servers) -> Result {
    let config = servers.run("kubectl get --raw /api/v1/nodes/server1/proxy/configz")?;
    contains_all(
        config,
        &[
            r#""imageGCHighThresholdPercent":85"#,
            r#""nodefs.available":"10%""#,
        ],
    )?;
    for server in 1..=3 {
        let images: Value = servers.on(server, "crictl images --output json")?.parse()?;
        for name in ["kube-proxy", "kube-apiserver", "example.org/own"] {
            let mut all = images["images"].as_array().into_iter().flatten();
            let image = all.find(|it| it["repoTags"].to_string().contains(name));
            expect(
                image.is_some_and(|it| it["pinned"] == true),
                format_args!("a pinned {name}: {image:?}"),
            )?;
        }
    }
    Ok(())
}

/// The server's CAs and names reach the API server. Its proxy has reached containerd, or the pod would have no image.
pub fn a_node_trusts_what_its_server_trusts(servers: &Servers) -> Result {
    let found = servers.on(
        1,
        r"root=/proc/$(pgrep --exact kube-apiserver)/root; cat $root/etc/ssl/certs/company.pem $root/etc/hosts
        tr '\0' '\n' </proc/$(systemctl show --property MainPID --value containerd)/environ",
    )?;
    let exempt = format!("NO_PROXY=.company.example,localhost,127.0.0.1,::1,{NETWORK},");
    contains_all(found, &["company\n", "login.company.example", &exempt])
}

/// Stopping haproxy moves the endpoint to another server. The haproxy that two servers have of their own runs on.
pub fn the_endpoint_leaves_a_stopped_haproxy(servers: &Servers) -> Result {
    let holds = |server: &usize| {
        servers
            .on(
                *server,
                &format!("ip -o address show to {ENDPOINT} | grep ."),
            )
            .is_ok()
    };
    let holder = || {
        (1..=3)
            .find(holds)
            .ok_or("no server has the endpoint's address")
    };
    let first = holder()?;
    servers.on(
        first,
        "systemctl reload regent-haproxy regent-keepalived; systemctl stop regent-haproxy",
    )?;
    eventually(|| expect(holder()? != first, "another holder"))?;
    servers.run("kubectl get --raw /readyz")?;
    servers.on(2, "systemctl is-active haproxy")?;
    servers.run("up").map(drop)
}

/// Scheduled backups need a tool that the nodes were installed without. A backup is the user's data, so `down` keeps it.
pub fn down_keeps_only_the_backups(servers: &Servers) -> Result {
    enable_backups(servers)?;
    servers.run("up")?;
    servers.on(
        1,
        "systemctl start regent-backup; ls /var/lib/regent/backups/*.age",
    )?;
    servers.run_confirmed("down")?;
    equal(servers.on(2, CONTAINERD)?, servers.shell("cat containerd")?)?;
    servers.on(1, "ls /var/lib/regent/backups/*.age")?;
    servers.on_all("rm -rf /var/lib/regent/backups")?;
    servers.are_as_before()
}

/// A second cluster, with Flannel and a worker, has a name as its endpoint. Two more addresses of its control-plane
/// server stand in for an external load balancer that moves.
pub fn a_named_endpoint_follows_dns(servers: &Servers) -> Result {
    let (old, new) = ("198.18.0.111", "198.18.0.121");
    let change = |verb: &str, address: &str| {
        servers.on(1, &format!("ip address {verb} {address}/32 dev eth0"))
    };
    let nodes = format!("controlPlane: {{machines: [{FIRST}]}}\nworkers: {{machines: [{THIRD}]}}");
    describe(
        servers,
        &format!("{nodes}\nloadBalancer: {{external: {old}, name: {ENDPOINT_NAME}}}\n"),
    )?;
    servers.edit("network: {", "network: {cni: flannel, ")?;
    change("replace", old)?;
    servers.resolve(ENDPOINT_NAME, old)?;
    servers.run("up")?;
    let images = servers.on(3, "ctr --namespace k8s.io images list --quiet")?;
    contains(&images, "flannel").and(lacks(&images, "etcd"))?;

    change("replace", new)?;
    servers.resolve(ENDPOINT_NAME, new)?;
    change("delete", old)?;
    servers.on(
        3,
        "kubectl --kubeconfig /etc/kubernetes/kubelet.conf --request-timeout 10s get node server3",
    )?;
    change("delete", new)?;
    servers.run_confirmed("down")?;
    servers.are_as_before()
}

/// The failpoints of an installation, in order: two in the middle of it, and one after each step.
fn failpoints() -> Vec<String> {
    let steps = [
        "begin",
        "receive",
        "tools",
        "kernel",
        "plugins",
        "kubernetes",
        "containerd",
        "images",
        "finish",
    ];
    let during = [700, 2000].map(|millis| format!("start server1/during:{millis}"));
    during
        .into_iter()
        .chain(steps.map(|step| format!("install {step} server1/after")))
        .collect()
}

pub fn one_server_is_described(workspace: &Workspace) -> Result<Servers> {
    let keys = format!(
        "workers: {{count: 0}}\ncontrolPlane: {{endpoint: none, schedulable: true, machines: [{FIRST}]}}\n"
    );
    Servers::start(workspace, &[&DEBIAN])?.set_up(|servers| describe(servers, &keys))
}

fn down_undoes(servers: &Servers, points: &[String]) -> Result {
    for point in points {
        servers.dies_at("up", point)?;
        servers.run_confirmed("down")?;
        servers
            .are_as_before()
            .map_err(|error| format!("after a kill at {point}: {error}"))?;
    }
    Ok(())
}

pub fn down_undoes_a_sample_of_killed_installations(servers: &Servers) -> Result {
    down_undoes(servers, &seed::sample(failpoints(), 3))
}

pub fn down_undoes_every_killed_installation(servers: &Servers) -> Result {
    down_undoes(servers, &failpoints())
}

pub fn up_finishes_an_installation_that_is_killed_at_every_step(servers: &Servers) -> Result {
    failpoints()
        .iter()
        .try_for_each(|point| servers.dies_at("up", point).map(drop))?;
    servers.run("up")?;
    servers.is_unchanged()
}

/// `down` spares the node, and a new cluster can take the server only after `kubeadm reset`.
pub fn a_node_in_another_cluster_is_spared(servers: &Servers) -> Result {
    /// The administrator resets the node, replaces a binary, and gives the server the files of another cluster's node.
    const JOINS_ANOTHER_CLUSTER: &str = "
kubeadm reset --force
rm /usr/bin/kubectl
echo newer >/usr/bin/kubectl
version=--kubernetes-version=$(kubeadm version --output short)
kubeadm init phase certs ca $version
kubeadm init phase kubeconfig kubelet $version
";
    servers.on(1, JOINS_ANOTHER_CLUSTER)?;
    contains(
        servers.run_verbosely(&servers.confirmed("down")?)?,
        "joined another cluster",
    )?;
    servers.on(1, "ls /usr/bin/kubelet /etc/kubernetes/pki/ca.key")?;

    servers.edit("\nname: ", "\nname: second-")?;
    servers.refuses("up", LACKING, &["host.sh uninstall"])?;
    servers.on(1, "kubeadm reset --force")?;
    servers.dies_at("up", "install finish server1/after")?;
    servers.on(
        1,
        "kubectl version --client; sh /var/lib/regent-node/host.sh uninstall",
    )?;
    servers.are_as_before()?;
    servers.run_confirmed("down").map(drop)
}
