#!/bin/sh
# Prints the versions of a node's kubelet and static pods, or nothing while an upgrade runs there. No arguments.
if systemctl is-active --quiet regent-kubeadm; then exit; fi
kubelet --version
sed -n 's/^[ -]*image: .*kube-[a-z-]*:\(v[0-9.]*\).*/\1/p' /etc/kubernetes/manifests/kube-*.yaml 2>/dev/null || true
