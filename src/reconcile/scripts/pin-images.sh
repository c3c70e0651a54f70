#!/bin/sh
# Protects the images that came with a container node, or from cluster.yaml, from the kubelet's garbage collection.
# No registry may have them.
# Usage: pin-images.sh [IMAGE-NAME...]
set -eu
systemctl start containerd
images=$(ctr --namespace k8s.io images list | awk 'NR > 1 && !/io.cri-containerd.pinned=pinned/ { print $1 }')
for image in $images; do
	case $image in
	registry.k8s.io/kube-apiserver:* | registry.k8s.io/kube-controller-manager:* | registry.k8s.io/kube-scheduler:*) ;;
	registry.k8s.io/kube-proxy:* | registry.k8s.io/etcd:* | registry.k8s.io/coredns/coredns:* | registry.k8s.io/pause:*) ;;
	regent.internal/*) ;;
	*) printf '%s\n' "$@" | grep -qxF "$image" || continue ;;
	esac
	ctr --namespace k8s.io images label "$image" io.cri-containerd.pinned=pinned >/dev/null
done
