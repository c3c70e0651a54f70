#!/bin/sh
# Stops kubelet if a static pod's kubeconfig is missing. At each restart of that pod's container, containerd would create
# a directory in the file's place. run-kubeadm-steps.sh starts it again. Takes no arguments.
set -eu
for file in /etc/kubernetes/controller-manager.conf /etc/kubernetes/scheduler.conf; do
	[ ! -f "$file" ] || continue
	: >/run/regent-stopped-kubelet
	systemctl stop kubelet
	rm -fd "$file"
done
