# Three Redis pods on three nodes, each with a Sentinel. The scripts that they run are in bin/.
apiVersion: v1
kind: Service
metadata: {name: redis}
spec:
  # The pods set the selector, so that it names the current primary.
  ports: [{port: 6379}]
---
# Gives each pod a name in DNS.
apiVersion: v1
kind: Service
metadata: {name: redis-pods}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: redis}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: redis}
spec:
  replicas: 3
  serviceName: redis-pods
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: redis}}
  template:
    metadata: {labels: {app: redis}}
    spec:
      serviceAccountName: redis
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: redis}}}
        # The default lab has two workers, so the third pod runs on a control-plane node.
        nodeAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - weight: 100
            preference: {matchExpressions: [{key: node-role.kubernetes.io/control-plane, operator: DoesNotExist}]}
      tolerations: [{key: node-role.kubernetes.io/control-plane, effect: NoSchedule}]
      containers:
      - name: redis
        image: example.com/redis:debian
        command: [start-redis]
        readinessProbe: {tcpSocket: {port: 6379}, periodSeconds: 1}
        resources: {requests: {cpu: 100m}}
        volumeMounts: [{name: data, mountPath: /data}]
      - name: sentinel
        image: example.com/redis:debian
        command: [start-sentinel]
        # A failover is possible only when Sentinel knows the other pods.
        startupProbe:
          exec: {command: [sh, -c, "redis-cli -p 26379 info sentinel | grep slaves=2,sentinels=3"]}
          periodSeconds: 2
          timeoutSeconds: 2
          failureThreshold: 150
        resources: {requests: {cpu: 100m}}
        volumeMounts: [{name: data, mountPath: /data}]
      volumes: [{name: data, emptyDir: {}}]
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: redis}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: redis}
rules: [{apiGroups: [""], resources: [services], resourceNames: [redis], verbs: [get, patch]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: redis}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: redis}
subjects: [{kind: ServiceAccount, name: redis}]
