//! The sections and keys of `cluster.yaml`. To add a key, add one declaration here.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use camino::Utf8PathBuf;
use ipnet::Ipv4Net;

use super::access::{KubeconfigSpec, PortMapping, ports};
use super::addons::AddonsSpec;
use super::backup::{Period, Recipient, on_nodes};
use super::budgets::Budgets;
use super::checks::{CheckSpec, checks};
use super::choice::{
    ApiVersion, BalancerNodes, CertificateMode, Connect, Consent, DriverChoice, Endpoint,
    ImageCacheMode, Install, PackageSource, PodFailover, PodNetwork, SecretsCipher, Source, Tuning,
    UpgradeStrategy,
};
use super::dual_stack::{self, Ipv6Range, ipv6_half};
use super::existing_machines::{EndpointName, MachineSpec, address, adopted, counted, machines};
use super::external_etcd::{EtcdEndpoint, credential, endpoints, members};
use super::kubeadm::KubeadmSpec;
use super::labels::{node_labels, object_labels};
use super::lists::{Taint, archives, domain, sans, taints};
use super::mounts::{MountSpec, mounts};
use super::node_labels::{NodeLabels, labels_by_node};
use super::reader::path;
use super::registries::{BinaryCache, Registries, caches, registries};
use super::rule::{
    at_least, cluster_id, cluster_name, cpus, directory, ipv4_range, nested, optional,
    optional_switch, optional_word, switch, timeout, whole_number, word,
};
use super::section::{Key, section};
use super::source::DownloadsSpec;
use super::ssh::SshSpec;
use super::units::{Limit, Memory};
use super::version::{KubernetesVersion, version};
use crate::name::{ClusterName, LabId, NodeName};

/// The maximum number of control-plane nodes. etcd advises at most 7; the address layout reserves 9.
pub(super) const MAX_CONTROL_PLANE: u8 = 9;

/// The maximum number of workers: the addresses that are left for them in a /24.
pub const MAX_WORKERS: u8 = 224;

