#!/bin/sh
# Renews certificates with certificates.sh, optionally restarts the control plane, and deletes kubeadm's configuration.
# Usage: renew-and-restart.sh PATH-OF-CERTIFICATES.SH KUBEADM-CONFIG all|NAME restart|norestart
# Needs the function `stop_components`.
set -eu
renewer=$1 config=$2 name=$3 afterwards=$4

trap 'rm -f "$config"' EXIT
sh "$renewer" renew "$config" "$name"
if [ "$afterwards" = restart ]; then
	# Recreates the kubeconfig that remove-expired-kubelet-certificate.sh may have removed.
	kubeadm init phase kubeconfig kubelet --config "$config" || true
	stop_components
	systemctl restart kubelet
fi
