#!/bin/sh
# Removes an etcd static pod that would bootstrap a new cluster if its data were lost. kubeadm then writes a new one.
# Usage: remove-bootstrapping-etcd-pod.sh FLAG-OF-A-SAFE-POD
# Runs in /etc/kubernetes.
set -eu
if [ -e manifests/etcd.yaml ] && ! grep -q -e "$1" manifests/etcd.yaml; then
	old=$(pgrep -x --ns $$ --nslist net etcd || true)
	rm -f manifests/etcd.yaml
	turns=100
	# shellcheck disable=SC2086 # Any number of process IDs.
	while kill -0 $old 2>/dev/null && [ $turns -gt 0 ]; do
		turns=$((turns - 1))
		sleep 0.1
	done
fi
