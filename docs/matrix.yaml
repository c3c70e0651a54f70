# `regent verify --matrix`: what happens to whom, and what is expected of the cluster of `regent init` then. Every fault is done to every
# target. Alone it does the rows with `short: true`; `--matrix all` does them all; `--matrix FILE` does
# those of another file. `expect` is `survives` (every budget of the cluster's file is held), the longest outage (`12s`), `returns` (when the
# fault is over), or `needs-help`. Faults have the names of `--fault`, but for `restart`, the load balancer's; some an amount: `packet-loss 30%`,
# `packet-delay 500ms`, `clock-ahead 60s`, `component-kill etcd`. `hold: 60s` has one last so long. What cannot be done to a cluster is listed as
# such, and costs nothing. With `during: COMMAND` the fault strikes while that is under way (at the end of this file).

# The short part. The first is held for 30 s, longer than any timer that the loss of a control-plane node sets off; most others end sooner. A lost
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
# What is left has no quorum, so nothing works until the nodes are back; then all of it does, and nothing is lost. And there is one load balancer:
# nothing reaches the API without it.
- faults: [power-cut]
  targets: [etcd-quorum, virtual-ip-holder]
  hold: 10s
  expect: returns
  short: true
# Over before the load balancer has taken it out: whoever was asking it has his answer then.
- faults: [pause]
  targets: [etcd-leader]
  hold: 5s
  expect: returns
  short: true
# It lives, alone, and all nodes share this machine's processors: some requests are slow as long as it does (docs/failure-model.md).
- faults: [link-down, packet-loss 30%, outbound-loss 100%]
  targets: [etcd-leader]
  hold: 10s
  expect: returns
  short: true
# It is heard, and hears nobody.
- faults: [packet-loss 100%]
  targets: [etcd-follower]
  hold: 10s
  expect: survives
  short: true
# Only a part of it is gone, and is started again: by kubelet, or by systemd.
- faults: [component-kill kube-apiserver]
  targets: [etcd-leader]
  hold: 10s
  expect: survives
  short: true
# Its API server lives, and answers whoever has an open connection to it with errors until etcd is back, for 6 s, and it has connected again: once that
# took 3.5 s more. The hold is longer than what is expected, since an outage that ends in its last second counts as `returns`.
- faults: [component-kill etcd]
  targets: [etcd-leader]
  hold: 15s
  expect: 10s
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
- faults: [restart]
  targets: [lb1]
  expect: survives
  short: true
# What it runs goes on without it.
- faults: [component-stop kubelet]
  targets: [etcd-leader]
  hold: 10s
  expect: survives
  short: true
# It is there and says nothing: who was asking it waits until his own patience ends, which is 10 s.
- faults: [component-pause kube-apiserver]
  targets: [etcd-leader]
  hold: 20s
  expect: 12s
  short: true
# Its API server lives, and without etcd answers with errors only: to those whose connections to it are open, until they open others.
- faults: [component-pause etcd]
  targets: [etcd-leader]
  hold: 10s
  expect: returns
  short: true

# The rest: the same to others, and for longer. Whose leases are lost is held until they have moved.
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
- faults: [pause]
  targets: [etcd-leader, etcd-follower]
  hold: 20s
  expect: 12s
- faults: [pause]
  targets: [etcd-leader]
  hold: 90s
  expect: 12s
- faults: [pause]
  targets: [any-worker]
  expect: 12s
- faults: [pause]
  targets: [etcd-quorum, control-plane, virtual-ip-holder]
  hold: 5s
  expect: returns
- faults: [link-down]
  targets: [etcd-leader, any-worker]
  expect: returns
- faults: [link-down, packet-loss 30%, outbound-loss 100%]
  targets: [etcd-follower]
  hold: 10s
  expect: returns
- faults: [packet-loss 100%, outbound-loss 30%]
  targets: [etcd-leader]
  hold: 10s
  expect: returns
- faults: [packet-loss 30%, packet-loss 100%, outbound-loss 100%]
  targets: [any-worker]
  hold: 10s
  expect: returns
# It has clients and no quorum: the other members do not hear it, and the load balancer does, until its API server says that it is not ready.
- faults: [etcd-partition]
  targets: [etcd-leader, etcd-follower]
  hold: 10s
  expect: returns
# Its etcd ends, and starts in vain until it can write again.
- faults: [disk-read-only]
  targets: [etcd-leader]
  hold: 10s
  expect: returns
- faults: [memory-pressure]
  targets: [etcd-leader]
  hold: 20s
  expect: survives
- faults: [component-kill kube-apiserver]
  targets: [busiest-api-server]
  hold: 10s
  expect: survives
- faults: [component-kill etcd]
  targets: [etcd-follower]
  hold: 15s
  expect: 10s
- faults: [component-kill kubelet, component-kill containerd]
  targets: [etcd-leader]
  hold: 5s
  expect: survives
- faults: [component-pause kube-apiserver]
  targets: [busiest-api-server]
  hold: 20s
  expect: 12s
- faults: [component-pause etcd]
  targets: [etcd-follower]
  hold: 10s
  expect: returns
- faults: [component-pause kubelet, component-stop containerd]
  targets: [etcd-leader, any-worker]
  hold: 10s
  expect: survives
- faults: [component-pause containerd]
  targets: [any-worker]
  hold: 10s
  expect: survives
# Its node is not Ready after 20 s, and its pods are out of their Services.
- faults: [component-stop kubelet]
  targets: [any-worker]
  expect: survives
- faults: [component-pause haproxy, component-stop haproxy]
  targets: [virtual-ip-holder]
  hold: 5s
  expect: returns
# Late packets take netem in the kernel. The others take virtual machines, or adopted servers, which these hit as a whole: containers share their
# machine's disk and clock.
- faults: [packet-delay]
  targets: [etcd-leader, etcd-follower]
  expect: returns
- faults: [reset, slow-disk, disk-full, clock-ahead 60s, clock-behind 60s]
  targets: [etcd-leader]
  expect: returns

# Faults in the middle of something else. Any command will do, and `regent` in it is about this cluster. Where it fails it is run again after the
# fault, and has to end well then.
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
# A join, a migration, an upgrade, a backup and another tuning take another cluster than this one: they are in matrix-twins.yaml.