section! {
    /// One highly available Kubernetes cluster.
    ClusterSpec::new(name: ClusterName) {
        /// The version of the file's format.
        api_version "apiVersion": ApiVersion = ApiVersion::V1,
            word().required("begin the file with `apiVersion: regent/v1`");
        /// The name of the cluster and its lab: at most 20 lower-case letters, digits and `-`.
        name "name": ClusterName = name, cluster_name().required("name the cluster, such as `name: demo`");
        /// 32 hexadecimal digits that tell this cluster from another of the same name, in whichever directory the file is.
        /// `regent init` draws them for a lab. A cluster on servers is recognised by its servers.
        id "id": Option<LabId> = None, cluster_id(), omit "Option::is_none";
        /// The Kubernetes version of every node: any patch release of 1.31 or later. A minor version stands for the
        /// patch release that `regent.lock` pins, or else a built-in one. An adopted cluster may be older; regent then
        /// only observes it and backs it up.
        kubernetes "kubernetes": KubernetesVersion = KubernetesVersion::default(), version();
        /// Where Kubernetes' binaries and images come from. `upstream` downloads the official releases, and `build`
        /// compiles them. `auto` takes what the running cluster, the lock file or the store has; else upstream; else, if
        /// upstream cannot be reached, a build. `REGENT_SOURCE` overrides it. A running cluster changes its source at
        /// an upgrade or with `regent up --renew`.
        source "source": Source = Source::default(), word(), omit "Source::is_auto";
        /// Mirrors of upstream's download sites. Mirrors of image registries go under `registries`.
        downloads "downloads": DownloadsSpec = DownloadsSpec::defaults(), nested(), omit "DownloadsSpec::is_empty";
        /// How `regent up` upgrades a running cluster.
        upgrade "upgrade": UpgradeSpec = UpgradeSpec::defaults(), nested();
        /// The timeout for draining one node: a Go duration of at most 24h. By default each pod gets its termination
        /// grace period plus three minutes. Changing it recreates no node.
        drain_timeout "drainTimeout": Option<Limit> = None, timeout(), omit "Option::is_none",
            absent "by pod";
        /// With `refused`, the file may list only `adopted` nodes.
        joining "joining": Consent = Consent::default(), word(), omit "Consent::is_allowed";
        /// With `refused`, the cluster is read-only: every command that would change it fails at once. `status`,
        /// `doctor`, `probe` and `backup` still work.
        changes "changes": Consent = Consent::default(), word(), omit "Consent::is_allowed";
        /// Only for a cluster with container nodes, which earlier releases created on servers. With `host`, `regent up`
        /// converts its control-plane nodes and workers to host nodes, one at a time. Without this key, they stay as they
        /// are, and a new server becomes a host node. `container` is refused for a server that has no container node.
        install "install": Option<Install> = None, optional_word(), omit "Option::is_none",
            absent "`host` for a new server";
        /// Where new host nodes of an adopted cluster get kubeadm, kubelet and kubectl. With `store`, regent installs
        /// binaries from its store. With `peers`, they get the repository and the package versions of an existing node.
        packages "packages": PackageSource = PackageSource::default(), word(), omit "PackageSource::is_store";
        /// Default SSH settings for all servers. Each machine can override them. Unset values come from your
        /// `~/.ssh/config`, or from root's under `sudo`.
        ssh "ssh": SshSpec = SshSpec::defaults(), nested(), omit "SshSpec::is_empty";
        /// Control-plane nodes. Each runs an API server, a controller manager, a scheduler and, with stacked etcd, an
        /// etcd member.
        control_plane "controlPlane": ControlPlaneSpec = ControlPlaneSpec::defaults(), nested();
        /// The etcd topology. The default is stacked: one member on each control-plane node.
        etcd "etcd": EtcdSpec = EtcdSpec::defaults(), nested(), omit "EtcdSpec::is_stacked";
        /// Worker nodes.
        workers "workers": WorkerSpec = WorkerSpec::defaults(), nested();
        /// The layer-4 load balancers in front of the API servers.
        load_balancer "loadBalancer": LoadBalancerSpec = LoadBalancerSpec::defaults(), nested();
        /// How soon pods leave a lost node: after about 30 s with `fast`, or after Kubernetes' six minutes with `stock`.
        /// Without this key, a new cluster gets `stock` on servers and `fast` in a lab, and an existing cluster keeps what it
        /// has. A change recreates no node.
        pod_failover "podFailover": Option<PodFailover> = None, optional_word(), omit "Option::is_none",
            absent "`fast` in a lab, `stock` on servers";
        /// Address ranges, DNS and the CNI plugin.
        network "network": NetworkSpec = NetworkSpec::defaults(), nested(), write "dual_stack::write";
        /// The lab's entry in your kubeconfig.
        kubeconfig "kubeconfig": KubeconfigSpec = KubeconfigSpec::defaults(), nested(), omit "KubeconfigSpec::is_default";
        /// TCP ports of the host that lead into a private lab, at most 64. Each entry has a `hostPort`, and either a
        /// `service` (`NAMESPACE/NAME`, with its `port` by number or name if it has several) or a `nodePort`. It listens
        /// on 127.0.0.1 unless it has an `address`.
        ports "ports": Vec<PortMapping> = Vec::new(), ports(), omit "Vec::is_empty";
        /// Optional cluster services: storage, addresses for Services of type LoadBalancer, and resource metrics.
        addons "addons": AddonsSpec = AddonsSpec::defaults(), nested(), omit "AddonsSpec::is_default";
        /// The hypervisor that runs a lab's nodes.
        hypervisor "hypervisor": HypervisorSpec = HypervisorSpec::defaults(), nested();
        /// How joining control-plane nodes get the cluster's certificates: `upload` uses `kubeadm init --upload-certs`,
        /// and `copy` copies them from node to node.
        certificates "certificates": CertificateMode = CertificateMode::Upload, word();
        /// Encryption at rest. You can enable it on a running cluster, but you cannot disable it again.
        encryption "encryption": EncryptionSpec = EncryptionSpec::defaults(), nested();
        /// Extra kubeadm settings. A change reaches the affected nodes one at a time, and recreates none.
        kubeadm "kubeadm": KubeadmSpec = KubeadmSpec::defaults(), nested();
        /// Image archives to load on every node: tar files from `docker save` or with an OCI layout, relative to this
        /// file. `regent up` loads new archives, and loads all of them on new nodes.
        images "images": Vec<Utf8PathBuf> = Vec::new(), archives(), omit "Vec::is_empty";
        /// Whether nodes pull images through a cache in the store, which all labs share. With `auto` they do if
        /// `network.egress` is on, or if `regent.lock` pins images. A sealed lab gets only the pinned images, or without
        /// pins any cached image.
        image_cache "imageCache": ImageCacheMode = ImageCacheMode::default(), word(), omit "ImageCacheMode::is_auto";
        /// A directory of manifests, relative to this file. `regent up` applies them last, in name order, and recreates
        /// objects that were deleted. Removing a manifest does not delete its objects.
        manifests "manifests": Option<Utf8PathBuf> = None, directory("manifests"), omit "Option::is_none";
        /// Mirrors, CAs and logins of image registries, as a map from `HOST[:PORT]` to the keys of a registry.
        registries "registries": Registries = Registries::new(), registries(), omit "Registries::is_empty";
        /// Binary caches: repositories that `regent store push` has filled. `regent up` takes the node image from them
        /// instead of building it, if the lock file has its hashes.
        caches "caches": Vec<BinaryCache> = Vec::new(), caches(), omit "Vec::is_empty";
        /// Directories of the host that the nodes of a private lab see, for `hostPath` volumes. Each is
        /// `HOST-PATH:NODE-PATH[:ro]`, or a map with the keys of a mount. A change recreates no container, and
        /// is refused for virtual machines.
        mounts "mounts": Vec<MountSpec> = Vec::new(), mounts(), omit "Vec::is_empty";
        /// Encrypted backups of etcd and the cluster's keys.
        backup "backup": BackupSpec = BackupSpec::defaults(), nested(), omit "BackupSpec::is_none";
        /// Settings of `regent verify`. They apply at once, without `regent up`.
        verify "verify": VerifySpec = VerifySpec::defaults(), nested(), omit "VerifySpec::is_default";
        /// Your own tests of an application, at most 32. `regent verify` and `regent rehearse` run them before, during
        /// and after the fault. They apply at once, without `regent up`.
        checks "checks": Vec<CheckSpec> = Vec::new(), checks(), omit "Vec::is_empty";
        /// Limits for `regent verify`: exceeding one makes the verdict `fail`. Each is a Go duration of at most 24h,
        /// such as `500ms`, `1.5s` or `1m30s`. They apply at once, without `regent up`. The defaults follow the running
        /// cluster's timers; those shown are for `tuning: fast` and `fastest`.
        budgets "budgets": Budgets = Budgets::of(Tuning::default()), nested();
    }
}

