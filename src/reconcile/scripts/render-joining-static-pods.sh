#!/bin/sh
# Prints the static pods that kubeadm would write on this node, each as "file BASE64 NAME". kubelet does not see them.
# With "certificate", also issues the API server's certificate, which "kubeadm join" then keeps.
# Usage: render-joining-static-pods.sh KUBEADM-CONFIG stacked|external certificate|none CERTIFICATE-DIRECTORY
set -eu
config=$1 topology=$2 issue=$3 pki=$4
output=$(mktemp -d /run/regent/manifests.XXXXXX)
trap 'rm -rf "$output" "$config"' EXIT
mkdir -p /etc/kubernetes/manifests
# shellcheck disable=SC2016 # The inner shell expands its arguments.
unshare --mount sh -ec '
	mount --bind "$1" /etc/kubernetes/manifests
	kubeadm init phase control-plane all --config "$2"
	[ "$3" != stacked ] || kubeadm init phase etcd local --config "$2"' sh "$output" "$config" "$topology" >/dev/null
if [ "$issue" = certificate ]; then
	rm -f "$pki/apiserver.crt" "$pki/apiserver.key"
	kubeadm init phase certs apiserver --config "$config" >/dev/null
fi
for file in "$output"/*.yaml; do
	printf 'file %s %s\n' "$(base64 --wrap 0 <"$file")" "${file##*/}"
done
