#!/bin/sh
# Gives a Node the labels and the taint of kubeadm's phase mark-control-plane.
# Usage: mark-control-plane-node.sh NODE-NAME ROLE-LABEL
set -eu
node=$1 role=$2
export KUBECONFIG=/etc/kubernetes/admin.conf
kubectl label --overwrite node "$node" "$role=" node.kubernetes.io/exclude-from-external-load-balancers=
kubectl taint --overwrite node "$node" "$role=:NoSchedule"