impl ClusterSpec {
    /// The file's `podFailover`, or the default for a new cluster. On servers a short outage of the network must not cost
    /// pods their `emptyDir`, or make a single replica run twice.
    pub(crate) fn effective_pod_failover(&self) -> PodFailover {
        self.pod_failover.unwrap_or(match self.on_machines() {
            true => PodFailover::Stock,
            false => PodFailover::Fast,
        })
    }
}

section! {
    /// How `regent up` upgrades a running cluster to another Kubernetes version.
    UpgradeSpec::defaults() {
        /// `replace` recreates the nodes one at a time, which also updates containerd and Debian. You can roll back
        /// until the last node is replaced; for an upgrade to 1.34 or 1.37, until the last control-plane node is. `in-place`
        /// upgrades one node at a time with kubeadm, and keeps disks and etcd members. Use it for a single
        /// control-plane node. A cluster with host nodes or adopted nodes is always upgraded in place.
        strategy "strategy": UpgradeStrategy = UpgradeStrategy::default(), word();
    }
}

section! {
    /// Control-plane nodes.
    ControlPlaneSpec::defaults() {
        /// Existing servers to install the nodes on. In a new cluster the first becomes `m1`; after that each server
        /// keeps its number, wherever it stands in the list. Each is `[USER@]ADDRESS[:PORT]`
        /// or a map with the keys of a machine. regent logs in by SSH, as root or as a user with passwordless `sudo`.
        /// If one role uses servers, all roles must.
        machines "machines": Vec<MachineSpec> = Vec::new(), machines(), omit "Vec::is_empty";
        /// Existing nodes that regent did not create, as a map from Node name to machine. `regent adopt` writes this.
        /// regent never recreates these nodes.
        adopted "adopted": BTreeMap<NodeName, MachineSpec> = BTreeMap::new(), adopted(), omit "BTreeMap::is_empty";
        /// The number of nodes. With `machines` or `adopted`, it is the number of their entries. An even number
        /// tolerates no more failures than the odd number below it.
        count "count": u8 = 3, whole_number(1..=MAX_CONTROL_PLANE), from |spec| counted(spec.machines.len() + spec.adopted.len(), spec.count);
        /// The control plane endpoint. `loadBalancer` puts a load balancer in front of the API servers. `none` uses the
        /// address of the only control-plane node, like plain `kubeadm init`; with several adopted nodes,
        /// `loadBalancer.address` selects the node. If you remove `none` later, `regent up` adds the load balancer and
        /// more control-plane nodes in place.
        endpoint "endpoint": Endpoint = Endpoint::default(), word();
        /// Memory per node: a Kubernetes quantity, rounded up to whole MiB.
        // kubeadm refuses less (`ControlPlaneMem`).
        memory "memory": Memory = Memory::gib(2), at_least(Memory::mib(1700));
        /// CPUs per node: a whole number, or a Kubernetes quantity such as `2000m`.
        // kubeadm requires two (`ControlPlaneNumCPU`).
        cpus "cpus": u8 = 2, cpus(2..=64);
        /// Whether these nodes run ordinary pods and back Services of type LoadBalancer. With `true` they have neither
        /// kubeadm's control-plane taint nor its label `node.kubernetes.io/exclude-from-external-load-balancers`.
        schedulable "schedulable": bool = false, switch(), omit "std::ops::Not::not";
        /// Whether each node renews its certificates when two thirds of their lifetime have passed, without regent. The
        /// default is `true` for nodes that regent installs, and `false` for adopted ones.
        renew_certificates "renewCertificates": Option<bool> = None, optional_switch(), omit "Option::is_none",
            absent "`true`, but not on adopted nodes";
        /// Node labels. Labels that a kubelet may not set, such as `node-role.kubernetes.io/worker`, are set through
        /// the API after the node joins.
        labels "labels": BTreeMap<String, String> = BTreeMap::new(), node_labels(), omit "BTreeMap::is_empty";
        /// Labels for single nodes of a lab, by node name. They take precedence over `labels`.
        node_labels "nodeLabels": NodeLabels = NodeLabels::new(), labels_by_node("{m1: {ingress-ready: \"true\"}}"), omit "BTreeMap::is_empty";
        /// Node taints, in addition to kubeadm's control-plane taint. Each is `key=value:Effect`, or a map with `key`,
        /// `value` and `effect`.
        taints "taints": Vec<Taint> = Vec::new(), taints(), omit "Vec::is_empty";
    }
}

