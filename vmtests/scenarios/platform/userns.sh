#!/bin/sh
# Starts a pod with a user namespace on this control-plane node, and prints its UID map.
export KUBECONFIG=/etc/kubernetes/admin.conf
trap 'kubectl delete pod userns --ignore-not-found --now >&2' EXIT
kubectl run userns --image=registry.k8s.io/pause:3.10.1 \
	--overrides="{\"spec\": {\"hostUsers\": false, \"nodeName\": \"$(hostname)\"}}" >&2
kubectl wait --for=condition=Ready pod/userns --timeout=60s >&2 || { kubectl describe pod userns >&2 && exit 1; }
id=$(kubectl get pod userns --output 'jsonpath={.status.containerStatuses[0].containerID}')
pid=$(ctr --namespace k8s.io tasks list | awk -v "id=${id##*/}" '$1 == id { print $2 }')
cat "/proc/$pid/uid_map"
