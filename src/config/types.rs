//! The sections of `cluster.yaml`: what a valid file says. A new key is one more declaration here.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use camino::Utf8PathBuf;
use ipnet::Ipv4Net;

use super::backup::{Period, Recipient, on_nodes, recipient};
use super::budgets::Budgets;
use super::choice::{
    ApiVersion, BalancerNodes, CertificateMode, Connect, Consent, DriverChoice, Endpoint,
    PodNetwork, SecretsCipher, Tuning, UpgradeStrategy,
};
use super::existing_machines::{
    EndpointName, MachineSpec, address, adopted, counted, endpoint_name, machines,
};
use super::external_etcd::{EtcdEndpoint, credential, endpoints, members};
use super::flags::{ExtraArgs, extra_args};
use super::labels::{node_labels, object_labels};
use super::lists::{Taint, archives, domain, sans, taints};
use super::reader::path;
use super::rule::{
    at_least, cluster_name, cpus, directory, ipv4_range, nested, timeout, whole, word,
};
use super::section::{Key, Section, section};
use super::ssh::SshSpec;
use super::units::{Limit, Memory};
use super::version::KubernetesVersion;
use crate::name::{ClusterName, NodeName};

/// The most control-plane nodes: etcd advises against more than 7, and 9 addresses are kept for them.
pub(super) const MAX_CONTROL_PLANE: u8 = 9;

/// The most workers: as many addresses a /24 has for them.
pub(super) const MAX_WORKERS: u8 = 224;

section! {
    /// One highly available Kubernetes cluster.
    ClusterSpec::new(name: ClusterName) {
        /// The version of the file's format.
        api_version "apiVersion": ApiVersion = ApiVersion::V1,
            word().required("begin the file with `apiVersion: regent/v1`");
        /// The cluster's name, and the lab's: lower-case letters, digits and `-`, at most 20 characters.
        name "name": ClusterName = name, cluster_name().required("name the cluster, such as `name: demo`");
        /// The Kubernetes version of every node.
        kubernetes "kubernetes": KubernetesVersion = KubernetesVersion::default(), word();
        /// How a cluster that runs comes to another version.
        upgrade "upgrade": UpgradeSpec = UpgradeSpec::defaults(), nested();
        /// How long the drain of one node may take in all: a Go duration, a day at most. Without it each pod gets its own termination grace
        /// period plus three minutes. Changing it recreates no node.
        drain_timeout "drainTimeout": Option<Limit> = None, timeout(), omit "Option::is_none";
        /// `refused`: the file may have no node but those below `adopted`. `regent adopt` writes it where nodes that join would lack something
        /// that the others have, and a comment that says what.
        joining "joining": Consent = Consent::default(), word(), omit "Consent::is_allowed";
        /// `refused`: the file only describes the cluster, and every command that would change something there ends at once. `regent adopt` writes it
        /// where a cluster is otherwise than regent takes for granted, and a comment that says how.
        changes "changes": Consent = Consent::default(), word(), omit "Consent::is_allowed";
        /// How regent logs in to machines that exist, unless a machine says otherwise. What neither says is as root's `~/.ssh/config` has it.
        ssh "ssh": SshSpec = SshSpec::defaults(), nested(), omit "SshSpec::is_empty";
        /// Control-plane nodes: API server, controller manager, scheduler and, where etcd is stacked, a member of it each.
        control_plane "controlPlane": ControlPlaneSpec = ControlPlaneSpec::defaults(), nested();
        /// Where etcd is. By default it is stacked: a member on every control-plane node.
        etcd "etcd": EtcdSpec = EtcdSpec::defaults(), nested(), omit "EtcdSpec::is_stacked";
        /// Workers: only pods.
        workers "workers": WorkerSpec = WorkerSpec::defaults(), nested();
        /// The layer-4 load balancers in front of the API servers.
        load_balancer "loadBalancer": LoadBalancerSpec = LoadBalancerSpec::defaults(), nested();
        /// Address ranges; they may not overlap.
        network "network": NetworkSpec = NetworkSpec::defaults(), nested();
        /// What runs the nodes.
        hypervisor "hypervisor": HypervisorSpec = HypervisorSpec::defaults(), nested();
        /// How further control-plane nodes get the cluster's certificates.
        certificates "certificates": CertificateMode = CertificateMode::Upload, word();
        /// Encryption of what etcd keeps. A cluster that runs can begin with it, and not end.
        encryption "encryption": EncryptionSpec = EncryptionSpec::defaults(), nested();
        /// What kubeadm is told besides. Where it changes, nodes that run what it is for are made anew, one after the other.
        kubeadm "kubeadm": KubeadmSpec = KubeadmSpec::defaults(), nested();
        /// Archives of container images that every node has, relative to the file: OCI layouts or `docker save`, as tar files.
        /// New ones, and new nodes, are loaded by `up`.
        images "images": Vec<Utf8PathBuf> = Vec::new(), archives(), omit "Vec::is_empty";
        /// Directory of manifests to apply last, relative to the file; files in name order. What was deleted of them comes back with the next `up`; what a file made stays when the file goes. None by default.
        manifests "manifests": Option<Utf8PathBuf> = None, directory("manifests"), omit "Option::is_none";
        /// Backups of etcd and of the cluster's keys, encrypted.
        backup "backup": BackupSpec = BackupSpec::defaults(), nested(), omit "BackupSpec::is_none";
        /// Settings of `regent verify`. They apply at once, without `regent up`.
        verify "verify": VerifySpec = VerifySpec::defaults(), nested(), omit "VerifySpec::is_default";
        /// What a verification may cost before its verdict is `fail`; Go durations such as `500ms`, `1.5s` or `1m30s`, a day at most.
        /// The defaults here are those of `tuning: fast`.
        budgets "budgets": Budgets = Budgets::of(Tuning::default()), nested(),
            from |spec| Budgets::of(spec.load_balancer.tuning);
    }
}

