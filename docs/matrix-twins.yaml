# `regent verify --matrix twins`: what cannot be tried on a cluster as it is, for the cluster of `regent init`. Rows are those of matrix.yaml, and
# `twin` has them done to a lab that is what the cluster's file says, but for these keys. It is made for them and removed then; the cluster itself is
# not touched, and need not run. `regent` in a command is about the twin, so `regent up` makes of it what the file says. With `after: WORDS` the fault
# strikes a second after the command has said these.

# The timers of kubeadm's guide, and Kubernetes' own (docs/failure-model.md). What `tuning: fast` makes of the same is in the other matrix.
- faults: [power-cut, kill]
  targets: [etcd-leader]
  twin: {loadBalancer.tuning: kubeadm-docs}
  expect: returns
- faults: [power-cut]
  targets: [etcd-follower]
  twin: {loadBalancer.tuning: kubeadm-docs}
  expect: returns

# A third control-plane node joins. Of two members of etcd neither may be lost.
- faults: [power-cut]
  targets: [etcd-leader]
  hold: 10s
  twin: {controlPlane.count: 2}
  during: regent up
  after: join control plane
  expect: returns

# One control-plane node by plain `kubeadm init` becomes three, and is lost as the others join it.
- faults: [power-cut]
  targets: [etcd-leader]
  hold: 10s
  twin: {controlPlane.count: 1, controlPlane.endpoint: none}
  during: regent up
  after: join control plane
  expect: returns

# The next version of Kubernetes comes, and the first node has just left etcd for it.
- faults: [power-cut]
  targets: [etcd-leader]
  hold: 10s
  twin: {kubernetes: "1.36"}
  during: regent up
  after: join control plane
  expect: returns

# A backup that nobody can read: the key is the SHA-256 of `nobody`.
- faults: [power-cut]
  targets: [etcd-leader]
  hold: 10s
  twin: {backup.recipient: age1vwpt8nygzsftw7lu4mksycqpcqxeuvp9uekzpah8ayhs0xz3gc4ql6ed9a}
  during: regent backup --out twin.age && rm twin.age
  expect: returns
