# A network for pods as Flannel's `host-gw` makes it, without an image of its own: the programs are the node's.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: pod-network
  namespace: kube-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: pod-network
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: system:node-proxier
subjects:
- kind: ServiceAccount
  name: pod-network
  namespace: kube-system
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: pod-network
  namespace: kube-system
spec:
  selector:
    matchLabels:
      app: pod-network
  template:
    metadata:
      labels:
        app: pod-network
    spec:
      serviceAccountName: pod-network
      hostNetwork: true
      priorityClassName: system-node-critical
      terminationGracePeriodSeconds: 1
      tolerations:
      - operator: Exists
      containers:
      - name: pod-network
        image: registry.k8s.io/pause:3.10.1
        env:
        - name: NODE
          valueFrom:
            fieldRef:
              fieldPath: spec.nodeName
        command:
        - /bin/sh
        - -c
        - |
          set -u
          # Who asks before kube-proxy has made its rules gets no answer for 30 s. Flannel has two containers before its own, and comes later.
          until own=$(timeout 5 kubectl get node "$NODE" --output 'jsonpath={.spec.podCIDR}') && [ -n "$own" ]; do sleep 1; done
          # A node that is gone may have had this range, and the way there would hide the bridge. Flannel removes it when that node goes.
          ip route show "$own" | grep ' via ' | while read -r way; do ip route delete $way; done
          cat >/etc/cni/net.d/10-pods.conflist <<end
          {"cniVersion": "1.0.0", "name": "pods", "plugins": [
            {"type": "bridge", "bridge": "cni0", "isGateway": true, "hairpinMode": true,
             "ipam": {"type": "host-local", "ranges": [[{"subnet": "$own"}]], "routes": [{"dst": "0.0.0.0/0"}]}},
            {"type": "portmap", "capabilities": {"portMappings": true}}
          ]}
          end
          while :; do
            kubectl get nodes --watch --output 'jsonpath={.metadata.name} {.spec.podCIDR} {.status.addresses[0].address}{"\n"}' |
              while read -r name pods address; do
                [ "$name" = "$NODE" ] || [ -z "$address" ] || ip route replace "$pods" via "$address"
              done
            sleep 1
          done
        securityContext:
          privileged: true
        volumeMounts:
        - {name: configuration, mountPath: /etc/cni/net.d}
        - {name: usr, mountPath: /usr}
        - {name: bin, mountPath: /bin}
        - {name: sbin, mountPath: /sbin}
        - {name: lib, mountPath: /lib}
        - {name: lib64, mountPath: /lib64}
      volumes:
      - {name: configuration, hostPath: {path: /etc/cni/net.d}}
      - {name: usr, hostPath: {path: /usr}}
      - {name: bin, hostPath: {path: /usr/bin}}
      - {name: sbin, hostPath: {path: /usr/sbin}}
      - {name: lib, hostPath: {path: /usr/lib}}
      - {name: lib64, hostPath: {path: /usr/lib64}}
