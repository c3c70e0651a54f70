# A pod on server3 that records its AppArmor profile, and each boot of its node, in an NFS volume on server2.
apiVersion: apps/v1
kind: Deployment
metadata: {name: app, namespace: default}
spec:
  selector: {matchLabels: {app: app}}
  template:
    metadata: {labels: {app: app}}
    spec:
      nodeSelector: {kubernetes.io/hostname: server3}
      terminationGracePeriodSeconds: 1
      containers:
      - name: writer
        image: registry.rack.example/busybox:rack
        command:
        - sh
        - -ec
        - |
          cat /proc/self/attr/current >/data/profile
          cat /proc/sys/kernel/random/boot_id >>/data/boots
          exec sleep 86400
        volumeMounts: [{name: data, mountPath: /data}]
      volumes: [{name: data, nfs: {server: 198.18.0.22, path: /export}}]
