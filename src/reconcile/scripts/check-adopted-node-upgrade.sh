#!/bin/sh
# Runs "kubeadm upgrade node" of the new version on an adopted node. It runs the preflight checks, pulls missing images,
# and removes those of its kubelet flags that the new kubelet does not know.
# Usage: check-adopted-node-upgrade.sh DIRECTORY-OF-NEW-BINARIES KUBEADM-FLAG...
set -eu
directory=$1
shift
started=$(systemctl show --property ExecStart --value kubelet | sed -n 's/^{ path=\([^ ]*\) .*/\1/p')
# shellcheck disable=SC3013 # dash and bash both have -ef.
if ! [ "$started" -ef "$(command -v kubelet)" ]; then
	echo "kubelet.service starts $started, but regent replaces the kubelet in root's PATH. Make both the same file."
	exit 1
fi
"$directory/kubeadm" upgrade node "$@"
