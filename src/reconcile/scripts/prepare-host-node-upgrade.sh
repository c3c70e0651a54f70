#!/bin/sh
# Runs "kubeadm upgrade node" of the new version on a host node, and removes those of kubeadm's own kubelet flags that
# the new kubelet does not know.
# Usage: prepare-host-node-upgrade.sh DIRECTORY-OF-NEW-BINARIES NEW-MINOR-VERSION KUBEADM-FLAG...
set -eu
directory=$1 minor=$2
shift 2
"$directory/kubeadm" upgrade node "$@"
# Only kubeadm 1.35 removes this flag itself, and a kubelet that lags behind may skip that version.
flags=/var/lib/kubelet/kubeadm-flags.env
if [ "$minor" -ge 35 ] && grep -qs -e --pod-infra-container-image= $flags; then
	sed -i --follow-symlinks 's/ *--pod-infra-container-image=[^ "]*//' $flags
fi
