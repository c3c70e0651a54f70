#!/bin/sh
# Lets the old and the new kubeadm each write its static pod manifests, where kubelet does not see them.
# Usage: render-default-static-pods.sh DIRECTORY stacked|external
# DIRECTORY has kubeadm.yaml, before/kubeadm and after/kubeadm. The output is in before/manifests and after/manifests.
set -eu
directory=$1 topology=$2
for when in before after; do
	cd "$directory/$when"
	mkdir -p manifests
	sed "s/^kubernetesVersion:.*/kubernetesVersion: $(./kubeadm version --output short)/" ../kubeadm.yaml >kubeadm.yaml
	# shellcheck disable=SC2016 # The inner shell expands $1.
	unshare --mount sh -ec '
		mount --bind manifests /etc/kubernetes/manifests
		./kubeadm init phase control-plane all --config kubeadm.yaml
		[ "$1" != stacked ] || ./kubeadm init phase etcd local --config kubeadm.yaml' sh "$topology"
done
