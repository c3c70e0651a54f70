#!/bin/sh
# Prints "expired" for each expired certificate, then the static pod manifests and kubelet's file, as far as they exist.
# Usage: list-remaining-kubeadm-files.sh KUBELET-FILE CERTIFICATE...
# Runs in /etc/kubernetes.
set -eu
kubelet_file=$1
shift
for crt; do [ ! -e "$crt" ] || openssl x509 -noout -checkend 0 -in "$crt" >/dev/null || echo expired; done
ls manifests/*.yaml "$kubelet_file" 2>/dev/null || true
