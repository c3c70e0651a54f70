# A highly available Kubernetes cluster with 3 control-plane nodes, stacked etcd, 2 workers and 2 load balancers.
# Only apiVersion and name are required. The values below are the defaults, except for `tuning`, `driver` and the four
# that are `true`: remove those four for a sealed lab without add-ons.
# `regent schema` and docs/cluster-yaml.md describe every key.
apiVersion: regent/v1

# The name of the cluster and its lab. libvirt domains are named NAME-NODE, such as demo-m1.
name: demo

# Tells this lab from somebody else's of the same name. `regent init` draws it; keep it in version control.
# id: 3f2a9c1b7d4e48a6b05c91e2d7f3a864

# The Kubernetes version of every node: any patch release of 1.31 to 1.37.
kubernetes: 1.37.2

# `upstream` downloads the official release, and `build` compiles it. `auto` builds if upstream cannot be reached.
# source: auto

# `regent up` adds the context regent-NAME to your kubeconfig, and `regent down` removes it.
kubeconfig:
  context: true
  # The API's port on 127.0.0.1. By default regent picks a free one.
  # port: 16443

# Ports on 127.0.0.1 that lead to Services or node ports.
# ports: [{hostPort: 8081, service: default/web}, {hostPort: 8082, nodePort: 30080}]

# Directories of the host that the nodes see, for hostPath volumes.
# mounts: [./src:/src]

addons:
  # The default StorageClass, by local-path-provisioner.
  storage: true
  # Addresses for Services of type LoadBalancer, by MetalLB. On servers, also set their range.
  loadBalancer: true
  # loadBalancerRange: 198.18.0.200-198.18.0.250
  # For `kubectl top` and autoscaling.
  # metricsServer: true

# Upgrades go node by node. `replace` recreates each node, which also updates Debian and containerd.
# `in-place` runs kubeadm upgrade and keeps the nodes. Use it for a single control-plane node.
upgrade:
  strategy: replace

# The timeout for draining one node. By default each pod gets its termination grace period plus three minutes.
# drainTimeout: 10m

# Lets no node join an adopted cluster.
# joining: refused
# Makes the cluster read-only. Backups still work.
# changes: refused

# Converts the container nodes that an earlier release created on servers to ordinary kubeadm nodes.
# install: host
# New host nodes of an adopted cluster get the same packages as its nodes, instead of binaries from the store.
# packages: peers

# Default SSH settings for existing servers. Each machine can override them.
ssh:
  # user: admin
  # port: 2222
  # key: keys/prod
  # jump: ops@bastion.example.org

# etcd needs a majority of the control-plane nodes. 3 nodes tolerate one failure, and 5 tolerate two.
controlPlane:
  count: 3
  # `loadBalancer`, or `none` for a single control-plane node like plain kubeadm init.
  # Replace `none` later to make the running cluster highly available in place.
  endpoint: loadBalancer
  memory: 2GiB
  cpus: 2
  # To use existing servers instead of a lab, list them here. regent logs in by SSH. See examples/servers.yaml.
  # machines: [root@192.0.2.11, root@192.0.2.12, root@192.0.2.13]
  # Existing nodes that regent did not create. `regent adopt` writes this.
  # adopted: {server1: root@192.0.2.11}
  # Run ordinary pods on these nodes too.
  # schedulable: true
  # The nodes renew their certificates without regent. Adopted nodes do so only with this key.
  # renewCertificates: true
  # Node labels, and taints in addition to kubeadm's control-plane taint.
  # labels: {disk: ssd}
  # nodeLabels: {m1: {ingress-ready: "true"}}
  # taints: [dedicated=etcd:PreferNoSchedule]

# By default etcd is stacked, with one member on each control-plane node.
etcd:
  # Set `count` for dedicated nodes, or `endpoints`, `caFile`, `certFile` and `keyFile` for an existing etcd.
  # external: {count: 3}

workers:
  count: 2
  memory: 2GiB
  cpus: 2
  # The number of workers that are recreated at the same time during an upgrade or a resize.
  maxUnavailable: 1
  # machines: [root@192.0.2.21]
  # adopted: {server2: root@192.0.2.21}
  # labels: {disk: ssd, node-role.kubernetes.io/worker: ""}
  # nodeLabels: {w2: {disk: nvme}}
  # taints: [dedicated=batch:NoSchedule]

# haproxy on layer 4, in front of the API servers. With 2 load balancers, failover takes less than a second.
loadBalancer:
  # `ownNodes` uses dedicated nodes. `controlPlane` uses every control-plane node; remove count, memory and cpus then.
  on: ownNodes
  count: 2
  # On existing servers, list the servers and choose an unused address as the virtual IP.
  # machines: [root@192.0.2.31]
  # address: 192.0.2.10
  # Or use an external layer-4 load balancer. regent then creates none.
  # external: 192.0.2.9
  # name: api.example.org:6443
  memory: 256MiB
  cpus: 1
  # `fastest` fails over in half a second, and `fast` within 2 seconds. `kubeadm-docs` follows kubeadm's guide.
  # The default is `fastest` in a lab, and `fast` on servers.
  # tuning: fastest

# Pods leave a lost node after 30 seconds. With `stock`, the default on servers, they do after Kubernetes' six minutes.
# podFailover: fast

# The three ranges must not overlap. Each node gets an address from cidr and a /24 from podSubnet.
network:
  cidr: 198.18.0.0/24
  podSubnet: 10.244.0.0/16
  serviceSubnet: 10.96.0.0/12
  # The cluster's DNS domain. The default is cluster.local.
  # dnsDomain: k8s.example.com
  # `bridge` sets up a bridge on every node, and `flannel` installs Flannel. With `none`, use `manifests` for your own.
  cni: bridge
  # Nodes and pods reach the outside, and pull images through a cache that all labs share.
  egress: true
  # Extra host names and IP addresses for the API server certificates.
  # extraSans: [api.example.com, 203.0.113.7]

