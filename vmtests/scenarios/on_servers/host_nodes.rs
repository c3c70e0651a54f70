//! Servers become ordinary nodes, and get their earlier state back.

use std::fs;

use regent::store::image::NodeImage;

use crate::harness::cluster::Seen;
use crate::harness::images::Images;
use crate::harness::lab::Result;
use crate::harness::process::{finish, killed, refuses, said, says};
use crate::harness::program::LACKING;
use crate::harness::rack::systems::{DEBIAN, WITH_CONTAINERD};
use crate::harness::rack::{LAN_NAME, LAN_PAGE, NETWORK, address};
use crate::harness::servers::Servers;
use crate::scenarios::{expect, patiently};

/// The endpoint's name in the LAN's DNS.
const ENDPOINT: &str = "api.rack.example";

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

/// Three servers become a cluster: one without containerd, one whose containerd suits and has a container, and one with
/// Debian's default configuration. `down` then restores each.
pub fn host_nodes_become_a_cluster(image: &NodeImage) -> Seen {
    let systems = [&DEBIAN, &WITH_CONTAINERD, &WITH_CONTAINERD];
    let mut servers = Servers::of(&systems)?.with_a_registry(image)?;
    if !servers.cluster_file()?.exists() {
        servers.on(0, BELONGS_TO_A_COMPANY)?;
        servers.configure_containerd(1)?;
        servers.on(1, HAS_A_CONTAINER)?;
        servers.on(1, "ip address add 198.18.0.122/24 dev eth0")?;
        servers.remember()?;
    }
    let containerd = servers.stage("described", || {
        describe(&servers, image)?;
        a_busy_containerd_is_refused(&servers)?;
        servers.on(1, CONTAINERD)
    })?;
    let summary = servers.stage("up", || up(&servers))?;
    servers.stage("checked", || {
        super::is_unchanged(&servers)?;
        servers.deploys(WEB)?;
        case_server_disk(&servers)?;
        case_pod_egress(&servers)?;
        case_image_gc(&servers)?;
        case_host_trust(&servers)?;
        node_ports_answer_on_every_address(&servers)?;
        the_load_balancer_fails_over(&servers)?;
        backups_are_added(&servers)?;
        Ok(String::new())
    })?;
    servers.stage("removed", || {
        servers.run("down")?;
        let now = servers.on(1, CONTAINERD)?;
        expect(now == containerd, format!("{containerd}, then {now}"))?;
        // A backup is the user's data.
        servers.on(0, "ls /var/lib/regent/backups/*.age")?;
        (0..3).try_for_each(|server| {
            servers
                .on(server, "rm -rf /var/lib/regent/backups")
                .map(drop)
        })?;
        servers.are_as_before().map(|()| String::new())
    })?;
    servers.stage("named", || {
        case_endpoint_dns(&servers).map(|()| String::new())
    })?;
    servers.run("down")?;
    servers.are_as_before()?;
    servers.end()?;
    Ok(summary)
}

/// Writes `cluster.yaml` with `init --ssh`, and adds an image archive.
fn describe(servers: &Servers, image: &NodeImage) -> Result {
    let (addresses, endpoint) = servers.addresses();
    servers.run(&format!(
        "init --force --ssh {} --endpoint {endpoint}",
        addresses.join(" ")
    ))?;
    let archive = Images::new(image, servers.directory()?)?.write("example.org/own:1", "1", 0)?;
    servers.edit(
        "install: host\n",
        &format!("install: host\nimages: [{archive}]\n"),
    )
}

/// regent adjusts only a containerd without containers. The refusal comes before any change, and has the fix.
fn a_busy_containerd_is_refused(servers: &Servers) -> Result {
    servers.on(2, HAS_A_CONTAINER)?;
    let refused = refuses(servers.command(&["up"])?, LACKING)?;
    let words = ["containers of its own", "SystemdCgroup = true"];
    expect(words.iter().all(|word| refused.contains(word)), refused)?;
    servers.on(
        2,
        "ctr --namespace own containers delete own; ctr namespaces remove own",
    )?;
    servers.are_as_before()
}

/// Runs `up`, and checks that each part of the store crosses the link to the servers once.
fn up(servers: &Servers) -> Result<String> {
    let up = finish(servers.command(&["up"])?)?;
    let told = said(&up);
    expect(up.status.success(), told.as_str())?;
    let sent = told
        .lines()
        .filter_map(|line| line.split_once(": sending "));
    let mut sent: Vec<_> = sent.map(|(_, part)| part).collect();
    let count = sent.len();
    sent.sort_unstable();
    sent.dedup();
    expect(sent.len() == count, told.as_str())?;
    Ok(format!("{count} parts were sent once each"))
}

