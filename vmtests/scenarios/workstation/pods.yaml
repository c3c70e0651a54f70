# A web server on the worker, and its client on the control-plane node. The image comes with the storage add-on.
apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  selector: {app: web}
  ports: [{port: 80}]
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: web}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 16Mi}}
---
apiVersion: v1
kind: Pod
metadata: {name: web, labels: {app: web}}
spec:
  containers:
  - name: web
    image: regent.internal/busybox:1
    command: [httpd, -f, -h, /data]
    volumeMounts: [{name: data, mountPath: /data}]
  volumes: [{name: data, persistentVolumeClaim: {claimName: web}}]
---
apiVersion: v1
kind: Pod
metadata: {name: client}
spec:
  nodeName: m1
  containers: [{name: client, image: "regent.internal/busybox:1", command: [sleep, 1d]}]
