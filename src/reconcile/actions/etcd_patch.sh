#!/bin/sh
# Restarts the node's etcd member with another static pod manifest.
# Usage: etcd_patch.sh MANIFEST
#
# kubelet is stopped meanwhile: left running, it can take a minute to replace the pod. The API server is killed, so that its clients move to
# another one instead of waiting for this member. Only processes in the node's own network namespace are signalled.
set -eu
manifests=/etc/kubernetes/manifests

# kubelet ignores names that start with a dot.
cp "$1" "$manifests/.etcd.yaml"
sync "$manifests/.etcd.yaml"

trap 'systemctl start kubelet' EXIT
systemctl stop kubelet
pkill -KILL -x --ns $$ --nslist net kube-apiserver || true
pkill -TERM -x --ns $$ --nslist net etcd || true
turns=50
while [ "$turns" -gt 0 ] && pgrep -x --ns $$ --nslist net etcd >/dev/null; do
    turns=$((turns - 1))
    sleep 0.2
done
pkill -KILL -x --ns $$ --nslist net etcd || true
mv -f "$manifests/.etcd.yaml" "$manifests/etcd.yaml"
