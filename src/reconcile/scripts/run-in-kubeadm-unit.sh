#!/bin/sh
# Runs shell text as the transient unit regent-kubeadm and waits for it. The unit continues if this script is killed.
# Usage: run-in-kubeadm-unit.sh TEXT
#
# The text goes through a file that only root can read. On the unit's command line, systemd would expand its dollar
# signs and the process list would show it. The unit deletes the file as soon as its shell has opened it.
set -eu
# A new host node may still be importing its images.
[ ! -f /var/lib/regent-node/host/pending ] || sh /var/lib/regent-node/host.sh step pending
[ -d /run/regent ] || mkdir -m 700 /run/regent
file=$(mktemp /run/regent/unit.XXXXXX)
printf 'rm -f %s\n%s\n' "$file" "$1" >"$file"

systemctl reset-failed regent-kubeadm 2>/dev/null || true
# The unit needs regent's tools on a host node, and must not send the cluster's traffic to the server's proxy.
systemd-run --quiet --wait --collect --unit=regent-kubeadm --setenv=PATH="$PATH" \
	-p 'UnsetEnvironment=http_proxy https_proxy no_proxy HTTP_PROXY HTTPS_PROXY NO_PROXY' -p Environment=HOME=/root sh "$file" || {
	status=$?
	# The unit may never have started.
	rm -f "$file"
	exit $status
}