hypervisor:
  # `lxc` runs system containers, which are the best tested. For virtual machines, write `qemu`, or `auto` to get
  # them only where hardware virtualisation works.
  driver: lxc
  # Without hardware virtualisation, slow the clocks of qemu's nodes, so that several control-plane nodes work.
  # slowdown: 20
  # The size of each virtual machine's sparse disk.
  # disk: 40GiB
  # `private` starts a libvirt daemon for the lab. To use a running daemon, write lxc:///system.
  # With the driver `qemu`, write qemu:///system or qemu+ssh://root@HOST/system.
  connect: private

# How joining control-plane nodes get the certificates, `upload` (kubeadm init --upload-certs) or `copy`.
certificates: upload

encryption:
  # `secretbox` encrypts Secrets in etcd. Only the control-plane nodes and backups have the key.
  secrets: none

# kubeadm:
  # Extra flags for apiServer, controllerManager, scheduler, etcd and kubelet, without the leading --.
  # extraArgs: {apiServer: {v: "2"}, kubelet: {max-pods: "50"}}
  # Files for the nodes. A static pod mounts those that its flags name.
  # files: [{path: /etc/kubernetes/audit.yaml, from: audit.yaml, nodes: controlPlane}]
  # extraVolumes: {apiServer: [{name: logs, hostPath: /var/log/audit, mountPath: /var/log/audit}]}
  # kubeletConfig: {maxPods: 200}
  # kubeProxy: nftables
  # A directory of kubeadm patches such as kube-apiserver+json.yaml, relative to this file.
  # patches: patches
  # The API port and the nodes' directories. They cannot be changed later.
  # bindPort: 6443
  # certificatesDir: /etc/kubernetes/pki
  # etcdDataDir: /var/lib/etcd
  # On servers: where the control plane's images come from.
  # imageRepository: registry.k8s.io

# Image archives to load on every node (docker save, or an OCI layout as a tar file), relative to this file.
# images: [app.tar]

# `auto` pulls images through the cache if `network.egress` is on, or if regent.lock pins images.
# imageCache: auto

# Mirrors, CAs and logins of image registries.
# registries: {registry.example.com: {ca: ca.pem, username: ci, passwordEnv: REGISTRY_TOKEN}}

# Registries that hold ready-made node images, filled by `regent store push`.
# caches: [registry.example.com/regent-cache]

# Mirrors of upstream's download sites, and an extra CA for them.
downloads:
  # kubernetes: https://mirror.example.com/dl.k8s.io
  # github: https://mirror.example.com/github.com
  # caFile: company-ca.pem

# A directory of manifests, relative to this file. They are applied last, in name order.
# manifests: manifests

# Encrypted backups of etcd and the cluster's keys. `age-keygen -o KEY` (Debian package `age`) prints a recipient.
# Keep KEY, because a restore needs it.
backup:
  # recipient: age1…
  # every: 6h
  # keep: 14
  # A directory on each control-plane node's own disk. The node cannot see a server's mounts.
  # Run `regent backup --out FILE` to store a backup elsewhere.
  # to: /var/lib/regent/backups
  # An S3 bucket that gets them too. `regent up` takes the key from REGENT_S3_ACCESS_KEY_ID and REGENT_S3_SECRET_ACCESS_KEY.
  # s3: https://s3.example.org/BUCKET/PREFIX
  # s3Region: us-east-1

# Labels on every object that `regent verify` creates, if an admission policy requires them.
verify:
  # labels: {owner: platform}

# Your own tests of an application. `regent verify` runs them throughout the fault, and fails if an outage exceeds the budget.
# checks:
# - {name: shop, http: "http://shop.default/healthz", budget: 2s}
# - {name: db, tcp: "db.default:5432", budget: 30s}
# - {name: orders, exec: [./place-order.sh], every: 500ms, budget: 10s}

# `regent verify` fails if a measurement exceeds its budget. These are the defaults for `fast` and `fastest`.
budgets:
  newConnectionOutage: 2s
  reusedConnectionOutage: 2s
  readOutage: 3s
  writeOutage: 3s
  # The longest gap between the events of a watch.
  watchGap: 5s
  # The longest time that one request may hang. It is above etcd's request timeout and below a client's usual 10 s.
  hangingRequests: 9s
  # The longest gap between successful requests from a pod on an unaffected node to cluster DNS, to the
  # `kubernetes` Service, and to a Service with pods on every node.
  clusterDnsSilence: 3s
  kubernetesServiceSilence: 3s
  podServiceSilence: 3s
  # The share of that pod's DNS lookups that may fail in any 30 s.
  # clusterDnsFailures: 10%
  # Time from the loss of a worker until its pods are Ready on other nodes.
  podsElsewhere: 40s
  # Time from the restart of a killed node until it is Ready.
  nodeReady: 30s
  # Time from that restart until its API server, etcd member and load balancer serve requests.
  nodeServing: 60s
  # Your own workloads are always reported. They change the verdict only if these keys are set.
  # serviceOutage: 10s
  # services: {default/shop: 2s}
  # leaseUnheld: 5s
  # containerRestarts: 0
  # Limits for client-go inside the cluster, which is measured in any case: how long a write may be missing from an
  # informer whose API server was not hit, or was hit, and how long a controller may be without a leader.
  # informerStaleness: 5s
  # informerFailover: 50s
  # timeWithoutLeader: 25s