section! {
    /// How a cluster that runs comes to another version of Kubernetes.
    UpgradeSpec::defaults() {
        /// `replace`: every node is made anew, one after the other, so that containerd and Debian come with it, and the way back is open
        /// until the last one; to 1.37 until the last control-plane node. `in-place`: nodes stay, with their disks and their etcd members, and kubeadm upgrades them, one after the
        /// other; also the way of a single control-plane node, and of adopted ones.
        strategy "strategy": UpgradeStrategy = UpgradeStrategy::default(), word();
    }
}

section! {
    /// Control-plane nodes.
    ControlPlaneSpec::defaults() {
        /// Machines that exist, each `[USER@]ADDRESS[:PORT]` or a map with the keys of a machine, in the order of the nodes' names: `m1` is the first. regent reaches them by `ssh`,
        /// as root or as somebody who has `sudo` without a password, and puts a node on each. Then every node is on one, of whichever role.
        machines "machines": Vec<MachineSpec> = Vec::new(), machines(), omit "Vec::is_empty";
        /// Nodes that somebody else has set up, as `regent adopt` writes them: by their names in the cluster, each with its machine. None is
        /// made anew.
        adopted "adopted": BTreeMap<NodeName, MachineSpec> = BTreeMap::new(), adopted(), omit "BTreeMap::is_empty";
        /// How many; as many as machines are named, where there are any. An even number survives no more losses than the odd number below it.
        count "count": u8 = 3, whole(1..=MAX_CONTROL_PLANE), from |spec| counted(spec.machines.len() + spec.adopted.len(), spec.count);
        /// What nodes and clients reach the API servers by: `loadBalancer`, or `none`, the address of the only control-plane
        /// node, as plain `kubeadm init` has it, without a load balancer. Of several that somebody else has set up it is the one that
        /// `loadBalancer.address` names. Without `none` `up` later gives a running cluster its load balancer, and further
        /// control-plane nodes, in place.
        endpoint "endpoint": Endpoint = Endpoint::default(), word();
        /// Memory of each: a Kubernetes quantity, rounded up to whole MiB.
        // kubeadm refuses less (`ControlPlaneMem`).
        memory "memory": Memory = Memory::gib(2), at_least(Memory::mib(1700));
        /// CPUs of each: a whole number, also as a Kubernetes quantity such as `2000m`.
        // Two are kubeadm's own limit (`ControlPlaneNumCPU`).
        cpus "cpus": u8 = 2, cpus(2..=64);
        /// Labels of their Nodes. Those that a kubelet may not set, such as `node-role.kubernetes.io/worker`, are set through the API after the join.
        labels "labels": BTreeMap<String, String> = BTreeMap::new(), node_labels(), omit "BTreeMap::is_empty";
        /// Taints of their Nodes, in addition to kubeadm's control-plane taint: `key=value:Effect`, or a map with `key`, `value` and `effect`.
        taints "taints": Vec<Taint> = Vec::new(), taints(), omit "Vec::is_empty";
    }
}