section! {
    /// The etcd topology.
    EtcdSpec::defaults() {
        /// Runs etcd outside the control-plane nodes. Set `count` for dedicated nodes that regent creates. Set
        /// `endpoints` and the client certificate files for an existing etcd, which regent only observes. Cannot be
        /// changed after the cluster is created.
        external "external": ExternalEtcdSpec = ExternalEtcdSpec::defaults(), nested();
    }
}

impl EtcdSpec {
    /// Whether every control-plane node runs an etcd member.
    pub fn is_stacked(&self) -> bool {
        self.external.count.is_none() && self.external.endpoints.is_empty()
    }
}

section! {
    /// An external etcd.
    ExternalEtcdSpec::defaults() {
        /// The number of dedicated etcd nodes: 1, 3, 5 or 7.
        count "count": Option<u8> = None, members(), omit "Option::is_none";
        /// Memory per node: a Kubernetes quantity, rounded up to whole MiB.
        // Enough for etcd, the kubelet and containerd. etcd's database is in the page cache.
        memory "memory": Memory = Memory::gib(1), at_least(Memory::mib(512));
        /// CPUs per node: a whole number, or a Kubernetes quantity such as `2000m`.
        cpus "cpus": u8 = 2, cpus(1..=64);
        /// The client URLs of an existing etcd. The nodes must be able to reach them.
        endpoints "endpoints": Vec<EtcdEndpoint> = Vec::new(), endpoints(), omit "Vec::is_empty";
        /// The CA certificate of the existing etcd, relative to this file. A running cluster on servers needs none of
        /// the three files, because its control-plane nodes have them.
        ca_file "caFile": Option<Utf8PathBuf> = None, credential("etcd/ca.crt"), omit "Option::is_none";
        /// A client certificate for the existing etcd, relative to this file.
        cert_file "certFile": Option<Utf8PathBuf> = None, credential("etcd/client.crt"), omit "Option::is_none";
        /// The private key of the client certificate, relative to this file.
        key_file "keyFile": Option<Utf8PathBuf> = None, credential("etcd/client.key"), omit "Option::is_none";
    }
}

