#!/bin/sh
# Points the node's kubeconfigs at a new control plane endpoint.
# Usage: repoint-kubeconfigs.sh ENDPOINT-URL ENDPOINT-HOST OWN-API-SERVER-URL
# ENDPOINT-HOST is empty if the endpoint is an address. OWN-API-SERVER-URL is empty on a worker.
# Needs follow-root-kubeconfig.sh.
set -eu
endpoint=$1 host=$2 own=$3

server_in() { [ ! -s "$1" ] || sed -n 's/^ *server: //p' "$1"; }
set_server() { sed -i "s#^\( *server: \).*#\1$2#" "$1"; }

# Each adopted node has its own resolver configuration.
if [ -n "$host" ]; then
	getent ahostsv4 "$host" >/dev/null || { echo "the node cannot resolve $host" >&2; exit 1; }
fi

cd /etc/kubernetes
files=kubelet.conf
if [ -n "$own" ]; then
	files='super-admin.conf admin.conf'
	# Before 1.33, kubeadm pointed the kubelet of a joining control-plane node at the endpoint. Later versions use the
	# node's own API server, unless a feature gate is off. admin.conf still has the old endpoint here.
	old=$(server_in admin.conf)
	if [ -n "$old" ] && [ "$old" != "$own" ] && [ "$(server_in kubelet.conf)" = "$old" ]; then
		set_server kubelet.conf "$own"
		systemctl restart kubelet
	fi
fi
for file in $files; do
	[ -s "$file" ] || continue
	follow server "$(server_in "$file")" "$endpoint"
	set_server "$file" "$endpoint"
done
[ -n "$own" ] || systemctl restart kubelet