section! {
    /// Where etcd is.
    EtcdSpec::defaults() {
        /// Apart from the control-plane nodes: `count` nodes of its own, which regent makes; or the `endpoints` of an etcd that exists,
        /// with the files that API servers are known to it by. There regent only looks. Settled for a cluster's life.
        external "external": ExternalEtcdSpec = ExternalEtcdSpec::defaults(), nested();
    }
}

impl EtcdSpec {
    /// Whether every control-plane node has a member.
    pub fn is_stacked(&self) -> bool {
        self.external.count.is_none() && self.external.endpoints.is_empty()
    }
}

section! {
    /// An external etcd.
    ExternalEtcdSpec::defaults() {
        /// How many nodes: 1, 3, 5 or 7.
        count "count": Option<u8> = None, members(), omit "Option::is_none";
        /// Memory of each: a Kubernetes quantity, rounded up to whole MiB.
        // etcd, kubelet and containerd; etcd's own database is in the page cache.
        memory "memory": Memory = Memory::gib(1), at_least(Memory::mib(512));
        /// CPUs of each: a whole number, also as a Kubernetes quantity such as `2000m`.
        cpus "cpus": u8 = 2, cpus(1..=64);
        /// Where the members of an etcd that exists answer clients. Nodes must reach these addresses.
        endpoints "endpoints": Vec<EtcdEndpoint> = Vec::new(), endpoints(), omit "Vec::is_empty";
        /// The certificate of its CA, relative to the file. A cluster that runs on servers needs none of these three: its control-plane nodes have them.
        ca_file "caFile": Option<Utf8PathBuf> = None, credential("etcd/ca.crt"), omit "Option::is_none";
        /// The certificate of a client of it, relative to the file.
        cert_file "certFile": Option<Utf8PathBuf> = None, credential("etcd/client.crt"), omit "Option::is_none";
        /// The key of that certificate, relative to the file.
        key_file "keyFile": Option<Utf8PathBuf> = None, credential("etcd/client.key"), omit "Option::is_none";
    }
}

section! {
    /// Workers.
    WorkerSpec::defaults() {
        /// Machines that exist, as those of the control plane; `w1` is the first.
        machines "machines": Vec<MachineSpec> = Vec::new(), machines(), omit "Vec::is_empty";
        /// Nodes that somebody else has set up, as those of the control plane.
        adopted "adopted": BTreeMap<NodeName, MachineSpec> = BTreeMap::new(), adopted(), omit "BTreeMap::is_empty";
        /// How many; as many as `network` has room for, or as machines are named.
        // As many as a /24 has addresses for.
        count "count": u8 = 2, whole(0..=MAX_WORKERS), from |spec| counted(spec.machines.len() + spec.adopted.len(), spec.count);
        /// Memory of each: a Kubernetes quantity, rounded up to whole MiB.
        // kubelet, containerd and the cluster's own pods, with room for a few more.
        memory "memory": Memory = Memory::gib(2), at_least(Memory::mib(512));
        /// CPUs of each: a whole number, also as a Kubernetes quantity such as `2000m`.
        cpus "cpus": u8 = 2, cpus(1..=64);
        /// How many of them are drained and made anew at once, for another version of Kubernetes or another size.
        max_unavailable "maxUnavailable": u8 = 1, whole(1..=MAX_WORKERS);
        /// Labels of their Nodes. Those that a kubelet may not set, such as `node-role.kubernetes.io/worker`, are set through the API after the join.
        labels "labels": BTreeMap<String, String> = BTreeMap::new(), node_labels(), omit "BTreeMap::is_empty";
        /// Taints of their Nodes: `key=value:Effect`, or a map with `key`, `value` and `effect`.
        taints "taints": Vec<Taint> = Vec::new(), taints(), omit "Vec::is_empty";
    }
}

