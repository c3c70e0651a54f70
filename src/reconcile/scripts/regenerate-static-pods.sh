#!/bin/sh
# Lets kubeadm write the static pod manifests again, and deletes its configuration.
# Usage: regenerate-static-pods.sh KUBEADM-CONFIG stacked|external
set -eu
config=$1 topology=$2
kubeadm init phase control-plane all --config "$config"
[ "$topology" != stacked ] || kubeadm init phase etcd local --config "$config"
rm -f "$config"
