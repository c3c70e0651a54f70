#!/bin/sh
# Removes truncated and empty files, and certificates or keys that lack their other half. kubeadm stops at such files,
# but recreates missing ones.
# Usage: remove-damaged-kubeadm-files.sh CERTIFICATE...
# Runs in /etc/kubernetes. Needs find-truncated-kubeconfigs.sh.
# shellcheck disable=SC2154 # That fragment sets $cut and $pem.
set -eu
# shellcheck disable=SC2086 # A list of file names.
rm -fd $cut
for file in *.conf manifests/*.yaml /var/lib/kubelet/config.yaml "$pem"; do [ -s "$file" ] || rm -f "$file"; done
for crt; do
	key=${crt%.crt}.key
	{ [ -s "$crt" ] && [ -s "$key" ]; } || rm -f "$crt" "$key"
done
