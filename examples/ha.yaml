# A highly available Kubernetes cluster: 3 control-plane nodes with stacked etcd, 2 workers, a load balancer.
# Only apiVersion and name must be given; everything else below is the default. Reference: docs/cluster-yaml.md.
apiVersion: regent/v1

# The cluster's name, and its lab's. Domains are called NAME-NODE: demo-m1, demo-w2, demo-lb1.
name: demo

# The Kubernetes version of every node.
kubernetes: 1.37.2

# Another version comes node by node. replace: each is made anew, and has all of it, Debian and containerd too. in-place: they stay, and
# kubeadm upgrades them; also for a single control-plane node.
upgrade:
  strategy: replace

# How long the drain of one node may take. Without it each pod gets its own termination grace period plus three minutes.
# drainTimeout: 10m

# `regent adopt` writes this where nodes that join would lack something that the others have.
# joining: refused
# And this where it can describe a cluster, but would look after it wrongly.
# changes: refused

# How regent logs in to servers that exist; each machine may have these keys of its own.
ssh:
  # user: admin
  # port: 2222
  # key: keys/prod
  # jump: ops@bastion.example.org

# etcd keeps working while more than half of the control-plane nodes do: 3 survive the loss of one, 5 of two.
controlPlane:
  count: 3
  # What the API servers are reached by: loadBalancer; or none, for one control-plane node as plain kubeadm init has it.
  # Without `none` a running cluster becomes highly available in place.
  endpoint: loadBalancer
  memory: 2GiB
  cpus: 2
  # Or servers that exist, by address; regent logs in by ssh. See examples/servers.yaml.
  # machines: [root@192.0.2.11, root@192.0.2.12, root@192.0.2.13]
  # Nodes that somebody else has set up, as `regent adopt` finds them.
  # adopted: {server1: root@192.0.2.11}
  # Labels of their Nodes, and taints beside kubeadm's own.
  # labels: {disk: ssd}
  # taints: [dedicated=etcd:PreferNoSchedule]

# A member of etcd runs on every control-plane node (stacked), unless it is external.
etcd:
  # On nodes of its own, e1 to e3; or one that exists, by `endpoints`, `caFile`, `certFile` and `keyFile`.
  # external: {count: 3}

workers:
  count: 2
  memory: 2GiB
  cpus: 2
  # How many are made anew at once, for another version of Kubernetes or another size.
  maxUnavailable: 1
  # machines: [root@192.0.2.21]
  # adopted: {server2: root@192.0.2.21}
  # labels: {disk: ssd, node-role.kubernetes.io/worker: ""}
  # taints: [dedicated=batch:NoSchedule]

# haproxy, layer 4, in front of the API servers. Of 2, one takes the other's place within a second.
loadBalancer:
  # ownNodes, which have nothing else, or controlPlane, every control-plane node; then without count, memory and cpus.
  on: ownNodes
  count: 1
  # On servers that exist: which, and a free address of theirs, which one of them takes.
  # machines: [root@192.0.2.31]
  # address: 192.0.2.10
  # Or one that is there already, on layer 4, and regent makes none.
  # external: 192.0.2.9
  # name: api.example.org:6443
  memory: 256MiB
  cpus: 1
  # fast: a dead node is noticed within 2 seconds. kubeadm-docs: as in kubeadm's guide, for comparison.
  tuning: fast

# Three ranges that may not overlap. Each node has an address of cidr and a /24 of podSubnet.
network:
  cidr: 198.18.0.0/24
  podSubnet: 10.244.0.0/16
  serviceSubnet: 10.96.0.0/12
  # What the names of Services end with, if not with cluster.local.
  # dnsDomain: k8s.example.com
  # What gives pods their network: regent, by a bridge on every node, or none: what `manifests` bring, such as Flannel.
  cni: bridge
  # Further names and addresses in the API servers' certificates.
  # extraSans: [api.example.com, 203.0.113.7]

hypervisor:
  # lxc (system containers), qemu (virtual machines), or auto: qemu where the processor runs guests, which is tried once.
  driver: auto
  # private: a libvirt daemon of the lab's own. Or the URI of one that runs already: lxc:///system, qemu:///system,
  # or on another host qemu+ssh://root@HOST/system.
  connect: private

# How further control-plane nodes get the cluster's certificates: upload (kubeadm init --upload-certs) or copy.
certificates: upload

encryption:
  # With `secretbox` Secrets are encrypted in etcd, by a key that only the control-plane nodes and backups have.
  secrets: none

# kubeadm:
  # Flags of apiServer, controllerManager, scheduler, etcd and kubelet, without the leading --.
  # extraArgs: {apiServer: {v: "2"}, kubelet: {max-pods: "50"}}
  # A directory of kubeadm's patches, relative to this file: kube-apiserver+json.yaml, kubeletconfiguration.yaml, ...
  # patches: patches

# Archives of images (docker save, or an OCI layout as a tar file) that every node has, relative to this file.
# images: [app.tar]

# A directory of manifests to apply last, relative to this file, in the order of their names.
# manifests: manifests

# Backups of etcd and of the cluster's keys, encrypted with age. `age-keygen -o KEY` (Debian's package `age`)
# prints a recipient; KEY reads them.
backup:
  # recipient: age1…
  # every: 6h
  # keep: 14
  # A directory on the control-plane nodes, on their own disks: a server's mounts are not seen there. `regent backup --out FILE`
  # brings one elsewhere.
  # to: /var/lib/regent/backups

# Labels on every object that `regent verify` creates, where an admission policy requires them.
verify:
  # labels: {owner: platform}

# What the loss of a node may cost before `regent verify` fails. These are the defaults of `tuning: fast`.
budgets:
  newConnectionOutage: 2s
  reusedConnectionOutage: 2s
  readOutage: 3s
  writeOutage: 3s
  # The longest silence of a watch.
  watchGap: 5s
  # The longest that any single request may hang: what etcd's request timeout catches, and not a client's own 10 s.
  hangingRequests: 9s
  # The longest that a pod on a node that was not hit gets no good answer: of the cluster's DNS, of the API servers behind
  # the `kubernetes` Service, of a Service with pods on every node.
  clusterDnsSilence: 3s
  kubernetesServiceSilence: 3s
  podServiceSilence: 3s
  # From the loss of a worker until its pods are Ready elsewhere.
  podsElsewhere: 40s
  # From the start of a killed node until it is Ready.
  nodeReady: 30s
  # From the same moment until its API server, its etcd member and its load balancer serve.
  nodeServing: 60s