section! {
    /// Worker nodes.
    WorkerSpec::defaults() {
        /// Existing servers, in the format of `controlPlane.machines`. The first becomes `w1`.
        machines "machines": Vec<MachineSpec> = Vec::new(), machines(), omit "Vec::is_empty";
        /// Existing nodes that regent did not create, in the format of `controlPlane.adopted`.
        adopted "adopted": BTreeMap<NodeName, MachineSpec> = BTreeMap::new(), adopted(), omit "BTreeMap::is_empty";
        /// The number of workers. The ranges in `network` must have room for them. With `machines` or `adopted`, it is
        /// the number of their entries.
        count "count": u8 = 2, whole_number(0..=MAX_WORKERS), from |spec| counted(spec.machines.len() + spec.adopted.len(), spec.count);
        /// Memory per node: a Kubernetes quantity, rounded up to whole MiB.
        // Enough for the kubelet, containerd, the system pods and a few more.
        memory "memory": Memory = Memory::gib(2), at_least(Memory::mib(512));
        /// CPUs per node: a whole number, or a Kubernetes quantity such as `2000m`.
        cpus "cpus": u8 = 2, cpus(1..=64);
        /// The number of workers that are drained and recreated at the same time during an upgrade or a resize.
        max_unavailable "maxUnavailable": u8 = 1, whole_number(1..=MAX_WORKERS);
        /// Node labels. Labels that a kubelet may not set, such as `node-role.kubernetes.io/worker`, are set through
        /// the API after the node joins.
        labels "labels": BTreeMap<String, String> = BTreeMap::new(), node_labels(), omit "BTreeMap::is_empty";
        /// Labels for single nodes of a lab, by node name. They take precedence over `labels`.
        node_labels "nodeLabels": NodeLabels = NodeLabels::new(), labels_by_node("{w2: {disk: ssd}}"), omit "BTreeMap::is_empty";
        /// Node taints. Each is `key=value:Effect`, or a map with `key`, `value` and `effect`.
        taints "taints": Vec<Taint> = Vec::new(), taints(), omit "Vec::is_empty";
    }
}

section! {
    /// The load balancers.
    LoadBalancerSpec::defaults() {
        /// Where haproxy and keepalived run: on dedicated nodes (`ownNodes`) or on every control-plane node
        /// (`controlPlane`). `count`, `memory` and `cpus` apply only to `ownNodes`. Cannot be changed after the cluster
        /// is created.
        on "on": BalancerNodes = BalancerNodes::default(), word();
        /// The address of an external layer-4 load balancer. It must forward the API port, or the port in `name`, to
        /// the API port of every control-plane node. Only for clusters on servers. It replaces all other keys of this
        /// section except `name` and `tuning`.
        external "external": Option<Ipv4Addr> = None, address(), omit "Option::is_none";
        /// kubeadm's `controlPlaneEndpoint`, as `HOST[:PORT]`, if it is not the address with the API port. The default
        /// port is 6443. It names the `external` load balancer or, with `endpoint: none`, the node. Every server must be
        /// able to resolve it.
        name "name": Option<EndpointName> = None, optional("api.example.org:6443", str::parse), omit "Option::is_none",
            absent "the address and the API port";
        /// Existing servers, in the format of `controlPlane.machines`. The first becomes `lb1`.
        machines "machines": Vec<MachineSpec> = Vec::new(), machines(), omit "Vec::is_empty";
        /// The number of load balancer nodes. With `machines`, it is the number of its entries. With a single one, clients
        /// outside the cluster have a single point of failure. Without this key, a new lab with a single control-plane node
        /// gets one, and an existing lab keeps what it has. You can add or remove the second without interrupting clients.
        count "count": u8 = 2, whole_number(1..=2), from |spec| counted(spec.machines.len(), spec.count);
        /// The virtual IP of the control plane endpoint on servers: an unused address in their network. With `endpoint:
        /// none` and several control-plane nodes, the address of one of them. A lab uses the 10th address of
        /// `network.cidr`.
        address "address": Option<Ipv4Addr> = None, address(), omit "Option::is_none",
            absent "from `network.cidr` in a lab";
        /// Memory per node: a Kubernetes quantity, rounded up to whole MiB.
        // Enough for haproxy and an SSH server, with a margin.
        memory "memory": Memory = Memory::mib(256), at_least(Memory::mib(128));
        /// CPUs per node: a whole number, or a Kubernetes quantity such as `2000m`.
        cpus "cpus": u8 = 1, cpus(1..=64);
        /// How soon the API serves again after a control-plane node is lost. With `fast`, every node has a proxy for the API, and
        /// all clients leave an unhealthy master. `fastest` also shortens etcd's elections and the controllers' leases.
        /// `kubeadm-docs` uses the example in kubeadm's high availability guide.
        /// Without this key, a new cluster gets `fastest` in a lab, and `fast` on servers or with `hypervisor.slowdown`. An
        /// existing cluster keeps what it has. A change recreates no node.
        tuning "tuning": Tuning = Tuning::default(), word(),
            absent "`fastest` in a lab, `fast` on servers";
    }
}