section! {
    /// The load balancers.
    LoadBalancerSpec::defaults() {
        /// Where haproxy and keepalived run: `ownNodes`, on nodes that have nothing else, or `controlPlane`, on every control-plane
        /// node, so that no further ones are needed; `count`, `memory` and `cpus` are of `ownNodes`. Settled for a cluster's life.
        on "on": BalancerNodes = BalancerNodes::default(), word();
        /// The address of a load balancer that is there already and leads port 6443, or that of `name`, on to port 6443 of every control-plane
        /// node, on layer 4. Only where nodes are on machines that exist, and instead of all other keys here but `name` and `tuning`.
        external "external": Option<Ipv4Addr> = None, address(), omit "Option::is_none";
        /// What the cluster calls `external`, or with `endpoint: none` the node's address, where that is not the address with port 6443: a name
        /// that every machine knows, and the port, as `controlPlaneEndpoint` of kubeadm's configuration has them.
        name "name": Option<EndpointName> = None, endpoint_name(), omit "Option::is_none";
        /// Machines that exist, as those of the control plane; `lb1` is the first.
        machines "machines": Vec<MachineSpec> = Vec::new(), machines(), omit "Vec::is_empty";
        /// How many; as many as `machines`, where there are any. While the only one is gone nothing reaches the API; of two, one takes the
        /// other's place within a second. A running cluster gets a second one, or gives it up, without its clients noticing.
        count "count": u8 = 1, whole(1..=2), from |spec| counted(spec.machines.len(), spec.count);
        /// The control plane endpoint's address where nodes are on machines that exist: a free one of their network, which a load balancer
        /// takes. With `endpoint: none` it is that of one of several control-plane nodes. In a lab it is the 10th of `network.cidr`.
        address "address": Option<Ipv4Addr> = None, address(), omit "Option::is_none";
        /// Memory of each: a Kubernetes quantity, rounded up to whole MiB.
        // haproxy and an SSH server, with room.
        memory "memory": Memory = Memory::mib(256), at_least(Memory::mib(128));
        /// CPUs of each: a whole number, also as a Kubernetes quantity such as `2000m`.
        cpus "cpus": u8 = 1, cpus(1..=64);
        /// How fast a dead node is noticed, everywhere where that is set. `fast`: regent's settings, measured.
        /// `kubeadm-docs`: the sample of kubeadm's high availability guide, and stock Kubernetes timers.
        tuning "tuning": Tuning = Tuning::default(), word();
    }
}

section! {
    /// Address ranges; they never overlap.
    NetworkSpec::defaults() {
        /// The nodes' network. Its first address is the gateway, the 10th the control plane endpoint; nodes of an external etcd have
        /// the addresses from 2, load balancers from 11, control-plane nodes from 21, workers from 31.
        // The range for benchmarks (RFC 2544), which no real network uses.
        cidr "cidr": Ipv4Net = range([198, 18, 0, 0], 24), ipv4_range();
        /// Pods; each node gets a /24 of it, control-plane nodes from the first, workers from the 17th.
        pod_subnet "podSubnet": Ipv4Net = range([10, 244, 0, 0], 16), ipv4_range();
        /// Services; /12 to /24.
        service_subnet "serviceSubnet": Ipv4Net = range([10, 96, 0, 0], 12), ipv4_range();
        /// The domain of Services' names; `cluster.local` by default. Settled for a cluster's life.
        dns_domain "dnsDomain": Option<String> = None, domain(), omit "Option::is_none";
        /// What gives pods their network: `bridge`, a bridge on every node and routes between them, or `none`: what the cluster itself runs, such
        /// as Flannel, Calico or Cilium, from `manifests`, or already there. Settled for a cluster's life.
        cni "cni": PodNetwork = PodNetwork::default(), word();
        /// Further names and addresses in the API servers' certificates.
        extra_sans "extraSans": Vec<String> = Vec::new(), sans(), omit "Vec::is_empty";
    }
}

impl ClusterSpec {
    /// How many nodes an external etcd has of its own: none where it is stacked, or exists.
    pub fn etcd_nodes(&self) -> u8 {
        self.etcd.external.count.unwrap_or(0)
    }

    /// How many nodes load balancers have of their own: none where they are on the control plane or somebody else's, or where there is no
    /// endpoint but a node's own.
    pub fn load_balancer_nodes(&self) -> u8 {
        let balancer = &self.load_balancer;
        match (self.control_plane.endpoint, balancer.on, balancer.external) {
            (Endpoint::LoadBalancer, BalancerNodes::Own, None) => balancer.count,
            _ => 0,
        }
    }
}

fn range(address: [u8; 4], prefix: u8) -> Ipv4Net {
    Ipv4Net::new_assert(address.into(), prefix)
}

