#!/bin/sh
# Fails unless kubelet runs on this node with its kubeconfig. Prints the paths of its static pods in the
# format of describe-server.sh. Takes no arguments.
set -eu
[ -s /etc/kubernetes/kubelet.conf ]
systemctl is-active --quiet kubelet
for file in /etc/kubernetes/manifests/*; do printf 'manifest %s\n' "$file"; done