/// A node is its server: it has the server's name and disks, and an administrator finds what kubeadm's guide describes.
fn case_server_disk(servers: &Servers) -> Result {
    let page = servers.run("kubectl exec deploy/app -- cat /data/index.html")?;
    expect(page == "from-the-server\n", page)?;
    let nodes = servers.run("kubectl get nodes --output name")?;
    expect(nodes == "node/server1\nnode/server2\nnode/server3\n", nodes)?;
    let found = servers.on(
        0,
        "kubeadm version; kubelet --version; crictl ps --name kube-apiserver; ls /etc/kubernetes/manifests
        kubectl --kubeconfig /etc/kubernetes/admin.conf get nodes; journalctl --quiet --unit kubelet | head -n 1 | grep .
        for unit in containerd kubelet pod-routes regent-haproxy regent-keepalived; do systemctl is-enabled $unit; done
        systemctl show --property DropInPaths --property NeedDaemonReload kubelet; if command -v etcdctl; then exit 1; fi",
    )?;
    let words = ["Running", "10-kubeadm.conf", "NeedDaemonReload=no"];
    expect(words.iter().all(|word| found.contains(word)), found)
}

/// The LAN has no route to pods, so only masqueraded traffic gets an answer.
fn case_pod_egress(servers: &Servers) -> Result {
    patiently(|| {
        let page = servers.run(&format!(
            "kubectl exec deploy/app -- wget -qT 5 -O - {LAN_PAGE}"
        ))?;
        expect(page.trim() == "lan", format!("{LAN_NAME}: {page}"))
    })
}

/// The kubelet has Kubernetes' defaults, and its garbage collection spares the images that no registry has.
fn case_image_gc(servers: &Servers) -> Result {
    let config = servers.run("kubectl get --raw /api/v1/nodes/server1/proxy/configz")?;
    let defaults = [
        r#""imageGCHighThresholdPercent":85"#,
        r#""nodefs.available":"10%""#,
    ];
    expect(defaults.iter().all(|it| config.contains(it)), config)?;
    for server in 0..3 {
        let images = servers.on(server, "crictl images --output json")?;
        let images: serde_json::Value = serde_json::from_str(&images)?;
        let images = images["images"].as_array().ok_or("no images")?;
        for name in ["kube-proxy", "kube-apiserver", "example.org/own"] {
            let image = images
                .iter()
                .find(|it| it["repoTags"].to_string().contains(name));
            expect(
                image.is_some_and(|it| it["pinned"] == true),
                format!("{name}: {image:?}"),
            )?;
        }
    }
    Ok(())
}

/// The server's CAs and names reach the API server. Its proxy has reached containerd, or the pod would have no image.
fn case_host_trust(servers: &Servers) -> Result {
    let seen = servers.on(
        0,
        r"root=/proc/$(pgrep --exact kube-apiserver)/root; cat $root/etc/ssl/certs/company.pem $root/etc/hosts
        tr '\0' '\n' </proc/$(systemctl show --property MainPID --value containerd)/environ",
    )?;
    let exempt = format!("NO_PROXY=.company.example,localhost,127.0.0.1,::1,{NETWORK},");
    let words = ["company\n", "login.company.example", &exempt];
    expect(words.iter().all(|word| seen.contains(word)), seen)
}

/// A second cluster, with Flannel and a worker, has a name as its endpoint. Two more addresses of its control-plane
/// server stand in for an external load balancer that moves.
fn case_endpoint_dns(servers: &Servers) -> Result {
    let (nodes, old, new) = (servers.addresses().0, address(111), address(121));
    let change = |verb: &str, address: &str| {
        servers.on(0, &format!("ip address {verb} {address}/32 dev eth0"))
    };
    let file = format!(
        "apiVersion: regent/v1\nname: named\ninstall: host\nnetwork: {{cidr: {NETWORK}, cni: flannel}}\n\
         controlPlane: {{machines: [{}]}}\nworkers: {{machines: [{}]}}\n\
         loadBalancer: {{external: {old}, name: {ENDPOINT}}}\n",
        nodes[0], nodes[2]
    );
    fs::write(servers.cluster_file()?, file)?;
    change("replace", &old)?;
    servers.resolves(ENDPOINT, &old)?;
    servers.run("up")?;
    let images = servers.on(2, "ctr --namespace k8s.io images list --quiet")?;
    expect(
        images.contains("flannel") && !images.contains("etcd"),
        images,
    )?;

    change("replace", &new)?;
    servers.resolves(ENDPOINT, &new)?;
    change("delete", &old)?;
    let ask =
        "kubectl --kubeconfig /etc/kubernetes/kubelet.conf --request-timeout 10s get node server3";
    let answer = servers.on(2, ask)?;
    change("delete", &new)?;
    expect(answer.contains("server3"), answer)
}

