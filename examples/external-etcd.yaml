# External etcd on three dedicated nodes, with two control-plane nodes. Either control-plane node can be lost,
# because both have the cluster's keys. The etcd topology cannot be changed after the cluster is created.
apiVersion: regent/v1
name: apart
etcd:
  external:
    count: 3
controlPlane:
  count: 2
workers:
  count: 1
