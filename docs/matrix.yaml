# The built-in fault matrix, with the results expected of the default cluster. `regent verify --matrix` runs the rows
# marked `short: true`, and `--matrix all` runs every row. Each fault in a row is injected on each of its targets.
# docs/reference/matrices-and-baselines.md describes the keys.

# The short matrix. The default hold of 30 s outlasts the control plane's leases. A lost
# worker is held until its pods are Ready elsewhere.
- faults: [power-cut]
  targets: [etcd-leader, any-worker]
  expect: survives
  short: true
- faults: [power-cut]
  targets: [etcd-follower]
  hold: 10s
  expect: survives
  short: true
- faults: [kill]
  targets: [etcd-leader]
  hold: 10s
  expect: survives
  short: true
# Without quorum, or without the only load balancer, clients have no API until the nodes return. No data is lost.
- faults: [power-cut]
  targets: [etcd-quorum]
  hold: 10s
  expect: returns
  short: true
- faults: [power-cut]
  targets: [virtual-ip-holder]
  hold: 10s
  expect: returns
  withStandby: survives
  short: true
- faults: [pause]
  targets: [etcd-leader]
  hold: 5s
  expect: survives
  short: true
- faults: [link-down, packet-loss 30%, outbound-loss 100%]
  targets: [etcd-leader]
  hold: 10s
  expect: survives
  short: true
# The node can send but not receive.
- faults: [packet-loss 100%]
  targets: [etcd-follower]
  hold: 10s
  expect: survives
  short: true
# kubelet or systemd restarts the killed component.
- faults: [component-kill kube-apiserver, component-kill etcd]
  targets: [etcd-leader]
  hold: 10s
  expect: survives
  short: true
- faults: [component-kill kubelet, component-kill containerd]
  targets: [any-worker]
  hold: 5s
  expect: survives
  short: true
- faults: [component-kill haproxy]
  targets: [virtual-ip-holder]
  hold: 5s
  expect: survives
  short: true
- faults: [restart-load-balancer]
  targets: [lb1]
  expect: survives
  short: true
# Pods keep running without kubelet.
- faults: [component-stop kubelet]
  targets: [etcd-leader]
  hold: 10s
  expect: survives
  short: true
- faults: [component-pause kube-apiserver, component-pause etcd]
  targets: [etcd-leader]
  hold: 10s
  expect: survives
  short: true

# The full matrix: other targets and longer holds. A node that holds leases stays down until they have moved.
- faults: [power-cut]
  targets: [controller-manager-leader, busiest-api-server]
  hold: 20s
  expect: survives
- faults: [power-cut]
  targets: [m1]
  hold: 10s
  expect: survives
- faults: [power-cut]
  targets: [control-plane, host]
  hold: 10s
  expect: returns
- faults: [power-cut]
  targets: [virtual-ip-standby]
  expect: survives
- faults: [kill]
  targets: [etcd-follower]
  hold: 10s
  expect: survives
- faults: [stop]
  targets: [etcd-leader]
  hold: 20s
  expect: survives
- faults: [stop]
  targets: [any-worker]
  expect: survives
- faults: [kill, stop, link-down, packet-loss 30%]
  targets: [virtual-ip-holder]
  hold: 10s
  expect: returns
  withStandby: survives
- faults: [packet-loss 30%]
  targets: [virtual-ip-standby]
  hold: 10s
  expect: survives
- faults: [pause]
  targets: [etcd-leader, etcd-follower]
  hold: 20s
  expect: survives
- faults: [pause]
  targets: [etcd-leader]
  hold: 90s
  expect: survives
- faults: [pause]
  targets: [any-worker]
  expect: 12s
- faults: [pause]
  targets: [etcd-quorum, control-plane]
  hold: 5s
  expect: returns
- faults: [pause]
  targets: [virtual-ip-holder]
  hold: 5s
  expect: returns
  withStandby: survives
- faults: [link-down]
  targets: [etcd-leader]
  expect: survives
- faults: [link-down]
  targets: [any-worker]
  expect: returns
- faults: [link-down, packet-loss 30%, outbound-loss 100%]
  targets: [etcd-follower]
  hold: 10s
  expect: survives
- faults: [packet-loss 100%, outbound-loss 30%]
  targets: [etcd-leader]
  hold: 10s
  expect: survives
- faults: [packet-loss 30%, packet-loss 100%, outbound-loss 100%]
  targets: [any-worker]
  hold: 10s
  expect: returns
- faults: [etcd-partition]
  targets: [etcd-leader, etcd-follower]
  hold: 10s
  expect: survives
# etcd exits, and cannot start until the directory is writable again.
- faults: [disk-read-only]
  targets: [etcd-leader]
  hold: 10s
  expect: survives
- faults: [memory-pressure]
  targets: [etcd-leader]
  hold: 20s
  expect: survives
- faults: [component-kill kube-apiserver, component-pause kube-apiserver]
  targets: [busiest-api-server]
  hold: 10s
  expect: survives
- faults: [component-kill etcd, component-pause etcd]
  targets: [etcd-follower]
  hold: 10s
  expect: survives
- faults: [component-kill kubelet, component-kill containerd]
  targets: [etcd-leader]
  hold: 5s
  expect: survives
- faults: [component-pause kubelet, component-stop containerd]
  targets: [etcd-leader, any-worker]
  hold: 10s
  expect: survives
- faults: [component-pause containerd]
  targets: [any-worker]
  hold: 10s
  expect: survives
# The node is NotReady after 20 s, and its pods leave their Services.
- faults: [component-stop kubelet]
  targets: [any-worker]
  expect: survives
# A frozen haproxy looks like one that a busy host has not run yet, and moving the virtual IP resets every connection.
# keepalived therefore waits for three failed checks, about 4 s.
- faults: [component-pause haproxy]
  targets: [virtual-ip-holder]
  hold: 5s
  expect: returns
- faults: [component-stop haproxy]
  targets: [virtual-ip-holder]
  hold: 5s
  expect: returns
  withStandby: survives
# Packet delay needs netem in the kernel. The other faults from here on need virtual machines or host nodes, because
# containers share the host's disk and clock.
- faults: [reset]
  targets: [etcd-leader]
  expect: survives
# kubelet evicts the node's pods and deletes images, so the node's return can take longer than its budget.
- faults: [disk-full]
  targets: [etcd-leader]
  expect: returns
# A member that is slow but answers keeps its clients, and etcd waits for a slow leader on every write.
- faults: [packet-delay]
  targets: [etcd-leader, etcd-follower]
  expect: returns
- faults: [slow-disk]
  targets: [etcd-leader]
  expect: returns
# An API server judges tokens and certificates by its own clock, and no node can tell that its clock is the wrong one.
- faults: [clock-ahead 60s, clock-behind 60s]
  targets: [etcd-leader]
  expect: returns

# Faults during a command. A command that fails is run again after the fault, and must then succeed.
- faults: [power-cut]
  targets: [etcd-leader]
  hold: 10s
  during: regent etcd defrag
  expect: returns
- faults: [pause]
  targets: [etcd-follower]
  hold: 5s
  during: regent etcd defrag
  expect: returns
- faults: [power-cut]
  targets: [etcd-leader]
  hold: 10s
  during: regent replace w1
  expect: returns
# Faults during a join, migration, upgrade or backup need a different cluster: see matrix-twins.yaml.
