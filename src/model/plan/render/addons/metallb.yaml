# MetalLB in layer 2 mode. The names, permissions and settings are those of its config/ directory. There is no webhook:
# it would delay the first pool, and reject changes while its pod moves.
apiVersion: v1
kind: Namespace
metadata:
  name: metallb-system
  # Speakers use the node's network.
  labels: {pod-security.kubernetes.io/enforce: privileged}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: controller, namespace: metallb-system}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: speaker, namespace: metallb-system}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: metallb, namespace: metallb-system}
rules:
- {apiGroups: [""], resources: [pods, secrets, configmaps], verbs: [get, list, watch]}
- {apiGroups: [metallb.io], resources: ["*"], verbs: [get, list, watch]}
- {apiGroups: [metallb.io], resources: [ipaddresspools/status], verbs: [update]}
- {apiGroups: [metallb.io], resources: [servicebgpstatuses, servicebgpstatuses/status], verbs: ["*"]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: metallb, namespace: metallb-system}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: metallb}
subjects:
- {kind: ServiceAccount, name: controller, namespace: metallb-system}
- {kind: ServiceAccount, name: speaker, namespace: metallb-system}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: "metallb-system:controller"}
rules:
- {apiGroups: [""], resources: [services, namespaces, nodes], verbs: [get, list, watch]}
- {apiGroups: [""], resources: [services/status], verbs: [update]}
- {apiGroups: [""], resources: [events], verbs: [create, patch]}
- {apiGroups: [metallb.io], resources: [configurationstates, configurationstates/status], verbs: ["*"]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: "metallb-system:controller"}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "metallb-system:controller"}
subjects: [{kind: ServiceAccount, name: controller, namespace: metallb-system}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: "metallb-system:speaker"}
rules:
- {apiGroups: [""], resources: [services, endpoints, namespaces, nodes], verbs: [get, list, watch]}
- {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [get, list, watch]}
- {apiGroups: [""], resources: [events], verbs: [create, patch]}
- apiGroups: [metallb.io]
  resources: [configurationstates, configurationstates/status, servicel2statuses, servicel2statuses/status]
  verbs: ["*"]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: "metallb-system:speaker"}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "metallb-system:speaker"}
subjects: [{kind: ServiceAccount, name: speaker, namespace: metallb-system}]
---
# Encrypts the speakers' gossip. regent draws the key when it creates the Secret.
apiVersion: v1
kind: Secret
metadata: {name: memberlist, namespace: metallb-system}
stringData: {secretkey: ""}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: metallb-excludel2, namespace: metallb-system}
data:
  excludel2.yaml: |
    announcedInterfacesToExclude: ["^lo$", "^veth", "^cni", "^flannel", "^cali", "^lxc", "^docker", "^virbr"]
---
apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: {name: regent, namespace: metallb-system}
spec: {addresses: ["@pool@"], autoAssign: true}
---
apiVersion: metallb.io/v1beta1
kind: L2Advertisement
metadata: {name: regent, namespace: metallb-system}
spec: {ipAddressPools: [regent]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: controller, namespace: metallb-system}
spec:
  replicas: 1
  # Two controllers could assign one address twice.
  strategy: {type: Recreate}
  selector: {matchLabels: {app: metallb, component: controller}}
  template:
    metadata: {labels: {app: metallb, component: controller}}
    spec:
      serviceAccountName: controller
      priorityClassName: system-cluster-critical
      terminationGracePeriodSeconds: 1
      securityContext: {runAsNonRoot: true, runAsUser: 65534}
      containers:
      - name: controller
        image: "@metallb-controller@"
        args: [--port=0, --webhook-mode=disabled]
        env: [{name: METALLB_POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}]
        securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}, readOnlyRootFilesystem: true}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: speaker, namespace: metallb-system}
spec:
  selector: {matchLabels: {app: metallb, component: speaker}}
  template:
    metadata: {labels: {app: metallb, component: speaker}}
    spec:
      serviceAccountName: speaker
      priorityClassName: system-node-critical
      hostNetwork: true
      terminationGracePeriodSeconds: 2
      containers:
      - name: speaker
        image: "@metallb-speaker@"
        # kubeadm excludes control-plane nodes from load balancers. Speakers run there only if workloads do.
        args: [--port=0, --ignore-exclude-lb, --ml-secret-key-path=/etc/memberlist, "--ml-labels=app=metallb,component=speaker"]
        env:
        - {name: METALLB_NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
        - {name: METALLB_POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - {name: METALLB_ML_BIND_ADDR, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
        securityContext:
          allowPrivilegeEscalation: false
          capabilities: {add: [NET_RAW], drop: [ALL]}
          readOnlyRootFilesystem: true
        volumeMounts:
        - {name: memberlist, mountPath: /etc/memberlist, readOnly: true}
        - {name: interfaces, mountPath: /etc/metallb, readOnly: true}
      volumes:
      - {name: memberlist, secret: {secretName: memberlist}}
      - {name: interfaces, configMap: {name: metallb-excludel2}}