section! {
    /// Address ranges, DNS and the CNI plugin. The three ranges must not overlap, except on servers with `cni: none`,
    /// where that is only a warning.
    NetworkSpec::defaults() {
        /// The node network. In a lab, address 1 is the gateway and address 10 the control plane endpoint. External
        /// etcd nodes start at 2, load balancers at 11, control-plane nodes at 21 and workers at 31. Of servers, only
        /// those that hold regent's virtual IP must be in it, and all with `cni: bridge`; other clusters need no `cidr`.
        // The range for benchmarks (RFC 2544), which no real network uses.
        cidr "cidr": Ipv4Net = range([198, 18, 0, 0], 24), ipv4_range();
        /// The pod range. Each node gets a /24: control-plane nodes start at the first one, and workers at the 17th. On
        /// servers with `cni: none` it may be dual-stack, as in kubeadm: `10.244.0.0/16,fd00:10:244::/56`.
        pod_subnet "podSubnet": Ipv4Net = range([10, 244, 0, 0], 16), dual_stack::ranges();
        /// The Service range, from /12 to /24. It may be dual-stack like `podSubnet`.
        service_subnet "serviceSubnet": Ipv4Net = range([10, 96, 0, 0], 12), dual_stack::ranges();
        /// The cluster's DNS domain, `cluster.local` by default. Cannot be changed after the cluster is created.
        dns_domain "dnsDomain": Option<String> = None, domain(), omit "Option::is_none",
            absent format!("`{}`", super::layout::DNS_DOMAIN);
        /// The CNI plugin. `bridge` sets up a bridge on every node and routes between the nodes. `flannel` installs
        /// Flannel with VXLAN. With `none`, the cluster runs its own plugin, such as Calico or Cilium, which is already
        /// installed or comes from `manifests`. Cannot be changed after the cluster is created.
        cni "cni": PodNetwork = PodNetwork::default(), word();
        /// Extra host names and IP addresses for the API server certificates.
        extra_sans "extraSans": Vec<String> = Vec::new(), sans(), omit "Vec::is_empty";
        /// Whether the nodes and pods of a private lab can resolve outside names and open outside connections, through
        /// the host's resolver and proxy. They never reach the host's loopback. Needs `slirp4netns`.
        egress "egress": bool = false, switch(), omit "std::ops::Not::not";
    }
    also {
        /// The IPv6 half of `podSubnet`.
        pod_subnet_v6: Ipv6Range = "podSubnet", ipv6_half;
        /// The IPv6 half of `serviceSubnet`.
        service_subnet_v6: Ipv6Range = "serviceSubnet", ipv6_half;
    }
}

impl ClusterSpec {
    /// The number of dedicated etcd nodes: 0 if etcd is stacked or already exists.
    pub fn etcd_nodes(&self) -> u8 {
        self.etcd.external.count.unwrap_or(0)
    }

    /// The number of dedicated load balancer nodes: 0 with `on: controlPlane`, `external` or `endpoint: none`.
    pub fn load_balancer_nodes(&self) -> u8 {
        let balancer = &self.load_balancer;
        match (self.control_plane.endpoint, balancer.on, balancer.external) {
            (Endpoint::LoadBalancer, BalancerNodes::Own, None) => balancer.count,
            _ => 0,
        }
    }
}

pub(super) const fn range(address: [u8; 4], prefix: u8) -> Ipv4Net {
    Ipv4Net::new_assert(Ipv4Addr::from_bits(u32::from_be_bytes(address)), prefix)
}