/// The second server has a second address, and the pod is on the first.
fn node_ports_answer_on_every_address(servers: &Servers) -> Result {
    patiently(|| {
        let mut curl = servers.program("curl")?;
        curl.args(["--noproxy", "*", "-sSm", "5", "http://198.18.0.122:30080/"]);
        let page = says(curl)?;
        expect(page == "from-the-server\n", page)
    })
}

/// Stopping haproxy moves the endpoint to another server. The haproxy that two servers have of their own runs on.
fn the_load_balancer_fails_over(servers: &Servers) -> Result {
    let holds = format!("ip -o address show to {}", servers.addresses().1);
    let holder = || -> Result<usize> {
        let holder =
            (0..3).find(|server| servers.on(*server, &holds).is_ok_and(|it| !it.is_empty()));
        Ok(holder.ok_or("no server has the endpoint's address")?)
    };
    let first = holder()?;
    servers.on(
        first,
        "systemctl reload regent-haproxy regent-keepalived; systemctl stop regent-haproxy",
    )?;
    patiently(|| expect(holder()? != first, "the address has moved"))?;
    servers.run("kubectl get --raw /readyz")?;
    servers.on(1, "systemctl is-active haproxy")?;
    servers.run("up").map(drop)
}

/// Scheduled backups need a tool that the nodes were installed without.
fn backups_are_added(servers: &Servers) -> Result {
    const RECIPIENT: &str = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p";
    let file = servers.cluster_file()?;
    let text = fs::read_to_string(&file)?;
    if !text.contains(RECIPIENT) {
        fs::write(file, format!("{text}backup: {{recipient: {RECIPIENT}}}\n"))?;
    }
    servers.run("up")?;
    servers
        .on(
            0,
            "systemctl start regent-backup; ls /var/lib/regent/backups/*.age",
        )
        .map(drop)
}

/// The failpoints of an installation, in order.
const STEPS: [&str; 9] = [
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

/// The administrator resets the node, replaces a binary, and gives the server the files of another cluster's node.
const JOINS_ANOTHER_CLUSTER: &str = "
kubeadm reset --force
rm /usr/bin/kubectl
echo newer >/usr/bin/kubectl
version=--kubernetes-version=$(kubeadm version --output short)
kubeadm init phase certs ca $version
kubeadm init phase kubeconfig kubelet $version
";

/// Kills `up` after each step of an installation, and in the middle of some. `down` must then restore the server, and
/// `up` must finish the node. Once the node has joined another cluster, `down` spares it, and a new cluster can take
/// the server only after `kubeadm reset`.
pub fn killed_at_every_step_of_an_installation(_: &NodeImage) -> Seen {
    let servers = Servers::of(&[&DEBIAN])?;
    let call = |name: &str| -> Result {
        let file = format!(
            "apiVersion: regent/v1\nname: {name}\ninstall: host\nnetwork: {{cidr: {NETWORK}}}\nworkers: {{count: 0}}\n\
             controlPlane: {{endpoint: none, schedulable: true, machines: [{}]}}\n",
            servers.addresses().0[0]
        );
        Ok(fs::write(servers.cluster_file()?, file)?)
    };
    let kill = |point: &str| -> Result {
        let mut up = servers.command(&["up"])?;
        up.env("REGENT_FAILPOINT", point);
        let up = finish(up)?;
        expect(killed(&up), format!("{point}: {}", said(&up)))
    };
    let after = STEPS.map(|step| format!("install {step} server1/after"));
    let during = [700, 2000].map(|millis| format!("start server1/during:{millis}"));
    call("first")?;
    for point in during.iter().chain(&after) {
        servers.stage(&point.replace('/', " "), || {
            kill(point)?;
            servers.run("down")?;
            servers.are_as_before().map(|()| String::new())
        })?;
    }
    servers.stage("resumed", || {
        during
            .iter()
            .chain(&after)
            .try_for_each(|point| kill(point))?;
        servers.run("up")?;
        super::is_unchanged(&servers).map(|()| String::new())
    })?;

    servers.stage("forgotten", || {
        servers.on(0, JOINS_ANOTHER_CLUSTER)?;
        let down = finish(servers.command(&["down"])?)?;
        let is_spared = down.status.success() && said(&down).contains("joined another cluster");
        expect(is_spared, said(&down))?;
        servers.on(0, "ls /usr/bin/kubelet /etc/kubernetes/pki/ca.key")
    })?;
    call("second")?;
    let refused = refuses(servers.command(&["up"])?, LACKING)?;
    expect(refused.contains("host.sh uninstall"), refused)?;
    servers.on(0, "kubeadm reset --force")?;
    kill("install finish server1/after")?;
    servers.on(
        0,
        "kubectl version --client; sh /var/lib/regent-node/host.sh uninstall",
    )?;
    servers.are_as_before()?;
    servers.run("down")?;
    servers.end()?;
    Ok(format!("{} kills", 2 * (during.len() + after.len())))
}
