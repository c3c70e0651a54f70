#!/bin/sh
# Prints the CA certificate. Fails if kubeadm is running on the node.
# Usage: print-ca-if-idle.sh CERTIFICATE
set -eu
cat "$1"
! systemctl is-active -q regent-kubeadm
