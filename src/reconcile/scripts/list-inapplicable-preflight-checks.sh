#!/bin/sh
# Prints the kubeadm flags that ignore the preflight checks which this server fails although it can run a node.
# Takes no arguments.

# SystemVerification rejects cgroup v1, which the kubelet is configured to accept, and needs the kernel's
# configuration, which a server that is itself a container lacks.
release=$(uname -r)
if [ ! -e /sys/fs/cgroup/cgroup.controllers ] ||
	! { [ -e /proc/config.gz ] || [ -e "/boot/config-$release" ] || [ -e "/usr/lib/modules/$release/config" ]; }; then
	echo --ignore-preflight-errors=SystemVerification
fi
# A disk of its own for etcd is not empty.
if [ "$(ls -A "$REGENT_ETCD_DATA" 2>/dev/null)" = lost+found ]; then
	echo "--ignore-preflight-errors=DirAvailable-$(echo "$REGENT_ETCD_DATA" | tr / -)"
fi