section! {
    /// What runs the nodes.
    HypervisorSpec::defaults() {
        /// Which kind of node: `lxc` for system containers, `qemu` for virtual machines, `auto` for virtual machines
        /// where the processor really runs them, which is tried once, and else containers. With `qemu` a machine that cannot
        /// is emulated: ten times slower or worse, and no cluster of several control-plane nodes on two cores.
        driver "driver": DriverChoice = DriverChoice::Auto, word();
        /// Which libvirt: `private` for a daemon of the lab's own, or the URI of one that runs already, `lxc:///system` or
        /// `qemu:///system`. The latter must run QEMU as root (`user` in its qemu.conf): a lab's files are root's alone.
        /// `qemu+ssh://root@HOST/system` is the same on another host: `[USER@]HOST[:PORT]` as `ssh` takes it, then `keyfile`,
        /// `command` and `socket` as in libvirt's URIs. The user must be root there.
        connect "connect": Connect = Connect::Private, word();
    }
}

section! {
    /// Encryption of what etcd keeps.
    EncryptionSpec::defaults() {
        /// Secrets, with a key that only the control-plane nodes and backups have: `secretbox`, or `aescbc`, which Kubernetes advises against.
        secrets "secrets": SecretsCipher = SecretsCipher::default(), word();
    }
}

section! {
    /// What kubeadm is told besides.
    KubeadmSpec::defaults() {
        /// Flags of `apiServer`, `controllerManager`, `scheduler`, `etcd` and `kubelet`, without the leading `--`: each a map, or kubeadm's list of `name` and `value`.
        /// What regent depends on is refused, and what a component does not know.
        extra_args "extraArgs": ExtraArgs = ExtraArgs::default(), extra_args(), omit "ExtraArgs::is_empty";
        /// Directory of kubeadm's patches, relative to the file: files named `TARGET[SUFFIX][+TYPE].yaml` or `.json`, as `kubeadm
        /// init` takes them. They change what kubeadm writes on every node. None by default.
        patches "patches": Option<Utf8PathBuf> = None, directory("patches"), omit "Option::is_none";
    }
}

section! {
    /// Backups of etcd and of the cluster's keys, encrypted.
    BackupSpec::defaults() {
        /// Whom they are encrypted to: an age recipient, as `age-keygen` (Debian's package `age`) prints it. Without one there are none.
        recipient "recipient": Option<Recipient> = None, recipient(), omit "Option::is_none";
        /// How often a control-plane node makes one: the first whose etcd answers. It needs no regent for that.
        every "every": Period = Period::hours(6), word();
        /// How many of them each control-plane node keeps.
        keep "keep": u8 = 14, whole(1..=u8::MAX);
        /// Their directory on the control-plane nodes. It is on the node's own disk; a server's mounts are not seen there.
        /// `regent backup --out FILE` brings one elsewhere.
        to "to": Utf8PathBuf = "/var/lib/regent/backups".into(), on_nodes("/var/lib/regent/backups");
    }
}

impl BackupSpec {
    /// Whether there are no backups. What else is said of them is refused then.
    fn is_none(&self) -> bool {
        self.recipient.is_none()
    }
}

section! {
    /// Settings of `regent verify`.
    VerifySpec::defaults() {
        /// Labels on every object that the verifier creates, pods included, for clusters whose admission policies require them. The verifier's
        /// own labels, such as `app` on its pods, take precedence.
        labels "labels": BTreeMap<String, String> = BTreeMap::new(), object_labels(), omit "BTreeMap::is_empty";
    }
}

impl VerifySpec {
    fn is_default(&self) -> bool {
        *self == Self::defaults()
    }
}

/// The top level, as if it were a section of a key without name.
pub(super) static ROOT: Key = Key {
    name: "",
    doc: ClusterSpec::ABOUT,
    what: || nested::<ClusterSpec>().what,
};

/// The top level and every section below it, by their paths.
pub(super) fn sections() -> Vec<(String, &'static Key)> {
    let mut all = vec![(String::new(), &ROOT)];
    let mut next = 0;
    while let Some((outer, section)) = all.get(next).cloned() {
        let inner = section.keys().iter().filter(|key| !key.keys().is_empty());
        let inner = inner.map(|key| (path(&outer, key.name), key));
        next += 1;
        all.splice(next..next, inner);
    }
    all
}
