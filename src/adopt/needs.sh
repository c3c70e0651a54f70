#!/bin/sh
# Fragment: follows look.sh, and prints what new servers may need. The caller defines the function "os".
printf '\n--- volumes\n'
kubectl get persistentvolumes --output json || true
echo '--- package'
os owner "$(command -v kubelet)" || true
