# The matrix of `regent verify --matrix twins`, for the default cluster. Each row runs on a temporary lab, created from
# cluster.yaml with the keys under `twin` overridden. `regent up` in a row brings that lab to the real file. The real
# cluster is not touched and need not run. docs/reference/matrices-and-baselines.md describes the keys.

# The timers of kubeadm's guide and Kubernetes' defaults. matrix.yaml has the same faults with the cluster's own.
- faults: [power-cut, kill]
  targets: [etcd-leader]
  twin: {loadBalancer.tuning: kubeadm-docs, podFailover: stock}
  expect: returns
- faults: [power-cut]
  targets: [etcd-follower]
  twin: {loadBalancer.tuning: kubeadm-docs, podFailover: stock}
  expect: returns

# A third control-plane node joins. Until it has, etcd needs both of its members.
- faults: [power-cut]
  targets: [etcd-leader]
  hold: 10s
  twin: {controlPlane.count: 2}
  during: regent up
  after: join control plane
  expect: returns

# One control-plane node becomes three, and fails while the others join.
- faults: [power-cut]
  targets: [etcd-leader]
  hold: 10s
  twin: {controlPlane.count: 1, controlPlane.endpoint: none}
  during: regent up
  after: join control plane
  expect: returns

# An upgrade, just after the first node has left etcd.
- faults: [power-cut]
  targets: [etcd-leader]
  hold: 10s
  twin: {kubernetes: "1.36"}
  during: regent up
  after: join control plane
  expect: returns

# A backup. No private key exists for this recipient, which is the SHA-256 of `nobody`.
- faults: [power-cut]
  targets: [etcd-leader]
  hold: 10s
  twin: {backup.recipient: age1vwpt8nygzsftw7lu4mksycqpcqxeuvp9uekzpah8ayhs0xz3gc4ql6ed9a}
  during: regent backup --out twin.age && rm twin.age
  expect: returns