section! {
    /// The hypervisor that runs a lab's nodes.
    HypervisorSpec::defaults() {
        /// The kind of lab node: `lxc` for system containers, `qemu` for virtual machines. `auto` tests whether
        /// hardware virtualisation works, and uses `qemu` if it does. Without hardware virtualisation `qemu` emulates
        /// the CPU, which is at least ten times slower: several control-plane nodes then need `slowdown`. `auto` also
        /// uses `lxc` if the host has too little memory for virtual machines, or the file has `mounts`.
        driver "driver": DriverChoice = DriverChoice::Auto, word();
        /// Emulates the virtual machines, and runs their clocks this many times slower, so that Kubernetes' and etcd's
        /// timeouts fit an emulated CPU. regent's own timeouts and measurements follow. Two cores carry three
        /// control-plane nodes with 20. It cannot be changed on an existing lab.
        slowdown "slowdown": u8 = 1, whole_number(1..=super::slowdown::MAX), omit "super::slowdown::is_real_time";
        /// The size of each new virtual machine's sparse disk, which is 40GiB by default.
        disk "disk": Option<Memory> = None, super::disk::size(), omit "Option::is_none",
            absent format!("`{}`", super::disk::DEFAULT);
        /// The libvirt daemon. `private` starts one for the lab. `lxc:///system` and `qemu:///system` use the host's
        /// daemon, which must run QEMU as root (`user` in qemu.conf) because only root can read a lab's files.
        /// `qemu+ssh://[USER@]HOST[:PORT]/system` uses the daemon of another host, where the user must be root. That
        /// URI accepts libvirt's parameters `keyfile`, `command` and `socket`.
        connect "connect": Connect = Connect::Private, word();
    }
}

section! {
    /// Encryption at rest.
    EncryptionSpec::defaults() {
        /// The provider that encrypts Secrets in etcd: `secretbox`, or `aescbc`, which Kubernetes advises against. Only
        /// the control-plane nodes and backups have the key.
        secrets "secrets": SecretsCipher = SecretsCipher::default(), word();
    }
}

section! {
    /// Encrypted backups of etcd and the cluster's keys.
    BackupSpec::defaults() {
        /// The age public key that backups are encrypted to, as printed by `age-keygen` (Debian package `age`). Setting
        /// it enables backups.
        recipient "recipient": Option<Recipient> = None, optional_word(), omit "Option::is_none";
        /// The interval between backups. Each control-plane node that regent installed takes its own, without needing regent.
        every "every": Period = Period::hours(6), word();
        /// The number of backups that each control-plane node keeps.
        keep "keep": u8 = 14, whole_number(1..=u8::MAX);
        /// The backup directory on the control-plane nodes. It is on the node's own disk; a container node cannot see
        /// its server's mounts.
        to "to": Utf8PathBuf = "/var/lib/regent/backups".into(), on_nodes("/var/lib/regent/backups");
        /// S3-compatible storage that also gets one backup per interval, and keeps `keep` of them:
        /// `https://HOST/BUCKET[/DIRECTORY]`. `regent up` gives the nodes the key in REGENT_S3_ACCESS_KEY_ID and
        /// REGENT_S3_SECRET_ACCESS_KEY.
        s3 "s3": Option<super::Bucket> = None, optional_word(), omit "Option::is_none";
        /// The region of `s3`. The default is the one in an AWS host name, or else `us-east-1`.
        s3_region "s3Region": Option<String> = None, super::rule::optional("eu-central-1", super::bucket::parse_region), omit "Option::is_none",
            absent "from the host name, or `us-east-1`";
    }
}

impl BackupSpec {
    /// Whether backups are disabled. Validation then refuses the other keys of the section.
    fn is_none(&self) -> bool {
        self.recipient.is_none()
    }
}

section! {
    /// Settings of `regent verify`.
    VerifySpec::defaults() {
        /// Labels on every object that the verifier creates, pods included, for clusters whose admission policies
        /// require them. The verifier's own labels, such as `app` on its pods, take precedence.
        labels "labels": BTreeMap<String, String> = BTreeMap::new(), object_labels(), omit "BTreeMap::is_empty";
    }
}

impl VerifySpec {
    fn is_default(&self) -> bool {
        *self == Self::defaults()
    }
}

/// The top level of the file, as a section with an empty name.
pub(super) static ROOT: Key = Key::of::<ClusterSpec>();

/// Returns the top level and every section, each with its path.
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
