#!/bin/sh
# Prints the images that kubeadm uses for a configuration. Changes nothing.
# Usage: list-kubeadm-images.sh CLUSTER-CONFIGURATION
printf '%s\n' "$1" | timeout 20 kubeadm config images list --config /dev/stdin
