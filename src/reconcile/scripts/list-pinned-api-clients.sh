#!/bin/sh
# Prints the names of processes whose KUBERNETES_SERVICE_HOST is one particular node, as Cilium's k8sServiceHost sets it.
# Usage: list-pinned-api-clients.sh NODE-ADDRESS NODE-NAME
set -eu
# shellcheck disable=SC2013 # Paths below /proc contain no spaces.
for file in $(grep -lszxF -e "KUBERNETES_SERVICE_HOST=$1" -e "KUBERNETES_SERVICE_HOST=$2" /proc/[0-9]*/environ); do
	cat "${file%/*}/comm" 2>/dev/null || true
done | sort -u
