# A web server with a volume and a disruption budget. Every server of the rack mounts /srv/nas.
apiVersion: v1
kind: PersistentVolume
metadata: {name: shop}
spec:
  accessModes: [ReadWriteMany]
  capacity: {storage: 1Gi}
  claimRef: {namespace: default, name: shop}
  hostPath: {path: /srv/nas/shop, type: Directory}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: shop, namespace: default}
spec:
  accessModes: [ReadWriteMany]
  storageClassName: ""
  resources: {requests: {storage: 1Gi}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: app, namespace: default}
spec:
  replicas: 2
  selector: {matchLabels: {app: app}}
  template:
    metadata: {labels: {app: app}}
    spec:
      # As process 1, httpd ignores SIGTERM.
      terminationGracePeriodSeconds: 2
      containers:
      - name: web
        image: registry.rack.example/busybox:rack
        command: [httpd, -f, -p, "8080", -h, /data]
        readinessProbe: {httpGet: {path: /, port: 8080}, periodSeconds: 2, timeoutSeconds: 5}
        volumeMounts: [{name: data, mountPath: /data}]
      volumes: [{name: data, persistentVolumeClaim: {claimName: shop}}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: app, namespace: default}
spec:
  minAvailable: 1
  selector: {matchLabels: {app: app}}
---
apiVersion: v1
kind: Service
metadata: {name: app, namespace: default}
spec:
  type: NodePort
  selector: {app: app}
  ports: [{port: 80, targetPort: 8080, nodePort: 30080}]
