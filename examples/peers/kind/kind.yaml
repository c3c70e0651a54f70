# kind's cluster of the comparison: the nodes of cluster.yaml, which are regent's default.
kind: Cluster
apiVersion: kind.x-k8s.io/v1alpha4
name: peer
networking:
  disableDefaultCNI: true  # node-start does what it would
  kubeProxyMode: nftables  # the image of kube-proxy has no iptables
nodes:
  - role: control-plane
  - role: control-plane
  - role: control-plane
  - role: worker
  - role: worker
kubeadmConfigPatches:
  - |
    kind: KubeletConfiguration
    failCgroupV1: false
# kind 0.31 writes v1beta3, which kubeadm 1.37 no longer reads. v1beta4 has the same flags as lists.
kubeadmConfigPatchesJSON6902:
  - group: kubeadm.k8s.io
    version: v1beta3
    kind: ClusterConfiguration
    patch: |
      - {op: replace, path: /apiVersion, value: kubeadm.k8s.io/v1beta4}
      - {op: remove, path: /apiServer/extraArgs}
      - {op: replace, path: /controllerManager/extraArgs, value: [{name: enable-hostpath-provisioner, value: "true"}]}
  - group: kubeadm.k8s.io
    version: v1beta3
    kind: InitConfiguration
    patch: &node |
      - {op: replace, path: /apiVersion, value: kubeadm.k8s.io/v1beta4}
      - {op: move, from: /nodeRegistration/kubeletExtraArgs, path: /old}
      - {op: add, path: /nodeRegistration/kubeletExtraArgs, value: [{name: node-ip}, {name: provider-id}]}
      - {op: move, from: /old/node-ip, path: /nodeRegistration/kubeletExtraArgs/0/value}
      - {op: move, from: /old/provider-id, path: /nodeRegistration/kubeletExtraArgs/1/value}
      - {op: remove, path: /old}
  - group: kubeadm.k8s.io
    version: v1beta3
    kind: JoinConfiguration
    patch: *node
