# The ConfigMap kubeadm-config of a Kubespray cluster with default settings: the values that
# roles/kubernetes/control-plane/templates/kubeadm-config.v1beta4.yaml.j2 gets from the roles' defaults.
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
clusterName: cluster.local
kubernetesVersion: v1.33.4
controlPlaneEndpoint: 192.0.2.11:6443
certificatesDir: /etc/kubernetes/ssl
imageRepository: registry.k8s.io
encryptionAlgorithm: RSA-2048
caCertificateValidityPeriod: 87600h0m0s
certificateValidityPeriod: 8760h0m0s
proxy: {}
dns: {disabled: true, imageRepository: registry.k8s.io/coredns, imageTag: v1.12.0}
networking: {dnsDomain: cluster.local, podSubnet: 10.233.64.0/18, serviceSubnet: 10.233.0.0/18}
etcd:
  external:
    endpoints: ["https://192.0.2.11:2379", "https://192.0.2.12:2379", "https://192.0.2.13:2379"]
    caFile: /etc/ssl/etcd/ssl/ca.pem
    certFile: /etc/ssl/etcd/ssl/node-node1.pem
    keyFile: /etc/ssl/etcd/ssl/node-node1-key.pem
apiServer:
  certSANs:
  - kubernetes
  - kubernetes.default
  - kubernetes.default.svc
  - kubernetes.default.svc.cluster.local
  - 10.233.0.1
  - localhost
  - 127.0.0.1
  - ::1
  - node1
  - node2
  - node3
  - lb-apiserver.kubernetes.local
  - 192.0.2.11
  - 192.0.2.12
  - 192.0.2.13
  extraArgs:
  - {name: etcd-compaction-interval, value: 5m0s}
  - {name: default-not-ready-toleration-seconds, value: "300"}
  - {name: default-unreachable-toleration-seconds, value: "300"}
  - {name: anonymous-auth, value: "True"}
  - {name: authorization-mode, value: "Node,RBAC"}
  - {name: bind-address, value: "::"}
  - {name: apiserver-count, value: "3"}
  - {name: endpoint-reconciler-type, value: lease}
  - {name: service-node-port-range, value: 30000-32767}
  - {name: service-cluster-ip-range, value: 10.233.0.0/18}
  - {name: kubelet-preferred-address-types, value: "InternalDNS,InternalIP,Hostname,ExternalDNS,ExternalIP"}
  - {name: profiling, value: "False"}
  - {name: request-timeout, value: 1m0s}
  - {name: enable-aggregator-routing, value: "False"}
  - {name: service-account-lookup, value: "True"}
  - {name: storage-backend, value: etcd3}
  - {name: allow-privileged, value: "true"}
  - {name: event-ttl, value: 1h0m0s}
  extraVolumes:
  - {name: usr-share-ca-certificates, hostPath: /usr/share/ca-certificates, mountPath: /usr/share/ca-certificates, readOnly: true}
controllerManager:
  extraArgs:
  - {name: node-monitor-grace-period, value: 40s}
  - {name: node-monitor-period, value: 5s}
  - {name: cluster-cidr, value: 10.233.64.0/18}
  - {name: service-cluster-ip-range, value: 10.233.0.0/18}
  - {name: allocate-node-cidrs, value: "false"}
  - {name: profiling, value: "False"}
  - {name: terminated-pod-gc-threshold, value: "12500"}
  - {name: bind-address, value: "::"}
  - {name: leader-elect-lease-duration, value: 15s}
  - {name: leader-elect-renew-deadline, value: 10s}
  - {name: configure-cloud-routes, value: "false"}
scheduler:
  extraArgs:
  - {name: bind-address, value: "::"}
  - {name: config, value: /etc/kubernetes/kubescheduler-config.yaml}
  - {name: profiling, value: "False"}
  extraVolumes:
  - {name: kubescheduler-config, hostPath: /etc/kubernetes/kubescheduler-config.yaml, mountPath: /etc/kubernetes/kubescheduler-config.yaml, readOnly: true}
